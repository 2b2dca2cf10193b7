//! When the open batch goes to the disk, and who takes it there.
//!
//! A flush costs the same for one record as for a hundred. So the next batch goes when those whom
//! the last one acknowledged have had their turn, and not before:
//!
//! - The thread that finishes a batch wakes them all, and behind them the *leader* of the next one:
//!   an appender that waits in it already. By the time the leader has a processor, the others have
//!   come back, as far as they do so at once. That holds on an idle machine, on a busy one, and for
//!   threads that think. A crowd takes longer than a flush to come back, so there the first leads.
//! - While one leads, all others follow. In a crowd they give way before they sleep
//!   ([`crowd`](crate::engine::commit::crowd)).
//! - If nobody waits in the next batch, the first to come back opens it and holds it for the
//!   others. [`CommitDelay`] says for how long. It knows no clock: it is told the time.
//!
//! The rules of the hold:
//!
//! - G1 A large batch ([`BYTES`]) goes at once. If the ring thread has written the one before it,
//!   it starts the write before it wakes anybody, where its queue can do that.
//! - G2 While batches are in flight, the open one goes when it has as many appends as they have.
//! - G3 With nothing in flight, it goes when it has all the appends that were outstanding at the
//!   last completion, or when a usual flush has passed since.
//! - G4 Where G3 waited in vain, it [backs off](super::backoff). It was in vain if they did
//!   not all come, and also if many more came while the batch was in flight: then appenders do not
//!   come back together, but each in its own time, and a batch is full by chance.
//! - G5 A hold pays only if all come back within a flush. Where they take longer, two halves that
//!   take turns are faster: one is on the disk while the other comes back. So a batch that the ring
//!   thread takes late was held in vain, and a hold for one half says nothing of a hold for all.
//! - G6 While the executor of the tasks is behind ([`backlog`](super::backlog)) and nothing is in
//!   flight, the batch is held for as long as the executor is known to be behind, up to
//!   [`BACKLOG_HOLD_MAX`]. A blocking append ends that hold, and so does a wait for room.

mod delay;
mod ring;
#[cfg(test)]
mod tests;

use std::cell::LazyCell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::engine::commit::latch::Latch;
use crate::engine::commit::policy::delay::CommitDelay;
pub(crate) use crate::engine::commit::policy::delay::Due;
pub(crate) use crate::engine::commit::policy::ring::RingState;
use crate::engine::commit::queue::batch::QueuedBatch;
use crate::engine::commit::queue::limits::Limits;
use crate::io::FileId;
use crate::mutation::mutated;

/// A batch of so many bytes is large. Its transfer takes the time, so to wait for more records
/// saves little. Unless its appender is alone, it is the ring thread's, which can start the next
/// write early. The checker of schedules has short records only.
pub(crate) const BYTES: usize = if cfg!(ringwal_shuttle) { 1 << 10 } else { 64 << 10 };

/// Of records that are shorter than this on average, it takes so many bytes: hundreds of appenders
/// with small records would otherwise need two flushes instead of one.
const SHORT_RECORD: usize = 1 << 10;
const BYTES_OF_SHORT_RECORDS: usize = 256 << 10;

/// The longest hold for an executor that is behind. Tickets and other executors pay it too.
const BACKLOG_HOLD_MAX: Duration = Duration::from_millis(1);

/// Whether a batch is large.
pub(crate) fn is_large(records: u32, bytes: usize) -> bool {
    let are_short = bytes / (records as usize).max(1) < SHORT_RECORD;
    bytes >= if are_short { BYTES_OF_SHORT_RECORDS } else { BYTES }
}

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
    /// When the last batch came back.
    completed_at: Option<Instant>,
    /// The executor of the tasks has enough to do until then (G6).
    backlog_until: Option<Instant>,
    /// Batches up to here are not delayed.
    urgent_seq: u64,
    /// How many want the log to come to rest: nothing is delayed, and the ring thread does it all.
    pub(crate) frozen: u32,
    /// An appender was told to commit the oldest batch, and has not come for it yet.
    is_claimed: bool,
    /// It was passed to one that waited: it is due as soon as that one runs.
    is_passed: bool,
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
            completed_at: None,
            backlog_until: None,
            urgent_seq: 0,
            frozen: 0,
            is_claimed: false,
            is_passed: false,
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
        if self.was_led && self.delay.is_in_flight() {
            // Its leader looks after the next one when it is back.
            return Role::Follow;
        }
        if waits && self.backlog_until.take().is_some() && self.ring.has_timer() {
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
        if by == Taker::Ring && self.is_passed && !self.is_urgent(front) {
            // Its leader comes behind those who were just woken.
            return Due::AfterLanding;
        }
        // A leader that was called does not wait any longer: it had to wait for its turn.
        let due = if self.is_passed { Due::Now } else { self.due(front, now) };
        if !mutated("handover_keep_the_claim") {
            self.give_up_lead();
        }
        if due == Due::Now {
            self.was_led = by == Taker::Leader;
            self.backlog_until = None;
            if by == Taker::Ring {
                self.delay.expire(front.opened, now);
            }
            self.delay.taken(u64::from(front.appends), front.opened);
        }
        due
    }

    /// A batch of `appends` came back after `took`, well or not, while so many others are `waiting`
    /// in the queue.
    pub(crate) fn completed(&mut self, appends: u64, waiting: u64, now: Instant, took: Duration) {
        self.delay.completed(appends, waiting, now, took);
    }

    /// A batch came back `now`. The executor `is_behind` if no task of the one before it has run.
    pub(crate) fn see_backlog(&mut self, is_behind: bool, now: Instant) {
        let holds = is_behind && self.gathers() && !self.is_in_flight();
        let woken_at = self.completed_at.replace(now).filter(|_| holds);
        let hold_max = self.delay.hold_max.min(BACKLOG_HOLD_MAX);
        self.backlog_until = woken_at.map(|woken_at| now + (now - woken_at).min(hold_max));
    }

    /// Whether the open batch may be held although all who were expected are in it.
    pub(crate) fn delays(&self) -> bool {
        !self.batch_delay.is_zero() || self.backlog_until.is_some()
    }

    /// Whether appenders that are expected back are waited for at all.
    pub(crate) fn gathers(&self) -> bool {
        self.delay.enabled
    }

    /// Whether the appenders take turns: a good part of them waited when the last batch came back.
    pub(crate) fn are_taking_turns(&self) -> bool {
        !self.delay.is_for_all
    }

    /// Passes the oldest batch to one of its appenders, which has to be called by its latch once
    /// those are awake whom the last batch acknowledged. `None` if the ring thread has to take it.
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
        (self.is_claimed, self.is_passed) = (true, true);
        self.delay.release();
        Some(Arc::clone(&front.latch))
    }

    /// The appender that was told to lead leaves it to the ring thread.
    pub(crate) fn give_up_lead(&mut self) {
        (self.is_claimed, self.is_passed) = (false, false);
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

    /// Batches that were taken and have not come back.
    pub(crate) fn in_flight(&self) -> usize {
        self.delay.batches_in_flight as usize
    }

    /// Whether an appender may commit this batch by itself.
    fn takes_leaders(&self, front: &QueuedBatch) -> bool {
        let is_alone = front.appends == 1 && !front.is_closed && self.delay.outstanding <= 1;
        self.idle_file == Some(front.file)
            && !self.delay.is_in_flight()
            && (is_alone || !is_large(front.records, front.end))
    }

    fn wake_if_asleep(&mut self) -> Role {
        match self.ring.wake() {
            true => Role::WakeRing,
            false => Role::Follow,
        }
    }

    /// Whether somebody waits for the oldest batch who must not wait for its leader's turn.
    fn is_urgent(&self, front: &QueuedBatch) -> bool {
        front.first_seq <= self.urgent_seq || self.frozen > 0
    }

    /// When the oldest batch is due.
    fn due(&self, front: &QueuedBatch, now: Instant) -> Due {
        let is_full = front.is_closed || front.records >= self.batch_records;
        if is_full || self.is_urgent(front) {
            return Due::Now;
        }
        let is_large = is_large(front.records, front.end);
        let due = self.delay.due(u64::from(front.appends), is_large, now);
        let delayed = front.opened + self.batch_delay;
        let backlog_until = self.backlog_until.filter(|_| front.waiters == 0 && !is_large);
        let delayed = backlog_until.map_or(delayed, |until| until.max(delayed));
        match due {
            Due::Now if now < delayed => Due::At(delayed),
            Due::At(time) => Due::At(time.max(delayed)),
            due => due,
        }
    }
}
