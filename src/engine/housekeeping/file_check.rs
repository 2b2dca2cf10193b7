//! Poisons the log soon after another program has deleted or replaced its files.
//!
//! Writes and syncs of a deleted file succeed, so the commit path never notices. This looks at the
//! names on a timer instead, which costs an append nothing.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::engine::commit::committer::Shared;
use crate::io::Storage;

/// The time between the starts of two checks of all files.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A long log is checked in steps of about half a millisecond, because an install or a
/// requested proof waits meanwhile. That covers 10,000 segments a second.
const STEP_SEGMENTS: usize = 500;
const STEP_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct FileCheck {
    storage: Arc<dyn Storage>,
    /// When the next check of all files begins.
    pass_at: Instant,
    /// When the next step is due; `None` once the log has ended.
    due_at: Option<Instant>,
}

impl FileCheck {
    pub(super) fn new(storage: Arc<dyn Storage>) -> FileCheck {
        let pass_at = Instant::now() + CHECK_INTERVAL;
        FileCheck { storage, pass_at, due_at: Some(pass_at) }
    }

    /// Returns when to call again, if ever. The caller must hold no lock.
    pub(super) fn run_if_due(&mut self, shared: &Shared) -> Option<Instant> {
        let now = Instant::now();
        if self.due_at.take_if(|due_at| *due_at <= now).is_none() || shared.check().is_err() {
            return self.due_at;
        }
        if self.pass_at <= now {
            self.pass_at = now + CHECK_INTERVAL;
            if shared.emergency.lack_one(&*self.storage) {
                shared.queue().supply.request_emergency_segments();
                shared.wake_ring();
            }
        }
        let checked = shared.or_poison(self.storage.check_present(STEP_SEGMENTS));
        let next = |is_over| if is_over { self.pass_at } else { Instant::now() + STEP_INTERVAL };
        self.due_at = checked.ok().map(next);
        self.due_at
    }
}
