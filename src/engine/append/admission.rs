//! Admission: appends under a caller's lock, which is held for an attempt and never for a wait.
//!
//! The crate's other logs have an order of their own: that of the writers of a key, and that of
//! equal events. Its lock is held while the record gets its number. Were it held while its thread
//! waits for room, a task that wants it would block its thread, on which another task may be the
//! one whose turn it is; and the thread that gives room could not take it to tell of the last
//! records. So an attempt does not wait. If it is not taken, the caller gives its locks back, waits
//! for its turn in the line, and tries again from the beginning.

use std::task::Waker;

use crate::engine::Log;
use crate::engine::append::At;
use crate::engine::append::permit::Permit;
use crate::engine::append::records::{Payload, Records};
use crate::engine::append::ticket::Commit;
use crate::engine::append::waiter::{Attempt, Waiter};
use crate::engine::commit::committer::Shared;
use crate::engine::commit::policy::Role;
use crate::engine::commit::queue::WriteQueue;
use crate::engine::commit::queue::batch::Arrival;
use crate::error::{Error, Result};
use crate::sync::RankedGuard;
use crate::wakers::may_block;

pub(crate) use crate::engine::commit::queue::capacity::Purpose;

/// The attempts of one append, with its place in the line once it has one. Dropped, it leaves that.
pub(crate) struct Admission<'a> {
    at: At<'a>,
    waiter: Waiter<'a>,
    mode: AdmissionMode<'a>,
}

/// How an append gets its room.
enum AdmissionMode<'a> {
    /// It waits for it, in the order of arrival.
    Wait,
    /// At once or never: [`Error::QueueFull`].
    Now,
    Permit(Permit<'a>),
}

/// What an attempt comes to.
pub(crate) enum Attempted<'a> {
    /// The records have their numbers.
    Taken(Admitted<'a>),
    NotYet(Queued<'a>),
}

/// Records that have their numbers. What their thread owes to their batch is done by
/// [`Admission::wait`] or [`Admission::submit`]; by the ring thread if this is dropped.
pub(crate) struct Admitted<'a> {
    commit: Commit,
    role: Role,
    lead: LeadGuard<'a>,
}

/// A place in the line, and the lock of the queue: to be let go of at once.
pub(crate) struct Queued<'a> {
    shared: &'a Shared,
    queue: RankedGuard<'a, WriteQueue>,
    ticket: u64,
}

impl<'a> At<'a> {
    pub(crate) fn admission(&self) -> Admission<'a> {
        Admission { at: *self, waiter: Waiter::new(self.log().shared()), mode: AdmissionMode::Wait }
    }

    /// A turn whose attempt fails where another one would wait.
    pub(crate) fn at_once(&self) -> Admission<'a> {
        Admission { mode: AdmissionMode::Now, ..self.admission() }
    }
}

impl<'a> Permit<'a> {
    /// A turn with this room. Unless an attempt is taken, the room is given back with the turn.
    pub(crate) fn admission(self) -> Admission<'a> {
        let (at, waiter) = (self.log.at(self.durability), Waiter::with_room(self.log.shared()));
        Admission { at, waiter, mode: AdmissionMode::Permit(self) }
    }
}

impl Log {
    /// Records for [`Admission::attempt`], once the log's limits allow them.
    #[inline(always)]
    pub(crate) fn payload<'r>(
        &self,
        records: &'r impl Records,
        purpose: Purpose,
    ) -> Result<Payload<'r>> {
        Ok(records.payload(self.options())?.purpose(purpose))
    }
}

impl<'a> Admission<'a> {
    /// Tries once, without a wait. `waits` says that the thread will [`wait`](Self::wait).
    // Inlined, like the steps around it, for the reason given at `At::admit`.
    #[inline(always)]
    pub(crate) fn attempt(&mut self, payload: &Payload<'_>, waits: bool) -> Result<Attempted<'a>> {
        let shared = self.at.log().shared();
        shared.require_own_process()?;
        // As a rule there is room at once, and no line.
        if matches!(self.mode, AdmissionMode::Wait) && self.waiter.is_new() {
            let pushed = self.at.push(&mut shared.queue(), payload, None, waits);
            if let Ok((commit, role)) = pushed {
                return Ok(Attempted::Taken(Admitted { commit, role, lead: LeadGuard(shared) }));
            }
        }
        self.attempt_by_mode(payload, waits)
    }

    #[inline(never)]
    fn attempt_by_mode(&mut self, payload: &Payload<'_>, waits: bool) -> Result<Attempted<'a>> {
        let (at, shared) = (self.at, self.at.log().shared());
        let taken =
            |(commit, role)| Attempted::Taken(Admitted { commit, role, lead: LeadGuard(shared) });
        let room = match &self.mode {
            AdmissionMode::Wait => None,
            AdmissionMode::Now => return at.admit_at_once(payload).map(taken),
            AdmissionMode::Permit(permit) => permit.room_for(payload)?,
        };
        let take = |queue: &mut WriteQueue, ticket| {
            at.push_arrival(queue, payload, Arrival { room, ..at.arrival(payload, ticket, waits) })
        };
        match self.waiter.attempt(shared.queue(), &take) {
            Attempt::Done(done) => {
                if let (Ok(_), AdmissionMode::Permit(permit)) = (&done, &mut self.mode) {
                    permit.spend();
                }
                done.map(taken)
            }
            Attempt::Wait(queue, ticket) => Ok(Attempted::NotYet(Queued { shared, queue, ticket })),
        }
    }

    /// An error unless the thread may block for this append.
    pub(crate) fn may_block(&self) -> Result<()> {
        match self.mode {
            AdmissionMode::Now => Err(Error::QueueFull),
            _ => may_block(),
        }
    }

    /// Blocks until another attempt is worth while. The caller's locks are to be free.
    pub(crate) fn block(&self, queued: Queued<'a>) -> Result<()> {
        let Queued { queue, ticket, .. } = queued;
        if let Err(in_waker) = may_block() {
            drop(queue);
            return Err(in_waker);
        }
        drop(self.at.log().inner.wait_for_room(queue, ticket));
        Ok(())
    }

    /// Waits for records of this thread, and commits their batch if that is its part.
    pub(crate) fn wait(self, admitted: Admitted<'a>) -> Result<Commit> {
        let at = self.at;
        drop(self);
        let Admitted { commit, role, lead } = admitted;
        std::mem::forget(lead);
        at.wait(commit, role)
    }

    /// Leaves the records to the ring thread. The place in the line is left when this is dropped.
    #[inline(always)]
    pub(crate) fn submit(&self, admitted: Admitted<'a>) -> Commit {
        let Admitted { commit, role, lead } = admitted;
        std::mem::forget(lead);
        self.at.leave_to_the_ring(role);
        commit
    }
}

impl Admitted<'_> {
    pub(crate) fn commit(&self) -> &Commit {
        &self.commit
    }
}

impl Queued<'_> {
    /// Has `waker` called when another attempt is worth while. The waker that it replaces is
    /// returned, to be dropped without a lock.
    pub(crate) fn wake_by(self, waker: Waker) -> Option<Waker> {
        self.shared.sleep_in_wait_list(self.queue, self.ticket, waker)
    }
}

/// The ring thread takes over what an appender owes its batch, if that gives up after its attempt.
struct LeadGuard<'a>(&'a Shared);

impl Drop for LeadGuard<'_> {
    fn drop(&mut self) {
        self.0.queue().policy.give_up_lead();
        self.0.wake_ring();
    }
}
