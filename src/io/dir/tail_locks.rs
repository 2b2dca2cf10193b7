//! How the tails of other processes show a log's writer that they follow it, and where they are.
//!
//! A tail puts a read lock on one byte of the directory, whose offset gives its shard and its next
//! record. That needs only read access, and ends with the process. A lock on `state` would not do:
//! on NFS and SMB, byte locks and `flock` share one table, so a reader could lock the writer out.
//!
//! All logs and tails of a process share one open file for each directory. The kernel does not
//! report a lock to the file that holds it, so a writer sees only other processes.
//!
//! The locks only make a writer serve its tails faster, so no failure here is an error.
//!
//! Threading: any thread.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::sync::{Arc, Weak};

use crate::io::Storage;
use crate::seq::Seq;
use crate::shard::ShardId;
use crate::sync::plain::Mutex;
use crate::sys::byte_locks::{find_lock, lock_byte, open_again, unlock_byte};
use crate::sys::{PerProcess, ProcessFile};

/// The offsets of one shard. All later records share its last offset.
const SHARD_OFFSETS: u64 = 1 << 46;

/// The open directories, by device and inode.
type Directories = BTreeMap<(u64, u64), Weak<TailLocks>>;

static DIRECTORIES: PerProcess<Mutex<Directories>> = PerProcess::new();

/// The locks of the tails of all logs in one directory.
#[derive(Debug)]
pub(crate) struct TailLocks {
    dir: ProcessFile,
    /// The number of this process's tails at each locked offset.
    own: Mutex<BTreeMap<u64, usize>>,
}

impl TailLocks {
    /// `None` if the storage has no directory that can be locked, or a descriptor is lacking.
    pub(crate) fn of(storage: &dyn Storage) -> Option<Arc<TailLocks>> {
        let (dir, identity) = open_again(storage.dir_file()?).ok()?;
        let mut directories = DIRECTORIES.get().lock();
        if let Some(locks) = directories.get(&identity).and_then(Weak::upgrade) {
            return Some(locks);
        }
        directories.retain(|_, locks| locks.strong_count() > 0);
        let locks = Arc::new(TailLocks { dir: ProcessFile::new(dir), own: Mutex::default() });
        directories.insert(identity, Arc::downgrade(&locks));
        Some(locks)
    }

    /// The first record that a tail of another process has yet to read; `None` without such a tail.
    pub(crate) fn first_needed(&self, shard: ShardId) -> io::Result<Option<Seq>> {
        let start = offset(shard, Seq::NONE);
        let mut end = start + SHARD_OFFSETS;
        let mut first = None;
        // The kernel reports any one lock in the range, which need not be the lowest.
        while let Some(found) = find_lock(self.dir.get()?, start..end)? {
            end = found.max(start);
            first = Some(Seq::new(end - start));
        }
        Ok(first)
    }

    /// Shows a tail whose next record is `next`, until the result is dropped.
    pub(crate) fn announce(self: &Arc<Self>, shard: ShardId, next: Seq) -> Option<Announcement> {
        let dir = self.dir.get().ok()?;
        let offset = offset(shard, next);
        let mut own = self.own.lock();
        lock_byte(dir, offset).ok()?;
        *own.entry(offset).or_default() += 1;
        Some(Announcement { locks: Arc::clone(self), shard, offset })
    }
}

fn offset(shard: ShardId, seq: Seq) -> u64 {
    u64::from(shard.get()) * SHARD_OFFSETS + seq.get().min(SHARD_OFFSETS - 1)
}

/// The lock of one tail.
#[derive(Debug)]
pub(crate) struct Announcement {
    locks: Arc<TailLocks>,
    shard: ShardId,
    offset: u64,
}

impl Announcement {
    /// Takes the new lock before it releases the old one, so that the writer always sees the tail.
    pub(crate) fn move_to(&mut self, next: Seq) {
        if let Some(moved) = self.locks.announce(self.shard, next) {
            *self = moved;
        }
    }
}

impl Drop for Announcement {
    fn drop(&mut self) {
        // A forked child has no lock, and another thread may have held `own` at the fork.
        let Ok(dir) = self.locks.dir.get() else { return };
        let mut own = self.locks.own.lock();
        let Entry::Occupied(mut tails) = own.entry(self.offset) else {
            unreachable!("an announcement is counted");
        };
        *tails.get_mut() -= 1;
        if *tails.get() == 0 {
            tails.remove();
            let _only_a_hint = unlock_byte(dir, self.offset);
        }
    }
}

#[cfg(all(test, target_os = "linux", target_pointer_width = "64", not(ringwal_model)))]
impl TailLocks {
    /// The locks as another process has them.
    pub(crate) fn of_another_process(dir: &std::path::Path) -> Arc<TailLocks> {
        let dir = ProcessFile::new(std::fs::File::open(dir).expect("the directory exists"));
        Arc::new(TailLocks { dir, own: Mutex::default() })
    }
}
