//! The write gate, which lets a snapshot or a compaction drain the writes in progress.
//!
//! 1. A write is tracked from before it gets a sequence number until it is published or has failed.
//!    A blocking write holds the gate shared for that time. Other writes hold it for one attempt,
//!    and are then tracked in [`PendingWrites`].
//! 2. The gate is never held during a wait for queue capacity, or between polls of a task.
//! 3. The exclusive holder waits for all submitted writes.
//! 4. No lock is held while a waker is called or dropped.

use crate::sync::plain::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::sync::Arc;
use std::task::{Poll, Waker};

use crate::kv::pending_writes::PendingWrites;
use crate::wakers::{Key, Wakers};
use crate::{Admission, Durability, Log, Result};

#[derive(Debug)]
pub(crate) struct WriteGate {
    gate: RwLock<()>,
    tasks: Mutex<Tasks>,
    /// The `Written` writes, and the `Synced` ones.
    submitted: [Arc<PendingWrites>; 2],
}

#[derive(Debug, Default)]
struct Tasks {
    /// Tasks that wait while the gate is held exclusively.
    wakers: Wakers,
    /// The number of times that the gate has reopened.
    openings: u64,
}

/// A task's registration at the gate. It is valid until the gate reopens; after that, the same key
/// may belong to another task.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GateWaiter {
    opening: u64,
    key: Key,
}

impl Tasks {
    /// The key of a task, unless it was woken since.
    fn key_of(&self, waits: GateWaiter) -> Option<Key> {
        (waits.opening == self.openings).then_some(waits.key)
    }
}

impl WriteGate {
    pub(crate) fn new() -> WriteGate {
        let submitted = [Durability::Written, Durability::Synced].map(PendingWrites::new);
        WriteGate { gate: RwLock::default(), tasks: Mutex::default(), submitted }
    }

    /// Takes the gate shared, blocking if the admission allows it.
    pub(crate) fn enter(&self, admission: &Admission<'_>) -> Result<RwLockReadGuard<'_, ()>> {
        match self.gate.try_read() {
            Some(entered) => Ok(entered),
            None => admission.may_block().map(|()| self.gate.read()),
        }
    }

    /// Takes the gate shared, or registers the task's waker.
    pub(crate) fn poll_enter(
        &self,
        waker: &Waker,
        waits: &mut Option<GateWaiter>,
    ) -> Poll<RwLockReadGuard<'_, ()>> {
        if let Some(entered) = self.gate.try_read() {
            return Poll::Ready(entered);
        }
        let waker = waker.clone();
        let mut tasks = self.tasks();
        let mut key = waits.and_then(|waits| tasks.key_of(waits));
        let before = tasks.wakers.enter(&mut key, waker);
        *waits = key.map(|key| GateWaiter { opening: tasks.openings, key });
        drop(tasks);
        drop(before);
        // The exclusive holder unlocks before it wakes tasks, so retry after registering.
        self.gate.try_read().map_or(Poll::Pending, Poll::Ready)
    }

    /// Unregisters a task whose future was dropped.
    pub(crate) fn leave(&self, waits: GateWaiter) {
        let mut tasks = self.tasks();
        let waker = tasks.key_of(waits).and_then(|key| tasks.wakers.leave(key));
        drop(tasks);
        drop(waker);
    }

    pub(crate) fn submitted(&self, durability: Durability) -> &Arc<PendingWrites> {
        &self.submitted[usize::from(durability == Durability::Synced)]
    }

    /// Publishes every acknowledged write. Call this before reading the index.
    pub(crate) fn catch_up(&self, log: &Log) -> Result<()> {
        log.require_own_process()?;
        self.submitted.iter().for_each(|submitted| submitted.catch_up(log));
        Ok(())
    }

    /// Blocks new writes, and waits until those with a sequence number are in the index or have
    /// failed.
    pub(crate) fn stop(&self, log: &Log) -> Stopped<'_> {
        let gate = self.gate.write();
        self.submitted.iter().for_each(|submitted| submitted.wait_for_all(log));
        Stopped { write_gate: self, gate: Some(gate) }
    }

    fn tasks(&self) -> MutexGuard<'_, Tasks> {
        self.tasks.lock()
    }
}

/// Blocks writes until it is dropped.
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
