//! How far the executor of the tasks is behind the log.
//!
//! Many tasks can keep their executor busier than the disk. A task that is acknowledged sooner
//! then only waits longer to be polled, and each small flush takes processor time from all of them.
//! So the [`policy`](super::policy) holds the next batch for a few hundred appends, or for a
//! quarter of the *backlog* if that is more. The backlog is the tasks that were woken after the
//! newest batch of which one has run.
//!
//! Threading: any. This is a hint, and it is good for one batch.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// All tasks that were woken so far.
    woken: AtomicU64,
    /// The same, up to the newest batch of which a task has run.
    reached: AtomicU64,
    /// Some were woken since the last look. A task that is never polled holds up one batch only.
    is_news: AtomicBool,
}

/// Where the tasks of a batch end, among all that were woken.
#[derive(Debug, Default)]
pub(crate) struct Position(AtomicU64);

impl Backlog {
    /// So many tasks of a batch are about to be woken.
    pub(crate) fn woken(&self, batch: &Position, tasks: u64) {
        if tasks > 0 {
            let end = self.woken.fetch_add(tasks, Ordering::Relaxed) + tasks;
            batch.0.store(end, Ordering::Relaxed);
            self.is_news.store(true, Ordering::Relaxed);
        }
    }

    /// A task of this batch runs. All but the first only read.
    pub(crate) fn polled(&self, batch: &Position) {
        let end = batch.0.load(Ordering::Relaxed);
        if self.reached.load(Ordering::Relaxed) < end {
            self.reached.fetch_max(end, Ordering::Relaxed);
        }
    }

    /// The backlog by now, when the next batch completes.
    pub(crate) fn take(&self) -> u64 {
        if !self.is_news.swap(false, Ordering::Relaxed) {
            return 0;
        }
        self.woken.load(Ordering::Relaxed).saturating_sub(self.reached.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backlog_is_what_was_woken_after_the_newest_batch_that_runs_and_is_told_once() {
        for (runs, behind) in [(&[][..], 111), (&[0], 110), (&[1, 0], 100), (&[2], 0)] {
            let (backlog, batches) = (Backlog::default(), <[Position; 3]>::default());
            batches.iter().zip([1, 10, 100]).for_each(|(batch, tasks)| backlog.woken(batch, tasks));
            runs.iter().for_each(|&batch: &usize| backlog.polled(&batches[batch]));
            assert_eq!(backlog.take(), behind);
            backlog.woken(&Position::default(), 0);
            assert_eq!(backlog.take(), 0, "a batch without tasks is no news");
        }
    }
}
