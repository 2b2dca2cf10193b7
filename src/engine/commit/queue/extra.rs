//! Extra buffers: how an append to an idle log passes permits and tasks.
//!
//! A service submits under the lock of its state, and its tasks reserve before they take that lock.
//! So the permits that hold all the capacity may be waiting for this very append. So may the
//! executor that would have to poll the first waiter. Strict FIFO order would then stop the service
//! with an empty queue. Therefore an append that is blocked while no buffer is in use gets an
//! *extra* one:
//!
//! | waiter | passes | waits for |
//! |---|---|---|
//! | a thread | permits, reservations and the appends of tasks | earlier threads |
//! | a task's append | permits and reservations | earlier appends |
//! | a reservation | nothing | all earlier waiters |
//!
//! An extra buffer does not count against the capacity. If it did, a thread that always returns
//! first would starve a task that needs the whole queue, and a permit could find its bytes taken.
//!
//! A thread that *overtakes* a task's append must not use up that task's extra buffer either: the
//! task may hold the lock, and the thread may append without it for ever. So that task may have a
//! second one. No other case has two.

use std::task::Waker;

use crate::engine::commit::queue::WriteQueue;
use crate::engine::commit::queue::batch::{Blocked, Grant, WaiterKind};

impl WriteQueue {
    /// Decides whether a waiter without a permit may have memory now. `fits` says that the capacity
    /// has enough.
    pub(super) fn grant(
        &self,
        fits: bool,
        waiter_id: Option<u64>,
        kind: WaiterKind,
    ) -> Result<Grant, Blocked> {
        if fits && !self.wait_list.has_waiter_ahead(waiter_id) {
            return Ok(Grant::Capacity);
        }
        let overtakes = self.wait_list.has_ahead(WaiterKind::Task, waiter_id);
        let passes = match kind {
            WaiterKind::Thread if overtakes => self.bytes_in_use() == 0,
            WaiterKind::Thread | WaiterKind::Task => !overtakes && self.has_extra_buffer(),
            WaiterKind::Reservation => false,
        };
        if passes && !self.wait_list.has_ahead(WaiterKind::Thread, waiter_id) {
            return Ok(Grant::Extra { overtakes });
        }
        Err(Blocked::Capacity)
    }

    /// Records that the memory of `grant` is now in use.
    pub(super) fn charge(&mut self, grant: Grant) {
        if let Grant::Extra { overtakes } = grant {
            // Only extra buffers were in use, or this one would not have been granted.
            self.pool.extra_bytes = self.bytes_in_use();
            self.has_overtaken = overtakes;
        }
    }

    /// The wakers of the appends that may get an extra buffer, to be called outside the lock. The
    /// waiters ahead of them may never wake them.
    pub(crate) fn notify_extra(&mut self) -> [Option<Waker>; 2] {
        if !self.has_extra_buffer() {
            return [None, None];
        }
        [WaiterKind::Thread, WaiterKind::Task].map(|kind| self.wait_list.notify_first_of(kind))
    }

    /// Whether buffers are in use, and all are extra ones. For the wait list, the log is then idle.
    pub(crate) fn uses_only_extra_buffers(&self) -> bool {
        (1..=self.pool.extra_bytes).contains(&self.bytes_in_use())
    }

    fn has_extra_buffer(&self) -> bool {
        self.bytes_in_use() == 0 || self.has_overtaken && self.uses_only_extra_buffers()
    }

    /// Includes the large records that are being copied, which are not in the queue yet.
    fn bytes_in_use(&self) -> usize {
        self.pool.lent_bytes() + self.copied_bytes
    }
}
