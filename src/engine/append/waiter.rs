//! A waiter for queue capacity. Threads and tasks share one wait list, and each has a waker.

use std::task::{Context, Poll};

use crate::engine::commit::committer::Shared;
use crate::engine::commit::queue::WriteQueue;
use crate::engine::commit::queue::batch::{Blocked, WaiterKind};
use crate::engine::supply::demand::Request;
use crate::error::{Error, Result};
use crate::seq::Seq;
use crate::sync::RankedGuard;

/// An appender that may have to wait for queue capacity or for a segment. It joins the wait list
/// after a failed attempt, and leaves it when dropped.
pub(super) struct Waiter<'a> {
    shared: &'a Shared,
    pub(super) kind: WaiterKind,
    waiter_id: Option<u64>,
    /// It has a permit, so it waits only for a segment or for the end of a freeze.
    has_permit: bool,
    request: Request,
}

/// The result of an attempt.
pub(super) enum Attempt<'a, T> {
    Done(Result<T>),
    /// The caller must register a waker under this lock, so that no wake-up is lost.
    Wait(RankedGuard<'a, WriteQueue>, u64),
}

impl<'a> Waiter<'a> {
    pub(super) fn new(shared: &'a Shared, kind: WaiterKind) -> Waiter<'a> {
        Waiter { shared, kind, waiter_id: None, has_permit: false, request: Request::default() }
    }

    pub(super) fn with_permit(shared: &'a Shared) -> Waiter<'a> {
        Waiter { has_permit: true, ..Waiter::new(shared, WaiterKind::Thread) }
    }

    /// Whether it has not joined the wait list yet.
    pub(super) fn is_new(&self) -> bool {
        self.waiter_id.is_none()
    }

    /// Tries `take` without blocking. If a segment is needed, requests one, and fails only on a
    /// refusal that is newer than the first attempt.
    #[inline(always)]
    pub(super) fn attempt<T>(
        &mut self,
        mut queue: RankedGuard<'a, WriteQueue>,
        take: &impl Fn(&mut WriteQueue, Option<u64>) -> Result<T, Blocked>,
    ) -> Attempt<'a, T> {
        let wanted_by_others = queue.supply.wanted();
        let needs_ring = match take(&mut queue, self.waiter_id) {
            // Leave the wait list only on drop: leaving runs the next waiter's waker, and the
            // caller may hold its own lock here.
            Ok(taken) => {
                self.request.served();
                return Attempt::Done(Ok(taken));
            }
            Err(Blocked::Ended(ended)) => return Attempt::Done(Err(ended.into())),
            Err(Blocked::SeqsExhausted) => return Attempt::Done(Err(seqs_exhausted(&queue))),
            Err(Blocked::Capacity) => {
                queue.supply.queue_up(&mut self.request);
                queue.flush_for_capacity()
            }
            Err(Blocked::Segment) => {
                if let Err(refusal) = queue.supply.may_wait(&mut self.request, wanted_by_others) {
                    return Attempt::Done(Err(queue.refuse(refusal, &mut self.shared.metrics())));
                }
                // Every attempt requests a spare again, and the ring thread may be asleep.
                true
            }
        };
        if needs_ring {
            self.shared.wake_ring();
        }
        let join = || queue.wait_list.join(self.kind, self.has_permit);
        let waiter_id = self.waiter_id.get_or_insert_with(join);
        Attempt::Wait(queue, *waiter_id)
    }

    /// Tries once, and registers the task's waker if it must wait.
    pub(super) fn poll<T>(
        &mut self,
        context: &Context<'_>,
        take: impl Fn(&mut WriteQueue, Option<u64>) -> Result<T, Blocked>,
    ) -> Poll<Result<T>> {
        if let Err(forked) = self.shared.require_own_process() {
            return Poll::Ready(Err(forked));
        }
        // Cloning a waker runs user code, so do it before locking.
        let waker = context.waker().clone();
        match self.attempt(self.shared.queue(), &take) {
            Attempt::Done(result) => Poll::Ready(result),
            Attempt::Wait(queue, waiter_id) => {
                drop(self.shared.sleep_in_wait_list(queue, waiter_id, waker));
                self.shared.stepper.pending(context.waker(), None)
            }
        }
    }

    #[cold]
    fn leave(&self, waiter_id: u64) {
        let mut queue = self.shared.queue();
        queue.supply.withdraw(&self.request);
        let was_first = !queue.wait_list.has_waiter_ahead(Some(waiter_id));
        let has_kept_appends_waiting = self.kind != WaiterKind::Reservation
            && !queue.wait_list.has_ahead(self.kind, Some(waiter_id));
        let waker = queue.wait_list.leave(waiter_id);
        if was_first {
            self.shared.notify_waiter_left(queue);
        } else if has_kept_appends_waiting {
            // An earlier waiter will wake the later ones, but they may pass it until then.
            self.shared.notify_passing(queue, None);
        } else {
            drop(queue);
        }
        drop(waker);
    }
}

impl Drop for Waiter<'_> {
    #[inline]
    fn drop(&mut self) {
        if let Some(waiter_id) = self.waiter_id.filter(|_| !self.shared.is_forked()) {
            self.leave(waiter_id);
        }
    }
}

pub(super) fn seqs_exhausted(queue: &WriteQueue) -> Error {
    Error::SeqsUsedUp { last_seq: Seq::new(queue.appended_seq()) }
}
