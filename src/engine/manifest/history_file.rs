//! Reads and extends the `history` file, which has two slots of 16 KiB.
//!
//! 1. The current slot is the one whose newest epoch `state` names. A new history is synced to the
//!    other slot before `state` names it, so an epoch and its cause take effect in one write.
//! 2. If `state` names no slot, the history is empty, and the next epoch begins a new one. That
//!    covers a missing or damaged file, and a writer from before histories, which clears the name.
//! 3. A history that cannot be written is given up, so that a full log can be opened and truncated.
//!    It must never claim the records of a writer that it does not list.
//! 4. The exception is a lack of space for the copy of a hard-linked file, which is an error.
//!    Truncating linked segments would free no space, so giving the history up would gain nothing.

use crate::clock::Clock;
use crate::engine::manifest::state_file::StateFile;
use crate::error::{Error, Result};
use crate::format::history::lineage;
use crate::format::{Epoch, EpochReason, History, LogTime, State};
use crate::io::{Access, Storage, StorageFile, Uncached};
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

fn read(file: &dyn StorageFile) -> Result<Vec<u8>> {
    let mut bytes = vec![0; FILE_BYTES + 1];
    let len = file.read_at(&mut bytes, 0)?;
    bytes.truncate(len);
    Ok(bytes)
}

/// The slot that `state` names, and its history.
fn current(bytes: &[u8], state: &State) -> Option<(usize, History)> {
    let slots = bytes.chunks(SLOT_BYTES).take(2).map(History::decode).enumerate();
    let named =
        slots.filter_map(|(slot, it)| Some((slot, it.filter(|it| it.id() == state.epoch())?)));
    // After `note_time`, both slots have the same epochs.
    named.max_by_key(|(_, it)| it.time.noted.wall_nanos)
}

/// The history that `state` names: invariant 2. Fails only if the process is short of descriptors
/// or memory, which says nothing about the file.
pub(crate) fn load(storage: &dyn Storage, state: &State) -> Result<History> {
    if state.epoch() == 0 {
        return Ok(History::default());
    }
    let bytes = read_if_possible(storage, ShardId(state.shard))?;
    Ok(current(&bytes, state).map(|(_, it)| it).unwrap_or_default())
}

/// The slot with the later epoch, for a log that has lost its `state`. Fails as [`load`] does.
pub(crate) fn load_newest(storage: &dyn Storage, shard: ShardId) -> Result<History> {
    let bytes = read_if_possible(storage, shard)?;
    let slots = bytes.chunks(SLOT_BYTES).take(2).filter_map(History::decode);
    Ok(slots.max_by_key(|it| it.epochs().last().map(|epoch| epoch.time_nanos)).unwrap_or_default())
}

/// Whether either slot has an origin with the mark of a salvage, for a log that has lost its
/// `state`. Fails as [`load`] does.
pub(crate) fn has_mark(storage: &dyn Storage, shard: ShardId) -> Result<bool> {
    let bytes = read_if_possible(storage, shard)?;
    let mut origins = bytes.chunks(SLOT_BYTES).filter_map(|slot| History::decode(slot)?.origin());
    Ok(origins.any(|id| lineage::is_marked(&id)))
}

/// The bytes of the file; none if it is missing or cannot be read.
fn read_if_possible(storage: &dyn Storage, shard: ShardId) -> Result<Vec<u8>> {
    match storage.open(&history_name(shard), Access::Read).and_then(|file| read(&*file)) {
        Err(error) if error.is_shortage() => Err(error),
        bytes => Ok(bytes.unwrap_or_default()),
    }
}

/// Makes `history` durable, and names it in `state`, which the caller must then write. If the file
/// cannot be written, `state` names no history (invariant 3). Fails as [`load`] does, and if there
/// is no space to copy a hard-linked file (invariant 4).
pub(crate) fn stage(storage: &dyn Storage, state: &mut State, history: &History) -> Result<()> {
    let is_new = history.id() != 0 && history.id() != state.epoch();
    let written = if is_new { write(storage, state, history) } else { Ok(()) };
    let epoch = match written.map_err(|error| error.or_no_space(storage.dir().into(), 0)) {
        Ok(()) => history.id(),
        Err(error) if error.is_shortage() => return Err(error),
        Err(error @ Error::NoSpace { .. })
            if storage.is_shared(&history_name(ShardId(state.shard))) =>
        {
            return Err(error);
        }
        Err(_) => 0,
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
    let mut history = load(storage, state)?;
    history.time = time;
    history.begin(epoch, state.log_id);
    stage(storage, state, &history)
}

/// Durably replaces the log time of the current history, if there is one. Returns false if `state`
/// names one that cannot be read.
pub(crate) fn note_time(storage: &dyn Storage, state: &State, time: LogTime) -> Result<bool> {
    let mut history = load(storage, state)?;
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
    let shard = ShardId(state.shard);
    let name = history_name(shard);
    if storage.list()?.contains(&name) {
        let file = storage.open(&name, Access::Write)?;
        // If the current slot were only in the cache, this would overwrite the durable one.
        let bytes = read(&Uncached(&*file))?;
        if let Some((slot, _)) = current(&bytes, state) {
            file.write_at(&history.to_bytes(), ((1 - slot) * SLOT_BYTES) as u64)?;
            return file.sync();
        }
        drop(file);
        // Earlier releases left this name to the user.
        match History::has_magic(&bytes) || bytes.iter().all(|&byte| byte == 0) {
            true => storage.remove(&name)?,
            false => storage.rename(&name, &replaced_history_name(shard))?,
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
    let mut state = file.current().clone();
    if file.require_generations().is_ok() {
        stage_epoch(storage, &mut state, epoch, time)?;
        // Recovery has synced the inherited records. A process that crashes again within a second
        // would otherwise never store a watermark for them.
        if state.last_seq < epoch.after.get() {
            state.last_seq = epoch.after.get();
            state.clean = false;
        }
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
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::clock::Reading;
    use crate::io::{SimDisk, SimFault};

    #[test]
    fn the_durable_slot_is_not_overwritten_while_a_newer_one_is_only_in_the_cache() {
        let time = |wall_nanos| {
            let mut time = LogTime::default();
            let now = Reading { wall_nanos, ..Reading::default() };
            time.resume(now, Seq::NONE, None, Duration::ZERO);
            time
        };
        let mut misleading = 0;
        for seed in 0..20 {
            let disk = SimDisk::new(seed);
            let mut state = StateFile::first_state(ShardId::SINGLE, None, 1).unwrap();
            let epoch = new_epoch(EpochReason::Open, Seq::NONE, None).unwrap();
            stage_epoch(&disk, &mut state, epoch, time(1)).unwrap();
            let before = disk.calls();
            note_time(&disk, &state, time(2)).unwrap();
            // The sync is the last call.
            disk.fail_at(disk.calls() - before - 1, SimFault::Errno(5));
            assert!(note_time(&disk, &state, time(3)).is_err());
            let file = disk.open("history", Access::Read).unwrap();
            let durable = read(&Uncached(&*file)).unwrap();
            let (slot, _) = current(&durable, &state).unwrap();
            let (cached_slot, _) = current(&read(&*file).unwrap(), &state).unwrap();
            misleading += usize::from(cached_slot != slot);
            note_time(&disk, &state, time(4)).unwrap();
            let kept = slot * SLOT_BYTES..(slot + 1) * SLOT_BYTES;
            assert!(read(&*file).unwrap()[kept.clone()] == durable[kept], "seed {seed}");
        }
        assert!(misleading > 0);
    }
}
