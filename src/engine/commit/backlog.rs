//! Whether the executor of the tasks is behind the log.
//!
//! Many tasks can keep their executor busier than the disk. A task that is acknowledged sooner
//! then only waits longer to be polled, and each small flush takes processor time from all of them.
//! The sign: a whole batch has completed, and no task of the batch before it has run yet. The
//! [`policy`](super::policy) holds the next batch then.
//!
//! Threading: any. This is a hint, and it is good for one batch.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Fewer tasks than this say nothing of their executor.
const TASKS_MIN: usize = if cfg!(ringwal_shuttle) { 1 } else { 8 };

const NONE: usize = 0;

/// The batch whose tasks were woken last, by the address of its latch, until one of them runs.
#[derive(Debug, Default)]
pub(crate) struct Backlog(AtomicUsize);

impl Backlog {
    /// So many tasks of a batch are about to be woken.
    pub(crate) fn woken(&self, batch: usize, tasks: usize) {
        if tasks >= TASKS_MIN {
            self.0.store(batch, Ordering::Relaxed);
        }
    }

    /// A task of this batch runs. All but the first only read.
    pub(crate) fn polled(&self, batch: usize) {
        if self.0.load(Ordering::Relaxed) == batch {
            self.0.store(NONE, Ordering::Relaxed);
        }
    }

    /// Whether none has run by now, when the next batch completes.
    pub(crate) fn take(&self) -> bool {
        self.0.swap(NONE, Ordering::Relaxed) != NONE
    }
}
