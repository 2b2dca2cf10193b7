//! A read-only snapshot of a log directory, for readers and backups while a writer is active.
//!
//! 1. `state` is read before the listing, and again after the segments are open. If it is
//!    unchanged, the listed segments form a complete log. They also do after a front truncation, if
//!    the old first segment was listed and is pinned: segments are removed oldest first, so all
//!    segments of the first `state` exist, and the snapshot uses that `state`. After a cut, the
//!    snapshot is retaken.
//! 2. The names, `state` and the segments are then fixed, although the last segment may still grow.
//!    The oldest live segments, which a writer removes first, stay open and pinned, up to a share
//!    of the process's descriptor limit ([`HELD_PART`]). The others are opened on demand, which
//!    fails if they were removed.
//! 3. The snapshot rejects every change.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use crate::engine::manifest::state_file::content;
use crate::engine::recovery::live::TRIES_MAX;
pub(crate) use crate::engine::recovery::live::changes_all_the_time;
use crate::error::{Corruption, Error, Result};
use crate::format::{State, newest, slot_of};
use crate::io::{Access, FileView, Storage, StorageFile, StorageView};
use crate::segment::name::{count_truncated, segments_among, state_name};
use crate::shard::ShardId;
use crate::sys;

/// A snapshot may use one in this many of the process's descriptors.
const HELD_PART: u64 = 4;
/// The number of segments held open if the descriptor limit is unknown.
const HELD_DEFAULT: usize = 128;

/// Maximum number of segments held open.
fn held_max() -> usize {
    let part = sys::descriptors_max().map(|most| most / HELD_PART);
    part.map_or(HELD_DEFAULT, |most| usize::try_from(most).unwrap_or(usize::MAX))
}

/// Calls `look`, which reads a log without its lock, and calls it again before it reports damage or
/// a missing file: a live writer may be writing a batch that is being read, or remove a file that
/// was just listed. Damage is real if two looks in a row find it at the same place.
///
/// `look` returns what it found, and the damage in it.
///
/// # Errors
///
/// The error of `look`; for a missing file, only if two looks in a row miss the same one. If no two
/// looks agree, an error that a writer changes the log all the time.
pub(crate) fn look_again<T>(
    dir: &Path,
    mut look: impl FnMut() -> Result<(T, Option<Corruption>)>,
) -> Result<T> {
    let mut before = None;
    for _ in 0..TRIES_MAX {
        let (seen, found) = match look() {
            Ok((found, None)) => return Ok(found),
            Ok((found, Some(damage))) => {
                let place = (damage.path, damage.offset, Some((damage.first_seq, damage.kind)));
                (place, Ok(found))
            }
            Err(error) if error.is_missing() => {
                let path = if let Error::Io { path, .. } = &error { path } else { dir };
                ((path.to_path_buf(), 0, None), Err(error))
            }
            Err(error) => return Err(error),
        };
        if before.as_ref() == Some(&seen) {
            return found;
        }
        before = Some(seen);
    }
    Err(changes_all_the_time(dir))
}

fn removed_meanwhile(dir: &Path, name: &str) -> Error {
    let what = "a writer removed it after this reader began, and the log has too many segments to \
                hold all of them open; open the log again";
    Error::io("open", dir.join(name), std::io::Error::new(ErrorKind::NotFound, what))
}

/// A point-in-time view of a log directory.
#[derive(Debug)]
pub(crate) struct DirSnapshot {
    storage: Arc<dyn Storage>,
    names: Vec<String>,
    files: BTreeMap<String, SnapshotFile>,
}

#[derive(Debug)]
enum SnapshotFile {
    Open(Arc<dyn StorageFile>),
    Content(Arc<[u8]>),
}

impl DirSnapshot {
    pub(crate) fn of(storage: Arc<dyn Storage>, shard: ShardId) -> Result<DirSnapshot> {
        let mut tries = 0;
        loop {
            tries += 1;
            match DirSnapshot::try_capture(&storage, shard, held_max()) {
                Ok(Some(snapshot)) => return Ok(snapshot),
                Ok(None) if tries < TRIES_MAX => {}
                Ok(None) => return Err(changes_all_the_time(storage.dir())),
                Err(error) => return Err(error),
            }
        }
    }

    /// Whether the snapshot holds the file open, so that it stays readable after its removal.
    pub(crate) fn holds(&self, name: &str) -> bool {
        matches!(self.files.get(name), Some(SnapshotFile::Open(_)))
    }

    /// Makes one attempt. Returns `None` if a concurrent truncation spoiled it.
    fn try_capture(
        storage: &Arc<dyn Storage>,
        shard: ShardId,
        held_max: usize,
    ) -> Result<Option<DirSnapshot>> {
        let state = content(&**storage, shard)?;
        let mut names = crate::engine::recovery::list(&**storage)?;
        let mut files = BTreeMap::new();
        let mut are_pinned = true;
        let mut segments = segments_among(shard, names.clone());
        let begins_at = segments.first().map(|(first_seq, _)| *first_seq);
        let dead =
            decode(state.as_deref()).map_or(0, |it| count_truncated(&segments, it.first_seq));
        let live = segments.len() - dead;
        // Open truncated segments last: only salvage reads them.
        segments.rotate_left(dead);
        for (nth, (_, name)) in segments.into_iter().take(held_max).enumerate() {
            match storage.open(&name, Access::Read) {
                Ok(file) => {
                    are_pinned &= file.pin()? || nth >= live;
                    files.insert(name, SnapshotFile::Open(file.into()));
                }
                Err(error) if error.is_missing() && nth < live => return Ok(None),
                // A retry would only miss the next file that the writer removes.
                Err(error) if error.is_missing() => names.retain(|listed| *listed != name),
                Err(error) if error.is_shortage() && !files.is_empty() => {
                    // Close half of the files, to leave descriptors for the reader and the process.
                    for _ in 0..files.len().div_ceil(2) {
                        files.pop_last();
                    }
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        let since = content(&**storage, shard)?;
        // If `state` is unchanged, a file that is being recycled has no live records.
        let is_kept = || are_pinned && is_whole(begins_at, state.as_deref(), since.as_deref());
        if since != state && !is_kept() {
            return Ok(None);
        }
        if let Some(state) = state {
            files.insert(state_name(shard), SnapshotFile::Content(state.into()));
        }
        Ok(Some(DirSnapshot { storage: Arc::clone(storage), names, files }))
    }
}

/// Whether the listed segments, which start at `begins_at`, form a complete log under `state`,
/// although the file has changed to `since`.
fn is_whole(begins_at: Option<u64>, state: Option<&[u8]>, since: Option<&[u8]>) -> bool {
    // A slot that was read while it was being written would be reported as torn.
    let is_torn = |slot: &[u8]| State::decode(slot).is_err() && slot.iter().any(|&byte| byte != 0);
    if state.is_some_and(|bytes| (0..2).any(|index| is_torn(slot_of(bytes, index)))) {
        return false;
    }
    let (Some(state), Some(since)) = (decode(state), decode(since)) else { return false };
    state.log_id == since.log_id
        && state.cuts.count() == since.cuts.count()
        && !(state.cutting || since.cutting)
        && begins_at.is_some_and(|first| first <= state.first_seq)
}

fn decode(slots: Option<&[u8]>) -> Option<State> {
    newest(slots?).ok().map(|(state, _)| state)
}

impl StorageView for DirSnapshot {
    fn inner(&self) -> &dyn Storage {
        &*self.storage
    }

    fn names(&self) -> Result<Vec<String>> {
        Ok(self.names.clone())
    }

    fn open_to_read(&self, name: &str) -> Result<Box<dyn StorageFile>> {
        match self.files.get(name) {
            Some(SnapshotFile::Open(file)) => Ok(Box::new(HeldFile(Arc::clone(file)))),
            Some(SnapshotFile::Content(bytes)) => Ok(Box::new(FileContent(Arc::clone(bytes)))),
            None => self.storage.open(name, Access::Read).map_err(|error| {
                let was_there = error.is_missing() && self.names.iter().any(|was| was == name);
                if was_there { removed_meanwhile(self.storage.dir(), name) } else { error }
            }),
        }
    }
}

#[derive(Debug)]
struct HeldFile(Arc<dyn StorageFile>);

impl FileView for HeldFile {
    fn inner(&self) -> &dyn StorageFile {
        &*self.0
    }

    fn read(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        self.0.read_at(buf, offset)
    }

    fn read_uncached(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        self.0.read_uncached_at(buf, offset)
    }
}

#[derive(Debug)]
struct FileContent(Arc<[u8]>);

impl StorageFile for FileContent {
    fn bytes(&self) -> Result<u64> {
        Ok(self.0.len() as u64)
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        let from = usize::try_from(offset).ok().and_then(|at| self.0.get(at..)).unwrap_or(&[]);
        let len = from.len().min(buf.len());
        buf[..len].copy_from_slice(&from[..len]);
        Ok(len)
    }
}

#[cfg(test)]
mod tests;
