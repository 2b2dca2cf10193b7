//! Runs the ring thread's rounds on the caller's thread, for simulations.
//!
//! It panics where a real log would leave a thread waiting, so every simulation checks for that.

use std::sync::Arc;

use crate::engine::commit::committer::Shared;
use crate::engine::commit::ring_thread::RingThread;
use crate::engine::commit::ring_thread::control::Control;
use crate::io::{SimDisk, SimQueue, SimWake};
use crate::sync::plain::{Mutex, MutexGuard};

/// The most rounds that one blocking call may take.
const ROUNDS_MAX: u64 = 1 << 20;

pub(crate) struct Stepped {
    /// `None` after it has exited.
    ring_thread: Mutex<Option<RingThread<SimQueue>>>,
    sleep: Arc<SimWake>,
    shared: Arc<Shared>,
    /// The disk, if its followers may make the log write through the page cache.
    followed: Option<SimDisk>,
}

impl Stepped {
    pub(crate) fn new(
        ring_thread: RingThread<SimQueue>,
        sleep: Arc<SimWake>,
        shared: Arc<Shared>,
        followed: Option<SimDisk>,
    ) -> Stepped {
        Stepped { ring_thread: Mutex::new(Some(ring_thread)), sleep, shared, followed }
    }

    fn ring_thread(&self) -> MutexGuard<'_, Option<RingThread<SimQueue>>> {
        self.ring_thread.lock()
    }

    /// Runs one round. Returns false if the ring thread is asleep or has exited.
    pub(crate) fn step(&self) -> bool {
        let mut ring_thread = self.ring_thread();
        let Some(running) = ring_thread.as_mut() else { return false };
        if self.sleep.sleeps() || running.waits_for_control() {
            return false;
        }
        // This follows the check above, so that its wake-up cannot hide a lost one.
        if self.followed.as_ref().is_some_and(SimDisk::has_follower_changed) {
            self.shared.control(Control::Cache(!self.shared.is_cached()));
        }
        if !running.run_once() {
            *ring_thread = None;
        }
        true
    }

    /// Runs a log that has failed or is closed until it is idle. No waiter may then remain (O7).
    pub(crate) fn settle_if_ended(&self) {
        if self.shared.check().is_ok() || std::thread::panicking() {
            return;
        }
        assert!((0..ROUNDS_MAX).any(|_| !self.step()), "livelock: an ended log is never idle");
        let committer = self.shared.committer();
        let queue = self.shared.queue();
        let watermarks = &self.shared.watermarks;
        assert!(!committer.has_waiters(), "deadlock: a submitted batch has no answer");
        assert!(queue.is_empty(), "deadlock: a queued batch has no answer");
        assert!(queue.wait_list.is_empty(), "deadlock: an appender still waits for capacity");
        assert_eq!(watermarks.waiting(), 0, "deadlock: a flush has no answer");
        assert_eq!(watermarks.following(), 0, "deadlock: a tail still waits");
    }

    /// Runs one round for a blocked caller. Panics if a real log would deadlock.
    pub(crate) fn run_once(&self) {
        if !self.step() && self.ring_thread().is_some() {
            // A close during the unwinding must not wait for the ring thread.
            *self.ring_thread() = None;
            panic!("deadlock: a call waits for the ring thread, and nothing will wake that thread");
        }
    }

    pub(crate) fn run_until(&self, done: impl Fn() -> bool) {
        for _ in 0..ROUNDS_MAX {
            if done() || self.ring_thread().is_none() {
                return;
            }
            self.run_once();
        }
        *self.ring_thread() = None;
        panic!("livelock: a call waits for the ring thread, which never becomes idle");
    }
}
