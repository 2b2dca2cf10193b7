//! The commit policy: when the oldest batch is written, and by which thread.
//!
//! **A batch waits for appenders that are expected back, as long as the wait costs less than the
//! flush that it saves. Otherwise it is written at once.**
//!
//! Appenders that return within one flush stay in one group. Slower ones split into two halves that
//! alternate:
//!
//! ```text
//!   one group    disk        ─ all ─────       ─ all ─────       ─ all ─────
//!                appenders              ─ all ─           ─ all ─
//!
//!   two halves   disk        ─ half A ─── half B ─── half A ─── half B ───
//!                appenders              ─ half A ─── half B ─── half A ───
//! ```
//!
//! [`CommitDelay`] tracks the expected appenders:
//!
//! | expected | the batch waits for | at most |
//! |---|---|---|
//! | appenders that the last batch acknowledged | all outstanding appends | about one flush |
//! | appenders that a follower has confirmed | as many appends | about one flush |
//! | tasks in the executor's [`backlog`](super::backlog) | 384 appends, or a quarter | 1 ms |
//! | appenders of the batches in flight | as many appends as those have | until they complete |
//!
//! Only a trial shows whether appenders return within a flush, so the log [backs
//! off](super::backoff) after a delay that times out. A large batch is delayed only for a backlog,
//! because its transfer time dominates the flush.
//!
//! A due batch is written by its *leader*, an appender thread that would block on it anyway. That
//! is the thread whose append makes the batch due, the thread that opened it once the delay
//! expires, or a thread that is offered the lead when the previous batch completes. The offer
//! precedes all other wake-ups. The other threads follow: they sleep, or
//! [yield](super::yield_policy) under contention. Tasks and ticket holders cannot lead, so the ring
//! thread writes their batches, and the large ones.

mod delay;
mod ring;
#[cfg(test)]
mod tests;

use std::cell::LazyCell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::engine::commit::latch::Latch;
use crate::engine::commit::policy::delay::CommitDelay;
#[cfg(test)]
pub(crate) use crate::engine::commit::policy::delay::LARGE_BYTES_MIN;
pub(crate) use crate::engine::commit::policy::delay::{Completed, Due};
pub(crate) use crate::engine::commit::policy::ring::RingState;
use crate::engine::commit::queue::batch::QueuedBatch;
use crate::engine::commit::queue::limits::Limits;
use crate::io::FileId;

/// What an appender must do for its batch after it releases the queue lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// Nothing: another thread is responsible.
    Follow,
    /// Wake the ring thread.
    WakeRing,
    /// Commit the batch now.
    Lead,
    /// Commit the batch at this time, unless another thread has taken it.
    LeadAt(Instant),
}

/// The thread that takes the oldest batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Taker {
    Leader,
    Ring,
}

/// Decides when the oldest batch is due and which thread writes it.
///
/// One thread is always responsible for that batch: the thread that completes the batch in flight,
/// the ring thread if it is awake or has a timer, or the appointed leader.
#[derive(Debug)]
pub(crate) struct CommitPolicy {
    /// A batch with this many records is full.
    batch_records: u32,
    /// The user's fixed delay, which applies whatever [`CommitDelay`] decides.
    batch_delay: Duration,
    delay: CommitDelay,
    /// Batches up to this record are not delayed.
    urgent_seq: u64,
    /// The number of active freezes. While frozen, nothing is delayed and the lead is not passed
    /// on.
    pub(crate) frozen: u32,
    /// A leader is appointed and has not taken the oldest batch yet.
    is_claimed: bool,
    /// A leader took the last batch.
    was_led: bool,
    /// The file that a leader may write to, because no other I/O on it is in flight. The committer
    /// updates this before it releases its lock.
    pub(crate) idle_file: Option<FileId>,
    pub(crate) ring: RingState,
}

impl CommitPolicy {
    pub(crate) fn new(limits: &Limits) -> CommitPolicy {
        CommitPolicy {
            batch_records: limits.batch_records,
            batch_delay: limits.batch_delay,
            delay: CommitDelay::new(limits.gather, limits.hold_max),
            urgent_seq: 0,
            frozen: 0,
            is_claimed: false,
            was_led: false,
            idle_file: None,
            ring: RingState::default(),
        }
    }

    /// Decides the role of an appender that has just pushed. `front` is the oldest batch, `opens`
    /// says that the push opened a batch, and `waits` that the thread will block and so can lead.
    ///
    /// A thread that can lead is preferred to the ring thread, whose wake-up costs two context
    /// switches. Every `Follow` relies on another thread being responsible.
    #[inline]
    pub(crate) fn role<F: FnOnce() -> Instant>(
        &mut self,
        front: &QueuedBatch,
        opens: bool,
        waits: bool,
        now: &LazyCell<Instant, F>,
    ) -> Role {
        if self.is_led() {
            // The current leader passes the lead on when its write completes.
            return Role::Follow;
        }
        if waits && self.delay.forget_backlog() && self.ring.has_timer() {
            // A blocked thread cancels a delay for the backlog, and the ring thread's timer may
            // still be set for it.
            return self.wake_if_asleep();
        }
        let may_lead = waits && self.may_be_led(front);
        if self.is_claimed || !(may_lead || self.ring.is_asleep()) {
            // A leader is appointed, or the ring thread will check the queue by itself.
            return Role::Follow;
        }
        // Avoid reading the clock: if only time can make the batch due, the ring thread's timer
        // handles it.
        let seen = if self.ring.has_timer() && !may_lead { front.opened } else { **now };
        match self.due(front, seen) {
            Due::Now if may_lead => {
                self.is_claimed = true;
                Role::Lead
            }
            Due::Now => self.wake_if_asleep(),
            // A delayed batch needs one timer, so only the append that opens it sets one.
            Due::At(time) if opens && !self.ring.has_timer() => match may_lead {
                true => Role::LeadAt(time),
                false => self.wake_if_asleep(),
            },
            // A timer is set, or a completion will trigger the next check.
            Due::At(_) | Due::AfterCompletion => Role::Follow,
        }
    }

    /// Decides whether the oldest batch is due. On `Due::Now` it counts as in flight.
    pub(crate) fn take(&mut self, front: Option<&QueuedBatch>, now: Instant, by: Taker) -> Due {
        let Some(front) = front else {
            self.give_up_lead();
            // The ring thread sets its timer in advance, which saves the next append from waking
            // it. After a led batch the next appender will probably lead, and needs no timer.
            let delayed_until = if self.was_led { None } else { self.delay.delayed_until(now) };
            return delayed_until.map_or(Due::AfterCompletion, Due::At);
        };
        if by == Taker::Ring && self.is_claimed && !self.is_urgent(front) {
            // Leave it to the appointed leader.
            return Due::AfterCompletion;
        }
        let due = self.due(front, now);
        self.give_up_lead();
        if due == Due::Now {
            self.was_led = by == Taker::Leader;
            self.delay.taken(u64::from(front.appends), front.opened, now);
        }
        due
    }

    /// Records that a batch has completed or failed.
    pub(crate) fn completed(&mut self, batch: Completed, now: Instant) {
        self.delay.completed(batch, now);
    }

    /// Records that `appends` appenders are about to return. The queue must be empty, so that no
    /// thread has planned for the earlier delay.
    pub(crate) fn expect_back(&mut self, appends: u64, now: Instant) {
        self.delay.expect_back(appends, now);
    }

    /// Whether the open batch may be waiting for the user's delay or for the backlog.
    pub(crate) fn delays(&self) -> bool {
        !self.batch_delay.is_zero() || self.delay.awaits_backlog()
    }

    /// Whether a batch gains nothing from more records: it is closed or large.
    pub(crate) fn is_full(&self, batch: &QueuedBatch) -> bool {
        batch.is_closed || self.delay.is_large(batch.end)
    }

    /// Whether the adaptive commit delay is enabled.
    pub(crate) fn gathers(&self) -> bool {
        self.delay.enabled
    }

    /// Appoints one of the oldest batch's blocked threads as leader. Returns the latch on which to
    /// offer the lead, or `None` if the ring thread must take the batch.
    pub(crate) fn pass_lead(&mut self, front: &mut QueuedBatch) -> Option<Arc<Latch>> {
        // L4: one offer per batch. If that leader gave up, the ring thread takes over.
        if front.is_lead_offered {
            return None;
        }
        let is_delayed = !self.batch_delay.is_zero() && !front.is_closed;
        if front.waiters == 0 || !self.may_be_led(front) || is_delayed || self.frozen > 0 {
            return None;
        }
        front.is_lead_offered = true;
        self.is_claimed = true;
        Some(Arc::clone(&front.latch))
    }

    /// Cancels the leader's appointment, so that the ring thread may take the batch.
    pub(crate) fn give_up_lead(&mut self) {
        self.is_claimed = false;
    }

    /// Called when sequence numbers are reassigned after a truncation.
    pub(crate) fn reset_expedited(&mut self) {
        self.urgent_seq = 0;
    }

    /// Cancels the delay of the batches up to `seq`.
    pub(crate) fn expedite(&mut self, seq: u64) {
        self.urgent_seq = self.urgent_seq.max(seq);
    }

    pub(crate) fn is_in_flight(&self) -> bool {
        self.delay.is_in_flight()
    }

    /// Whether a leader is writing a batch. That thread is responsible for the next one.
    pub(crate) fn is_led(&self) -> bool {
        self.was_led && self.is_in_flight()
    }

    /// The number of batches in flight.
    pub(crate) fn in_flight(&self) -> usize {
        self.delay.batches_in_flight as usize
    }

    /// The batches in flight will never complete.
    pub(crate) fn write_off_in_flight(&mut self) {
        self.delay.batches_in_flight = 0;
    }

    /// Whether a leader may commit this batch. With several appenders a large batch goes to the
    /// ring thread, which can start the next write before it wakes them.
    fn may_be_led(&self, front: &QueuedBatch) -> bool {
        let is_alone = front.appends == 1 && !front.is_closed && self.delay.outstanding <= 1;
        self.idle_file == Some(front.file)
            && !self.delay.is_in_flight()
            && (is_alone || !self.delay.is_large(front.end))
    }

    fn wake_if_asleep(&mut self) -> Role {
        match self.ring.wake() {
            true => Role::WakeRing,
            false => Role::Follow,
        }
    }

    /// Whether a flush or a freeze is waiting for the batch, so that it must wait neither for a
    /// delay nor for its leader.
    fn is_urgent(&self, front: &QueuedBatch) -> bool {
        front.first_seq <= self.urgent_seq || self.frozen > 0
    }

    fn due(&self, front: &QueuedBatch, now: Instant) -> Due {
        let takes_no_more = front.is_closed || front.records >= self.batch_records;
        if takes_no_more || self.is_urgent(front) {
            return Due::Now;
        }
        let due = self.delay.due(u64::from(front.appends), front.end, now);
        let delayed = front.opened + self.batch_delay;
        match due {
            Due::Now if now < delayed => Due::At(delayed),
            Due::At(time) => Due::At(time.max(delayed)),
            due => due,
        }
    }
}
