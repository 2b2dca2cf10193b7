//! Stores a step of the wall clock, before the first batch after it is acknowledged.
//!
//! No age depends on the write; only a selection by time does. So appends continue while another
//! thread has locked `state`, or the history cannot be written, and the write is tried again.
//!
//! Threading: the ring thread, with no lock held.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::engine::manifest::log_clock::LogClock;
use crate::engine::manifest::state_file::StateFile;
use crate::error::Error;
use crate::io::Storage;
use crate::sync::{Mutex, now};

/// The pause while another thread has locked `state`.
const RETRY_AFTER: Duration = Duration::from_millis(100);
/// The pause after a write of the history has failed.
const FAILED_RETRY: Duration = Duration::from_mins(1);

pub(crate) struct StepWriter {
    clock: Arc<LogClock>,
    state: Arc<Mutex<StateFile>>,
    storage: Arc<dyn Storage>,
    retry_at: Option<Instant>,
}

impl StepWriter {
    pub(crate) fn new(
        clock: Arc<LogClock>,
        state: Arc<Mutex<StateFile>>,
        storage: Arc<dyn Storage>,
    ) -> StepWriter {
        StepWriter { clock, state, storage, retry_at: None }
    }

    pub(crate) fn has_work(&self) -> bool {
        self.clock.has_unstored_step()
    }

    /// Stores the steps that the clock has recorded. Returns when to call again, if any remain.
    /// After a failed write of `state`, `poison` runs before any other thread can write that file.
    pub(crate) fn write(&mut self, poison: impl FnOnce(Error)) -> Option<Instant> {
        if self.retry_at.is_some_and(|at| now() < at) {
            return self.retry_at;
        }
        let Some(mut file) = self.state.try_lock() else { return Some(now() + RETRY_AFTER) };
        // These writes and syncs block the ring thread. Another thread would gain nothing, because
        // the next acknowledgement waits for them, and they happen once for each step.
        let state = file.current().clone();
        if file.require_generations().is_err() || !self.clock.store_steps(&*self.storage, &state) {
            self.retry_at = Some(now() + FAILED_RETRY);
            return self.retry_at;
        }
        match file.write(state) {
            // On a full disk, feeds find the step after the next write of `state`.
            Ok(()) | Err(Error::NoSpace { .. }) => {}
            Err(error) => poison(error),
        }
        None
    }
}
