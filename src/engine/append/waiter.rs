//! A waiter for queue capacity. Threads and tasks share one wait list, and each has a waker.

use std::task::{Context, Poll};

use crate::engine::Log;
use crate::engine::commit::committer::Shared;
use crate::engine::commit::queue::WriteQueue;
use crate::engine::commit::queue::batch::Blocked;
use crate::error::{Error, Result};
use crate::mutation::mutated;
use crate::seq::Seq;
use crate::sync::RankedGuard;
use crate::wakers::may_block;

/// The turn of somebody who wants room in the queue: a place in the line, if there is none at once.
/// The place is left whatever happens.
pub(super) struct Waiter<'a> {
    shared: &'a Shared,
    ticket: Option<u64>,
    /// It has room by a permit, and waits for a segment or the end of a rotation.
    has_room: bool,
    /// How many refusals of a segment are older than the request of this one.
    refusals_before: Option<u64>,
}

/// What an attempt to get room comes to.
pub(super) enum Attempt<'a, T> {
    Done(Result<T>),
    /// Not yet: the waker goes into the line, with the lock under which it was tried.
    Wait(RankedGuard<'a, WriteQueue>, u64),
}

impl<'a> Waiter<'a> {
    pub(super) fn new(shared: &'a Shared) -> Waiter<'a> {
        Waiter { shared, ticket: None, has_room: false, refusals_before: None }
    }

    /// The turn of somebody who has a permit.
    pub(super) fn with_room(shared: &'a Shared) -> Waiter<'a> {
        Waiter { has_room: true, ..Waiter::new(shared) }
    }

    /// Whether it has no place in the line yet.
    pub(super) fn is_new(&self) -> bool {
        self.ticket.is_none()
    }

    pub(super) fn numbers(&self) -> Error {
        used_up(&self.shared.queue())
    }

    /// Tries once.
    #[inline(always)]
    pub(super) fn attempt<T>(
        &mut self,
        mut queue: RankedGuard<'a, WriteQueue>,
        take: &impl Fn(&mut WriteQueue, Option<u64>) -> Result<T, Blocked>,
    ) -> Attempt<'a, T> {
        loop {
            match take(&mut queue, self.ticket) {
                // The place in the line is left with the turn: that wakes the next one, and a
                // caller may have a lock of its own here.
                Ok(taken) => return Attempt::Done(Ok(taken)),
                Err(Blocked::Ended(ended)) => return Attempt::Done(Err(ended.into())),
                Err(Blocked::Numbers) => return Attempt::Done(Err(used_up(&queue))),
                Err(Blocked::Capacity) => {
                    if queue.sends_for_room() {
                        self.shared.wake_ring();
                    }
                    let ticket =
                        *self.ticket.get_or_insert_with(|| queue.wait_list.join(self.has_room));
                    return Attempt::Wait(queue, ticket);
                }
                Err(Blocked::Segment) => match self.refusals_before {
                    Some(before) if queue.refusals() > before => match queue.refusal() {
                        Some(why) => return Attempt::Done(Err((*why).clone())),
                        // A caller that does not wait was told; ask for a segment again.
                        None => self.refusals_before = None,
                    },
                    Some(_) => {
                        // What was prepared meanwhile went to somebody else or is too small, so
                        // another one has been asked for: the ring thread may sleep again.
                        let ticket =
                            *self.ticket.get_or_insert_with(|| queue.wait_list.join(self.has_room));
                        if !mutated("handover_ask_in_silence") {
                            self.shared.wake_ring();
                        }
                        return Attempt::Wait(queue, ticket);
                    }
                    None => {
                        self.refusals_before = Some(queue.refusals_before_now());
                        drop(queue);
                        self.shared.wake_ring();
                        queue = self.shared.queue();
                    }
                },
            }
        }
    }

    /// Tries, and waits without blocking a thread.
    pub(super) fn poll<T>(
        &mut self,
        context: &Context<'_>,
        take: impl Fn(&mut WriteQueue, Option<u64>) -> Result<T, Blocked>,
    ) -> Poll<Result<T>> {
        if let Err(forked) = self.shared.require_own_process() {
            return Poll::Ready(Err(forked));
        }
        // Foreign code, so before the lock.
        let waker = context.waker().clone();
        match self.attempt(self.shared.queue(), &take) {
            Attempt::Done(result) => Poll::Ready(result),
            Attempt::Wait(queue, ticket) => {
                drop(self.shared.sleep_in_wait_list(queue, ticket, waker));
                Poll::Pending
            }
        }
    }

    /// Tries, and blocks the thread.
    pub(super) fn block_on<T>(
        &mut self,
        log: &'a Log,
        take: impl Fn(&mut WriteQueue, Option<u64>) -> Result<T, Blocked>,
    ) -> Result<T> {
        self.shared.require_own_process()?;
        let mut queue = self.shared.queue();
        loop {
            match self.attempt(queue, &take) {
                Attempt::Done(result) => return result,
                Attempt::Wait(waiting, ticket) => {
                    if let Err(in_waker) = may_block() {
                        drop(waiting);
                        return Err(in_waker);
                    }
                    queue = log.inner.wait_for_room(waiting, ticket);
                }
            }
        }
    }

    #[cold]
    fn leave(&mut self, mut queue: RankedGuard<'_, WriteQueue>) {
        let Some(ticket) = self.ticket.take() else { return };
        let is_behind = queue.wait_list.is_behind(Some(ticket));
        let waker = queue.wait_list.leave(ticket);
        match is_behind {
            // Those behind it wait for the sleeper before all of them.
            true => drop(queue),
            false => self.shared.announce_left(queue),
        }
        drop(waker);
    }
}

impl Drop for Waiter<'_> {
    #[inline]
    fn drop(&mut self) {
        if self.ticket.is_some() && !self.shared.is_forked() {
            self.leave(self.shared.queue());
        }
    }
}

pub(super) fn used_up(queue: &WriteQueue) -> Error {
    Error::SeqsUsedUp { last_seq: Seq::new(queue.appended_seq()) }
}
