//! Keeps a reader without a lock on one log while a restore replaces it.
//!
//! Such a reader opens segments by name. Those of a restored log have the same names and, as a
//! backup has the log's id, valid batches. So the reader would continue in the other log unnoticed.
//!
//! A replacement puts a guard in place of `state` before it moves any segment. If `state` is still
//! the same file after a segment was opened, that segment therefore belongs to the same log.
//!
//! Threading: any thread may read. The lock is a leaf.

use std::sync::Arc;

use crate::engine::manifest::history_file;
use crate::engine::manifest::state_file::{read, refusal};
use crate::engine::recovery::live::{is_successor, replaced};
use crate::error::{Error, Result};
use crate::format::{EpochReason, State, StateError, newest};
use crate::io::{Access, Disk, Storage, StorageFile, StorageView, UncachedStorage};
use crate::segment::name::{parse_segment, state_name};
use crate::shard::ShardId;
use crate::sync::plain::Mutex;

/// A view that fails instead of opening a segment of a log that has replaced the first one.
#[derive(Debug)]
pub(crate) struct SameLog {
    storage: Arc<dyn Storage>,
    shard: ShardId,
    seen: Mutex<Seen>,
}

/// The log's `state`. A damaged log may lack the file or its content, and is the most likely to be
/// restored.
#[derive(Debug, Default)]
struct Seen {
    file: Option<Box<dyn StorageFile>>,
    state: Option<State>,
    has_opened_segment: bool,
}

impl SameLog {
    /// Call this before reading any file. It reports nothing about `state`; recovery does.
    pub(crate) fn of(storage: Arc<dyn Storage>, shard: ShardId) -> Result<Arc<SameLog>> {
        let file = open_state(&*storage, shard)?;
        let bytes = file.as_ref().and_then(|file| read(&**file).ok()).unwrap_or_default();
        let state = newest(&bytes).ok().map(|(state, _)| state);
        let seen = Mutex::new(Seen { file, state, has_opened_segment: false });
        Ok(Arc::new(SameLog { storage, shard, seen }))
    }

    /// The log as it is on the disk.
    pub(crate) fn on_disk(disk: &Disk, shard: ShardId) -> Result<UncachedStorage> {
        // In this order, because the file of a view cannot tell that it was replaced.
        Ok(UncachedStorage(SameLog::of(disk.storage(), shard)?))
    }

    fn check(&self) -> Result<()> {
        let storage = &*self.storage;
        let mut seen = self.seen.lock();
        let is_first = !std::mem::replace(&mut seen.has_opened_segment, true);
        let other = match &seen.file {
            Some(file) => match file.replacement() {
                // A replacement never leaves a log without the file.
                Err(error) if error.is_missing() => None,
                other => other?,
            },
            None => open_state(storage, self.shard)?,
        };
        let Some(file) = other else { return Ok(()) };
        let bytes = read(&*file)?;
        let now = match newest(&bytes) {
            Err(StateError::OtherVersion(version)) => {
                return Err(refusal(storage, self.shard, &bytes, version));
            }
            found => found.ok().map(|(state, _)| state),
        };
        let is_same = match (&seen.state, &now) {
            // A writer replaces `state` with a copy if the file has another hard link.
            (Some(before), Some(now)) => continues(storage, before, now)?,
            // The log was created or repaired before anything was read.
            (None, _) => is_first && seen.file.is_none(),
            (Some(_), None) => false,
        };
        if !is_same {
            return Err(replaced(storage.dir(), "its `state` file is another one"));
        }
        (seen.file, seen.state) = (Some(file), now);
        Ok(())
    }
}

impl StorageView for SameLog {
    fn inner(&self) -> &dyn Storage {
        &*self.storage
    }

    fn open_to_read(&self, name: &str) -> Result<Box<dyn StorageFile>> {
        let opened = self.storage.open(name, Access::Read);
        // Also after a failure: a segment that has moved away is not missing.
        if parse_segment(self.shard, name).is_some() {
            self.check()?;
        }
        opened
    }
}

/// `None` if the file is missing or cannot be opened.
fn open_state(storage: &dyn Storage, shard: ShardId) -> Result<Option<Box<dyn StorageFile>>> {
    match storage.open(&state_name(shard), Access::Read) {
        Err(error) if error.is_shortage() || matches!(error, Error::Forked { .. }) => Err(error),
        opened => Ok(opened.ok()),
    }
}

/// Whether `now` is the state of the log that had `before`, and not that of a copy. The numbers
/// alone cannot tell, because a new replica of a promoted log may be ahead of the old one in all.
pub(crate) fn continues(storage: &dyn Storage, before: &State, now: &State) -> Result<bool> {
    use EpochReason::{Backup, Promote, Restore};
    if !is_successor(before, now) {
        return Ok(false);
    }
    let history = history_file::load(storage, now)?;
    let mut later = history.epochs().iter().rev().take_while(|epoch| epoch.id != before.epoch());
    Ok(!later.any(|epoch| matches!(epoch.reason, Backup | Promote | Restore)))
}
