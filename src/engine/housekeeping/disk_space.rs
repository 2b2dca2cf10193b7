//! Measures the free disk space for a log that may become [busy](crate::engine::supply::busy), and
//! has its extra files removed once it is idle or the disk fills.

use std::time::{Duration, Instant};

use crate::engine::commit::shared_state::SharedState;
use crate::io::Storage;
use crate::sys::available_bytes;

/// The file check wakes the thread once a second, so this needs no timer of its own.
const INTERVAL_MIN: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(crate) struct SpaceCheck {
    due_at: Option<Instant>,
}

impl SpaceCheck {
    pub(crate) fn run_if_due(&mut self, shared: &SharedState, storage: &dyn Storage, now: Instant) {
        if self.due_at.is_some_and(|at| now < at) || !shared.queue().supply.may_become_busy() {
            return;
        }
        self.due_at = Some(now + INTERVAL_MIN);
        let free_bytes = storage.dir_file().and_then(available_bytes);
        let mut queue = shared.queue();
        if let Some(free_bytes) = free_bytes {
            queue.supply.set_free_bytes(free_bytes);
        }
        queue.supply.review(now);
        if queue.supply.has_surplus() {
            drop(queue);
            shared.wake_ring();
        }
    }
}
