//! Runs the ring thread's rounds on the caller's thread, for simulations.
//!
//! It panics where a real log would leave a thread waiting, so every simulation checks for that.

use std::sync::Arc;

use crate::engine::commit::committer::Shared;
use crate::engine::commit::ring_thread::RingThread;
use crate::engine::commit::ring_thread::control::Control;
use crate::engine::housekeeping::showing::ShownWatermark;
use crate::io::stepper::{Follows, ROUNDS_MAX, Rounds, stuck};
use crate::io::{SimDisk, SimQueue, SimWake};
use crate::sync::plain::Mutex;

pub(crate) struct Stepped {
    /// `None` after the ring thread has exited.
    pub(crate) threads: Mutex<Option<(RingThread<SimQueue>, ShownWatermark)>>,
    pub(crate) sleep: Arc<SimWake>,
    pub(crate) shared: Arc<Shared>,
    /// The disk, if its followers may make the log write through the page cache.
    pub(crate) followed: Option<SimDisk>,
    /// Whether a real log would sync its written records in the background.
    pub(crate) syncs_later: bool,
}

impl Rounds for Stepped {
    fn step(&self, reader: Option<Follows>) -> bool {
        let mut threads = self.threads.lock();
        let Some((ring_thread, shown)) = threads.as_mut() else { return false };
        if self.sleep.sleeps() || ring_thread.waits_for_control() {
            return reader.is_some_and(|reader| self.serve(reader, shown));
        }
        // This follows the check above, so that its wake-up cannot hide a lost one.
        if self.followed.as_ref().is_some_and(SimDisk::has_follower_changed) {
            self.shared.control(Control::Cache(!self.shared.is_cached()));
        }
        if !ring_thread.run_once() {
            *threads = None;
        }
        true
    }

    fn abandon(&self) {
        *self.threads.lock() = None;
    }
}

impl Drop for Stepped {
    fn drop(&mut self) {
        // A callback has dropped the last handle, and has left the close to the ring thread.
        while !std::thread::panicking() && self.step(None) {}
    }
}

impl Stepped {
    pub(crate) fn has_exited(&self) -> bool {
        self.threads.lock().is_none()
    }

    /// Does for a waiting tail what the timers of a real log do. Returns whether it did anything.
    fn serve(&self, reader: Follows, shown: &mut ShownWatermark) -> bool {
        let written = self.shared.watermarks.written();
        let is_unsynced = written > self.shared.watermarks.durable();
        if self.syncs_later && is_unsynced && self.shared.check().is_ok() {
            self.shared.control(Control::WantDurable(written));
            return true;
        }
        reader == Follows::Files && shown.advance(self.shared.shown_watermark())
    }

    /// Runs a log that has failed or is closed until it is idle. No waiter may then remain (O7).
    pub(crate) fn settle_if_ended(&self) {
        if self.shared.check().is_ok() || std::thread::panicking() {
            return;
        }
        assert!((0..ROUNDS_MAX).any(|_| !self.step(None)), "livelock: an ended log is never idle");
        let committer = self.shared.committer();
        let queue = self.shared.queue();
        let watermarks = &self.shared.watermarks;
        assert!(!committer.has_waiters(), "{}", stuck("a submitted batch has no answer"));
        assert!(queue.is_empty(), "{}", stuck("a queued batch has no answer"));
        assert!(queue.wait_list.is_empty(), "{}", stuck("an appender still waits for capacity"));
        assert_eq!(watermarks.waiting(), 0, "{}", stuck("a flush has no answer"));
        assert_eq!(watermarks.following(), 0, "{}", stuck("a tail still waits"));
    }
}
