//! Wake-ups and events that are deferred until the committer's lock is released.

use std::sync::Arc;
use std::task::Waker;
use std::time::Instant;

use crate::buf::AlignedBuf;
use crate::engine::commit::latch::Latch;
use crate::engine::commit::pipeline::Acknowledgement;
use crate::engine::metrics::trace::Event;

/// Collected under the committer's lock and delivered by
/// [`Shared::notify`](crate::engine::commit::committer::Shared::notify), because waking runs user
/// code.
#[derive(Debug, Default)]
#[must_use = "waiters hang unless the notifications are delivered"]
pub(crate) struct Notifications {
    pub(crate) acknowledged: Vec<Acknowledgement>,
    /// The latch on which to offer the lead of the next batch.
    pub(crate) next: Option<Arc<Latch>>,
    /// The time of the completion that advanced the watermarks.
    pub(crate) completed_at: Option<Instant>,
    /// Waiters for capacity or for a segment should retry.
    pub(crate) wake_waiters: bool,
    /// Waiters that the stall detector wakes.
    pub(crate) stalled: Vec<Waker>,
    pub(crate) events: Vec<Event>,
    /// Buffers to free last, because unmapping a large one takes milliseconds.
    pub(crate) evicted: Vec<AlignedBuf>,
}

impl Notifications {
    /// Whether their delivery can call a waker, a callback, a subscriber or a recorder.
    pub(crate) fn may_run_user_code(&self) -> bool {
        cfg!(feature = "metrics")
            || !self.acknowledged.is_empty()
            || self.completed_at.is_some()
            || self.wake_waiters
            || !self.stalled.is_empty()
            || !self.events.is_empty()
    }

    /// Queues an event if the `tracing` feature is enabled.
    pub(crate) fn trace(&mut self, event: impl FnOnce() -> Event) {
        if cfg!(feature = "tracing") {
            self.events.push(event());
        }
    }
}
