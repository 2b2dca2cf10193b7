//! Decides whether running on the disk's CPU pays.
//!
//! A thread that is bound to a CPU waits whenever another thread has it, often for a time slice of
//! several milliseconds, while a commit saves only some tens of microseconds. So each wait for a
//! commit earns *credit*, and each delay in the CPU's run queue spends it. Without credit, the
//! threads are free for a while.

use std::time::{Duration, Instant};

/// A commit on the disk's CPU saves about one part in this many of its time.
const SAVED_PART: u32 = 3;

/// The most credit. It outlasts a single time slice of another thread.
const CREDIT_MAX: Duration = Duration::from_millis(4);

/// The next attempt can lose a time slice, so this keeps that loss well below 1% of the time.
pub(super) const PAUSE: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Credit {
    left: Duration,
    /// The end of the pause, if there is one.
    resumes_at: Option<Instant>,
}

impl Credit {
    pub(super) fn is_paused(&self) -> bool {
        self.resumes_at.is_some()
    }

    /// Ends a pause that is over, and returns whether it did.
    pub(super) fn resumes(&mut self, now: Instant) -> bool {
        self.resumes_at.take_if(|at| *at <= now).is_some()
    }

    /// Counts a wait that has just ended, and the part of it that the thread spent in a run queue.
    pub(super) fn count(&mut self, waited: Duration, delayed: Duration, now: Instant) {
        let earned = waited.saturating_sub(delayed) / SAVED_PART;
        let left = (self.left + earned).checked_sub(delayed);
        self.left = left.unwrap_or_default().min(CREDIT_MAX);
        self.resumes_at = left.is_none().then(|| now + PAUSE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(credit: &mut Credit, waited_micros: u64, delayed_micros: u64, now: Instant) {
        let delayed = Duration::from_micros(delayed_micros);
        credit.count(Duration::from_micros(waited_micros) + delayed, delayed, now);
    }

    #[test]
    fn the_threads_are_freed_once_the_delays_exceed_the_gain() {
        let (mut credit, now) = (Credit::default(), Instant::now());
        for _ in 0..1000 {
            count(&mut credit, 120, 10, now);
            assert!(!credit.is_paused());
        }
        count(&mut credit, 120, 3000, now);
        assert!(!credit.is_paused());
        count(&mut credit, 120, 3000, now);
        assert!(credit.is_paused());

        assert!(!credit.resumes(now + PAUSE / 2) && credit.is_paused());
        assert!(credit.resumes(now + PAUSE) && !credit.is_paused());
        assert!(!credit.resumes(now + PAUSE));
        count(&mut credit, 120, 60, now);
        assert!(credit.is_paused());
    }
}
