//! The ballast: a file that holds disk space for opening and truncating a log.
//!
//! On a copy-on-write file system, even an overwrite of `state` needs a free block. At a btrfs
//! quota, so do creating, renaming and shortening a file, and only a removal still works. The space
//! is therefore in a file of its own. On other file systems, this module does nothing.
//!
//! 1. Ordinary records get a new segment only while the ballast is complete.
//! 2. It is released only for a step that finds no space, and never for the periodic watermark.
//! 3. Preallocation leaves some space free, the *slack*: at a quota, even a write to preallocated
//!    blocks needs space for metadata.
//! 4. Nothing reads the file, so it is never synced and any content is valid.
//! 5. Only an allocation shows whether a quota has space, so a test for free space takes the slack
//!    for a moment. It holds the lock meanwhile, and a write that finds no space waits for that.
//!
//! A dead segment is removed only after `state` says so. The other order would need no ballast on a
//! copy-on-write file system, but after a crash it would look like a loss.
//!
//! Threading: any thread may call, but not from within another call's closure. All shards and
//! consumers of a directory share the file, and all logs of this process on one volume the lock.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::ErrorKind;
use std::sync::Arc;

use crate::error::{Error, Result};
use crate::filesystem::{copies_on_write, free_bytes};
use crate::io::{Access, BallastLock, Storage, StorageFile, remove_if_shared};
use crate::sync::plain::Mutex;
use crate::sys::PerProcess;

/// These are names of emergency segments that no log reaches.
const BALLAST_NAME: &str = "spare-04000000000000000099.tmp";
const PROBE_NAME: &str = "spare-04000000000000000098.tmp";

const BALLAST_BYTES: u64 = 1 << 20;

/// How often a step is tried that another shard or process can get in the way of.
const ATTEMPTS: usize = 4;

/// The locks by device number. Each btrfs subvolume has a number, and a quota, of its own.
static LOCKS: PerProcess<Mutex<BTreeMap<u64, BallastLock>>> = PerProcess::new();

impl BallastLock {
    pub(crate) fn new(bytes: u64) -> BallastLock {
        BallastLock { mutex: Arc::default(), bytes }
    }

    /// The lock for `dir`, if its file system is copy-on-write.
    pub(super) fn of(dir: &File) -> Option<BallastLock> {
        if !copies_on_write(dir) {
            return None;
        }
        let device = cfg_select! {
            unix => dir.metadata().map_or(0, |it| std::os::unix::fs::MetadataExt::dev(&it)),
            _ => 0,
        };
        let mut locks = LOCKS.get().lock();
        Some(locks.entry(device).or_insert_with(|| BallastLock::new(BALLAST_BYTES)).clone())
    }

    fn slack_bytes(&self) -> u64 {
        self.bytes / 2
    }

    /// Enough for the steps of an open or a cut. It is less than the slack, which must pass for
    /// enough.
    fn step_bytes(&self) -> u64 {
        self.bytes / 4
    }
}

/// Whether the file belongs to this module.
pub(crate) fn owns(name: &str) -> bool {
    name == BALLAST_NAME || name == PROBE_NAME
}

/// Whether the directory should have a ballast, and has none.
pub(crate) fn is_missing(storage: &dyn Storage) -> Result<bool> {
    Ok(storage.ballast_lock().is_some() && held_bytes(storage)? == 0)
}

/// Completes the ballast. If the disk is too full, takes what is free and fails.
pub(crate) fn require(storage: &dyn Storage) -> Result<()> {
    let Some(lock) = storage.ballast_lock() else { return Ok(()) };
    let _locked = lock.mutex.lock();
    grow(storage, lock.bytes)
}

/// Like [`require`], for a log that writes to preallocated blocks: invariant 3.
pub(crate) fn require_leaving_slack(storage: &dyn Storage) -> Result<()> {
    let Some(lock) = storage.ballast_lock() else { return Ok(()) };
    match lock.bytes.saturating_sub(held_bytes(storage)?) {
        0 => Ok(()),
        missing => leaving_slack(storage, missing, || grow(storage, lock.bytes)),
    }
}

/// Takes back as much of the ballast as fits, before another program can.
pub(crate) fn refill(storage: &dyn Storage) {
    // The next segment reports a failure: invariant 1.
    let _incomplete = require(storage);
}

/// Runs `allocate` if the disk has `bytes` for it in addition to the slack.
pub(crate) fn leaving_slack<T>(
    storage: &dyn Storage,
    bytes: u64,
    allocate: impl FnOnce() -> Result<T>,
) -> Result<T> {
    let Some(lock) = storage.ballast_lock() else { return allocate() };
    let _locked = lock.mutex.lock();
    require_free(storage, bytes + lock.slack_bytes())?;
    allocate()
}

/// Runs a write of the commit path, and repeats it if a test for free space may have been in its
/// way: invariant 5. A write that succeeds takes no lock. `write` must not sync.
pub(super) fn write_past_tests(
    lock: Option<&BallastLock>,
    write: impl Fn() -> Result<()>,
) -> Result<()> {
    match (write(), lock) {
        (Err(error), Some(lock)) if error.is_disk_full() => {
            let _locked = lock.mutex.lock();
            write()
        }
        (written, _) => written,
    }
}

/// Whether the disk is too full for the steps of an open or a cut.
pub(crate) fn is_needed(storage: &dyn Storage) -> bool {
    let Some(lock) = storage.ballast_lock() else { return false };
    let _locked = lock.mutex.lock();
    lacks(storage, lock.step_bytes())
}

/// Releases the ballast if it [is needed](is_needed), and returns whether it did.
pub(crate) fn release_if_needed(storage: &dyn Storage) -> Result<bool> {
    if is_needed(storage) { release(storage) } else { Ok(false) }
}

/// Runs steps that cannot be repeated, with the ballast's space if the disk is nearly full.
pub(crate) fn lend<T>(storage: &dyn Storage, steps: impl FnOnce() -> Result<T>) -> Result<T> {
    let Some(lock) = storage.ballast_lock() else { return steps() };
    let _locked = lock.mutex.lock();
    let is_released = lacks(storage, lock.step_bytes()) && release(storage)?;
    let result = steps();
    if is_released {
        let _incomplete = grow(storage, lock.bytes);
    }
    result
}

/// Runs `step`, and repeats it with the ballast's space if the disk is full. Unlike [`lend`], this
/// costs nothing otherwise. A failed sync is never repeated.
pub(crate) fn retry<T>(storage: &dyn Storage, mut step: impl FnMut() -> Result<T>) -> Result<T> {
    let may_repeat = |result: &Result<T>| match result {
        Ok(_) => false,
        Err(error) => error.is_disk_full() && !error.is_failed_sync(),
    };
    let mut result = step();
    let Some(lock) = storage.ballast_lock() else { return result };
    if !may_repeat(&result) {
        return result;
    }
    let _locked = lock.mutex.lock();
    // The log's own preallocation may have had the free space for a moment.
    result = step();
    let mut releases = 0;
    while releases < ATTEMPTS && may_repeat(&result) && release(storage)? {
        releases += 1;
        result = step();
    }
    if releases > 0 {
        let _incomplete = grow(storage, lock.bytes);
    }
    result
}

/// Returns whether there was a ballast.
fn release(storage: &dyn Storage) -> Result<bool> {
    let existed = remove(storage, BALLAST_NAME)?;
    if existed {
        // A file system may reuse the blocks only once the removal is durable.
        storage.sync_dir()?;
    }
    Ok(existed)
}

fn held_bytes(storage: &dyn Storage) -> Result<u64> {
    remove_if_shared(storage, BALLAST_NAME)?;
    match storage.open(BALLAST_NAME, Access::Read) {
        Err(error) if error.is_missing() => Ok(0),
        opened => opened?.bytes(),
    }
}

fn grow(storage: &dyn Storage, bytes: u64) -> Result<()> {
    if held_bytes(storage)? >= bytes {
        return Ok(());
    }
    let file = open_or_create(storage, BALLAST_NAME)?;
    // Zeros would hold no space on a file system that compresses, and ZFS preallocates nothing.
    let mut noise =
        blake3::Hasher::new().update(&crate::random::random_bytes::<16>()?).finalize_xof();
    // btrfs refuses a whole write if a part of it does not fit.
    let mut piece = vec![0; 16 << 10];
    for offset in (file.bytes()?..bytes).step_by(piece.len()) {
        noise.fill(&mut piece);
        file.write_at(&piece, offset)?;
    }
    Ok(())
}

fn lacks(storage: &dyn Storage, bytes: u64) -> bool {
    require_free(storage, bytes).is_err_and(|error| error.is_disk_full())
}

/// Fails unless the disk has `bytes` of free space. The caller holds the lock: invariant 5.
fn require_free(storage: &dyn Storage, bytes: u64) -> Result<()> {
    match storage.dir_file().and_then(free_bytes) {
        Some(free_bytes) if free_bytes >= bytes => Ok(()),
        Some(_) => Err(Error::io("reserve", storage.dir(), ErrorKind::StorageFull.into())),
        None => {
            let file = open_or_create(storage, PROBE_NAME)?;
            remove(storage, PROBE_NAME)?;
            // With the length set, this is one request, which takes nothing if a quota refuses it.
            file.set_bytes(bytes)?;
            if file.reserve(bytes)? { Ok(()) } else { file.write_zeros(0, bytes) }
        }
    }
}

fn open_or_create(storage: &dyn Storage, name: &str) -> Result<Box<dyn StorageFile>> {
    // A round fails only if another shard has removed the file between the two calls.
    for _ in 0..1000 {
        match storage.open(name, Access::Create) {
            Err(error) if error.has_kind(ErrorKind::AlreadyExists) => {}
            created => return created,
        }
        match storage.open(name, Access::Write) {
            Err(error) if error.is_missing() => {}
            opened => return opened,
        }
    }
    storage.open(name, Access::Create)
}

/// Returns whether the file existed.
fn remove(storage: &dyn Storage, name: &str) -> Result<bool> {
    match storage.remove(name) {
        Err(error) if error.is_missing() => Ok(false),
        removed => removed.map(|()| true),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::calls;
    use crate::io::SimDisk;

    fn with_ballast(free_bytes: u64) -> SimDisk {
        let disk = SimDisk::copying_on_write(1);
        require(&disk).unwrap();
        disk.sync_dir().unwrap();
        disk.set_capacity(Some(disk.used_bytes() + free_bytes));
        disk
    }

    #[test]
    fn it_is_released_only_for_a_step_that_finds_no_space() {
        for (free_bytes, is_released) in [(0, true), (BALLAST_BYTES, false)] {
            let step = |disk: &SimDisk| disk.open("new", Access::Create).and(is_missing(disk));
            let [one, other] = [free_bytes; 2].map(with_ballast);
            assert_eq!(lend(&one, || step(&one)).unwrap(), is_released);
            assert_eq!(retry(&other, || step(&other)).unwrap(), is_released);
            assert!(!is_missing(&one).unwrap() && !is_missing(&other).unwrap());
        }
    }

    #[test]
    fn a_failed_sync_is_not_repeated() {
        let disk = with_ballast(0);
        for call in [calls::SYNC, calls::SYNC_DIR, calls::SYNC_PARENT] {
            let mut outcomes =
                vec![Ok(()), Err(Error::io(call, "log", ErrorKind::StorageFull.into()))];
            assert!(retry(&disk, || outcomes.pop().unwrap()).is_err(), "{call}");
        }
    }

    #[test]
    fn preallocation_leaves_the_slack() {
        let disk = with_ballast(BALLAST_BYTES);
        let slack_bytes = disk.ballast_lock().unwrap().slack_bytes();
        assert!(leaving_slack(&disk, BALLAST_BYTES - 2 * slack_bytes, || Ok(())).is_ok());
        let refused = leaving_slack(&disk, BALLAST_BYTES - slack_bytes / 2, || Ok(()));
        assert!(refused.unwrap_err().is_disk_full());
    }

    #[test]
    fn any_remainder_is_completed_without_a_read_or_a_sync() {
        let disk = SimDisk::copying_on_write(1);
        disk.open(BALLAST_NAME, Access::Create).unwrap().write_at(b"torn", 0).unwrap();
        disk.start_trace();
        require(&disk).unwrap();
        assert!(disk.used_bytes() >= disk.ballast_lock().unwrap().bytes);
        let trace = disk.trace().join("\n");
        assert!(!trace.contains(calls::SYNC) && !trace.contains(calls::READ), "{trace}");
    }
}
