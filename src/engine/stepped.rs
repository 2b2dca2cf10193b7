//! Runs the ring thread's rounds on the caller's thread, for simulations.

use std::sync::Arc;

use crate::engine::commit::ring_thread::RingThread;
use crate::io::{SimQueue, SimWake};
use crate::sync::plain::{Mutex, MutexGuard};

/// The most rounds that one blocking call may take.
const ROUNDS_MAX: u64 = 1 << 20;

pub(crate) struct Stepped {
    /// `None` after it has exited.
    ring_thread: Mutex<Option<RingThread<SimQueue>>>,
    sleep: Arc<SimWake>,
}

impl Stepped {
    pub(crate) fn new(ring_thread: RingThread<SimQueue>, sleep: Arc<SimWake>) -> Stepped {
        Stepped { ring_thread: Mutex::new(Some(ring_thread)), sleep }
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
        if !running.run_once() {
            *ring_thread = None;
        }
        true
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
