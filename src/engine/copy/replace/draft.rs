//! The new log of a replacement, from its empty directory to the exchange.
//!
//! The consumers' locks are tried, and not held, because a descriptor for each consumer of every
//! shard would exceed the usual limit. So a consumer can open while the new log is made. None can
//! once its shard has a guard, so the exchange looks again then, and is undone if one is open, has
//! moved or is new.
//!
//! Threading: one thread.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use crate::engine::consumer::replaced::DisplacedCursor;
use crate::engine::copy::replace::locks::{Locks, stored_log};
use crate::engine::copy::replace::request::{NewLog, Replaced};
use crate::engine::copy::replace::swap::{NEW, Swap};
use crate::engine::dir::log_dir::{create_all, find_log_dir};
use crate::engine::dir::look::exists;
use crate::engine::dir::partial_dir::PartialDir;
use crate::engine::dir::shard_files::ShardFiles;
#[cfg(unix)]
use crate::engine::dir::target_dir::moved::{Move, prepare_like};
use crate::engine::manifest::identity::{Identity, Mode};
use crate::engine::manifest::summary::LogIdentity;
use crate::engine::recovery;
use crate::engine::recovery::live::current_state;
use crate::error::{ConsumerError, Error, Result};
use crate::filesystem::encryption::no_log_in;
use crate::io::{StdStorage, Storage};
use crate::kind::{Kind, NO_LABEL};
use crate::segment::name::{
    EVENTS_DIR, REPLACEMENT, aside_name, is_expected, is_replaced_with_log, state_name,
};

/// A new log that is being made inside the log's directory. Dropping it removes that log.
#[derive(Debug)]
pub(super) struct Draft<'a> {
    /// The directory as the caller has named it.
    #[cfg_attr(not(unix), allow(dead_code, reason = "only Unix has modes"))]
    given: &'a Path,
    new: &'a NewLog,
    /// Dropped before the locks, because the directory may be removed with those.
    partial: PartialDir,
    locks: Locks,
    displaced: Vec<DisplacedCursor>,
}

impl<'a> Draft<'a> {
    /// Locks the shards in the existing directory `given`, and prepares [`dir`](Self::dir).
    pub(super) fn begin(given: &'a Path, new: &'a NewLog) -> Result<Draft<'a>> {
        let dir = place(given, new.kind)?;
        let locks = Locks::take(&dir, &new.shards)?;
        // A guard whose new files were deleted is replaced like any `state`.
        for swap in Swap::all(&dir)? {
            if !swap.guarded.is_disjoint(&new.shards) {
                return Err(Error::Replacing { path: dir, command: swap.command });
            }
        }
        // The caller may know the new log's kind and label long before it has a copy.
        new.identities.iter().try_for_each(|identity| require_fit(&dir, *identity))?;
        #[cfg(unix)]
        if locks.is_dir_created {
            prepare_like(given, &dir)?;
        }
        let partial = PartialDir::beside(&dir, dir.join(REPLACEMENT))?;
        let draft = Draft { given, new, partial, locks, displaced: Vec::new() };
        create_all(&draft.dir())?;
        Ok(draft)
    }

    /// The empty target for the call that makes the new log.
    pub(super) fn dir(&self) -> PathBuf {
        // A copy makes its own temporary directory next to its target.
        self.partial.content().join("log")
    }

    /// Puts the new log in place. It must be closed, durable and verified.
    pub(super) fn finish(mut self, command: &str) -> Result<Replaced> {
        let cursors = self.locks.idle_cursors()?;
        let swap = self.stage(command)?;
        // A kill during the exchange would leave it behind.
        drop(self.partial);
        let aside = swap.aside.clone();
        swap.run(|| {
            for (before, now) in cursors.values().zip(self.locks.idle_cursors()?.values()) {
                let mut names = before.keys().chain(now.keys());
                if let Some(name) = names.find(|name| before.get(*name) != now.get(*name)) {
                    return Err(ConsumerError::InUse { name: name.clone(), pid: None }.into());
                }
            }
            Ok(())
        })?;
        self.locks.keep_files();
        let done = Replaced::of(&self.locks.dir, &self.new.shards, Some(aside));
        Ok(Replaced { displaced: self.displaced, ..done })
    }

    /// Completes the new files, and moves them to where a later call would find them.
    pub(super) fn stage(&mut self, command: &str) -> Result<Swap> {
        let dir = &self.locks.dir;
        let made = find_log_dir(&self.dir())?;
        self.displaced = self.keep_consumers(&made)?;
        let storage = StdStorage::new(&made);
        let (names, others): (Vec<_>, Vec<_>) =
            storage.list()?.into_iter().partition(|name| is_replaced_with_log(name));
        others.iter().try_for_each(|name| storage.remove(name))?;
        storage.sync_dir()?;
        drop(storage);

        let aside = create_aside(dir)?;
        let swap = Swap::new(dir, aside.clone(), names, command);
        assert_eq!(swap.shards(), self.new.shards, "the new log has exactly the locked shards");
        self.set_permissions(&made, &aside, command)
            .and_then(|()| self.partial.move_out(&made, &aside.join(NEW)))
            .inspect_err(|_| drop(fs::remove_dir(&aside)))?;
        Ok(swap)
    }

    /// Checks each shard in `made`, and adds the consumers of the one that it replaces.
    fn keep_consumers(&self, made: &Path) -> Result<Vec<DisplacedCursor>> {
        let dir = &self.locks.dir;
        let mut displaced = Vec::new();
        let (new_files, old_files) = (ShardFiles::of(made)?, ShardFiles::of(dir)?);
        for &shard in &self.new.shards {
            if !exists(&made.join(state_name(shard)))? {
                return Err(no_log_in(made, "the copy has no `state`; open its source once"));
            }
            let new = stored_log(&new_files, shard);
            require_fit(dir, new.identity()?)?;
            displaced.extend(new.keep_consumers_of(&stored_log(&old_files, shard))?);
        }
        Ok(displaced)
    }

    #[cfg(unix)]
    fn set_permissions(&self, made: &Path, aside: &Path, command: &str) -> Result<()> {
        let moved = Move {
            given: self.given,
            dir: &self.locks.dir,
            draft: &self.dir(),
            source: self.new.source.as_deref(),
            command,
        };
        moved.set_rights(made, aside, &self.locks.created_files)
    }

    #[cfg(not(unix))]
    fn set_permissions(&self, _made: &Path, _aside: &Path, _command: &str) -> Result<()> {
        Ok(())
    }
}

/// Fails if the log in `dir` is known to have another kind or label. That shows a wrong path.
fn require_fit(dir: &Path, new: LogIdentity) -> Result<()> {
    // The old log may be damaged, which is the usual reason to replace it.
    let Some(old) = current_state(&StdStorage::new(dir), new.shard) else { return Ok(()) };
    let label = Some(new.label).filter(|label| *label != NO_LABEL);
    Identity { kind: new.kind, label, ..Identity::default() }.check(dir, &old, Mode::Repair)
}

/// The directory that is to have the files of a log of this kind, if the user has named `given`.
fn place(given: &Path, kind: Option<Kind>) -> Result<PathBuf> {
    let dir = find_log_dir(given)?;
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

/// Creates a subdirectory for the old files.
fn create_aside(dir: &Path) -> Result<PathBuf> {
    const TRIES_MAX: u64 = 100_000;
    let seconds = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let mut failure = io::Error::from(ErrorKind::AlreadyExists);
    for aside in (seconds..seconds + TRIES_MAX).map(|seconds| dir.join(aside_name(seconds))) {
        match fs::create_dir(&aside) {
            Ok(()) => return Ok(aside),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            Err(error) => {
                failure = error;
                break;
            }
        }
    }
    Err(Error::io("create a directory in", dir, failure))
}
