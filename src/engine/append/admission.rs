//! Admission: appends under a caller's lock, which is held during an attempt but never during a
//! wait.
//!
//! The key-value log, the streams and the event log hold a lock of their own while a record gets
//! its sequence number, to order the writes of one key or equal events. Waiting for capacity under
//! that lock could deadlock. A task that wants the lock would block its executor thread, which may
//! have to poll the first waiter. And the thread that frees capacity may need the lock to publish
//! records. So an attempt never waits. If it fails, the caller releases its locks, sleeps on the
//! wait list, and starts over.
//!
//! Every append of a large record also goes through an admission, because its copy must not hold
//! the queue's lock. The attempt first takes a permit, so that the queue's capacity still bounds
//! memory. Then it fills a buffer without the lock, and pushes that buffer as a new batch.

use std::cell::RefCell;
use std::future::poll_fn;
use std::mem::DropGuard;
use std::task::{Poll, Waker};

use crate::engine::Log;
use crate::engine::append::permit::Permit;
use crate::engine::append::records::{Payload, Records};
use crate::engine::append::ticket::Commit;
use crate::engine::append::waiter::{Attempt, Waiter, seqs_exhausted};
use crate::engine::append::{At, Pushed};
use crate::engine::commit::committer::Shared;
use crate::engine::commit::queue::batch::{Arrival, Blocked, Filled, PermitBytes, WaiterKind};
use crate::engine::commit::queue::{Placed, WriteQueue};
use crate::error::{Error, Result};
use crate::format::HEADER_SIZE;
use crate::sync::{RankedGuard, now};
use crate::wakers::may_block;

pub(crate) use crate::engine::supply::Purpose;

#[cfg(test)]
thread_local! {
    /// Runs once on this thread, between the copy of a large record and its push.
    pub(crate) static AFTER_COPY: std::cell::Cell<Option<Box<dyn FnOnce()>>> = Default::default();
}

/// The attempts of one append. Dropping it leaves the wait list.
pub(crate) struct Admission<'a> {
    at: At<'a>,
    waiter: Waiter<'a>,
    mode: AdmissionMode<'a>,
    /// The permit for a large record. After an error it is released with the admission, because
    /// that wakes waiters, and the caller may still hold its lock.
    own_permit: Option<Permit<'a>>,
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
/// out the appender's role. If this is dropped instead, the ring thread takes over.
pub(crate) struct Admitted<'a> {
    pushed: Pushed,
    lead: DropGuard<&'a Shared, fn(&Shared)>,
}

/// A wait list entry that is not asleep yet. It holds the queue lock, so use it at once.
pub(crate) struct Queued<'a> {
    shared: &'a Shared,
    queue: RankedGuard<'a, WriteQueue>,
    waiter_id: u64,
}

impl<'a> At<'a> {
    /// An admission for a caller that blocks its thread.
    pub(crate) fn admission(&self) -> Admission<'a> {
        self.admission_as(WaiterKind::Thread)
    }

    /// An admission for a future.
    pub(crate) fn task_admission(&self) -> Admission<'a> {
        self.admission_as(WaiterKind::Task)
    }

    fn admission_as(&self, kind: WaiterKind) -> Admission<'a> {
        let waiter = Waiter::new(self.log().shared(), kind);
        Admission { at: *self, waiter, mode: AdmissionMode::Wait, own_permit: None }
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
        let at = self.log.at(self.durability);
        let waiter = Waiter::with_permit(self.log.shared());
        Admission { at, waiter, mode: AdmissionMode::Permit(self), own_permit: None }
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
    // Inlined for the reason given at `At::submit_if_capacity`.
    #[inline(always)]
    pub(crate) fn attempt(&mut self, payload: &Payload<'_>, waits: bool) -> Result<Attempted<'a>> {
        if !matches!(self.mode, AdmissionMode::Permit(_))
            && self.waiter.is_new()
            && let Some(pushed) = self.at.push_if_capacity(payload, waits)?
        {
            return Ok(self.attempted(Ok(pushed)));
        }
        self.attempt_slowly(payload, waits)
    }

    #[inline(never)]
    fn attempt_slowly(&mut self, payload: &Payload<'_>, waits: bool) -> Result<Attempted<'a>> {
        let at = self.at;
        at.log().shared().require_own_process()?;
        let permit_bytes = self.given_permit(payload)?;
        let waiter_kind = self.waiter.kind;
        let arrival = Arrival { permit_bytes, waiter_kind, ..at.arrival(payload, waits) };
        let placed = match payload.is_large(at.log().options()) {
            true => self.push_large(payload, arrival)?,
            false => self.try_take(|queue, waiter_id| {
                queue.push(Arrival { waiter_id, ..arrival }, now, |place| payload.copy_to(place))
            })?,
        };
        Ok(self.attempted(placed.map(|placed| at.pushed(payload, placed))))
    }

    #[cold]
    fn push_large(
        &mut self,
        payload: &Payload<'_>,
        arrival: Arrival<'_>,
    ) -> Result<Result<Placed, Queued<'a>>> {
        let log = self.at.log();
        let acquire = |queue: &mut WriteQueue, waiter_id| {
            queue.acquire_permit(payload.len(), waiter_id, arrival.waiter_kind)
        };
        let permit_bytes = match arrival.permit_bytes {
            Some(given) => given,
            None => match self.try_take(acquire)? {
                Ok(acquired) => {
                    self.own_permit = Some(Permit::new(log, self.at.durability(), acquired));
                    acquired
                }
                Err(queued) => return Ok(Err(queued)),
            },
        };
        let end = HEADER_SIZE + payload.len();
        let planned = log.shared().queue().pool.plan_oversized(end);
        let mut buf = planned.allocate();
        payload.copy_to(&mut buf[HEADER_SIZE..end]);
        #[cfg(test)]
        AFTER_COPY.take().into_iter().for_each(|run| run());
        let filled = RefCell::new(Some(Filled { buf, heads: payload.heads().to_vec() }));
        let mut placed = self.try_take(|queue, waiter_id| {
            let arrival = Arrival { waiter_id, permit_bytes: Some(permit_bytes), ..arrival };
            queue.push_filled(arrival, now(), &mut filled.borrow_mut())
        })?;
        if let Some(mut permit) = self.own_permit.take() {
            permit.spend();
            // A rotation intervened. Its end wakes the first waiter, which may need this capacity.
            if let Err(queued) = &mut placed {
                queued.queue.cancel_permit(permit_bytes);
            }
        }
        if let Err(queued) = &mut placed {
            queued.queue.pool.evicted.extend(filled.take().map(|filled| filled.buf));
        }
        Ok(placed)
    }

    /// The bytes of the caller's permit, if there is one. Fails unless they cover `payload`.
    fn given_permit(&self, payload: &Payload<'_>) -> Result<Option<PermitBytes>> {
        match &self.mode {
            AdmissionMode::Permit(permit) => permit.bytes_for(payload),
            AdmissionMode::Wait | AdmissionMode::Now => Ok(None),
        }
    }

    /// Tries `take` once. If the queue blocks it, fails or joins the wait list, by the mode.
    fn try_take<T>(
        &mut self,
        take: impl Fn(&mut WriteQueue, Option<u64>) -> Result<T, Blocked>,
    ) -> Result<Result<T, Queued<'a>>> {
        let shared = self.at.log().shared();
        let mut queue = shared.queue();
        if !matches!(self.mode, AdmissionMode::Now) {
            return match self.waiter.attempt(queue, &take) {
                Attempt::Done(done) => done.map(Ok),
                Attempt::Wait(queue, waiter_id) => Ok(Err(Queued { shared, queue, waiter_id })),
            };
        }
        match take(&mut queue, None) {
            Ok(taken) => Ok(Ok(taken)),
            Err(Blocked::Ended(ended)) => Err(ended.into()),
            Err(Blocked::SeqsExhausted) => Err(seqs_exhausted(&queue)),
            Err(Blocked::Capacity) => Err(Error::QueueFull),
            Err(Blocked::Segment) => {
                let refusal = queue.supply.take_refusal();
                let refusal = refusal.map(|it| queue.refuse(it, &mut shared.metrics()));
                drop(queue);
                shared.wake_ring();
                Err(refusal.unwrap_or(Error::QueueFull))
            }
        }
    }

    /// Converts the result of a push. A successful push has used the caller's permit.
    #[inline(always)]
    fn attempted(&mut self, pushed: Result<Pushed, Queued<'a>>) -> Attempted<'a> {
        let pushed = match pushed {
            Ok(pushed) => pushed,
            Err(queued) => return Attempted::NotYet(queued),
        };
        if let AdmissionMode::Permit(permit) = &mut self.mode {
            permit.spend();
        }
        let lead = DropGuard::new(self.at.log().shared(), withdraw as fn(&Shared));
        Attempted::Taken(Admitted { pushed, lead })
    }

    /// Repeats the attempt until it succeeds or fails, for a caller without a lock of its own.
    #[cold]
    pub(super) fn admit(mut self, payload: &Payload<'_>, waits: bool) -> Result<Pushed> {
        loop {
            match self.attempt_slowly(payload, waits)? {
                Attempted::Taken(admitted) => return Ok(admitted.into_pushed()),
                Attempted::NotYet(queued) => self.block(queued)?,
            }
        }
    }

    /// The async form of [`admit`](Self::admit). Leaves the batch to the ring thread.
    pub(super) async fn submit_async(mut self, payload: &Payload<'_>) -> Result<Commit> {
        poll_fn(|context| {
            // Cloning a waker runs user code, so do it before the queue is locked.
            let waker = context.waker().clone();
            match self.attempt_slowly(payload, false)? {
                Attempted::Taken(admitted) => Poll::Ready(Ok(self.submit(admitted))),
                Attempted::NotYet(queued) => {
                    drop(queued.wake_by(waker));
                    self.at.log().pending(context)
                }
            }
        })
        .await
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
        at.wait(admitted.into_pushed())
    }

    /// Leaves the batch to the ring thread. The wait list entry remains until `self` is dropped.
    #[inline(always)]
    pub(crate) fn submit(&self, admitted: Admitted<'a>) -> Commit {
        self.at.hand_to_ring(admitted.into_pushed())
    }
}

impl Admitted<'_> {
    pub(crate) fn commit(&self) -> &Commit {
        &self.pushed.commit
    }

    #[inline(always)]
    fn into_pushed(self) -> Pushed {
        DropGuard::dismiss(self.lead);
        self.pushed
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
fn withdraw(shared: &Shared) {
    shared.queue().withdraw();
    shared.wake_ring();
}
