//! The write gate: a snapshot waits here for the writes in progress, so that it is complete up to a
//! sequence number.
//!
//! 1. Each write is noted here from before its record gets a number until readers see it, or until
//!    it failed. A thread that waits holds the gate shared for that long. Others hold it for an
//!    attempt, and their write is in [`PendingWrites`] from then on.
//! 2. Nobody holds the gate while waiting for room, or while a task is not polled.
//! 3. Who holds the gate alone waits for the submitted writes.
//! 4. No lock is held while a waker is called or dropped.

use crate::sync::plain::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::sync::Arc;
use std::task::{Poll, Waker};

use crate::kv::pending_writes::PendingWrites;
use crate::mutation::mutated;
use crate::wakers::{Key, Wakers};
use crate::{Admission, Durability, Log, Result};

#[derive(Debug)]
pub(crate) struct WriteGate {
    gate: RwLock<()>,
    tasks: Mutex<Tasks>,
    /// Those to be written, and those to be synced.
    submitted: [Arc<PendingWrites>; 2],
}

#[derive(Debug, Default)]
struct Tasks {
    /// Tasks that want to write while somebody holds the gate alone.
    wakers: Wakers,
    /// How often they were woken.
    openings: u64,
}

/// A task's place among those that wait for the gate. It counts for one opening: behind it, the
/// same key belongs to another task.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Waits {
    opening: u64,
    key: Key,
}

impl Tasks {
    /// The key of a task, unless it was woken since.
    fn key_of(&self, waits: Waits) -> Option<Key> {
        let is_current = waits.opening == self.openings || mutated("kv_wait_with_an_old_key");
        Some(waits.key).filter(|_| is_current)
    }
}

impl WriteGate {
    pub(crate) fn new() -> WriteGate {
        let submitted = [Durability::Written, Durability::Synced].map(PendingWrites::new);
        WriteGate { gate: RwLock::default(), tasks: Mutex::default(), submitted }
    }

    /// For a thread that is about to write.
    pub(crate) fn enter(&self, admission: &Admission<'_>) -> Result<RwLockReadGuard<'_, ()>> {
        match self.gate.try_read() {
            Some(entered) => Ok(entered),
            None => admission.may_block().map(|()| self.gate.read()),
        }
    }

    /// For a task that is about to write.
    pub(crate) fn poll_enter(
        &self,
        waker: &Waker,
        waits: &mut Option<Waits>,
    ) -> Poll<RwLockReadGuard<'_, ()>> {
        if let Some(entered) = self.gate.try_read() {
            return Poll::Ready(entered);
        }
        let waker = waker.clone();
        let mut tasks = self.tasks();
        let mut key = waits.and_then(|waits| tasks.key_of(waits));
        let before = tasks.wakers.enter(&mut key, waker);
        *waits = key.map(|key| Waits { opening: tasks.openings, key });
        drop(tasks);
        drop(before);
        // Whoever gives the gate back wakes all after that, so look again after the registration.
        self.gate.try_read().map_or(Poll::Pending, Poll::Ready)
    }

    /// A task that polled is gone.
    pub(crate) fn leave(&self, waits: Waits) {
        let mut tasks = self.tasks();
        let waker = tasks.key_of(waits).and_then(|key| tasks.wakers.leave(key));
        drop(tasks);
        drop(waker);
    }

    pub(crate) fn submitted(&self, durability: Durability) -> &Arc<PendingWrites> {
        &self.submitted[usize::from(durability == Durability::Synced)]
    }

    /// Before a look at the index: shows readers every write that is acknowledged.
    pub(crate) fn catch_up(&self, log: &Log) -> Result<()> {
        log.require_own_process()?;
        if !mutated("kv_read_without_catching_up") {
            self.submitted.iter().for_each(|submitted| submitted.catch_up(log));
        }
        Ok(())
    }

    /// Waits until every write that has a number is in the index or has failed, and keeps others
    /// from getting one.
    pub(crate) fn stop(&self, log: &Log) -> Stopped<'_> {
        let gate = self.gate.write();
        self.submitted.iter().for_each(|submitted| submitted.wait_for_all(log));
        Stopped { write_gate: self, gate: Some(gate) }
    }

    fn tasks(&self) -> MutexGuard<'_, Tasks> {
        self.tasks.lock()
    }
}

/// Nobody writes until this is dropped.
pub(crate) struct Stopped<'a> {
    write_gate: &'a WriteGate,
    gate: Option<RwLockWriteGuard<'a, ()>>,
}

impl Drop for Stopped<'_> {
    fn drop(&mut self) {
        drop(self.gate.take());
        let mut tasks = self.write_gate.tasks();
        tasks.openings += 1;
        let mut wakers = tasks.wakers.take();
        drop(tasks);
        wakers.wake();
    }
}
