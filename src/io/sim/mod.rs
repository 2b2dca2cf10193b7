//! [`SimDisk`]: a simulated disk whose power can be cut at any moment.
//!
//! The disk is one in-memory directory that implements both I/O interfaces, without threads, files
//! or a clock. One seed determines all randomness. Each file has a visible and a durable version,
//! and a [`crash`](SimDisk::crash) decides the fate of the difference. [`SimFault`] lists the
//! faults.
//!
//! A log must **survive** these without losing an acknowledged record:
//!
//! - A power cut at any moment, even during a call or during recovery. Each unsynced 512-byte
//!   sector is then old, new or garbage. Each unsynced resize, creation, rename and removal
//!   independently persists or not. If the parent directory was not synced, everything may be lost.
//!   A trim inside a block counts as a write of that block.
//! - A process crash at any moment. Bytes in the page cache remain, but do not become durable.
//! - Late and reordered completions. A sync covers only what the contract guarantees.
//! - Operations that fail once or permanently with any errno, short writes, and cancelled writes
//!   and linked syncs. After a failed write or sync, the affected bytes are as after a power cut,
//!   although a later sync succeeds. The page cache keeps the bytes of a failed sync until the
//!   power is cut, and a request to evict them may have no effect.
//! - A busy kernel: `EAGAIN`, `EBUSY` or `EINTR` from `io_uring_enter`.
//! - A full disk, and a temporary lack of descriptors.
//! - Deletion of the `lock` file, followed by a second writer.
//!
//! A log must **detect** these, and return either the correct bytes or an error with the position:
//!
//! - Changed durable bytes ([`damage`](SimDisk::damage)), and corrupt, stale or misdirected reads,
//!   transient or permanent. This needs later evidence that the records were acknowledged: a later
//!   batch or segment, a checkpoint, or a clean close.
//!
//! **Out of scope**:
//!
//! - A drive that acknowledges a flush without performing it.
//! - A sector that changes without being written, a tear inside an aligned 8-byte word, a
//!   half-applied rename, and a dead process's write that lands after the next open.
//! - Corruption without later evidence. Corruption of the last batch looks like a torn tail, and
//!   that of the newest `state` slot like an unfinished write.
//! - A stale or misdirected sector under [`Log::read`](crate::Log::read) that holds a valid record
//!   of the same length at the same offset. Only the enclosing batch identifies a record; readers
//!   and recovery read whole batches.
//!
//! Invariants:
//!
//! 1. The same seed and calls give the same results, except for the log's random salts.
//! 2. After a power cut, every call fails and nothing changes.
//! 3. A queue gives only the numbered guarantees of [`crate::io`].
//!
//! Threading: any thread may call any method, but only single-threaded runs are repeatable.

use crate::sync::plain::{Mutex, MutexGuard};
use std::path::Path;
use std::sync::{Arc, Weak};

use crate::error::{Error, Result};
use crate::io::BallastLock;
use crate::io::stepper::{Logs, Rounds, Stepper};
use crate::shard::ShardId;
use crate::wakers::budget;

use fault::{Call, Struck};
use rng::Rng;
use state::DiskState;

#[cfg(feature = "internals")]
pub use crate::clock::SimClock;
pub use fault::SimFault;
pub(crate) use queue::{SimQueue, SimWake};

mod copy_on_write;
mod fault;
mod inode;
mod queue;
mod rng;
mod state;
mod storage;
#[cfg(test)]
mod tests;

/// Smaller than on a real disk, because a sweep of faults writes it thousands of times.
const BALLAST_BYTES: u64 = 192 << 10;

/// A simulated disk for fault injection. Clones share the same disk.
///
/// Select it with [`Builder::disk`](crate::Builder::disk). [Testing your
/// service](crate::manual::testing) has an example.
#[derive(Clone, Debug)]
pub struct SimDisk {
    state: Arc<Mutex<DiskState>>,
    dir: Arc<Path>,
    /// `Some` if the disk copies on write.
    ballast_lock: Option<Arc<BallastLock>>,
    logs: Arc<Mutex<Logs>>,
}

impl SimDisk {
    /// An empty disk whose random choices are determined by `seed`.
    pub fn new(seed: u64) -> SimDisk {
        SimDisk::of(DiskState::new(Rng::new(seed)))
    }

    fn of(state: DiskState) -> SimDisk {
        let dir = Arc::from(state.dir.as_path());
        let ballast_lock = state.copies_on_write.then(|| Arc::new(BallastLock::new(BALLAST_BYTES)));
        SimDisk { state: Arc::new(Mutex::new(state)), dir, ballast_lock, logs: Arc::default() }
    }

    /// Lets the waits for a shard run `log`.
    pub(crate) fn attach(&self, shard: ShardId, log: Weak<dyn Rounds>) {
        self.logs.lock().open.insert(shard, log);
        // Where tasks yield would otherwise depend on what this thread has run before.
        budget::refill();
    }

    pub(crate) fn stepper_of(&self, shard: ShardId) -> Stepper {
        Stepper { log: Some((Arc::clone(&self.logs), shard)) }
    }

    /// From now on, polling a future does not run a log of this disk, and a `batch_delay` takes
    /// real time. Unstable.
    #[doc(hidden)]
    pub fn holding_polls(&self) -> &SimDisk {
        self.logs.lock().holds_polls = true;
        self
    }

    /// The store or the streams that are opened next compact only on request. Unstable.
    #[doc(hidden)]
    pub fn holding_compaction(&self) -> &SimDisk {
        self.logs.lock().holds_compaction = true;
        self
    }

    /// An empty disk whose files behave as on Windows:
    ///
    /// - A rename cannot replace an open file, and a locked file cannot be removed.
    /// - Only the `lock` file can be locked.
    /// - The directory's own name becomes durable only when the directory is synced.
    pub fn like_windows(seed: u64) -> SimDisk {
        let disk = SimDisk::new(seed);
        disk.state().like_windows = true;
        disk
    }

    /// Cuts the power, and returns the disk as it is after the reboot. `self` stays off.
    pub fn crash(&self) -> SimDisk {
        let mut after = self.leave();
        after.crash();
        SimDisk::of(after)
    }

    /// Simulates a process crash. Returns the disk as the next process finds it, including unsynced
    /// data. `self` stays off.
    pub fn kill(&self) -> SimDisk {
        let mut after = self.leave();
        after.kill();
        SimDisk::of(after)
    }

    /// An independent copy of the disk as [`kill`](Self::kill) would leave it. `self` keeps
    /// running.
    pub fn fork(&self) -> SimDisk {
        let mut copy = self.state().clone();
        copy.kill();
        SimDisk::of(copy)
    }

    /// Moves the state out, and turns this disk off.
    fn leave(&self) -> DiskState {
        let mut state = self.state();
        let mut after = DiskState::new(state.rng.clone());
        std::mem::swap(&mut *state, &mut after);
        state.off = true;
        state.calls = after.calls;
        state.plans.struck = std::mem::take(&mut after.plans.struck);
        after
    }

    /// Injects `fault` once, after skipping `index` calls to which it applies. Several faults may
    /// be pending at once.
    pub fn fail_at(&self, index: u64, fault: SimFault) {
        self.state().plans.add(index, fault, false);
    }

    /// Like [`fail_at`](Self::fail_at), but also fails every later call to which the fault applies.
    pub fn fail_from(&self, index: u64, fault: SimFault) {
        self.state().plans.add(index, fault, true);
    }

    /// The injected faults that have triggered, one line each.
    #[doc(alias = "triggered")]
    pub fn struck(&self) -> Vec<String> {
        self.state().plans.struck.clone()
    }

    /// Removes all faults, including permanent read faults.
    pub fn heal(&self) {
        let mut state = self.state();
        state.plans.clear();
        state.inodes.iter_mut().for_each(|inode| inode.wrong.clear());
    }

    /// Whether the power is off.
    pub fn is_off(&self) -> bool {
        self.state().off
    }

    /// The total number of I/O calls so far.
    pub fn calls(&self) -> u64 {
        self.state().calls
    }

    /// The number of other references to the disk. A clone counts as one, and an open log, file or
    /// lock as at least one.
    pub fn users(&self) -> usize {
        Arc::strong_count(&self.state) - 1
    }

    /// Limits the total length of all files in bytes; `None` is no limit.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.state().capacity_bytes = bytes;
    }

    /// Lets a follower in another process come and go at random, also after a crash, so that a log
    /// with default options switches between direct I/O and the page cache.
    #[doc(hidden)]
    pub fn with_passing_follower(self) -> SimDisk {
        self.state().has_passing_follower = true;
        self
    }

    /// Whether that follower comes or goes now.
    pub(crate) fn has_follower_changed(&self) -> bool {
        let mut state = self.state();
        state.has_passing_follower && state.rng.percent(5)
    }

    /// Sets the write unit, a power of two from 512 (the default) to 65,536 bytes.
    pub fn set_unit(&self, bytes: u64) {
        self.state().unit_bytes = bytes;
    }

    /// The names of all files, in order.
    pub fn names(&self) -> Vec<String> {
        self.state().names.keys().cloned().collect()
    }

    /// The visible content of a file, including unsynced data.
    pub fn content(&self, name: &str) -> Option<Vec<u8>> {
        let state = self.state();
        state.names.get(name).map(|&inode| state.inodes[inode].seen.clone())
    }

    /// The total number of bytes that this process has read from the file `name`, including
    /// repeats.
    pub fn bytes_read(&self, name: &str) -> u64 {
        self.state().bytes_read.get(name).copied().unwrap_or(0)
    }

    /// Corrupts a file: durably overwrites bytes within its length, as a failing drive does.
    pub fn damage(&self, name: &str, offset: u64, bytes: &[u8]) {
        let mut state = self.state();
        if let Some(&inode) = state.names.get(name) {
            state.inodes[inode].damage(offset as usize, bytes);
        }
    }

    /// Makes the block of a file that has the byte at `offset` fail every read, until it is written
    /// again. Unstable.
    #[doc(hidden)]
    pub fn make_unreadable(&self, name: &str, offset: u64) {
        let mut state = self.state();
        if let Some(&inode) = state.names.get(name) {
            state.inodes[inode].unreadable.insert(offset - offset % super::bad_blocks::BLOCK_BYTES);
        }
    }

    /// Records all calls from now on, for [`trace`](Self::trace).
    pub fn start_trace(&self) {
        self.state().trace = Some(Vec::new());
    }

    /// The calls since [`start_trace`](Self::start_trace), one line each.
    pub fn trace(&self) -> Vec<String> {
        self.state().trace.clone().unwrap_or_default()
    }

    fn state(&self) -> MutexGuard<'_, DiskState> {
        self.state.lock()
    }

    /// Counts a call, and fails it if a fault triggers or the power is off.
    fn call(
        &self,
        op: &'static str,
        name: &str,
        call: Call,
    ) -> Result<MutexGuard<'_, DiskState>, Failed<'_>> {
        let mut state = self.state();
        let fail = |state, source, struck| {
            let error = Error::io(op, self.dir.join(name), source);
            Err(Failed { error, state, struck })
        };
        if state.off {
            return fail(state, std::io::Error::other("the power is off"), None);
        }
        let number = state.calls;
        state.calls += 1;
        if let Some(trace) = &mut state.trace {
            trace.push(format!("{number} {op} {name}"));
        }
        let Some(struck) = state.plans.strike(call, || format!("{number} {op} {name}")) else {
            return Ok(state);
        };
        state.off |= struck.fault == SimFault::PowerCut;
        fail(state, struck.fault.error(), Some(struck))
    }

    /// Enters the kernel; returns the errno if that fails.
    fn enter(&self) -> Option<i32> {
        match self.state().plans.strike(Call::Enter, || "enter".to_owned())?.fault {
            SimFault::Enter(errno) => Some(errno),
            _ => None,
        }
    }

    fn missing(&self, op: &'static str, name: &str) -> Error {
        Error::io(op, self.dir.join(name), std::io::ErrorKind::NotFound.into())
    }

    /// Fails if growing the file to `end` would exceed the disk's capacity.
    fn check_space(&self, state: &DiskState, inode: usize, end: usize, name: &str) -> Result<()> {
        if state.fits(state.growth(inode, end)) { Ok(()) } else { Err(self.full("write", name)) }
    }

    fn full(&self, op: &'static str, name: &str) -> Error {
        Error::io(op, self.dir.join(name), std::io::ErrorKind::StorageFull.into())
    }
}

/// A call that failed, and the locked state of the disk.
struct Failed<'a> {
    error: Error,
    state: MutexGuard<'a, DiskState>,
    /// The fault that triggered; `None` if the power was off.
    struck: Option<Struck>,
}

impl Failed<'_> {
    fn is(&self, fault: SimFault) -> bool {
        self.struck.is_some_and(|struck| struck.fault == fault)
    }
}

impl From<Failed<'_>> for Error {
    fn from(failed: Failed<'_>) -> Error {
        failed.error
    }
}
