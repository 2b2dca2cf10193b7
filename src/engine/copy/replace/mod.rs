//! Replaces shards of a log inside their directory, and keeps the old files in a subdirectory.
//!
//! The directory itself stays, so it does not matter whether it is a symbolic link, the root of a
//! volume or encrypted, or what else it contains.
//!
//! 1. The locks of the shards and of their consumers are held from the start.
//! 2. The caller makes the new log in a private subdirectory, with any call that makes a copy.
//!    Until that is complete, durable and verified, the old log is unchanged.
//! 3. Then [`swap`] exchanges the files. After a crash in that, each shard is the old log, the new
//!    one, or refuses to open, and [`Replacement::resume`] finishes the work.
//!
//! Threading: one thread.

mod locks;
mod swap;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::engine::consumer::registry::Consumers;
use crate::engine::copy::replace::locks::Locks;
use crate::engine::copy::replace::swap::{NEW, Swap};
#[cfg(unix)]
use crate::engine::copy::replica::access::keep_private;
use crate::engine::dir::log_dir::{create_all, log_dir};
use crate::engine::dir::partial_dir::PartialDir;
#[cfg(unix)]
use crate::engine::dir::target_dir::moved::{MovedPermissions, prepare_like};
use crate::engine::manifest::identity::{Identity, Mode};
use crate::engine::manifest::state_file::read_guard;
use crate::engine::manifest::summary::LogIdentity;
use crate::engine::recovery;
use crate::error::{Error, Result};
use crate::filesystem::encryption::no_log_in;
use crate::format::guard::Guard;
use crate::io::{StdStorage, Storage};
use crate::kind::{Kind, NO_LABEL};
use crate::segment::name::{
    EVENTS_DIR, REPLACEMENT, aside_name, is_aside, is_expected, is_harmless, is_replaced_with_log,
    is_replacement, lock_name, state_name,
};
use crate::shard::ShardId;

/// What [`Log::restore`](crate::Log::restore) has done.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Replaced {
    /// The directory that has the log's files.
    pub dir: PathBuf,
    /// The shards that have a new log, ascending. If the call has finished an interrupted one,
    /// these are the shards that were still to be done.
    pub shards: Vec<ShardId>,
    /// The subdirectory that has the old files, unless there were none. It opens as a log, and
    /// stays until you delete it.
    pub old_dir: Option<PathBuf>,
}

/// A replacement whose new log is being made. Dropping it removes that log, and changes nothing.
#[derive(Debug)]
pub struct Replacement {
    /// The directory as the caller has named it.
    given: PathBuf,
    shards: BTreeSet<ShardId>,
    command: String,
    /// `None` if the directory is missing, so that the copy can simply get its name.
    inside: Option<Inside>,
}

#[derive(Debug)]
struct Inside {
    dir: PathBuf,
    /// Dropped before the locks, because the directory may be removed with those.
    partial: PartialDir,
    locks: Locks,
}

impl Replacement {
    /// Finishes the interrupted replacements in `dir`. If `command` began one of them, returns its
    /// result, and the caller has nothing left to do. Call this before you read anything else.
    ///
    /// # Errors
    ///
    /// As [`begin`](Self::begin).
    pub fn resume(dir: &Path, command: &str) -> Result<Option<Replaced>> {
        let dir = log_dir(dir);
        if !dir.is_dir() {
            return Ok(None);
        }
        let mut own = None;
        for name in StdStorage::new(&dir).list()?.iter().filter(|name| is_aside(name)) {
            let Some(swap) = Swap::find(&dir, name)? else { continue };
            let is_own = swap.command()?.as_deref() == Some(Guard::stored_command(command));
            let _locks = match Locks::take(&dir, &swap.shards()) {
                // It is still running, or it concerns only shards that are in use again.
                Err(Error::Locked { .. } | Error::Consumer(_)) if !is_own => continue,
                locks => locks?,
            };
            // The process that had the locks may have come further.
            let Some(swap) = Swap::find(&dir, name)? else { continue };
            if !swap.has_begun()? {
                swap.discard()?;
                continue;
            }
            swap.finish(&swap.command()?.unwrap_or_default())?;
            if is_own {
                own = Some(replaced(&dir, &swap));
            }
        }
        Ok(own)
    }

    /// Fails if a command other than `command` was interrupted while it replaced `shard`. It is for
    /// a command that may leave the log as it finds it, and so would never report that replacement.
    ///
    /// # Errors
    ///
    /// [`Error::Replacing`], [`Error::Io`].
    pub fn require_no_other(dir: &Path, shard: ShardId, command: &str) -> Result<()> {
        let path = log_dir(dir);
        match read_guard(&StdStorage::new(&path), shard)? {
            Some(guard) if guard.command != Guard::stored_command(command) => {
                Err(Error::Replacing { path, command: guard.command })
            }
            _ => Ok(()),
        }
    }

    /// Fails unless `dir` has nothing but what an empty directory or a killed replacement leaves.
    ///
    /// # Errors
    ///
    /// [`Error::NotEmpty`], [`Error::Io`].
    pub fn require_vacant(dir: &Path) -> Result<()> {
        let inner = log_dir(dir);
        for path in [dir, &inner] {
            let is_left = |name: &String| {
                is_harmless(name)
                    || is_replacement(name)
                    || *name == lock_name(ShardId::of_file(name))
                    || path.join(name) == inner
            };
            if let Some(found) = StdStorage::new(path).list()?.into_iter().find(|it| !is_left(it)) {
                return Err(Error::NotEmpty { path: path.to_path_buf(), found });
            }
        }
        Ok(())
    }

    /// Locks these shards of `dir` and their consumers. `kind` is that of the new log, if it is
    /// known. An open that finds the replacement interrupted will say to repeat `command`.
    ///
    /// # Errors
    ///
    /// [`Error::Locked`], [`ConsumerError::InUse`](crate::ConsumerError::InUse),
    /// [`Error::Replacing`], [`Error::NoSpace`], [`Error::Io`]; [`Error::NotALog`] if `dir` has
    /// only other files.
    pub fn begin(
        dir: &Path,
        shards: BTreeSet<ShardId>,
        kind: Option<Kind>,
        command: &str,
    ) -> Result<Replacement> {
        let given = dir.to_path_buf();
        let mut new = Replacement { given, shards, command: command.to_owned(), inside: None };
        if !dir.exists() {
            return Ok(new);
        }
        let dir = place(dir, kind)?;
        let locks = Locks::take(&dir, &new.shards)?;
        for &shard in &new.shards {
            // A guard whose new files were deleted is replaced like any `state`.
            if let Some(Guard { aside, command }) = read_guard(&StdStorage::new(&dir), shard)?
                && Swap::find(&dir, &aside)?.is_some()
            {
                return Err(Error::Replacing { path: dir, command });
            }
        }
        let partial = PartialDir::beside(&dir, dir.join(REPLACEMENT))?;
        new.inside = Some(Inside { dir: dir.clone(), partial, locks });
        create_all(&new.new_dir())?;
        #[cfg(unix)]
        prepare_like(&dir, &new.new_dir())
            .map_err(|error| Error::io("set the permissions of", new.new_dir(), error))?;
        Ok(new)
    }

    /// The target for the call that makes the new log. It is missing or empty.
    pub fn new_dir(&self) -> PathBuf {
        match &self.inside {
            // A copy makes its own temporary directory beside its target.
            Some(inside) => inside.partial.content().join("log"),
            None => self.given.clone(),
        }
    }

    /// Fails if the log that `new` would replace is known to have another kind or label. That shows
    /// a wrong path. [`finish`](Self::finish) checks it too, but only after the copy.
    ///
    /// # Errors
    ///
    /// [`Error::OtherKind`], [`Error::OtherLabel`].
    pub fn require_fit(&self, new: LogIdentity) -> Result<()> {
        let Some(Inside { dir, .. }) = &self.inside else { return Ok(()) };
        let Ok(old) = consumers(dir, new.shard).state() else { return Ok(()) };
        let label = Some(new.label).filter(|label| *label != NO_LABEL);
        Identity { kind: new.kind, label, ..Identity::default() }.check(dir, &old, Mode::Repair)
    }

    /// Puts the new log in place. It must be closed, durable and verified.
    ///
    /// # Errors
    ///
    /// As [`begin`](Self::begin) and [`require_fit`](Self::require_fit), which change nothing.
    /// After [`Error::Io`] or [`Error::NoSpace`], the log may refuse to open until the command is
    /// repeated.
    pub fn finish(self) -> Result<Replaced> {
        let command = self.command.clone();
        let done = Replaced {
            dir: log_dir(&self.given),
            shards: Vec::from_iter(self.shards.clone()),
            old_dir: None,
        };
        let Some((swap, locks)) = self.prepare()? else { return Ok(done) };
        swap.finish(&command)?;
        Ok(replaced(locks.dir(), &swap))
    }

    /// Completes the new files, and moves them to where a later call would find them.
    fn prepare(mut self) -> Result<Option<(Swap, Locks)>> {
        if self.inside.is_none() {
            return Ok(None);
        }
        let new_dir = self.new_dir();
        let made = log_dir(&new_dir);
        for &shard in &self.shards {
            if !made.join(state_name(shard)).exists() {
                return Err(no_log_in(&made, "the copy has no `state`; open its source once"));
            }
            self.require_fit(consumers(&made, shard).identity()?)?;
        }
        let Inside { dir, partial, mut locks } = self.inside.take().expect("it was checked");
        // A consumer can be created without any lock but its own.
        locks.take_consumers()?;
        for &shard in &self.shards {
            consumers(&made, shard).keep_those_of(&consumers(&dir, shard))?;
            #[cfg(unix)]
            if consumers(&made, shard).is_replica()? {
                keep_private(&new_dir, &self.given)?;
            }
        }
        let storage = StdStorage::new(&made);
        for name in storage.list()? {
            if !is_replaced_with_log(&name) {
                storage.remove(&name)?;
            }
        }
        storage.sync_dir()?;
        drop(storage);

        let name = create_aside(&dir)?;
        let aside = dir.join(&name);
        #[cfg(unix)]
        MovedPermissions::new(&new_dir, &made, &dir)
            .and_then(|permissions| permissions.apply(&made, &aside))
            .map_err(|error| Error::io("set the permissions of", &made, error))
            .inspect_err(|_| drop(fs::remove_dir(&aside)))?;
        partial.move_out(&made, &aside.join(NEW)).inspect_err(|_| drop(fs::remove_dir(&aside)))?;
        locks.keep_files();
        let swap = Swap::find(&dir, &name)?.expect("the new files were just moved there");
        assert_eq!(swap.shards(), self.shards, "the new log has exactly the locked shards");
        Ok(Some((swap, locks)))
    }
}

fn consumers(dir: &Path, shard: ShardId) -> Consumers {
    Consumers::of_files(Arc::new(StdStorage::new(dir)), shard)
}

fn replaced(dir: &Path, swap: &Swap) -> Replaced {
    let old_dir = Some(swap.aside.clone()).filter(|aside| aside.exists());
    Replaced { dir: dir.to_path_buf(), shards: Vec::from_iter(swap.shards()), old_dir }
}

/// The directory that is to have the files of a log of this kind, if the user has named `given`.
fn place(given: &Path, kind: Option<Kind>) -> Result<PathBuf> {
    let dir = log_dir(given);
    let names = recovery::list(&StdStorage::new(&dir))?;
    if names.iter().any(|name| is_replaced_with_log(name)) {
        return Ok(dir);
    }
    if kind == Some(Kind::Events) && !dir.ends_with(EVENTS_DIR) {
        return Ok(dir.join(EVENTS_DIR));
    }
    match names.iter().find(|name| !is_expected(name)) {
        Some(foreign) => {
            let reason = format!(
                "it contains other files, such as {foreign:?}, and no log; check the path, or move \
                 those files away until the log is in place"
            );
            Err(no_log_in(&dir, &reason))
        }
        None => Ok(dir),
    }
}

/// Creates a subdirectory for the old files, and returns its name.
fn create_aside(dir: &Path) -> Result<String> {
    const TRIES_MAX: u64 = 100_000;
    let seconds = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let mut failure = io::Error::from(ErrorKind::AlreadyExists);
    for name in (seconds..seconds + TRIES_MAX).map(aside_name) {
        match fs::create_dir(dir.join(&name)) {
            Ok(()) => return Ok(name),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            Err(error) => {
                failure = error;
                break;
            }
        }
    }
    Err(Error::io("create a directory in", dir, failure).or_no_space(dir.to_path_buf(), 0))
}
