//! Exchanges the files of some shards of a directory with those in a subdirectory.
//!
//! ```text
//! DIR/state                     the old one, then the guard, then the new one
//!     replaced-TIME/            gets the old files
//!                   new/        the new files, while old ones may be left in DIR
//!                   moving/     the same directory, once none is left
//! ```
//!
//! 1. Every shard has a durable guard before any file moves. So no open finds a part of a log, and
//!    no program finds one shard new and another one old.
//! 2. Old and new files have the same names. Only the name of the subdirectory tells which of them
//!    are in DIR, so it changes after the old ones have durably left, and before a new one arrives.
//! 3. A shard's new `state` replaces its guard once all its other files are durably there.
//! 4. The remaining steps follow from the files alone, so any later call can finish the work.
//!
//! Threading: one thread, which holds the locks of the shards.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::engine::manifest::state_file::read_guard;
use crate::error::{Error, Result};
use crate::format::guard::Guard;
use crate::io::{Access, StdStorage, Storage};
use crate::segment::name::{is_replaced_with_log, state_name, state_temp_name};
use crate::shard::ShardId;

pub(super) const NEW: &str = "new";
const MOVING: &str = "moving";

/// One change of the files.
#[derive(Clone, Debug)]
pub(super) enum Step {
    /// Creates and syncs a file, in place of any of that name.
    Write(PathBuf, Vec<u8>),
    /// Gives a file's content a second name, in place of any file of that name.
    Keep {
        from: PathBuf,
        to: PathBuf,
    },
    Rename {
        from: PathBuf,
        to: PathBuf,
    },
    SyncDir(PathBuf),
    /// Removes a directory if it is empty.
    RemoveDir(PathBuf),
}

/// An exchange whose new files are complete and durable.
#[derive(Debug)]
pub(super) struct Swap {
    dir: PathBuf,
    pub(super) aside: PathBuf,
    /// Whether the old files have left.
    is_moving: bool,
    /// The new files that have yet to move.
    names: Vec<String>,
}

impl Swap {
    /// The unfinished exchange in the subdirectory `aside`, if there is one.
    pub(super) fn find(dir: &Path, aside: &str) -> Result<Option<Swap>> {
        let aside = dir.join(aside);
        for (phase, is_moving) in [(NEW, false), (MOVING, true)] {
            if aside.join(phase).is_dir() {
                let names = StdStorage::new(aside.join(phase)).list()?;
                return Ok(Some(Swap { dir: dir.to_path_buf(), aside, is_moving, names }));
            }
        }
        Ok(None)
    }

    /// The shards that are not in place yet.
    pub(super) fn shards(&self) -> BTreeSet<ShardId> {
        let shards = self.names.iter().map(|name| (ShardId::of_file(name), name));
        shards.filter(|(shard, name)| **name == state_name(*shard)).map(|it| it.0).collect()
    }

    /// The guard that this exchange has given to a shard, if any.
    fn guard_of(&self, shard: ShardId) -> Result<Option<Guard>> {
        let guard = read_guard(&StdStorage::new(&self.dir), shard)?;
        Ok(guard.filter(|guard| self.aside.ends_with(&guard.aside)))
    }

    /// The command that began the exchange, unless no guard is left to name it.
    pub(super) fn command(&self) -> Result<Option<String>> {
        for shard in self.shards() {
            if let Some(guard) = self.guard_of(shard)? {
                return Ok(Some(guard.command));
            }
        }
        Ok(None)
    }

    /// Whether the exchange has changed any log.
    pub(super) fn has_begun(&self) -> Result<bool> {
        Ok(self.is_moving || self.command()?.is_some())
    }

    /// Removes the new files of an exchange that has not begun, and its second names of `state`.
    pub(super) fn discard(&self) -> Result<()> {
        assert!(!self.is_moving, "only the subdirectory has the old files by now");
        let names = StdStorage::new(&self.aside).list()?;
        let is_spare = |name: &String| {
            let shard = ShardId::of_file(name);
            *name == NEW
                || *name == state_temp_name(shard)
                || *name == state_name(shard) && self.dir.join(name).exists()
        };
        // Somebody may have removed the guards by hand, after old files had moved here.
        let unused = if names.iter().all(is_spare) { &self.aside } else { &self.aside.join(NEW) };
        fs::remove_dir_all(unused).map_err(|error| Error::io("remove", unused, error))
    }

    /// Takes the remaining steps.
    pub(super) fn finish(&self, command: &str) -> Result<()> {
        crate::changes::note_change();
        for step in self.steps(command)? {
            step.take().map_err(|error| match error.or_no_space(self.aside.clone(), 0) {
                Error::Io { op, path, source } => {
                    let advice = format!("{source}; once that is repaired, run: {command}");
                    Error::io(op, path, io::Error::new(source.kind(), advice))
                }
                other => other,
            })?;
        }
        Ok(())
    }

    pub(super) fn steps(&self, command: &str) -> Result<Vec<Step>> {
        let moving = self.aside.join(MOVING);
        let mut steps = Vec::new();
        if !self.is_moving {
            steps.extend(self.guard(command)?);
            steps.extend(self.move_out()?);
            steps.push(Step::Rename { from: self.aside.join(NEW), to: moving.clone() });
        }
        // A killed process may have left the name `moving` unsynced.
        steps.push(Step::SyncDir(self.aside.clone()));
        let is_state = |name: &&String| **name == state_name(ShardId::of_file(name));
        let (states, others): (Vec<_>, Vec<_>) = self.names.iter().partition(is_state);
        for names in [others, states] {
            steps.extend(move_all(&names, &moving, &self.dir));
        }
        steps.push(Step::RemoveDir(moving));
        steps.push(Step::RemoveDir(self.aside.clone()));
        Ok(steps)
    }

    /// The steps that replace each `state` with a guard, and keep the old one aside.
    fn guard(&self, command: &str) -> Result<Vec<Step>> {
        let name = self.aside.file_name().expect("a name was joined").to_string_lossy();
        let guard = Guard { aside: name.into_owned(), command: command.to_owned() }.encode();
        let mut steps = Vec::new();
        let mut renames = Vec::new();
        for shard in self.shards() {
            if self.guard_of(shard)?.is_some() {
                continue;
            }
            let state = self.dir.join(state_name(shard));
            if state.exists() {
                let to = self.aside.join(state_name(shard));
                steps.push(Step::Keep { from: state.clone(), to });
            }
            let temp = self.aside.join(state_temp_name(shard));
            steps.push(Step::Write(temp.clone(), guard.clone()));
            renames.push(Step::Rename { from: temp, to: state });
        }
        // A guard is of no use without the new files, and the old `state` must have its new name.
        let syncs = [&self.aside, &self.dir].map(|dir| Step::SyncDir(dir.clone()));
        steps.extend(syncs.clone());
        steps.extend(renames);
        steps.extend(syncs);
        Ok(steps)
    }

    fn move_out(&self) -> Result<Vec<Step>> {
        let shards = self.shards();
        let names = StdStorage::new(&self.dir).list()?;
        let is_old = |name: &&String| {
            let shard = ShardId::of_file(name);
            shards.contains(&shard) && is_replaced_with_log(name) && **name != state_name(shard)
        };
        Ok(move_all(&Vec::from_iter(names.iter().filter(is_old)), &self.dir, &self.aside))
    }
}

/// The steps that durably move files to another directory.
fn move_all(names: &[&String], from: &Path, to: &Path) -> Vec<Step> {
    let renames =
        names.iter().map(|name| Step::Rename { from: from.join(name), to: to.join(name) });
    renames.chain([to, from].map(|dir| Step::SyncDir(dir.to_path_buf()))).collect()
}

impl Step {
    pub(super) fn take(&self) -> Result<()> {
        match self {
            Step::Write(path, bytes) => {
                let (dir, name) = vacated(path);
                let file = dir.open(&name, Access::Create)?;
                file.write_at(bytes, 0)?;
                file.sync()
            }
            Step::Keep { from, to } => {
                let (dir, name) = vacated(to);
                // A link keeps the owner and the mode, and needs no read of a failing disk.
                if fs::hard_link(from, to).is_ok() {
                    return Ok(());
                }
                fs::copy(from, to).map_err(|error| Error::io("copy", from, error))?;
                dir.open(&name, Access::Write)?.sync()
            }
            Step::Rename { from, to } => {
                fs::rename(from, to).map_err(|error| Error::io("move", from, error))
            }
            Step::SyncDir(dir) => StdStorage::new(dir).sync_dir(),
            Step::RemoveDir(dir) => {
                // A directory that stays stops nothing.
                let _removed = fs::remove_dir(dir);
                Ok(())
            }
        }
    }
}

/// Removes what an earlier attempt has left at `path`, and returns its directory and its name.
fn vacated(path: &Path) -> (StdStorage, String) {
    // If this fails, so does the creation of the file.
    let _removed = fs::remove_file(path);
    let (dir, name) = path.parent().zip(path.file_name()).expect("a name was joined");
    (StdStorage::new(dir), name.to_string_lossy().into_owned())
}
