//! Reads and atomically updates the `state` file, which has two slots.
//!
//! 1. The current slot is never written. A new state goes into the other slot and becomes current
//!    once it is synced, so a torn or failed write loses nothing. [`StateFile::settle`] overwrites
//!    the other slot if it must never become current:
//!    - It holds a torn write. A later torn write could complete it, and revive a state that never
//!      took effect.
//!    - It predates the end of the latest tail truncation. Falling back to it would remove records
//!      appended since.
//!    - It has another vote or checkpoint. One bad byte would then let a node vote twice in a term,
//!      or a program apply records twice.
//!    - A failed write has left it only in the page cache. Readers would take it for current.
//! 2. The file is created atomically: written under a temporary name, synced and renamed, followed
//!    by a directory sync. The directory's own name is made durable first.
//! 3. A writer locks the file before reading it, and holds the lock until the log closes. The
//!    `lock` file can be deleted under an open log, but there is no log without `state`. A new file
//!    is locked under its temporary name, and so is any file that it replaces.
//! 4. An upgrade from format 1 is an ordinary write, so it is atomic and needs no space.
//! 5. A lock can fail, so no write replaces the state of [another writer](super::known_slots).
//! 6. The lock [shows](LockGuard::show) the microseconds of the fastest write so far. That is about
//!    the time of a commit, which a [pacer](crate::io::paced) in another process needs.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use crate::engine::manifest::cuts_file;
use crate::engine::manifest::known_slots::KnownSlots;
use crate::error::retry::twice;
use crate::error::{Error, Result};
use crate::format::guard::Guard;
use crate::format::{
    SLOT_BYTES, SLOT_DISTANCE, STATE_BYTES, State, StateError, dense, newest, slot_distance,
    slot_of, state_file, v1,
};
use crate::io::bad_blocks::read_around;
use crate::io::{Access, LockGuard, StdStorage, Storage, StorageFile, Uncached, ballast};
use crate::random::random_bytes;
use crate::segment::name::{state_name, state_temp_name};
use crate::segment::reader::Origin;
use crate::shard::ShardId;

/// Generations that stay unused: more than any change, its recovery and the following close need.
const GENERATIONS_KEPT: u64 = 64;

/// The smallest atomic disk write. A slot's magic number is in its first sector.
const SECTOR_BYTES: usize = 512;

/// A log's `state` file.
#[derive(Debug)]
pub(crate) struct StateFile {
    file: Box<dyn StorageFile>,
    /// For messages.
    path: PathBuf,
    known: KnownSlots,
    current: State,
    slot: usize,
    /// The offset of slot 1.
    distance: usize,
    /// The other slot was invalid when the file was opened.
    is_torn: bool,
    /// The other slot must never become current; see invariant 1.
    is_unsettled: bool,
    /// The lock of a file opened to write, if the platform has such locks.
    lock: Option<Arc<dyn LockGuard>>,
    /// The same lock, also once the open log has taken it.
    beacon: Option<Weak<dyn LockGuard>>,
    fastest_write: Duration,
}

/// The result of opening `state`.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "only returned, and almost always valid")]
pub(crate) enum StateOnDisk {
    Valid(StateFile),
    Missing,
    Unreadable,
}

impl StateFile {
    /// Opens the shard's `state` file. A writer syncs it, because a killed process may have left it
    /// unsynced, and then reads it from the disk.
    pub(crate) fn open(
        storage: &dyn Storage,
        shard: ShardId,
        names: &[String],
        to_write: bool,
    ) -> Result<StateOnDisk> {
        let name = state_name(shard);
        if !names.contains(&name) {
            return Ok(StateOnDisk::Missing);
        }
        let access = if to_write { Access::Write } else { Access::Read };
        let file = storage.open(&name, access)?;
        let lock = if to_write { file.lock()?.map(Arc::from) } else { None };
        if to_write {
            file.sync()?;
            file.drop_cache();
        }
        let mut bytes = read(&*file)?;
        let mut is_cache_wrong = false;
        let mut known = KnownSlots::default();
        if to_write {
            let stored = read(&Uncached(&*file))?;
            is_cache_wrong = stored != bytes;
            known = KnownSlots::of(&bytes, &stored);
            bytes = stored;
        }
        match newest(&bytes) {
            Ok((current, _)) if current.shard != shard.get() => Ok(StateOnDisk::Unreadable),
            Ok((mut current, slot)) => {
                cuts_file::load(storage, &mut current)?;
                let other = slot_of(&bytes, 1 - slot);
                let (is_torn, is_unsettled) = match State::decode(other) {
                    Ok(other) => (false, is_unsafe_fallback(&current, &other)),
                    Err(_) => {
                        let is_blank = other.len() == SLOT_BYTES && other.iter().all(|&b| b == 0);
                        let is_torn = !is_blank || current.generation > 1;
                        (is_torn, is_torn)
                    }
                };
                Ok(StateOnDisk::Valid(StateFile {
                    file,
                    path: storage.dir().join(&name),
                    known,
                    current,
                    slot,
                    distance: slot_distance(&bytes),
                    is_torn,
                    is_unsettled: is_unsettled || is_cache_wrong,
                    beacon: lock.as_ref().map(Arc::downgrade),
                    lock,
                    fastest_write: Duration::MAX,
                }))
            }
            Err(StateError::OtherVersion(version)) => Err(refusal(storage, shard, &bytes, version)),
            Err(_) => Ok(StateOnDisk::Unreadable),
        }
    }

    /// The first state of a new log, or of existing batches of `origin`.
    pub(crate) fn first_state(
        shard: ShardId,
        origin: Option<Origin>,
        first_seq: u64,
    ) -> Result<State> {
        let mut log_id: [u8; 16] = random_bytes()?;
        if let Some(tag) = origin.and_then(|origin| origin.tag) {
            log_id[..8].copy_from_slice(&tag.to_le_bytes());
        }
        let adopted = origin.is_some_and(|origin| origin.stand_alone);
        let mut state =
            State { generation: 1, adopted, ..State::new(log_id, shard.get(), first_seq) };
        state.cuts.set_v1_before(origin.map_or(0, |origin| origin.v1_before));
        Ok(state)
    }

    /// Durably creates the shard's `state` file. Replaces a leftover temporary file.
    pub(crate) fn create_with(storage: &dyn Storage, current: State) -> Result<StateFile> {
        let shard = ShardId(current.shard);
        let name = state_name(shard);
        let temp = state_temp_name(shard);
        let names = storage.list()?;
        if names.contains(&temp) {
            let _no_other_creator = storage.open(&temp, Access::Write)?.lock()?;
            storage.remove(&temp)?;
        }
        let mut file = storage.open(&temp, Access::Create).map_err(|error| match error {
            error if error.has_kind(io::ErrorKind::AlreadyExists) => {
                Error::Locked { path: storage.dir().join(&temp), pid: None }
            }
            error => error,
        })?;
        let guard = file.lock()?.map(Arc::from);
        // No other process can create `state` now, but one may already have done so.
        let _replaced = lock_unreadable(storage, shard)?;
        let bytes = state_file(&current, None);
        file.write_at(&bytes, 0)?;
        file.sync()?;
        // Make the directory's name durable before `state` exists, so that later opens need not.
        storage.sync_parent()?;
        storage.rename(&temp, &name)?;
        storage.sync_dir()?;
        // Keep this handle: if locks are mandatory, no other descriptor can write to the file.
        file.set_name(&name);
        Ok(StateFile {
            file,
            path: storage.dir().join(&name),
            known: KnownSlots::of(&bytes, &bytes),
            current,
            slot: 0,
            distance: SLOT_DISTANCE,
            is_torn: false,
            is_unsettled: false,
            beacon: guard.as_ref().map(Arc::downgrade),
            lock: guard,
            fastest_write: Duration::MAX,
        })
    }

    /// Hands the file's lock to the open log.
    pub(crate) fn take_lock(&mut self) -> Option<Arc<dyn LockGuard>> {
        self.lock.take()
    }

    pub(crate) fn current(&self) -> &State {
        &self.current
    }

    /// Fails if too few generations remain to make a change, finish it and close the log. Call this
    /// before starting a change.
    pub(crate) fn require_generations(&self) -> Result<()> {
        let is_near_end = self.current.generation > u64::MAX - GENERATIONS_KEPT;
        if is_near_end { Err(Error::StatesUsedUp) } else { Ok(()) }
    }

    /// Fails if another writer has stored a state since this one last did, or opened the file.
    pub(crate) fn require_sole_writer(&self) -> Result<()> {
        if !self.known.has_rival(&*self.file, self.distance, &self.current) {
            return Ok(());
        }
        let why = "another writer has changed the file, so the log's lock did not keep that \
                   writer out, and records of about the last second may be lost; stop both \
                   writers, verify the log, and from then on write to it through only one mount";
        Err(Error::io("check", &self.path, io::Error::other(why)))
    }

    /// Durably makes `state` current, with the next generation. After [`Error::NoSpace`] nothing
    /// has changed. After any other error the next open may find either state, and the file must
    /// not be written again.
    pub(crate) fn write(&mut self, state: State) -> Result<()> {
        let Some(generation) = self.current.generation.checked_add(1) else {
            return Err(Error::StatesUsedUp);
        };
        // Recovery would take such a state for another log's, or refuse it.
        assert_eq!(state.log_id, self.current.log_id, "a log keeps its id");
        assert_eq!(state.shard, self.current.shard, "a log keeps its shard");
        assert!(!state.cutting || state.cuts.newest().is_some(), "a pending cut is recorded");
        let state = State { generation, ..state };
        let slot = 1 - self.slot;
        let at = (slot * self.distance) as u64;
        let bytes = state.encode();
        self.require_sole_writer()?;
        // If the write fails, the slot may have any part of it.
        self.known.forget(slot);
        let start = Instant::now();
        if let Err(error) = self.file.write_at(bytes.as_slice(), at) {
            return Err(self.write_failed(error, at));
        }
        self.file.sync()?;
        self.fastest_write = self.fastest_write.min(start.elapsed());
        if let Some(lock) = self.beacon.as_ref().and_then(Weak::upgrade) {
            lock.show(self.fastest_write.as_micros() as u64);
        }
        self.known.set(slot, bytes);
        self.is_unsettled = is_unsafe_fallback(&state, &self.current);
        self.current = state;
        self.slot = slot;
        Ok(())
    }

    /// Handles a failed write at `at`. On a full disk, part of the slot may have been written;
    /// clear its first sector so that a later torn write cannot complete it.
    fn write_failed(&self, error: Error, at: u64) -> Error {
        let Error::Io { path, .. } = &error else { return error };
        let path = path.clone();
        let refused = error.or_no_space(path, SLOT_BYTES as u64);
        if !matches!(refused, Error::NoSpace { .. }) {
            return refused;
        }
        match self.file.write_at(&[0; SECTOR_BYTES], at) {
            Ok(()) => self.file.sync().err().unwrap_or(refused),
            // If there is no space to clear the sector, there was none to write it either.
            Err(error) if error.is_shortage() => refused,
            Err(error) => error,
        }
    }

    /// Durably records that segments from `next_seq` on have the current format. This upgrades a
    /// log of format 1, and changes nothing in any other.
    pub(crate) fn upgrade(&mut self, next_seq: u64) -> Result<()> {
        if self.current.cuts.v1_before() != u64::MAX {
            return Ok(());
        }
        self.require_generations()?;
        let mut state = self.current.clone();
        state.cuts.set_v1_before(next_seq.min(u64::MAX - 1));
        self.write(state)
    }

    /// Durably records whether the log may have dense segments (G5). If the disk is too full for
    /// that, nothing changes, so the caller must write the layout that `state` then allows.
    pub(crate) fn set_dense(&mut self, is_dense: bool) -> Result<()> {
        // Only an older version identifies a slot that has not been moved yet.
        let can_change = self.distance == SLOT_DISTANCE && self.require_generations().is_ok();
        if self.current.is_dense() == is_dense || !can_change {
            return Ok(());
        }
        let mut state = self.current.clone();
        state.set_dense(is_dense);
        match self.write(state) {
            Err(Error::NoSpace { .. }) => Ok(()),
            written => written,
        }
    }

    /// Moves slot 1 of an upgraded log to its usual offset. On a full disk the slot stays where it
    /// is, and the next open tries again.
    pub(crate) fn move_slot(&mut self) -> Result<()> {
        if self.distance == SLOT_DISTANCE {
            return Ok(());
        }
        if self.slot == 1 {
            // The slot that is cleared below must not be the current one.
            self.write(self.current.clone())?;
        }
        let older =
            State { generation: self.current.generation.saturating_sub(1), ..self.current.clone() };
        let moved = &state_file(&self.current, Some(&older))[2 * SLOT_BYTES..];
        let end = 2 * SLOT_BYTES as u64;
        match self.file.write_at(moved, end).and_then(|()| self.file.sync()) {
            Err(error) if error.is_shortage() => {
                self.file.set_bytes(end)?;
                return self.file.sync();
            }
            written => written?,
        }
        self.file.write_at(&[0; SLOT_BYTES], SLOT_BYTES as u64)?;
        self.distance = SLOT_DISTANCE;
        self.file.sync()
    }

    /// Whether the other slot was torn or corrupt when the file was opened.
    pub(crate) fn was_torn(&self) -> bool {
        self.is_torn
    }

    /// Durably overwrites the other slot if it must never become current.
    pub(crate) fn settle(&mut self) -> Result<()> {
        if self.is_unsettled { self.write(self.current.clone()) } else { Ok(()) }
    }

    /// Like [`write`](Self::write), and then [settles](Self::settle) the file. Both writes may use
    /// the ballast.
    pub(crate) fn store(&mut self, storage: &dyn Storage, state: &State) -> Result<()> {
        ballast::retry(storage, || self.write(state.clone()))?;
        match ballast::retry(storage, || self.settle()) {
            // The state has taken effect, so this error would be wrong. And a checkpoint is how a
            // program frees space. The next write fills the other slot.
            Err(Error::NoSpace { .. }) => Ok(()),
            settled => settled,
        }
    }
}

/// The error for a `state` with these bytes, which has an unknown version.
pub(crate) fn refusal(storage: &dyn Storage, shard: ShardId, bytes: &[u8], version: u8) -> Error {
    if let Some(Guard { command, .. }) = Guard::decode(bytes) {
        return Error::Replacing { path: storage.dir().to_path_buf(), command };
    }
    let path = storage.dir().join(state_name(shard));
    Error::UnsupportedVersion { path, version, newest: dense::VERSION }
}

/// The guard that stands in place of the shard's `state`, if any. A file that cannot be read may
/// be one, so it is an error.
pub(crate) fn read_guard(storage: &dyn Storage, shard: ShardId) -> Result<Option<Guard>> {
    let name = state_name(shard);
    let Some(bytes) = content(storage, shard)? else { return Ok(None) };
    match Guard::decode(&bytes) {
        None if Guard::begins(&bytes) => {
            let source = io::Error::other("the guard of a replacement is damaged");
            Err(Error::io("read", storage.dir().join(name), source))
        }
        guard => Ok(guard),
    }
}

/// `error`, unless the shard is being replaced. Its other files, such as a replica's marker, are
/// then on their way in or out, and say nothing.
pub(crate) fn unless_replacing(storage: &dyn Storage, shard: ShardId, error: Error) -> Error {
    match read_guard(storage, shard) {
        Ok(Some(Guard { command, .. })) => Error::Replacing { path: storage.dir().into(), command },
        _ => error,
    }
}

/// The bytes of a `state` file. An unreadable block that holds nothing reads as zeros.
pub(crate) fn read(file: &dyn StorageFile) -> Result<Vec<u8>> {
    let mut bytes = vec![0; STATE_BYTES];
    let mut bad = Vec::new();
    let len = read_around(file, &mut bytes, 0, |offset, error| {
        bad.push((offset, error));
        Ok(())
    })?;
    bytes.truncate(len);
    if bad.is_empty() {
        return Ok(bytes);
    }
    // A write of a slot fails too while the slot shares a folio with the bad block.
    file.drop_cache();
    let slots = [0, slot_distance(&bytes) as u64];
    let is_guard_cut = Guard::begins(&bytes) && Guard::decode(&bytes).is_none();
    match bad.into_iter().find(|(offset, _)| slots.contains(offset) || is_guard_cut) {
        Some((_, error)) => Err(error),
        None => Ok(bytes),
    }
}

/// The bytes of the shard's `state` file, if it exists.
pub(crate) fn content(storage: &dyn Storage, shard: ShardId) -> Result<Option<Vec<u8>>> {
    match storage.open(&state_name(shard), Access::Read) {
        Err(error) if error.is_missing() => Ok(None),
        opened => read(&*opened?).map(Some),
    }
}

/// The bytes of the shard's `state` file in `dir`, if it exists. Only for the commands.
#[doc(hidden)]
pub fn state_bytes(dir: &Path, shard: ShardId) -> Result<Option<Vec<u8>>> {
    // The commands leave a failure to the open that follows, which would miss a passing one.
    twice(|| content(&StdStorage::new(dir), shard))
}

/// Whether falling back from `current` to `other` is unsafe: `other` shows a finished tail
/// truncation as in progress, or predates the upgrade, or lacks the latest truncation, epoch, vote
/// or checkpoint.
fn is_unsafe_fallback(current: &State, other: &State) -> bool {
    let lacks_a_cut = other.cuts.count() != current.cuts.count();
    let lacks_upgrade = other.version() == v1::VERSION && current.version() != v1::VERSION;
    let lacks_an_epoch = other.epoch() != current.epoch();
    let lacks_a_promise = other.vote != current.vote || other.checkpoint != current.checkpoint;
    let is_behind = other.cutting || lacks_a_cut || lacks_an_epoch || lacks_a_promise;
    lacks_upgrade || !current.cutting && is_behind
}

/// Locks the unreadable `state` that a new one will replace, if any. A valid one means that another
/// writer won the race.
fn lock_unreadable(storage: &dyn Storage, shard: ShardId) -> Result<Option<Box<dyn LockGuard>>> {
    let name = state_name(shard);
    if !storage.list()?.contains(&name) {
        return Ok(None);
    }
    match StateFile::open(storage, shard, std::slice::from_ref(&name), true)? {
        StateOnDisk::Valid(_) => Err(Error::Locked { path: storage.dir().join(name), pid: None }),
        StateOnDisk::Missing | StateOnDisk::Unreadable => {
            storage.open(&name, Access::Write)?.lock()
        }
    }
}

#[cfg(test)]
mod tests;
