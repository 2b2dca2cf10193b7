//! The owner of the oldest queued batch, and why every waiter gets an answer.
//!
//! A batch leaves the queue when a thread *looks* at it (`WriteQueue::take`) and finds it due. The
//! [`Owner`] records which thread has promised to look next:
//!
//! | owner | promise | kept in |
//! |---|---|---|
//! | `Nobody` | none; the queue is empty | |
//! | `Ring` | the ring thread is awake, or is being woken | `Committer::dispatch` |
//! | `Completion` | the ring thread looks after the next completion | `Committer::dispatch` |
//! | `Timer` | the thread that set it sleeps until then | `RingThread::run_once`, `At::wait` |
//! | `Appointed` | an appender has been chosen to lead | `At::wait` |
//! | `Leader` | an appender writes the batch before, and then names an owner | `Shared::lead` |
//!
//! Here, a batch is *in flight* until its write ends; the pipeline keeps it until it is durable.
//! An appender *can lead* if its thread will block on the oldest batch, no batch is in flight, and
//! the policy does not need the ring to join or overlap writes.
//!
//! The first owner is `Ring`. Each transition is made under the queue's lock:
//!
//! | event | from | the oldest batch | to |
//! |---|---|---|---|
//! | append | `Appointed`, `Leader` | | unchanged |
//! | | any other | is due, and this thread can lead | `Appointed` |
//! | | `Ring` | | unchanged |
//! | | any other | is due | `Ring` |
//! | | | waits for the batches in flight | `Completion` |
//! | | | is due later | `Timer`; `Ring` if a timer is needed and this thread cannot lead |
//! | look | `Appointed`, by the ring thread | holds up no flush or freeze | unchanged |
//! | | any other | is due, and is taken | `Leader` or `Ring`, whichever took it |
//! | | | waits for the batches in flight | `Completion` |
//! | | | is due later | `Timer` |
//! | | | does not exist | `Nobody`, or `Timer` if a commit delay has begun |
//! | finish | `Leader` | has an appender that can lead | `Appointed` |
//! | | | has none | `Ring` |
//! | | | does not exist | `Nobody` |
//! | | any other | | `Ring`, which has just completed a write |
//! | decline | any but `Leader` | | `Ring` |
//!
//! A look needs the committer's lock, and a leader keeps that until its batch is finished. So no
//! look replaces `Leader`.
//!
//! A queued batch is always written, because:
//!
//! - O1 A queued batch has an owner or a timer. [`Owner::assert_live`] checks that after each of
//!   these transitions, and the model checkers check that owners keep their promises.
//! - O2 The thread that names an owner makes the promise itself, or delivers the wake-up before it
//!   runs any user code. So any thread may replace the owner, and an earlier owner that still looks
//!   does no harm.
//! - O3 An appender owns only the batch that holds its own record, so it stays blocked until that
//!   batch is taken. If it cannot write the batch, or stops waiting, it declines.
//! - O4 The ring thread looks in each round, until the queue is empty or the batch is not due. It
//!   skips the look only if the write must wait for other I/O, whose completion starts a round.
//! - O5 Every batch becomes due. The [`policy`](super::policy) can only name a time, or wait for
//!   the batches in flight.
//!
//! Two more invariants carry a waiter from there to its answer:
//!
//! - O6 A separate sync that is needed is started by the thread that holds the
//!   committer's lock when its last obstacle ends. It can wait for three things:
//!   1. The write that ends its block. That batch is queued or submitted, so it completes (O1).
//!   2. An earlier sync of the file, which completes too.
//!   3. Its delay, or the periodic timer. The ring thread sleeps no longer than either
//!      (`sync_due_at`), and a leader that starts one wakes it.
//!
//!   Each completion is followed by `conclude`, and each timer or request from another thread by
//!   `dispatch`. Both call `request_due_syncs` and then `start_actions`, which puts the sync into
//!   the outbox. The ring thread submits the outbox before it sleeps. A leader either takes the
//!   sync out, makes the call and concludes again, or wakes the ring thread.
//! - O7 After a failure or a close, owners and syncs no longer matter, and the ring thread answers
//!   every waiter (`Shared::answer_waiters`). Any thread may end the queue, and then wakes the ring
//!   thread, which looks for a failure after each round, and also answers before it exits. It
//!   misses no waiter, because:
//!   1. A batch moves from the queue to the pipeline under the committer's lock, and the ring
//!      thread empties both under that lock.
//!   2. A queue that has ended accepts neither a record nor a waiter for capacity.
//!   3. A waiter for the watermark, or a tail, checks the queue after it has registered.
//!
//!   It answers blocked calls before it runs their callbacks and the tracing subscriber. But user
//!   code can always block the ring thread, also before a failure, and no waiter gets an answer
//!   meanwhile. Only the rule on locks at [`on_done`](crate::Commit::on_done) prevents that.

use std::time::Instant;

/// When the oldest batch should be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Due {
    Now,
    /// At this time, or earlier if enough records arrive.
    At(Instant),
    /// When a batch in flight completes, or enough records arrive.
    AfterCompletion,
}

/// What an appender must do after it releases the queue's lock (O2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Follow,
    WakeRing,
    /// Look at its batch now.
    Lead,
    /// Look at its batch at this time, unless another thread has taken it.
    LeadAt(Instant),
}

/// The thread that looks at the oldest batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Taker {
    Leader,
    Ring,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    Nobody,
    Ring,
    Completion,
    Timer(Instant),
    Appointed,
    Leader,
}

impl Owner {
    /// A record was appended.
    #[inline(always)]
    pub(super) fn append(&mut self, can_lead: bool, due: impl FnOnce() -> Due) -> Role {
        match self {
            Owner::Appointed | Owner::Leader => return Role::Follow,
            Owner::Ring if !can_lead => return Role::Follow,
            _ => {}
        }
        let (owner, role) = match (due(), *self) {
            // Even an awake ring thread would have to wake this one again after the write.
            (Due::Now, _) if can_lead => (Owner::Appointed, Role::Lead),
            (_, Owner::Ring) => return Role::Follow,
            (Due::AfterCompletion, _) => (Owner::Completion, Role::Follow),
            (Due::At(time), Owner::Timer(set)) if set <= time => return Role::Follow,
            (Due::At(time), _) if can_lead => (Owner::Timer(time), Role::LeadAt(time)),
            (Due::Now | Due::At(_), _) => (Owner::Ring, Role::WakeRing),
        };
        *self = owner;
        role
    }

    /// A thread has looked at the oldest batch; `due` is `None` if none is queued or expected.
    pub(super) fn look(&mut self, by: Taker, due: Option<Due>) {
        *self = match (due, by) {
            (Some(Due::Now), Taker::Leader) => Owner::Leader,
            (Some(Due::Now), Taker::Ring) => Owner::Ring,
            (Some(Due::AfterCompletion), _) => Owner::Completion,
            (Some(Due::At(time)), _) => Owner::Timer(time),
            (None, _) => Owner::Nobody,
        };
    }

    /// A batch has been written. `waiters` counts the appenders that can lead the next one, if
    /// there is one. A leader must then offer them the lead, or wake the ring thread.
    pub(super) fn finish(&mut self, waiters: Option<u32>) {
        // Only the leader of the batch before makes an offer, so a latch gets at most one.
        *self = match (*self, waiters) {
            (Owner::Leader, None) => Owner::Nobody,
            (Owner::Leader, Some(1..)) => Owner::Appointed,
            _ => Owner::Ring,
        };
    }

    /// An appender will not lead. It must wake the ring thread.
    pub(super) fn decline(&mut self) {
        if *self != Owner::Leader {
            *self = Owner::Ring;
        }
    }

    /// Asserts that a queue with these numbers of batches has an owner or a timer (O1).
    #[inline(always)]
    pub(super) fn assert_live(self, queued: usize, in_flight: usize) {
        let is_live = match self {
            Owner::Nobody => queued == 0,
            Owner::Completion | Owner::Leader => in_flight > 0,
            Owner::Ring | Owner::Timer(_) | Owner::Appointed => true,
        };
        assert!(is_live, "a queued batch has neither an owner nor a timer");
    }
}
