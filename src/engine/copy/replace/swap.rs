//! Exchanges the files of some shards of a directory with those in a subdirectory.
//!
//! ```text
//! DIR/state                     the old one, then the guard, then the new one
//!     replaced-TIME/            gets the old files
//!                   space.tmp   holds disk space for the moves, until every shard has its guard
//!                   new/        the new files, while old ones may be left in DIR
//!                   moving/     the same directory, once none is left
//! ```
//!
//! 1. Every shard has a durable guard before any file moves. So no open finds a part of a log, and
//!    no program finds one shard new and another one old.
//! 2. A file moves only into or out of a shard that has this exchange's guard. Any other shard may
//!    have been in use for weeks. A power cut can leave a moved file under both names, so a `state`
//!    in `moving` does not prove that it has yet to move.
//! 3. Old and new files have the same names. Only the name of the subdirectory shows which of them
//!    are in DIR, so it changes after the old ones have durably left, and before a new one arrives.
//! 4. Until then the exchange can be undone. It is if a step fails, so that a full disk gets its
//!    space back. It also is if a crash has left a shard without its guard, because the new files
//!    lack the consumers that this shard has gained since.
//! 5. A shard's new `state` replaces its guard once all its other files are durably there.
//! 6. The remaining steps follow from the files alone, so any later call can take them.
//!
//! Threading: one thread, which holds the locks of the shards.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::engine::copy::replace::step::{Step, move_all, unless_gone};
use crate::engine::dir::look::{exists, is_directory};
use crate::engine::manifest::state_file::read_guard;
use crate::error::{Error, Result};
use crate::format::guard::Guard;
use crate::io::{StdStorage, Storage};
use crate::segment::name::{is_aside, is_replaced_with_log, state_name, state_temp_name};
use crate::shard::ShardId;

pub(super) const NEW: &str = "new";
const MOVING: &str = "moving";
const SPACE: &str = "space.tmp";
/// What a move may take: a directory entry in a half-empty block, and blocks for the index above.
const SPACE_PER_NAME: usize = 128;
const SPACE_MIN: usize = 32 << 10;

/// An exchange whose new files are complete and durable.
#[derive(Debug)]
pub(super) struct Swap {
    pub(super) dir: PathBuf,
    pub(super) aside: PathBuf,
    /// Whether the old files have left.
    pub(super) is_moving: bool,
    /// The new files that are still in the subdirectory.
    names: Vec<String>,
    /// The shards that have this exchange's guard.
    pub(super) guarded: BTreeSet<ShardId>,
    /// The command that the guards name.
    pub(super) command: String,
}

impl Swap {
    /// An exchange of the files `names`, which have just arrived in `aside/new`.
    pub(super) fn new(dir: &Path, aside: PathBuf, names: Vec<String>, command: &str) -> Swap {
        let (dir, command) = (dir.to_path_buf(), command.to_owned());
        Swap { dir, aside, is_moving: false, names, guarded: BTreeSet::new(), command }
    }

    /// The unfinished exchanges in `dir`, oldest first.
    pub(super) fn all(dir: &Path) -> Result<Vec<Swap>> {
        let mut names = StdStorage::new(dir).list()?;
        names.retain(|name| is_aside(name));
        names.sort_unstable();
        names.iter().filter_map(|name| Swap::find(dir, dir.join(name)).transpose()).collect()
    }

    /// This exchange as the files show it now, unless it is over.
    pub(super) fn again(&self) -> Result<Option<Swap>> {
        Swap::find(&self.dir, self.aside.clone())
    }

    fn find(dir: &Path, aside: PathBuf) -> Result<Option<Swap>> {
        let is_moving = !is_directory(&aside.join(NEW))?;
        let mut swap = Swap { is_moving, ..Swap::new(dir, aside, Vec::new(), "") };
        if !is_directory(&swap.staged())? {
            return Ok(None);
        }
        swap.names = StdStorage::new(swap.staged()).list()?;
        let storage = StdStorage::new(dir);
        for shard in swap.shards() {
            if let Some(guard) = read_guard(&storage, shard).map_err(unknown_guard)?
                && swap.aside.ends_with(&guard.aside)
            {
                swap.guarded.insert(shard);
                swap.command = guard.command;
            }
        }
        Ok(Some(swap))
    }

    fn staged(&self) -> PathBuf {
        self.aside.join(if self.is_moving { MOVING } else { NEW })
    }

    /// The shards whose new `state` is still in the subdirectory.
    pub(super) fn shards(&self) -> BTreeSet<ShardId> {
        self.names.iter().filter(|name| is_state(name)).map(|name| ShardId::of_file(name)).collect()
    }

    /// The directory that has the file `name` of a guarded shard's new log, if that log has one.
    pub(super) fn place_of(&self, name: &str) -> PathBuf {
        let may_have_moved = self.is_moving && self.names.iter().all(|it| it != name);
        if may_have_moved { self.dir.clone() } else { self.staged() }
    }

    /// Whether the exchange continues after an interruption, or is undone: invariant 4.
    pub(super) fn goes_on(&self) -> bool {
        self.is_moving || !self.guarded.is_empty() && self.guarded == self.shards()
    }

    /// Guards the shards, and exchanges their files unless `check` then fails.
    pub(super) fn run(mut self, check: impl FnOnce() -> Result<()>) -> Result<()> {
        let guarded = self.guard_steps().and_then(|steps| take_all(&steps));
        guarded.and_then(|()| check()).map_err(|error| self.give_up(error))?;
        self.guarded = self.shards();
        self.finish()
    }

    /// Takes the remaining steps of an exchange that [continues](Self::goes_on).
    pub(super) fn finish(&self) -> Result<()> {
        assert!(self.goes_on(), "no file moves before every shard has its guard");
        if !self.guarded.is_empty() {
            crate::changes::note_change();
        }
        self.move_steps().and_then(|steps| take_all(&steps)).map_err(|error| self.give_up(error))
    }

    /// Undoes the exchange if it can, and returns `error` with the next step.
    fn give_up(&self, error: Error) -> Error {
        // The failed step may have taken effect, so only the files show how far it has come.
        let is_undone = match self.again() {
            Ok(Some(swap)) if !swap.is_moving => swap.undo().is_ok(),
            _ => false,
        };
        if !is_undone {
            crate::changes::note_change();
        }
        match error.or_no_space(self.dir.clone(), 0) {
            Error::Io { op, path, source } if !self.command.is_empty() => {
                let advice = format!("{source}; once that is repaired, run: {}", self.command);
                Error::io(op, path, io::Error::new(source.kind(), advice))
            }
            other => other,
        }
    }

    /// Puts the old files back, and removes the new ones.
    pub(super) fn undo(&self) -> Result<()> {
        take_all(&self.undo_steps()?)?;
        let new = self.aside.join(NEW);
        unless_gone(&new, fs::remove_dir_all(&new))?;
        Step::RemoveDir(self.aside.clone()).take()
    }

    /// The steps that replace each `state` with a guard, and keep the old one aside. All that needs
    /// disk space comes before the first guard.
    pub(super) fn guard_steps(&self) -> Result<Vec<Step>> {
        let name = self.aside.file_name().expect("a name was joined").to_string_lossy();
        let guard = Guard { aside: name.into_owned(), command: self.command.clone() }.encode();
        let moves = self.old_names(&self.shards())?.len() + self.names.len();
        let bytes = vec![0; SPACE_MIN + SPACE_PER_NAME * moves];
        let like = self.staged().join(&self.names[0]);
        let mut steps = vec![Step::Write { path: self.aside.join(SPACE), bytes, like }];
        let mut guards = Vec::new();
        for shard in self.shards() {
            let state = self.dir.join(state_name(shard));
            if exists(&state)? {
                let to = self.aside.join(state_name(shard));
                steps.push(Step::Keep { from: state.clone(), to });
            }
            let temp = self.aside.join(state_temp_name(shard));
            let like = self.staged().join(state_name(shard));
            steps.push(Step::Write { path: temp.clone(), bytes: guard.clone(), like });
            guards.push(Step::Move { from: temp, to: state });
        }
        // A guard is of no use without the new files, and the old `state` must have its new name.
        steps.extend(self.syncs());
        steps.extend(guards);
        Ok(steps)
    }

    /// The steps that move the old files out of the guarded shards, and the new ones in.
    pub(super) fn move_steps(&self) -> Result<Vec<Step>> {
        let moving = self.aside.join(MOVING);
        let mut steps = Vec::new();
        if self.is_moving {
            steps.extend(self.names_that_stayed()?.into_iter().map(Step::Remove));
        } else {
            steps.push(Step::Remove(self.aside.join(SPACE)));
            steps.extend(self.syncs());
            let old = self.old_names(&self.guarded)?;
            steps.extend(move_all(&Vec::from_iter(&old), &self.dir, &self.aside));
            steps.push(Step::RenameDir { from: self.aside.join(NEW), to: moving.clone() });
        }
        // A killed process may have left the name `moving` unsynced.
        steps.push(Step::SyncDir(self.aside.clone()));
        let (due, stale): (Vec<_>, Vec<_>) =
            self.names.iter().partition(|name| self.guarded.contains(&ShardId::of_file(name)));
        steps.extend(stale.into_iter().map(|name| Step::Remove(moving.join(name))));
        let (states, others): (Vec<_>, Vec<_>) = due.into_iter().partition(|name| is_state(name));
        for names in [others, states] {
            steps.extend(move_all(&names, &moving, &self.dir));
        }
        steps.push(Step::RemoveDir(moving));
        steps.push(Step::RemoveDir(self.aside.clone()));
        Ok(steps)
    }

    /// The steps that give the guarded shards their old files back, with `state` last.
    pub(super) fn undo_steps(&self) -> Result<Vec<Step>> {
        assert!(!self.is_moving, "only the old files are in the log's directory");
        let names = StdStorage::new(&self.aside).list()?;
        let moved = Vec::from_iter(names.iter().filter(|name| is_moved(name)));
        let (back, kept): (Vec<_>, Vec<_>) =
            moved.into_iter().partition(|name| self.guarded.contains(&ShardId::of_file(name)));
        let mut steps = vec![Step::Remove(self.aside.join(SPACE))];
        steps.extend(move_all(&back, &self.aside, &self.dir));
        for shard in self.shards() {
            let name = state_name(shard);
            let (from, to) = (self.aside.join(&name), self.dir.join(&name));
            steps.push(Step::Remove(self.aside.join(state_temp_name(shard))));
            if self.guarded.contains(&shard) {
                let had_state = names.contains(&name);
                steps.push(if had_state { Step::Move { from, to } } else { Step::Remove(to) });
            } else if kept.is_empty() && exists(&to)? {
                // It is only a second name, unless somebody has removed a guard by hand.
                steps.push(Step::Remove(from));
            }
        }
        // The new files must outlast the guards, or a crash could leave a guard without an exit.
        steps.extend(self.syncs());
        Ok(steps)
    }

    fn syncs(&self) -> [Step; 2] {
        [&self.aside, &self.dir].map(|dir| Step::SyncDir(dir.clone()))
    }

    /// The files of these shards in the log's directory that move out.
    fn old_names(&self, shards: &BTreeSet<ShardId>) -> Result<Vec<String>> {
        let mut names = StdStorage::new(&self.dir).list()?;
        names.retain(|name| shards.contains(&ShardId::of_file(name)) && is_moved(name));
        Ok(names)
    }

    /// The old files of the guarded shards that have kept their name in the log's directory as
    /// well.
    fn names_that_stayed(&self) -> Result<Vec<PathBuf>> {
        let mut stayed = Vec::new();
        for name in self.old_names(&self.guarded)? {
            let (here, aside) = (self.dir.join(&name), self.aside.join(&name));
            if exists(&aside)? && is_same_file(&here, &aside)? {
                stayed.push(here);
            }
        }
        Ok(stayed)
    }
}

fn is_state(name: &str) -> bool {
    name == state_name(ShardId::of_file(name))
}

/// Whether an old file leaves by a move. `state` is kept by a link, and its temporary name is the
/// guard's.
fn is_moved(name: &str) -> bool {
    let is_temp = name == state_temp_name(ShardId::of_file(name));
    is_replaced_with_log(name) && !is_state(name) && !is_temp
}

fn take_all(steps: &[Step]) -> Result<()> {
    steps.iter().try_for_each(Step::take)
}

#[cfg(unix)]
fn is_same_file(a: &Path, b: &Path) -> Result<bool> {
    use std::os::unix::fs::MetadataExt;
    let identity = |path: &Path| match fs::metadata(path) {
        Ok(found) => Ok((found.dev(), found.ino())),
        Err(error) => Err(Error::io("look at", path, error)),
    };
    Ok(identity(a)? == identity(b)?)
}

/// The file systems of other platforms rename in one step of their journal.
#[cfg(not(unix))]
fn is_same_file(_a: &Path, _b: &Path) -> Result<bool> {
    Ok(false)
}

/// Adds the next step to a failed read of a `state` that may be a guard.
fn unknown_guard(error: Error) -> Error {
    match error {
        Error::Io { op, path, source } if source.kind() != io::ErrorKind::PermissionDenied => {
            let advice = format!(
                "{source}; it is unknown how far an interrupted replacement has come, so try \
                 again, and if the file stays unreadable, rename it and restore a backup"
            );
            Error::io(op, path, io::Error::new(source.kind(), advice))
        }
        other => other,
    }
}
