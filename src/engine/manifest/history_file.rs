//! Reads and extends the `history` file, which has two slots of 16 KiB.
//!
//! 1. The current slot is the one whose newest epoch `state` names. A new history is synced to the
//!    other slot before `state` names it, so an epoch and its cause take effect in one write.
//! 2. If `state` names no slot, the history is empty, and the next epoch begins a new one. That
//!    covers a missing or damaged file, and a `state` that was written without a history.
//! 3. A history that cannot be written is given up, so that a full log can be opened and truncated.
//!    It must never claim the records of a writer that it does not list.
//! 4. A lack of permission is an error instead, because a `chown` ends it. So is a lack of space
//!    for the copy of a hard-linked file, because truncating linked segments would free none.
//! 5. A history that cannot be read is not a missing one. Only what must work on a failing disk
//!    treats it as lost, with a warning, and only after an error of the disk. Anything else fails,
//!    because a copy made without the history could no longer be compared with the log.

use std::io;
use std::path::Path;

use crate::clock::Clock;
use crate::engine::manifest::small_file::{Content, describe};
use crate::engine::manifest::state_file::StateFile;
use crate::error::retry::twice;
use crate::error::warnings::warn;
use crate::error::{Error, Result};
use crate::format::history::lineage;
use crate::format::{Epoch, EpochReason, History, LogTime, State};
use crate::io::{Access, StdStorage, Storage, Uncached};
use crate::random::random_bytes;
use crate::segment::name::{history_name, replaced_history_name, state_name};
use crate::seq::Seq;
use crate::shard::ShardId;

const SLOT_BYTES: usize = 16 << 10;
const FILE_BYTES: usize = 2 * SLOT_BYTES;

const _: () = assert!(History::BYTES_MAX <= SLOT_BYTES);

/// An epoch that begins now and inherits the records up to `after`, which is the log's last one.
/// `end_nanos` is the time of that record's batch; without it, no batch is later than now.
pub(crate) fn new_epoch(reason: EpochReason, after: Seq, end_nanos: Option<u64>) -> Result<Epoch> {
    let id = u64::from_le_bytes(random_bytes()?);
    let time_nanos = Clock::start().now_nanos();
    let previous_end_nanos = end_nanos.unwrap_or(time_nanos);
    Ok(Epoch { id: id.max(1), reason, after, previous_end: after, time_nanos, previous_end_nanos })
}

/// The slot that `state` names, and its history.
fn current(bytes: &[u8], state: &State) -> Option<(usize, History)> {
    let slots = bytes.chunks(SLOT_BYTES).take(2).map(History::decode).enumerate();
    let named =
        slots.filter_map(|(slot, it)| Some((slot, it.filter(|it| it.id() == state.epoch())?)));
    // After `note_time`, both slots have the same epochs.
    named.max_by_key(|(_, it)| it.time.noted.wall_nanos)
}

/// What `decode` finds in the file; `None` also if that is missing.
fn find<T>(
    storage: &dyn Storage,
    shard: ShardId,
    decode: impl Fn(&[u8]) -> Option<T>,
) -> Result<Option<T>> {
    twice(|| match storage.open(&history_name(shard), Access::Read) {
        // What is not a regular file has no history either.
        Err(error) if error.is_missing() || error.has_kind(io::ErrorKind::InvalidFilename) => {
            Ok(None)
        }
        file => Content::read(&*file?, FILE_BYTES)?.find(&decode),
    })
}

fn find_current(storage: &dyn Storage, state: &State) -> Result<History> {
    if state.epoch() == 0 {
        return Ok(History::default());
    }
    let found = find(storage, ShardId(state.shard), |bytes| current(bytes, state))?;
    Ok(found.map(|(_, history)| history).unwrap_or_default())
}

fn warn_of_loss(error: &Error) {
    warn(format!("{}; the log's history counts as lost", describe(error)));
}

/// Replaces an error of the disk with `None` and a warning. Any other says nothing about the file.
fn unless_lost<T>(found: Result<T>) -> Result<Option<T>> {
    match found {
        Err(error) if error.is_of_disk() => {
            warn_of_loss(&error);
            Ok(None)
        }
        found => found.map(Some).map_err(with_next_step),
    }
}

fn with_next_step(error: Error) -> Error {
    let Error::Io { op, path, source } = &error else { return error };
    let step = match source.kind() {
        _ if error.is_shortage() => return error,
        io::ErrorKind::PermissionDenied => "give that file the owner and permissions of `state`",
        _ => {
            "if the error remains, check the disk, and remove that file, which holds no record; \
             the log's next writer then begins a new history"
        }
    };
    Error::io(op, path, io::Error::new(source.kind(), format!("{source}; {step}")))
}

/// The history that `state` names: invariant 2. Fails if it cannot be read: invariant 5.
pub(crate) fn load(storage: &dyn Storage, state: &State) -> Result<History> {
    find_current(storage, state).map_err(with_next_step)
}

/// Like [`load`], but a history that the disk cannot read counts as lost.
pub(crate) fn load_or_lose(storage: &dyn Storage, state: &State) -> Result<History> {
    Ok(unless_lost(find_current(storage, state))?.unwrap_or_default())
}

/// Like [`load`], for a caller that can do without the history, and neither replaces nor copies it.
/// Fails only if the process is short of descriptors or memory.
pub(crate) fn load_or_warn(storage: &dyn Storage, state: &State) -> Result<History> {
    match find_current(storage, state) {
        Err(error @ Error::Io { .. }) if !error.is_shortage() => {
            warn_of_loss(&error);
            Ok(History::default())
        }
        found => found,
    }
}

/// Warns if the history of the log in `dir` cannot be read, for a command that does not need it.
pub fn check_history(dir: &Path, state: &State) {
    // The command meets a shortage itself.
    let _warned = load_or_warn(&StdStorage::new(dir), state);
}

/// Removes the file if the disk cannot read the history, and returns whether it did. Otherwise it
/// would fail the consumers and the copies of a log that its writer has opened.
pub(crate) fn remove_if_lost(storage: &dyn Storage, state: &State) -> Result<bool> {
    let is_lost = unless_lost(find_current(storage, state))?.is_none();
    if is_lost {
        storage.remove(&history_name(ShardId(state.shard)))?;
    }
    Ok(is_lost)
}

/// The slot with the later epoch, for a log that has lost its `state`. Fails as [`load_or_lose`]
/// does.
pub(crate) fn load_newest(storage: &dyn Storage, shard: ShardId) -> Result<History> {
    let newest = |bytes: &[u8]| {
        let slots = bytes.chunks(SLOT_BYTES).filter_map(History::decode);
        slots.max_by_key(|it| it.epochs().last().map(|epoch| epoch.time_nanos))
    };
    Ok(unless_lost(find(storage, shard, newest))?.flatten().unwrap_or_default())
}

/// Whether either slot has an origin with the mark of a salvage, for a log that has lost its
/// `state`. Fails as [`load_or_lose`] does.
pub(crate) fn has_mark(storage: &dyn Storage, shard: ShardId) -> Result<bool> {
    let is_marked = |bytes: &[u8]| {
        let origins = bytes.chunks(SLOT_BYTES).filter_map(|slot| History::decode(slot)?.origin());
        origins.map(|id| lineage::is_marked(&id)).max()
    };
    Ok(unless_lost(find(storage, shard, is_marked))?.flatten().unwrap_or(false))
}

/// Makes `history` durable, and names it in `state`, which the caller must then write. If the file
/// cannot be written, `state` names no history (invariant 3). Fails if the process is short of
/// descriptors or memory, and as invariant 4 says.
pub(crate) fn stage(storage: &dyn Storage, state: &mut State, history: &History) -> Result<()> {
    let is_new = history.id() != 0 && history.id() != state.epoch();
    let written = if is_new { write(storage, state, history) } else { Ok(()) };
    let epoch = match written.map_err(|error| error.or_no_space(storage.dir().into(), 0)) {
        Ok(()) => history.id(),
        Err(error) if error.is_shortage() || error.has_kind(io::ErrorKind::PermissionDenied) => {
            return Err(with_next_step(error));
        }
        Err(error @ Error::NoSpace { .. })
            if storage.is_shared(&history_name(ShardId(state.shard))) =>
        {
            return Err(error);
        }
        Err(error) => {
            warn(format!("the log's history cannot be stored, and counts as lost: {error}"));
            0
        }
    };
    state.set_epoch(epoch);
    Ok(())
}

/// Like [`stage`], for the current history with one more epoch, and with the writer's log time.
pub(crate) fn stage_epoch(
    storage: &dyn Storage,
    state: &mut State,
    epoch: Epoch,
    time: LogTime,
) -> Result<()> {
    let mut history = load_or_lose(storage, state)?;
    history.time = time;
    history.begin(epoch, state.log_id);
    stage(storage, state, &history)
}

/// Durably replaces the log time of the current history, if there is one. Returns false if `state`
/// names one that cannot be read.
pub(crate) fn note_time(storage: &dyn Storage, state: &State, time: LogTime) -> Result<bool> {
    let mut history = load_or_warn(storage, state)?;
    history.time = time;
    if history.id() != 0 {
        write(storage, state, &history)?;
    }
    Ok(history.id() == state.epoch())
}

/// Durably takes the log time of `history`, if that is a later revision of the current history.
pub(crate) fn adopt_time(storage: &dyn Storage, state: &State, history: &History) -> Result<()> {
    let (id, own) = load(storage, state)?.revision();
    let (their_id, theirs) = history.revision();
    if id != 0 && id == their_id && own < theirs { write(storage, state, history) } else { Ok(()) }
}

/// Writes `history` to the slot that `state` does not name.
fn write(storage: &dyn Storage, state: &State, history: &History) -> Result<()> {
    assert_ne!(history.id(), 0, "`state` cannot name a history without an id");
    twice(|| write_once(storage, state, history))
}

fn write_once(storage: &dyn Storage, state: &State, history: &History) -> Result<()> {
    let shard = ShardId(state.shard);
    let name = history_name(shard);
    if storage.list()?.contains(&name) {
        let file = storage.open(&name, Access::Write)?;
        // If the current slot were only in the cache, this would overwrite the durable one.
        let Content { bytes, failure } = Content::read(&Uncached(&*file), FILE_BYTES)?;
        if let Some((slot, _)) = current(&bytes, state) {
            let mut encoded = history.to_bytes();
            if failure.is_some() {
                // A write of whole blocks replaces a bad one. Any other would have to read it.
                encoded.resize(SLOT_BYTES, 0);
            }
            file.write_at(&encoded, ((1 - slot) * SLOT_BYTES) as u64)?;
            return file.sync();
        }
        drop(file);
        // In a log that has had no history, a file of this name may be the user's.
        let is_blank = failure.is_none() && bytes.iter().all(|&byte| byte == 0);
        if History::has_magic(&bytes) || is_blank {
            storage.remove(&name)?;
        } else {
            storage.rename(&name, &replaced_history_name(shard))?;
        }
    }
    create(storage, shard, history)
}

/// Durably creates the file, which must not exist.
fn create(storage: &dyn Storage, shard: ShardId, history: &History) -> Result<()> {
    let name = history_name(shard);
    let encoded = new_file(history);
    let file = storage.open(&name, Access::Create)?;
    if let Err(error) = file.write_at(&encoded, 0).and_then(|()| file.sync()) {
        // Best effort: give the space back.
        let _removed = storage.remove(&name);
        return Err(error);
    }
    storage.sync_dir()
}

/// The content of a new file.
pub(crate) fn new_file(history: &History) -> Vec<u8> {
    let mut encoded = history.to_bytes();
    // Both slots are allocated now, so that later epochs need no space.
    encoded.resize(FILE_BYTES, 0);
    encoded
}

/// Like [`begin`], for an epoch that must not be given up. After an error for lack of space, the
/// history is unchanged.
pub(crate) fn require(storage: &dyn Storage, file: &mut StateFile, epoch: Epoch) -> Result<()> {
    let mut state = file.current().clone();
    let mut history = load(storage, &state)?;
    history.begin(epoch, state.log_id);
    let no_space = |error: Error| error.or_no_space(storage.dir().into(), FILE_BYTES as u64);
    write(storage, &state, &history).map_err(no_space)?;
    state.set_epoch(history.id());
    file.write(state).and_then(|()| file.settle())
}

/// Durably begins `epoch`, before any of its records can be written.
pub(crate) fn begin(
    storage: &dyn Storage,
    file: &mut StateFile,
    epoch: Epoch,
    time: LogTime,
) -> Result<()> {
    let mut state = State { clean: false, ..file.current().clone() };
    if file.require_generations().is_ok() {
        stage_epoch(storage, &mut state, epoch, time)?;
        // Recovery has synced the inherited records. A process that crashes again within a second
        // would otherwise never store a watermark for them.
        state.last_seq = state.last_seq.max(epoch.after.get());
        // Even if it is unchanged: that tells a disk that has failed from a file that is bad.
        match file.write(state.clone()).and_then(|()| file.settle()) {
            Err(Error::NoSpace { .. }) if !storage.is_shared(&state_name(ShardId(state.shard))) => {
            }
            written => return written,
        }
    }
    // `state` cannot be written, as on a full disk that copies on write. Without the file it names
    // no slot, and removing a file needs no space.
    let name = history_name(ShardId(state.shard));
    if storage.list()?.contains(&name) {
        storage.remove(&name)?;
        storage.sync_dir()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
