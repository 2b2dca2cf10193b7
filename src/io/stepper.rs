//! [`Stepper`] lets a wait run a log on a simulated disk, which has no thread.
//!
//! A blocked caller runs rounds of the ring thread until its wait is over. A poll runs one round,
//! and wakes its own task if work remains, so that other tasks get their turn in between. A task
//! that finds the log idle is woken when the disk has new work. Otherwise nobody would commit a
//! record whose ticket was dropped, and a tail would wait for it forever.
//!
//! On a real disk no method does anything, and without the feature `sim` the type is empty.
//!
//! Threading: any thread.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::task::{Poll, Waker};

use crate::shard::ShardId;
use crate::sync::plain::Mutex;
use crate::wakers::{may_block, run_callback};

/// The most rounds that one blocking call may take.
pub(crate) const ROUNDS_MAX: u64 = 1 << 20;

/// The message for a wait that nothing will end. The log cannot distinguish it from a wait for
/// another thread, which would succeed on a real disk, so the message names both causes.
pub(crate) fn stuck(what: &str) -> String {
    format!(
        "{what}. If a second thread uses this log, that is the cause: a simulated log cannot wait \
         for another thread, so make its blocking calls from one thread at a time. Otherwise this \
         is a deadlock"
    )
}

/// The ring thread of a simulated log.
pub(crate) trait Rounds: Send + Sync {
    /// Runs one round. Returns false if the log has nothing to do, not even for `reader`.
    fn step(&self, reader: Option<Follows>) -> bool;

    /// Ends the thread, so that a close during a panic does not wait for it.
    fn abandon(&self);
}

/// How a tail follows its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Follows {
    InProcess,
    Files,
}

/// The logs that are open on a simulated disk, and the tasks that have found them idle.
#[derive(Debug, Default)]
pub(super) struct Logs {
    pub(super) open: BTreeMap<ShardId, Weak<dyn Rounds>>,
    tasks: Vec<Waker>,
    pub(super) holds_polls: bool,
    pub(super) holds_compaction: bool,
}

/// Runs one log of a simulated disk. Unstable.
#[derive(Clone, Debug, Default)]
pub struct Stepper {
    #[cfg(any(test, feature = "sim"))]
    pub(super) log: Option<(Arc<Mutex<Logs>>, ShardId)>,
}

impl Stepper {
    #[inline]
    fn place(&self) -> Option<&(Arc<Mutex<Logs>>, ShardId)> {
        cfg_select! {
            any(test, feature = "sim") => self.log.as_ref(),
            _ => None,
        }
    }

    #[inline]
    pub(crate) fn is_simulated(&self) -> bool {
        self.place().is_some()
    }

    /// Whether the log must not depend on the clock, or on a caller's own steps.
    #[inline]
    pub(crate) fn runs_by_itself(&self) -> bool {
        self.place().is_some_and(|(logs, _)| !logs.lock().holds_polls)
    }

    pub(crate) fn take_hold_of_compaction(&self) -> bool {
        self.place().is_some_and(|(logs, _)| std::mem::take(&mut logs.lock().holds_compaction))
    }

    fn rounds(&self) -> Option<Arc<dyn Rounds>> {
        let (logs, shard) = self.place()?;
        logs.lock().open.get(shard)?.upgrade()
    }

    /// Runs one round. Returns whether more work may remain.
    #[inline]
    pub(crate) fn step(&self, reader: Option<Follows>) -> bool {
        // A waker may be running inside a round.
        self.is_simulated()
            && may_block().is_ok()
            && self.rounds().is_some_and(|log| log.step(reader))
    }

    /// Runs rounds until `done`. Panics if a real log would never end the wait.
    #[inline]
    pub(crate) fn run_until(&self, done: impl Fn() -> bool) {
        if !self.is_simulated() {
            return;
        }
        for _ in 0..ROUNDS_MAX {
            if done() {
                return;
            } else if !self.rounds().is_some_and(|log| log.step(None)) {
                // Another thread may have run the last round since the check.
                if done() {
                    return;
                }
                self.give_up(&stuck("a call waits for the log, and nothing will wake the log"));
            }
        }
        self.give_up("livelock: a call waits for the log, which never becomes idle");
    }

    fn give_up(&self, why: &str) -> ! {
        if let Some(log) = self.rounds() {
            log.abandon();
        }
        panic!("{why}");
    }

    /// The end of a poll that must wait for the log. The caller must hold no lock.
    #[inline]
    pub(crate) fn pending<T>(&self, waker: &Waker, reader: Option<Follows>) -> Poll<T> {
        if self.runs_by_itself() {
            if self.step(reader) {
                waker.wake_by_ref();
            } else {
                self.wake_on_work(waker);
            }
        }
        Poll::Pending
    }

    /// Wakes `waker` once, when the disk has new work.
    pub(crate) fn wake_on_work(&self, waker: &Waker) {
        let Some((logs, _)) = self.place() else { return };
        let waker = waker.clone();
        let tasks = &mut logs.lock().tasks;
        if !tasks.last().is_some_and(|last| last.will_wake(&waker)) {
            tasks.push(waker);
        }
    }
}

/// Reports new work to the tasks that have found the logs of a disk idle.
#[cfg_attr(not(any(test, feature = "sim")), expect(dead_code, reason = "for a simulated disk"))]
pub(super) fn wake_tasks(logs: &Mutex<Logs>) {
    let tasks = std::mem::take(&mut logs.lock().tasks);
    for waker in tasks {
        run_callback(|| waker.wake());
    }
}
