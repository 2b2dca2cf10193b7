//! A latch: one atomic word on which all appenders of a batch wait. It also carries the offer to
//! lead the batch.
//!
//! A latch rises from pending through written to synced, or fails permanently. One system call
//! wakes all sleeping threads, and none is made if no thread sleeps. Tasks' [`Waker`]s and
//! callbacks run outside any lock. The wake-up order is: the next batch's leader, threads, tasks in
//! order of arrival, callbacks.
//!
//! ```text
//!   PENDING -> LEAD_OFFERED -> Written -> Synced        any state before Synced -> FAILED
//! ```
//!
//! Invariants:
//! - L1 The word only increases, and `FAILED` is its maximum.
//! - L2 A thread increments `sleepers` before its last read of the word, and the thread that raises
//!   the word reads `sleepers` afterwards. Both are sequentially consistent, so no wake-up is lost.
//! - L3 The cause is stored before the word becomes `FAILED`.
//! - L4 The lead is offered at most once. The offer is stored before the word becomes
//!   `LEAD_OFFERED`, and an appender checks for it whenever it reads that value, including before
//!   it sleeps. So if any appender waits, one takes the offer.
//!
//! Threading: any number of waiters. The thread that runs the committer raises the word.

#[cfg(test)]
mod tests;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::task::{Poll, Waker};
use std::time::Instant;

use crate::engine::commit::policy::yielding::YieldPolicy;
use crate::error::{Error, Result};
use crate::io::Stepper;
use crate::sync::atomic::{AtomicU32, Ordering};
use crate::sync::{Futex, Mutex, MutexGuard, now};
use crate::sys;
use crate::wakers::{Key, SlotPool, Wakers, may_block, run_callback};

/// The progress of a latch's batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(crate) enum Stage {
    /// The operating system has the batch.
    Written = 2,
    /// The batch is on stable storage.
    Synced = 3,
}

const PENDING: u32 = 0;
const LEAD_OFFERED: u32 = 1;
const FAILED: u32 = 4;

const NO_OFFER: u32 = 0;
const OFFERED: u32 = 1;
/// The offer's wake-up reached a ticket holder, which then woke all threads.
const FORWARDED: u32 = 2;

/// The result of a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Reached,
    TimedOut,
    /// This appender must commit the batch.
    Lead,
}

/// Called when a stage is reached or the latch fails.
pub(crate) type Callback = Box<dyn FnOnce(Result<()>) + Send>;

/// The tasks and callbacks that wait for a stage.
#[derive(Default)]
struct Waiting {
    wakers: Wakers,
    callbacks: Vec<Callback>,
}

/// A task touches only the first fields, which follow the reference count of the latch's `Arc`.
#[derive(Default)]
#[repr(C)]
pub(crate) struct Latch {
    word: Futex,
    sleepers: AtomicU32,
    /// Indexed by stage, `Synced` first.
    waiting: Mutex<[Waiting; 2]>,
    /// Whether an offer to lead is waiting for an appender to take it.
    offer: AtomicU32,
    failure: OnceLock<Arc<Error>>,
    context: Option<Arc<LatchContext>>,
    /// The process's fork count at creation. In a forked child no thread will raise the latch, and
    /// its lock may be held for ever.
    forks: u32,
    pub(crate) stepper: Stepper,
}

/// The state that all latches of a log share.
#[derive(Debug, Default)]
pub(crate) struct LatchContext {
    /// For error messages.
    pub(crate) dir: PathBuf,
    pub(crate) yielding: Arc<YieldPolicy>,
    /// Waker slots of earlier batches, reused to avoid allocations.
    pub(crate) slots: SlotPool,
    pub(crate) stepper: Stepper,
}

impl Latch {
    pub(crate) fn new(stepper: Stepper) -> Arc<Latch> {
        Arc::new(Latch { forks: sys::forks(), stepper, ..Latch::default() })
    }

    pub(crate) fn with_context(context: &Arc<LatchContext>) -> Arc<Latch> {
        let stepper = context.stepper.clone();
        let context = Some(Arc::clone(context));
        Arc::new(Latch { forks: sys::forks(), context, stepper, ..Latch::default() })
    }

    fn is_forked(&self) -> bool {
        sys::forks() != self.forks
    }

    fn require_own_process(&self) -> Result<()> {
        if !self.is_forked() {
            return Ok(());
        }
        let dir = self.context.as_ref().map_or(Path::new("."), |context| &context.dir);
        Err(Error::Forked { path: dir.to_path_buf() })
    }

    /// Whether the latch has reached `stage`. Fails if the latch has failed.
    pub(crate) fn check(&self, stage: Stage) -> Result<bool> {
        match self.word.get() {
            FAILED => Err(self.failed()),
            word => Ok(word >= stage as u32),
        }
    }

    /// Blocks until the latch reaches `stage` or fails. Returns `Ok(false)` at the deadline.
    pub(crate) fn wait(&self, stage: Stage, deadline: Option<Instant>) -> Result<bool> {
        Ok(self.wait_as(Waiter::Ticket, stage, deadline)? == Outcome::Reached)
    }

    /// Like [`wait`](Self::wait), for an appender that can take an offer to lead.
    pub(crate) fn wait_or_lead(&self, stage: Stage, deadline: Option<Instant>) -> Result<Outcome> {
        self.wait_as(Waiter::Appender, stage, deadline)
    }

    fn wait_as(&self, waiter: Waiter, stage: Stage, deadline: Option<Instant>) -> Result<Outcome> {
        if self.check(stage)? {
            return Ok(Outcome::Reached);
        }
        self.require_own_process()?;
        may_block()?;
        if deadline.is_none() {
            let must_lead = || waiter == Waiter::Appender && self.is_lead_offered();
            self.stepper.run_until(|| self.word.get() >= stage as u32 || must_lead());
        }
        if let (Waiter::Appender, Some(context)) = (waiter, &self.context) {
            let is_over = || self.word.get() >= stage as u32 || self.is_lead_offered();
            context.yielding.yield_until(is_over);
            if self.check(stage)? {
                return Ok(Outcome::Reached);
            }
        }
        self.sleepers.fetch_add(1, Ordering::SeqCst);
        let outcome = self.sleep(waiter, stage, deadline);
        self.sleepers.fetch_sub(1, Ordering::SeqCst);
        outcome
    }

    fn sleep(&self, waiter: Waiter, stage: Stage, deadline: Option<Instant>) -> Result<Outcome> {
        loop {
            let seen = self.word.get();
            if self.check(stage)? {
                return Ok(Outcome::Reached);
            }
            let is_lead_offered = seen == LEAD_OFFERED && self.is_lead_offered();
            if is_lead_offered && waiter == Waiter::Appender && self.take_offer() {
                return Ok(Outcome::Lead);
            }
            if is_lead_offered && waiter == Waiter::Ticket && self.forward_offer() {
                // The single wake-up was meant for an appender.
                self.word.wake_all();
            }
            let timeout = match deadline.map(|at| at.checked_duration_since(now())) {
                None => None,
                Some(Some(left)) => Some(left),
                Some(None) => return Ok(Outcome::TimedOut),
            };
            self.word.sleep(seen, timeout);
        }
    }

    /// Whether nothing has raised the latch, not even an offer to lead.
    pub(crate) fn is_pending(&self) -> bool {
        self.word.get() == PENDING
    }

    pub(crate) fn is_lead_offered(&self) -> bool {
        self.offer.load(Ordering::SeqCst) != NO_OFFER
    }

    fn take_offer(&self) -> bool {
        self.offer.swap(NO_OFFER, Ordering::SeqCst) != NO_OFFER
    }

    /// Elects one ticket holder to wake the other threads. If each did so, they would keep waking
    /// each other until an appender takes the offer.
    fn forward_offer(&self) -> bool {
        self.offer.compare_exchange(OFFERED, FORWARDED, Ordering::SeqCst, Ordering::SeqCst).is_ok()
    }

    /// Offers the lead to one of the batch's blocked appenders. There must be one.
    pub(crate) fn offer_lead(&self) {
        // Store the offer first, or a woken appender could find none and sleep again (L4).
        self.offer.store(OFFERED, Ordering::SeqCst);
        self.word.raise(LEAD_OFFERED);
        if self.sleepers.load(Ordering::SeqCst) > 0 {
            self.word.wake_one();
        }
    }

    /// Like [`wait`](Self::wait), for a task. The future keeps `key`, which identifies its waker
    /// for [`leave`](Self::leave).
    pub(crate) fn poll(
        &self,
        stage: Stage,
        waker: &Waker,
        key: &mut Option<Key>,
    ) -> Poll<Result<()>> {
        if self.check(stage)? {
            // The thread that raised the word removes all wakers.
            *key = None;
            return Poll::Ready(Ok(()));
        }
        self.require_own_process()?;
        let own = waker.clone();
        let before = {
            let wakers = &mut self.waiting()[index(stage)].wakers;
            if let Some(context) = &self.context {
                context.slots.supply(wakers);
            }
            wakers.enter(key, own)
        };
        drop(before);
        // The latch may have been raised between the first check and the registration.
        if self.check(stage)? { Poll::Ready(Ok(())) } else { self.stepper.pending(waker, None) }
    }

    /// Removes the waker of a dropped future.
    pub(crate) fn leave(&self, stage: Stage, key: Key) {
        if self.is_forked() {
            return;
        }
        let waker = self.waiting()[index(stage)].wakers.leave(key);
        drop(waker);
    }

    /// Calls `callback` when the stage is reached or the latch fails: on the thread that raises the
    /// latch, or on this thread if that has already happened.
    pub(crate) fn on_reached(&self, stage: Stage, callback: Callback) {
        let outcome = if self.is_forked() {
            // In a forked child this returns at once.
            self.wait(stage, None).map(drop)
        } else {
            let mut waiting = self.waiting();
            // Check under the lock: a thread that raises the word takes the callbacks afterwards.
            match self.check(stage) {
                Ok(false) => {
                    waiting[index(stage)].callbacks.push(callback);
                    return;
                }
                Ok(true) => Ok(()),
                Err(error) => Err(error),
            }
        };
        run_callback(|| callback(outcome));
    }

    fn waiting(&self) -> MutexGuard<'_, [Waiting; 2]> {
        self.waiting.lock()
    }

    /// Raises the latch to `stage` and wakes its waiters.
    pub(crate) fn reach(&self, stage: Stage) {
        let word = stage as u32;
        if self.word.raise(word) < word {
            self.wake_threads();
            self.notify_tasks_and_callbacks(word);
        }
    }

    /// Fails the latch, unless its batch is already synced.
    pub(crate) fn fail(&self, cause: &Arc<Error>) {
        self.fail_blocked(cause);
        if self.word.get() == FAILED {
            self.notify_tasks_and_callbacks(FAILED);
        }
    }

    /// The first half of [`fail`](Self::fail): it wakes threads and tasks, but runs no callback.
    pub(crate) fn fail_blocked(&self, cause: &Arc<Error>) {
        if self.word.get() >= Stage::Synced as u32 {
            return;
        }
        let _ = self.failure.set(Arc::clone(cause));
        self.word.raise(FAILED);
        self.wake_threads();
        for stage in [Stage::Written, Stage::Synced] {
            let mut wakers = std::mem::take(&mut self.waiting()[index(stage)].wakers);
            wakers.wake();
        }
    }

    fn wake_threads(&self) {
        // Read this after raising the word, or a thread could fall asleep between the two (L2).
        if self.sleepers.load(Ordering::SeqCst) > 0 {
            self.word.wake_all();
        }
    }

    fn notify_tasks_and_callbacks(&self, word: u32) {
        for stage in [Stage::Written, Stage::Synced] {
            if word >= stage as u32 {
                let Waiting { mut wakers, callbacks } =
                    std::mem::take(&mut self.waiting()[index(stage)]);
                wakers.wake();
                if let Some(context) = &self.context {
                    context.slots.give_back(wakers);
                }
                for callback in callbacks {
                    let outcome = self.check(stage).map(drop);
                    run_callback(|| callback(outcome));
                }
            }
        }
    }

    fn failed(&self) -> Error {
        let cause = self.failure.get().expect("the cause is stored first (L3)");
        match **cause {
            Error::Closed => Error::Closed,
            _ => Error::Poisoned(Arc::clone(cause)),
        }
    }
}

impl fmt::Debug for Latch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Latch").field("word", &self.word).finish_non_exhaustive()
    }
}

/// The kind of thread that sleeps on a latch.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Waiter {
    /// Blocked in `append`; it can lead.
    Appender,
    /// Waiting on a `Commit`; it cannot lead.
    Ticket,
}

fn index(stage: Stage) -> usize {
    Stage::Synced as usize - stage as usize
}

const _: () = assert!(PENDING < LEAD_OFFERED && LEAD_OFFERED < Stage::Written as u32);
const _: () = assert!((Stage::Synced as u32) < FAILED);
