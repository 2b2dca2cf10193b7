//! A latch: one word that all appenders of a batch wait on, and by which one of them may be called
//! to lead.
//!
//! A latch is raised in stages, from pending to written to synced, or it fails for good. Waking all
//! threads that sleep on it takes one system call, none if nobody sleeps; each waiting task is
//! woken by its [`Waker`], and each callback is called, outside of any lock. The leader of the
//! next batch comes first; then threads; then tasks, in order of arrival; then callbacks.
//!
//! ```text
//!   PENDING -> LED -> Written -> Synced          PENDING, LED, Written -> FAILED
//! ```
//!
//! Invariants:
//! - L1 The word only grows, and `FAILED` is its greatest value.
//! - L2 A sleeper announces itself in `sleepers` before it looks at the word for the last time, and
//!   a thread that raises the word looks at `sleepers` afterwards (both sequentially consistent),
//!   so no wake-up is lost.
//! - L3 The failure is stored before the word says `FAILED`.
//! - L4 A latch is led at most once. The call is stored before the word says `LED`, and an appender
//!   looks for it whenever it sees `LED`, also before it falls asleep. So one of the appenders
//!   takes it, as long as there is one.
//!
//! Threading: any number of waiters; the thread that drives the log raises the word.

#[cfg(test)]
mod tests;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::task::{Poll, Waker};
use std::time::Instant;

use crate::engine::commit::backlog::{Backlog, Position};
use crate::engine::commit::yield_policy::YieldPolicy;
use crate::error::{Error, Result};
use crate::mutation::mutated;
use crate::sync::atomic::{AtomicU32, Ordering};
use crate::sync::{Futex, Mutex, MutexGuard, now};
use crate::sys;
use crate::wakers::{Key, SlotPool, Wakers, may_block, run_foreign};

/// How far the batch of a latch has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(crate) enum Stage {
    /// The operating system has it.
    Written = 2,
    /// Stable storage has it.
    Synced = 3,
}

const PENDING: u32 = 0;
/// One of the appenders is called to commit the batch.
const LED: u32 = 1;
const FAILED: u32 = 4;

const NOT_CALLED: u32 = 0;
const CALLED: u32 = 1;
/// A ticket was woken in place of an appender, and has woken all.
const PASSED_ON: u32 = 2;

/// What became of a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The stage is reached.
    Reached,
    /// The deadline passed.
    TimedOut,
    /// This appender is to commit the batch.
    Lead,
}

/// What is called when a stage is reached, or the latch fails.
pub(crate) type Callback = Box<dyn FnOnce(Result<()>) + Send>;

/// The tasks and callbacks that wait for a stage.
#[derive(Default)]
struct Waiting {
    wakers: Wakers,
    callbacks: Vec<Callback>,
}

#[derive(Default)]
pub(crate) struct Latch {
    word: Futex,
    sleepers: AtomicU32,
    /// Whether an appender is called to lead: [`CALLED`] until one has taken the call.
    call: AtomicU32,
    /// For the stage written, and for synced.
    waiting: Mutex<[Waiting; 2]>,
    /// Where its tasks are in the backlog, once they are woken.
    position: Position,
    failure: OnceLock<Arc<Error>>,
    log: Option<Arc<OfLog>>,
    /// How often the process had been forked when the latch was made. In a child nobody will raise
    /// it, and any of its locks may be held for ever.
    forks: u32,
}

/// What the latches of one log have in common.
#[derive(Debug, Default)]
pub(crate) struct OfLog {
    /// The log's directory.
    pub(crate) dir: PathBuf,
    pub(crate) yield_policy: YieldPolicy,
    pub(crate) backlog: Backlog,
    /// The slots of earlier batches, so that a task's waker takes no allocation.
    pub(crate) slots: SlotPool,
}

impl Latch {
    pub(crate) fn new() -> Arc<Latch> {
        Arc::new(Latch { forks: sys::forks(), ..Latch::default() })
    }

    /// A latch of a log.
    pub(crate) fn of(log: &Arc<OfLog>) -> Arc<Latch> {
        let log = Some(Arc::clone(log));
        Arc::new(Latch { forks: sys::forks(), log, ..Latch::default() })
    }

    /// Whether this is a child of the process that waits for the latch.
    fn is_forked(&self) -> bool {
        sys::forks() != self.forks && !mutated("wait_after_fork")
    }

    fn require_own_process(&self) -> Result<()> {
        if !self.is_forked() {
            return Ok(());
        }
        let dir = self.log.as_ref().map_or(Path::new("."), |log| &log.dir);
        Err(Error::Forked { path: dir.to_path_buf() })
    }

    /// Whether the latch has reached `stage`; an error once it failed before that.
    pub(crate) fn check(&self, stage: Stage) -> Result<bool> {
        match self.word.get() {
            FAILED => Err(self.failed()),
            word => Ok(word >= stage as u32),
        }
    }

    /// Blocks until the latch has reached `stage`, failed, or `deadline` passed (`Ok(false)`).
    pub(crate) fn wait(&self, stage: Stage, deadline: Option<Instant>) -> Result<bool> {
        Ok(self.wait_as(Waiter::Ticket, stage, deadline)? == Outcome::Reached)
    }

    /// [`wait`](Self::wait) for an appender, which may be called to lead.
    pub(crate) fn wait_or_lead(&self, stage: Stage, deadline: Option<Instant>) -> Result<Outcome> {
        self.wait_as(Waiter::Appender, stage, deadline)
    }

    fn wait_as(&self, who: Waiter, stage: Stage, deadline: Option<Instant>) -> Result<Outcome> {
        if self.check(stage)? {
            return Ok(Outcome::Reached);
        }
        self.require_own_process()?;
        may_block()?;
        if let (Waiter::Appender, Some(log)) = (who, &self.log) {
            log.yield_policy.give_way(|| self.word.get() >= stage as u32 || self.is_called());
            if self.check(stage)? {
                return Ok(Outcome::Reached);
            }
        }
        self.sleepers.fetch_add(1, Ordering::SeqCst);
        let outcome = self.sleep(who, stage, deadline);
        self.sleepers.fetch_sub(1, Ordering::SeqCst);
        outcome
    }

    fn sleep(&self, who: Waiter, stage: Stage, deadline: Option<Instant>) -> Result<Outcome> {
        loop {
            let seen = self.word.get();
            if self.check(stage)? {
                return Ok(Outcome::Reached);
            }
            let is_called = seen == LED && self.is_called();
            if is_called && who == Waiter::Appender && self.take_call() {
                return Ok(Outcome::Lead);
            }
            if is_called && who == Waiter::Ticket && self.pass_call_on() {
                // The wake-up was meant for an appender.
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

    /// Whether an appender is called to lead, and none has taken the call.
    pub(crate) fn is_called(&self) -> bool {
        self.call.load(Ordering::SeqCst) != NOT_CALLED
    }

    fn take_call(&self) -> bool {
        self.call.swap(NOT_CALLED, Ordering::SeqCst) != NOT_CALLED
            && !mutated("handover_drop_the_call")
    }

    /// Whether this is the ticket that has to wake the others: if each did, they would wake each
    /// other until the appender comes.
    fn pass_call_on(&self) -> bool {
        let (seen, now) = (Ordering::SeqCst, Ordering::SeqCst);
        self.call.compare_exchange(CALLED, PASSED_ON, seen, now).is_ok()
    }

    /// Calls one of the appenders that wait to commit the batch. There must be one.
    pub(crate) fn call_leader(&self) {
        // L4: the call first.
        self.call.store(CALLED, Ordering::SeqCst);
        self.word.raise(LED);
        if self.sleepers.load(Ordering::SeqCst) > 0 && !mutated("handover_call_without_waking") {
            self.word.wake_one();
        }
    }

    /// Like [`wait`](Self::wait) for a task, whose `waker` is called when the stage is reached. The
    /// future holds `key`, and [`leave`](Self::leave)s by it.
    pub(crate) fn poll(
        &self,
        stage: Stage,
        waker: &Waker,
        key: &mut Option<Key>,
    ) -> Poll<Result<()>> {
        match self.check(stage) {
            Ok(true) => {
                // The thread that raised the word takes all wakers: there is nothing to leave.
                if key.take().is_some() {
                    self.task_runs();
                }
                return Poll::Ready(Ok(()));
            }
            Err(error) => return Poll::Ready(Err(error)),
            Ok(false) => {}
        }
        if let Err(forked) = self.require_own_process() {
            return Poll::Ready(Err(forked));
        }
        let waker = waker.clone();
        let before = {
            let wakers = &mut self.waiting()[index(stage)].wakers;
            if let Some(log) = &self.log {
                log.slots.supply(wakers);
            }
            wakers.enter(key, waker)
        };
        drop(before);
        if mutated("handover_register_without_a_look") {
            return Poll::Pending;
        }
        // The latch may have been raised between the first look and the registration.
        match self.check(stage) {
            Ok(true) => Poll::Ready(Ok(())),
            Err(error) => Poll::Ready(Err(error)),
            Ok(false) => Poll::Pending,
        }
    }

    /// A future that polled is dropped.
    pub(crate) fn leave(&self, stage: Stage, key: Key) {
        if self.is_forked() {
            return;
        }
        self.task_runs();
        let waker = self.waiting()[index(stage)].wakers.leave(key);
        drop(waker);
    }

    /// Calls `callback` once the stage is reached or the latch has failed: on the thread that
    /// raises it, or on this one if that has happened.
    pub(crate) fn on_reached(&self, stage: Stage, callback: Callback) {
        let outcome = if self.is_forked() {
            // This does not block there.
            self.wait(stage, None).map(drop)
        } else {
            let mut waiting = self.waiting();
            // With the lock: a thread that raises the word takes the callbacks afterwards.
            match self.check(stage) {
                Ok(false) => {
                    waiting[index(stage)].callbacks.push(callback);
                    return;
                }
                Ok(true) => Ok(()),
                Err(error) => Err(error),
            }
        };
        run_foreign(|| callback(outcome));
    }

    fn waiting(&self) -> MutexGuard<'_, [Waiting; 2]> {
        self.waiting.lock()
    }

    /// Raises the latch to `stage` and wakes all who wait for it.
    pub(crate) fn reach(&self, stage: Stage) {
        self.raise(stage as u32, None);
    }

    /// [`reach`](Self::reach) that calls the leader of the next batch before it wakes anybody, so
    /// that the disk need not wait for all of them.
    pub(crate) fn reach_and_call(&self, stage: Stage, next: &Latch) {
        self.raise(stage as u32, Some(next));
    }

    /// Fails the latch for everyone who still waits.
    pub(crate) fn fail(&self, cause: &Arc<Error>) {
        if self.word.get() < Stage::Synced as u32 {
            let _ = self.failure.set(Arc::clone(cause));
            self.raise(FAILED, None);
        }
    }

    fn raise(&self, word: u32, next: Option<&Latch>) {
        let before = self.word.raise(word);
        next.into_iter().for_each(Latch::call_leader);
        if before >= word {
            return;
        }
        // L2: after the word.
        if self.sleepers.load(Ordering::SeqCst) > 0 {
            self.word.wake_all();
        }
        for stage in [Stage::Written, Stage::Synced] {
            if word >= stage as u32 {
                let Waiting { wakers, callbacks } =
                    std::mem::take(&mut self.waiting()[index(stage)]);
                self.wake_tasks(wakers);
                for callback in callbacks {
                    let outcome = self.check(stage).map(drop);
                    run_foreign(|| callback(outcome));
                }
            }
        }
    }

    fn wake_tasks(&self, mut wakers: Wakers) {
        let Some(log) = &self.log else { return wakers.wake() };
        log.backlog.woken(&self.position, wakers.count() as u64);
        wakers.wake();
        log.slots.give_back(wakers);
    }

    fn task_runs(&self) {
        if let Some(log) = &self.log {
            log.backlog.polled(&self.position);
        }
    }

    fn failed(&self) -> Error {
        match self.failure.get() {
            Some(cause) if matches!(**cause, Error::Closed) => Error::Closed,
            Some(cause) => Error::Poisoned(Arc::clone(cause)),
            None => Error::Closed,
        }
    }
}

impl fmt::Debug for Latch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Latch").field("word", &self.word).finish_non_exhaustive()
    }
}

/// Who sleeps on a latch.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Waiter {
    /// A thread in an append that blocks: it can commit its batch.
    Appender,
    /// A thread with a ticket.
    Ticket,
}

fn index(stage: Stage) -> usize {
    stage as usize - Stage::Written as usize
}

const _: () = assert!(PENDING < LED && LED < Stage::Written as u32);
const _: () = assert!((Stage::Synced as u32) < FAILED);
