//! Decides whether running on the disk's CPU pays.
//!
//! A thread that is bound to a CPU waits whenever another thread has it, often for a time slice of
//! several milliseconds, while a commit saves only some tens of microseconds. So each wait for a
//! commit earns *credit*, and each delay in the CPU's run queue spends it. Without credit, the
//! threads are free for a while.

use std::time::{Duration, Instant};

/// A commit on the disk's CPU saves about one part in this many of its time.
const SAVED_PART: u32 = 3;

/// The most credit, with which each attempt begins. It outlasts a single time slice of another
/// thread, and the first commits, which must move the thread.
const CREDIT_MAX: Duration = Duration::from_millis(4);

/// The next attempt can lose its whole credit, so this keeps that loss below 1% of the time.
pub(super) const PAUSE: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Credit {
    spent: Duration,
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
        self.spent = (self.spent + delayed).saturating_sub(earned);
        if self.spent > CREDIT_MAX {
            *self = Credit { spent: Duration::ZERO, resumes_at: Some(now + PAUSE) };
        }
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
        let is_pausing = |_: &u32| {
            count(&mut credit, 120, 140, now);
            credit.is_paused()
        };
        assert_eq!((1..100).find(is_pausing), Some(41));
    }
}
