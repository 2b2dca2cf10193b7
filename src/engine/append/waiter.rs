//! A waiter for queue capacity. Threads and tasks share one wait list, and each has a waker.

use std::task::{Context, Poll};

use crate::engine::commit::committer::Shared;
use crate::engine::commit::queue::WriteQueue;
use crate::engine::commit::queue::batch::Blocked;
use crate::error::{Error, Result};
use crate::seq::Seq;
use crate::sync::RankedGuard;

/// An appender that may have to wait for queue capacity or for a segment. It joins the wait list
/// after a failed attempt, and leaves it when dropped.
pub(super) struct Waiter<'a> {
    shared: &'a Shared,
    waiter_id: Option<u64>,
    /// It has a permit, so it waits only for a segment or for the end of a freeze.
    has_permit: bool,
    /// The number of spare errors that predate its request for a segment.
    errors_before: Option<u64>,
    /// The queue's request for a segment, if this waiter has raised it and is still waiting.
    raised_to: Option<u64>,
}

/// The result of an attempt.
pub(super) enum Attempt<'a, T> {
    Done(Result<T>),
    /// The caller must register a waker under this lock, so that no wake-up is lost.
    Wait(RankedGuard<'a, WriteQueue>, u64),
}

impl<'a> Waiter<'a> {
    pub(super) fn new(shared: &'a Shared) -> Waiter<'a> {
        Waiter { shared, waiter_id: None, has_permit: false, errors_before: None, raised_to: None }
    }

    pub(super) fn with_permit(shared: &'a Shared) -> Waiter<'a> {
        Waiter { has_permit: true, ..Waiter::new(shared) }
    }

    /// Whether it has not joined the wait list yet.
    pub(super) fn is_new(&self) -> bool {
        self.waiter_id.is_none()
    }

    /// Tries `take` without blocking. If a segment is needed, requests one, and fails only on a
    /// spare error that is newer than that request.
    #[inline(always)]
    pub(super) fn attempt<T>(
        &mut self,
        mut queue: RankedGuard<'a, WriteQueue>,
        take: &impl Fn(&mut WriteQueue, Option<u64>) -> Result<T, Blocked>,
    ) -> Attempt<'a, T> {
        loop {
            let wanted_by_others = queue.wanted;
            let taken = take(&mut queue, self.waiter_id);
            if queue.wanted != wanted_by_others || taken.is_ok() {
                self.raised_to = queue.wanted.filter(|_| taken.is_err());
            }
            match taken {
                // Leave the wait list only on drop: leaving runs the next waiter's waker, and the
                // caller may hold its own lock here.
                Ok(taken) => return Attempt::Done(Ok(taken)),
                Err(Blocked::Ended(ended)) => return Attempt::Done(Err(ended.into())),
                Err(Blocked::SeqsExhausted) => return Attempt::Done(Err(seqs_exhausted(&queue))),
                Err(Blocked::Capacity) => {
                    if queue.flush_for_capacity() {
                        self.shared.wake_ring();
                    }
                    let waiter_id = *self
                        .waiter_id
                        .get_or_insert_with(|| queue.wait_list.join(self.has_permit));
                    return Attempt::Wait(queue, waiter_id);
                }
                Err(Blocked::Segment) => match self.errors_before {
                    Some(before) if queue.spare_errors() > before => match queue.last_spare_error()
                    {
                        Some(why) => {
                            if matches!(*why, Error::LogFull { .. }) {
                                // Requests are merged, so one that can never fit would make the
                                // next append fail too.
                                queue.wanted = wanted_by_others;
                            }
                            return Attempt::Done(Err((*why).clone()));
                        }
                        // A `try_submit` consumed the error, so request a segment again.
                        None => self.errors_before = None,
                    },
                    Some(_) => {
                        // The last spare was too small or went to another appender. `take` has
                        // requested a new one, and the ring thread may be asleep.
                        let waiter_id = *self
                            .waiter_id
                            .get_or_insert_with(|| queue.wait_list.join(self.has_permit));
                        self.shared.wake_ring();
                        return Attempt::Wait(queue, waiter_id);
                    }
                    None => {
                        self.errors_before = Some(queue.stale_spare_errors());
                        drop(queue);
                        self.shared.wake_ring();
                        queue = self.shared.queue();
                    }
                },
            }
        }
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
                Poll::Pending
            }
        }
    }

    #[cold]
    fn leave(&mut self, mut queue: RankedGuard<'_, WriteQueue>) {
        let Some(waiter_id) = self.waiter_id.take() else { return };
        if self.raised_to.is_some() && queue.wanted == self.raised_to {
            // Requests are merged, so a cancelled one that can never fit would make the next append
            // fail. An ordinary spare wakes the other waiters, and they ask for what they need.
            queue.wanted = Some(0);
        }
        let has_waiter_ahead = queue.wait_list.has_waiter_ahead(Some(waiter_id));
        let waker = queue.wait_list.leave(waiter_id);
        match has_waiter_ahead {
            // An earlier waiter will wake the later ones.
            true => drop(queue),
            false => self.shared.notify_waiter_left(queue),
        }
        drop(waker);
    }
}

impl Drop for Waiter<'_> {
    #[inline]
    fn drop(&mut self) {
        if self.waiter_id.is_some() && !self.shared.is_forked() {
            self.leave(self.shared.queue());
        }
    }
}

pub(super) fn seqs_exhausted(queue: &WriteQueue) -> Error {
    Error::SeqsUsedUp { last_seq: Seq::new(queue.appended_seq()) }
}
