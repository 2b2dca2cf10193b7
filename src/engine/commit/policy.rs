//! When the open batch goes to the disk, and who takes it there.
//!
//! **A batch waits for appenders that are on their way, while that costs less than the flush that
//! it saves. Otherwise it goes at once.**
//!
//! Appenders that are back within a flush go together. Slower ones take turns in two halves:
//!
//! ```text
//!   together   disk        ─ all ─────       ─ all ─────       ─ all ─────
//!              appenders              ─ all ─           ─ all ─
//!
//!   in turns   disk        ─ one half ─ the other ─ one half ─ the other ─
//!              appenders               ─ one half ─ the other ─ one half ─
//! ```
//!
//! [`CommitDelay`] knows who is on the way, and so what the open batch is *held* for:
//!
//! | on their way | the batch waits for | at most |
//! |---|---|---|
//! | those whom the last batch acknowledged | all who were outstanding | about a flush |
//! | tasks in their executor's [`backlog`](super::backlog) | a few hundred, or a quarter | 1 ms |
//! | those of the batches in flight | as many as those have | until these are back |
//!
//! Whether appenders are back within a flush shows only by a try. After a hold in vain the log
//! [backs off](super::backoff). A large batch is held for a backlog only: its bytes take the time.
//!
//! A batch that is due is written by its *leader*, an appender that waits for it anyway: the one
//! that makes it due, the first one when the hold is over, or the one that is called when the batch
//! before it is back. The call comes before anybody else is woken. All others follow, and in a
//! [`yield_policy`](super::yield_policy) they give way before they sleep. Tasks and tickets cannot
//! lead; their batches, and large ones, are the ring thread's.

mod delay;
mod ring;
#[cfg(test)]
mod tests;

use std::cell::LazyCell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::engine::commit::latch::Latch;
#[cfg(test)]
pub(crate) use crate::engine::commit::policy::delay::BYTES;
use crate::engine::commit::policy::delay::CommitDelay;
pub(crate) use crate::engine::commit::policy::delay::{Completed, Due};
pub(crate) use crate::engine::commit::policy::ring::RingState;
use crate::engine::commit::queue::batch::QueuedBatch;
use crate::engine::commit::queue::limits::Limits;
use crate::io::FileId;
use crate::mutation::mutated;

/// What is to be done, without the lock, for a batch that got a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// Somebody else takes the batch.
    Follow,
    /// The ring thread takes it, but is asleep and must be woken.
    WakeRing,
    /// The batch is due, and this appender commits it.
    Lead,
    /// The same, if the batch is still there at that time.
    LeadAt(Instant),
}

/// Who asks for the oldest batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Taker {
    /// The appender that was told to commit it.
    Leader,
    /// The ring thread.
    Ring,
}

/// Decides about the oldest batch. There is always exactly one who looks after it: the driver of
/// what is in flight, the ring thread if it is awake or has set a timer, or the one appender that
/// was told to.
#[derive(Debug)]
pub(crate) struct CommitPolicy {
    /// Records in a batch that can take no more.
    batch_records: u32,
    /// How long an open batch waits for more records, whatever [`CommitDelay`] says.
    batch_delay: Duration,
    delay: CommitDelay,
    /// Batches up to here are not delayed.
    urgent_seq: u64,
    /// How many want the log to come to rest: nothing is delayed, and the ring thread does it all.
    pub(crate) frozen: u32,
    /// An appender was told to commit the oldest batch, and has not come for it yet.
    is_claimed: bool,
    /// An appender took the last batch, not the ring thread.
    was_led: bool,
    /// The file that an appender may write by itself: nothing else moves there. The committer says
    /// so before it releases its lock.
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

    /// Who looks after the oldest batch, now that one more record is there. The record `opens` a
    /// batch or not, and its thread `waits` or not.
    #[inline]
    pub(crate) fn role<F: FnOnce() -> Instant>(
        &mut self,
        front: &QueuedBatch,
        opens: bool,
        waits: bool,
        now: &LazyCell<Instant, F>,
    ) -> Role {
        if self.is_led() {
            return Role::Follow;
        }
        if waits && self.delay.forget_backlog() && self.ring.has_timer() {
            // Its timer may be set for the hold that ends here.
            return self.wake_if_asleep();
        }
        let may_lead = waits && self.takes_leaders(front);
        if self.is_claimed || !(may_lead || self.ring.is_asleep()) {
            return Role::Follow;
        }
        // If only time can make the batch due, the ring thread's timer handles it, so no clock is
        // read.
        let seen = if self.ring.has_timer() && !may_lead { front.opened } else { **now };
        match self.due(front, seen) {
            Due::Now if may_lead => {
                self.is_claimed = true;
                Role::Lead
            }
            Due::Now => self.wake_if_asleep(),
            Due::At(time) if opens && !self.ring.has_timer() => match may_lead {
                true => Role::LeadAt(time),
                false => self.wake_if_asleep(),
            },
            Due::At(_) | Due::AfterLanding => Role::Follow,
        }
    }

    /// Whether the oldest batch, if there is one, goes to the disk now: then it is in flight.
    pub(crate) fn take(&mut self, front: Option<&QueuedBatch>, now: Instant, by: Taker) -> Due {
        let Some(front) = front else {
            self.give_up_lead();
            // Behind a leader, whoever comes first looks after the next one: no timer is needed.
            let held_until = if self.was_led { None } else { self.delay.holds_until(now) };
            return held_until.map_or(Due::AfterLanding, Due::At);
        };
        if by == Taker::Ring && self.is_claimed && !self.is_urgent(front) {
            // Its leader is on the way.
            return Due::AfterLanding;
        }
        let due = self.due(front, now);
        if !mutated("handover_keep_the_claim") {
            self.give_up_lead();
        }
        if due == Due::Now {
            self.was_led = by == Taker::Leader;
            self.delay.taken(u64::from(front.appends), front.opened, now);
        }
        due
    }

    /// A batch came back `now`, well or not.
    pub(crate) fn completed(&mut self, batch: Completed, now: Instant) {
        self.delay.completed(batch, now);
    }

    /// Whether the open batch may be held by the user's delay, or for an executor that is behind.
    pub(crate) fn delays(&self) -> bool {
        !self.batch_delay.is_zero() || self.delay.awaits_backlog()
    }

    /// Whether a batch has enough for the disk: it is closed, or large.
    pub(crate) fn is_full(&self, batch: &QueuedBatch) -> bool {
        batch.is_closed || self.delay.is_large(batch.end)
    }

    /// Whether a batch of so many bytes is the ring thread's, unless one thread appends alone.
    pub(crate) fn is_large(&self, bytes: usize) -> bool {
        self.delay.is_large(bytes)
    }

    /// Whether appenders that are expected back are waited for at all.
    pub(crate) fn gathers(&self) -> bool {
        self.delay.enabled
    }

    /// Passes the oldest batch to one of its appenders, which has to be called by its latch. `None`
    /// if the ring thread has to take it.
    pub(crate) fn pass_lead(&mut self, front: &mut QueuedBatch) -> Option<Arc<Latch>> {
        // L4: one call for each batch. An appender that gave the lead up leaves it to the ring
        // thread.
        if front.is_called && !mutated("call_twice") {
            return None;
        }
        let is_delayed = !self.batch_delay.is_zero() && !front.is_closed;
        if front.waiters == 0 || !self.takes_leaders(front) || is_delayed || self.frozen > 0 {
            return None;
        }
        front.is_called = true;
        self.is_claimed = true;
        Some(Arc::clone(&front.latch))
    }

    /// The appender that was told to lead leaves it to the ring thread.
    pub(crate) fn give_up_lead(&mut self) {
        self.is_claimed = false;
    }

    /// Records are numbered anew: nobody is in a hurry for the old ones.
    pub(crate) fn forget_hurry(&mut self) {
        self.urgent_seq = 0;
    }

    /// Does not delay batches up to `seq`.
    pub(crate) fn hurry(&mut self, seq: u64) {
        self.urgent_seq = self.urgent_seq.max(seq);
    }

    /// Whether a batch was taken and has not come back.
    pub(crate) fn is_in_flight(&self) -> bool {
        self.delay.is_in_flight()
    }

    /// Whether an appender is at the disk. It looks after the next batch when it is back.
    pub(crate) fn is_led(&self) -> bool {
        self.was_led && self.is_in_flight()
    }

    /// Batches that were taken and have not come back.
    pub(crate) fn in_flight(&self) -> usize {
        self.delay.batches_in_flight as usize
    }

    /// The batches in flight will never complete.
    pub(crate) fn write_off_in_flight(&mut self) {
        self.delay.batches_in_flight = 0;
    }

    /// Whether an appender may commit this batch by itself.
    fn takes_leaders(&self, front: &QueuedBatch) -> bool {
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

    /// Whether somebody waits for the oldest batch who must not wait for its leader.
    fn is_urgent(&self, front: &QueuedBatch) -> bool {
        front.first_seq <= self.urgent_seq || self.frozen > 0
    }

    /// When the oldest batch is due.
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
