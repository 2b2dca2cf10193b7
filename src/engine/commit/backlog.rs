//! Measures how far the tasks' executor lags the log.
//!
//! With many tasks the executor, not the disk, can be the bottleneck. An earlier acknowledgement
//! then only waits longer to be polled, and each small flush takes CPU time from all tasks. So the
//! [`policy`](super::policy) delays the next batch while there is a *backlog*: the tasks that were
//! woken after the newest batch of which any task has been polled.
//!
//! Threading: any thread. The value is a hint, valid for one batch.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// The total number of woken tasks.
    woken: AtomicU64,
    /// That total as of the newest batch of which a task has been polled.
    reached: AtomicU64,
    /// Tasks were woken since the last [`take`](Self::take). So a task that is never polled delays
    /// only one batch.
    has_new_wakes: AtomicBool,
}

/// The value of [`Backlog::woken`] after a batch's tasks were counted.
#[derive(Debug, Default)]
pub(crate) struct BacklogMark(AtomicU64);

impl Backlog {
    /// Counts the tasks of a batch, just before they are woken.
    pub(crate) fn woken(&self, batch: &BacklogMark, tasks: u64) {
        if tasks > 0 {
            let end = self.woken.fetch_add(tasks, Ordering::Relaxed) + tasks;
            batch.0.store(end, Ordering::Relaxed);
            self.has_new_wakes.store(true, Ordering::Relaxed);
        }
    }

    /// Records a poll of one of the batch's tasks. Only the first poll writes.
    pub(crate) fn polled(&self, batch: &BacklogMark) {
        let end = batch.0.load(Ordering::Relaxed);
        if self.reached.load(Ordering::Relaxed) < end {
            self.reached.fetch_max(end, Ordering::Relaxed);
        }
    }

    /// The current backlog; called once per completed batch.
    pub(crate) fn take(&self) -> u64 {
        if !self.has_new_wakes.swap(false, Ordering::Relaxed) {
            return 0;
        }
        self.woken.load(Ordering::Relaxed).saturating_sub(self.reached.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backlog_counts_tasks_after_the_newest_polled_batch_and_is_reported_once() {
        for (runs, behind) in [(&[][..], 111), (&[0], 110), (&[1, 0], 100), (&[2], 0)] {
            let (backlog, batches) = (Backlog::default(), <[BacklogMark; 3]>::default());
            batches.iter().zip([1, 10, 100]).for_each(|(batch, tasks)| backlog.woken(batch, tasks));
            runs.iter().for_each(|&batch: &usize| backlog.polled(&batches[batch]));
            assert_eq!(backlog.take(), behind);
            backlog.woken(&BacklogMark::default(), 0);
            assert_eq!(backlog.take(), 0, "a batch without tasks is no news");
        }
    }
}
