//! Watches `state` for readers of a log that another process may be writing.
//!
//! Such a reader has the segment list from when it opened the log. A writer records a truncation in
//! `state` before it touches any file. So by checking `state` after a read, successful or not, the
//! reader learns whether the records still existed.
//!
//! A check reads both slots, and decodes them only if they changed.
//!
//! A writer replaces `state` with a copy if the file has another hard link. The old file may then
//! belong to another log, so the watch moves on to the new one.
//!
//! Threading: any thread may call. The lock is a leaf.

use std::sync::Arc;

use crate::engine::manifest::state_file::{read, refusal};
use crate::engine::manifest::{cuts_file, history_file};
use crate::engine::recovery::list;
use crate::engine::recovery::live::is_successor;
use crate::error::{Error, Result};
use crate::format::{History, SLOT_BYTES, SLOT_DISTANCE, State, StateError, newest};
use crate::io::{Access, Storage, StorageFile};
use crate::segment::name::state_name;
use crate::seq::Seq;
use crate::shard::ShardId;
use crate::sync::plain::Mutex;

/// The slots are not read atomically, so a file counts as foreign only after this many reads.
const READS_MAX: usize = 3;

/// The `state` of a log that another process may be writing.
pub(crate) struct StateWatch {
    last: Mutex<Seen>,
}

/// The result of the last check.
struct Seen {
    file: Box<dyn StorageFile>,
    /// The file was removed, or replaced with one that does not continue it.
    is_detached: bool,
    slots: Vec<u8>,
    state: State,
    /// The last record that survives all tail truncations since the watch began.
    left: Option<u64>,
}

impl StateWatch {
    /// Starts watching; call this before reading any other file. `None` if there is no valid
    /// `state`.
    pub(crate) fn open(storage: &dyn Storage, shard: ShardId) -> Result<Option<Arc<StateWatch>>> {
        let name = state_name(shard);
        let file = match storage.open(&name, Access::Read) {
            Ok(file) => file,
            // The listing has the better error for a path that is no directory. It may also find a
            // `state` that was created just now.
            Err(_) if !list(storage)?.contains(&name) => return Ok(None),
            Err(error) if error.is_missing() => storage.open(&name, Access::Read)?,
            Err(error) => return Err(error),
        };
        let slots = read(&*file)?;
        let mut state = match newest(&slots) {
            Ok((state, _)) => state,
            Err(StateError::OtherVersion(version)) => {
                return Err(refusal(storage, shard, &slots, version));
            }
            Err(_) => return Ok(None),
        };
        cuts_file::load(storage, &mut state)?;
        let last = Mutex::new(Seen { file, is_detached: false, slots, state, left: None });
        Ok(Some(Arc::new(StateWatch { last })))
    }

    /// Watches for the changes since the log had the state `since`. `None` if there is no valid
    /// `state`.
    pub(crate) fn since(storage: &dyn Storage, since: &State) -> Result<Option<Arc<StateWatch>>> {
        let watch = match StateWatch::open(storage, ShardId(since.shard)) {
            Err(Error::NotALog { .. }) => None,
            opened => opened?,
        };
        Ok(watch.inspect(|watch| {
            let mut last = watch.last.lock();
            last.slots.clear();
            last.state = since.clone();
        }))
    }

    /// The truncation that removed `seq`, if any.
    pub(crate) fn truncated(&self, seq: Seq) -> Result<Option<Truncation>> {
        let (state, left) = self.state()?;
        let is_cut = left.is_some_and(|left| seq.get() > left);
        let first_seq = Seq::new(state.first_seq);
        Ok((is_cut || seq < first_seq).then_some(Truncation { first_seq, is_cut }))
    }

    /// The current state, and the result of [`left`](Self::left).
    pub(crate) fn state(&self) -> Result<(State, Option<u64>)> {
        let mut last = self.last.lock();
        let left = last.refresh()?;
        Ok((last.state.clone(), left))
    }

    /// The last record that survives the tail truncations since the watch began, if there were any.
    pub(crate) fn left(&self) -> Result<Option<u64>> {
        self.last.lock().refresh()
    }

    /// Whether the last check found a tail truncation. This reads nothing.
    pub(crate) fn has_seen_cut(&self) -> bool {
        let last = self.last.lock();
        last.left.is_some() || last.state.cutting
    }

    /// Whether the last check found that the log's `state` is gone, or is that of another log.
    pub(crate) fn is_detached(&self) -> bool {
        self.last.lock().is_detached
    }
}

impl Seen {
    fn refresh(&mut self) -> Result<Option<u64>> {
        let read = read_changes(&*self.file, &mut self.slots);
        // The name is checked after the read, so it vouches for the bytes.
        let has_changed = match self.follow_name() {
            Ok(true) => Ok(true),
            Ok(false) => read,
            Err(error) => Err(error),
        };
        // After an error, the next check must decode the slots again. An invalid slot is being
        // written; use the other one, or keep the last state.
        if has_changed.inspect_err(|_| self.slots.clear())?
            && let Ok((newest, _)) = newest(&self.slots)
        {
            let before = std::mem::replace(&mut self.state, newest);
            // `state` may have dropped tail truncations below the new first record.
            let freed = Some(self.state.first_seq).filter(|first| *first > before.first_seq);
            let since = self.state.cuts.lowest_since(before.cuts.count(), freed.unwrap_or(0));
            self.state.cuts.load_older(before.cuts.iter());
            self.left = self.left.into_iter().chain(since).min();
        }
        let in_progress = self.state.cuts.newest().filter(|_| self.state.cutting);
        Ok(self.left.or(in_progress))
    }

    /// Moves on to a file that has replaced `state` and continues it. Returns whether it did.
    fn follow_name(&mut self) -> Result<bool> {
        let file = match self.file.replacement() {
            Ok(Some(file)) => file,
            Err(error) if error.is_shortage() => return Err(error),
            unchanged_or_gone => {
                self.is_detached = unchanged_or_gone.is_err();
                return Ok(false);
            }
        };
        for _ in 0..READS_MAX {
            let slots = read(&*file)?;
            if newest(&slots).is_ok_and(|(state, _)| is_successor(&self.state, &state)) {
                self.file = file;
                self.slots = slots;
                self.is_detached = false;
                return Ok(true);
            }
        }
        self.is_detached = true;
        Ok(false)
    }
}

/// Reads `state` and the history that it names, while the writer may replace both.
pub(crate) fn with_history(
    storage: &dyn Storage,
    read: impl Fn() -> Result<State>,
) -> Result<(State, History)> {
    let mut state = read()?;
    loop {
        let history = history_file::load(storage, &state)?;
        if history.id() == state.epoch() {
            return Ok((state, history));
        }
        let before = std::mem::replace(&mut state, read()?);
        if before.epoch() == state.epoch() {
            return Ok((state, history));
        }
    }
}

/// A truncation by a writer in another process.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Truncation {
    /// The first remaining record.
    pub(crate) first_seq: Seq,
    /// Whether a tail truncation removed the record.
    pub(crate) is_cut: bool,
}

/// Reads both slots, and returns whether one has changed. The first read includes the block after
/// slot 0, where format 1 has slot 1. The other bytes between the slots do not matter.
fn read_changes(file: &dyn StorageFile, known: &mut Vec<u8>) -> Result<bool> {
    let mut has_changed = false;
    let mut buf = [0; 2 * SLOT_BYTES];
    for (at, len) in [(0, 2 * SLOT_BYTES), (SLOT_DISTANCE, SLOT_BYTES)] {
        let len = match file.read_at(&mut buf[..len], at as u64) {
            // Only the whole file shows whether the block has a slot.
            Err(error) if error.is_unreadable() => {
                *known = read(file)?;
                return Ok(true);
            }
            len => len?,
        };
        if len > 0 && known.get(at..at + len) != Some(&buf[..len]) {
            // An upgrade extends the file.
            known.resize(known.len().max(at + len), 0);
            known[at..at + len].copy_from_slice(&buf[..len]);
            has_changed = true;
        }
    }
    Ok(has_changed)
}
