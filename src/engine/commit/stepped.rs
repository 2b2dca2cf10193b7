//! Runs the ring thread's rounds on the caller's thread, for simulations.

use std::sync::Arc;

use crate::engine::commit::ring_thread::RingThread;
use crate::io::{SimQueue, SimWake};
use crate::sync::plain::{Mutex, MutexGuard};

/// The most rounds that one blocking call may take.
const ROUNDS_MAX: u64 = 1 << 20;

pub(crate) struct Stepped {
    /// `None` after it has exited.
    driver: Mutex<Option<RingThread<SimQueue>>>,
    sleep: Arc<SimWake>,
}

impl Stepped {
    pub(crate) fn new(driver: RingThread<SimQueue>, sleep: Arc<SimWake>) -> Stepped {
        Stepped { driver: Mutex::new(Some(driver)), sleep }
    }

    fn driver(&self) -> MutexGuard<'_, Option<RingThread<SimQueue>>> {
        self.driver.lock()
    }

    /// Runs one round. Returns false if the ring thread is asleep or has exited.
    pub(crate) fn step(&self) -> bool {
        let mut driver = self.driver();
        let Some(running) = driver.as_mut() else { return false };
        if self.sleep.sleeps() || running.waits_for_control() {
            return false;
        }
        if !running.run_once(None) {
            *driver = None;
        }
        true
    }

    /// Runs one round for a blocked caller. Panics if a real log would deadlock.
    pub(crate) fn run_once(&self) {
        if !self.step() && self.driver().is_some() {
            // A close during the unwinding must not wait for the ring thread.
            *self.driver() = None;
            panic!("a call waits for the driver, which sleeps, and nobody will wake it");
        }
    }

    pub(crate) fn run_until(&self, done: impl Fn() -> bool) {
        for _ in 0..ROUNDS_MAX {
            if done() || self.driver().is_none() {
                return;
            }
            self.run_once();
        }
        *self.driver() = None;
        panic!("a call waits for the driver, which is busy for ever");
    }
}
