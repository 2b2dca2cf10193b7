//! Admission: appends under a caller's lock, which is held during an attempt but never during a
//! wait.
//!
//! The key-value log, the streams and the event log hold a lock of their own while a record gets
//! its sequence number, to order the writes of one key or equal events. Waiting for capacity under
//! that lock could deadlock. A task that wants the lock would block its executor thread, which may
//! have to poll the first waiter. And the thread that frees capacity may need the lock to publish
//! records. So an attempt never waits. If it fails, the caller releases its locks, sleeps on the
//! wait list, and starts over.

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

/// The attempts of one append. Dropping it leaves the wait list.
pub(crate) struct Admission<'a> {
    at: At<'a>,
    waiter: Waiter<'a>,
    mode: AdmissionMode<'a>,
}

/// How an append gets queue capacity.
enum AdmissionMode<'a> {
    /// Waits in FIFO order.
    Wait,
    /// Fails with [`Error::QueueFull`] instead of waiting.
    Now,
    Permit(Permit<'a>),
}

/// The result of an attempt.
pub(crate) enum Attempted<'a> {
    /// The records have their sequence numbers.
    Taken(Admitted<'a>),
    NotYet(Queued<'a>),
}

/// Records that have their sequence numbers. [`Admission::wait`] or [`Admission::submit`] carries
/// out the appender's [`Role`]. If this is dropped instead, the ring thread takes over.
pub(crate) struct Admitted<'a> {
    commit: Commit,
    role: Role,
    lead: LeadGuard<'a>,
}

/// A wait list entry that is not asleep yet. It holds the queue lock, so use it at once.
pub(crate) struct Queued<'a> {
    shared: &'a Shared,
    queue: RankedGuard<'a, WriteQueue>,
    waiter_id: u64,
}

impl<'a> At<'a> {
    pub(crate) fn admission(&self) -> Admission<'a> {
        Admission { at: *self, waiter: Waiter::new(self.log().shared()), mode: AdmissionMode::Wait }
    }

    /// An admission that fails instead of waiting.
    pub(crate) fn at_once(&self) -> Admission<'a> {
        Admission { mode: AdmissionMode::Now, ..self.admission() }
    }
}

impl<'a> Permit<'a> {
    /// An admission that uses this permit. Dropping it before an attempt succeeds releases the
    /// permit.
    pub(crate) fn admission(self) -> Admission<'a> {
        let (at, waiter) = (self.log.at(self.durability), Waiter::with_permit(self.log.shared()));
        Admission { at, waiter, mode: AdmissionMode::Permit(self) }
    }
}

impl Log {
    /// Checks records against the log's limits, and prepares them for [`Admission::attempt`].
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
    /// Tries once, without waiting. `waits` says that the thread will call [`wait`](Self::wait).
    // Inlined for the reason given at `At::admit`.
    #[inline(always)]
    pub(crate) fn attempt(&mut self, payload: &Payload<'_>, waits: bool) -> Result<Attempted<'a>> {
        let shared = self.at.log().shared();
        shared.require_own_process()?;
        // Fast path: there is capacity and no waiter.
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
        let permit_bytes = match &self.mode {
            AdmissionMode::Wait => None,
            AdmissionMode::Now => return at.admit_at_once(payload, None).map(taken),
            AdmissionMode::Permit(permit) => permit.bytes_for(payload)?,
        };
        let take = |queue: &mut WriteQueue, waiter_id| {
            at.push_arrival(
                queue,
                payload,
                Arrival { permit_bytes, ..at.arrival(payload, waiter_id, waits) },
            )
        };
        match self.waiter.attempt(shared.queue(), &take) {
            Attempt::Done(done) => {
                if let (Ok(_), AdmissionMode::Permit(permit)) = (&done, &mut self.mode) {
                    permit.spend();
                }
                done.map(taken)
            }
            Attempt::Wait(queue, waiter_id) => {
                Ok(Attempted::NotYet(Queued { shared, queue, waiter_id }))
            }
        }
    }

    /// Fails unless the thread may block for this append.
    pub(crate) fn may_block(&self) -> Result<()> {
        match self.mode {
            AdmissionMode::Now => Err(Error::QueueFull),
            _ => may_block(),
        }
    }

    /// Blocks until the caller should retry. The caller must hold none of its locks.
    pub(crate) fn block(&self, queued: Queued<'a>) -> Result<()> {
        let Queued { queue, waiter_id, .. } = queued;
        if let Err(in_waker) = may_block() {
            drop(queue);
            return Err(in_waker);
        }
        drop(self.at.log().inner.wait_for_capacity(queue, waiter_id));
        Ok(())
    }

    /// Blocks until the records are acknowledged, and leads their batch if appointed.
    pub(crate) fn wait(self, admitted: Admitted<'a>) -> Result<Commit> {
        let at = self.at;
        drop(self);
        let Admitted { commit, role, lead } = admitted;
        std::mem::forget(lead);
        at.wait(commit, role)
    }

    /// Leaves the batch to the ring thread. The wait list entry remains until `self` is dropped.
    #[inline(always)]
    pub(crate) fn submit(&self, admitted: Admitted<'a>) -> Commit {
        let Admitted { commit, role, lead } = admitted;
        std::mem::forget(lead);
        self.at.hand_to_ring(role);
        commit
    }
}

impl Admitted<'_> {
    pub(crate) fn commit(&self) -> &Commit {
        &self.commit
    }
}

impl Queued<'_> {
    /// Registers `waker`, to be called when the caller should retry. Returns the replaced waker, to
    /// be dropped outside any lock.
    pub(crate) fn wake_by(self, waker: Waker) -> Option<Waker> {
        self.shared.sleep_in_wait_list(self.queue, self.waiter_id, waker)
    }
}

/// Hands the batch to the ring thread if an admitted appender does not carry out its role.
struct LeadGuard<'a>(&'a Shared);

impl Drop for LeadGuard<'_> {
    fn drop(&mut self) {
        self.0.queue().policy.give_up_lead();
        self.0.wake_ring();
    }
}
