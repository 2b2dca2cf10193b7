//! Poisons the log soon after another program has deleted or replaced its files.
//!
//! Writes and syncs of a deleted file succeed, so the commit path never notices. The ring thread
//! looks at the names on a timer instead, which costs an append nothing.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::engine::commit::committer::Shared;
use crate::io::Storage;

/// The time between the starts of two checks of all files.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A long log is checked in steps of about half a millisecond, because completions wait meanwhile.
/// That covers 10,000 segments a second.
const STEP_SEGMENTS: usize = 500;
const STEP_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) struct FileCheck {
    storage: Arc<dyn Storage>,
    /// When the next check of all files begins.
    pass_at: Instant,
    /// When the next step is due; `None` once the log has ended.
    pub(super) due_at: Option<Instant>,
}

impl FileCheck {
    pub(crate) fn new(storage: Arc<dyn Storage>) -> FileCheck {
        let pass_at = Instant::now() + CHECK_INTERVAL;
        FileCheck { storage, pass_at, due_at: Some(pass_at) }
    }

    /// The caller must hold no lock.
    pub(super) fn run_if_due(&mut self, shared: &Shared) {
        let now = Instant::now();
        if self.due_at.take_if(|due_at| *due_at <= now).is_none() || shared.check().is_err() {
            return;
        }
        if self.pass_at <= now {
            self.pass_at = now + CHECK_INTERVAL;
            if shared.emergency.lack_one(&*self.storage) {
                shared.queue().supply.request_emergency_segments();
            }
        }
        let checked = shared.or_poison(self.storage.check_present(STEP_SEGMENTS));
        let next = |is_over| if is_over { self.pass_at } else { Instant::now() + STEP_INTERVAL };
        self.due_at = checked.ok().map(next);
    }
}
