//! The stall detector: the ring thread checks that the wait list makes progress.
//!
//! A future that is woken but never polled would block all later tasks, and its own task may be
//! waiting for one of them, as in a `select!` loop. So while there are waiters, the ring thread
//! checks ten times a second. If the log has been idle since the last check and no woken waiter has
//! retried, the notified waiter is skipped: the detector wakes one more waiter, then two, then
//! four.
//!
//! A task that is merely slow does not starve: each time it is skipped, its grace period doubles.

use std::time::{Duration, Instant};

pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Limits the grace period, during which all other waiters are blocked.
const DOUBLINGS_MAX: u32 = 3;

#[derive(Debug, Default)]
pub(super) struct StallDetector {
    is_on: bool,
    next_check: Option<Instant>,
    /// The id of the last woken waiter.
    pub(super) woken: u64,
    /// A woken waiter has retried since the last check.
    has_retried: bool,
    /// Consecutive checks without progress.
    idle_checks: u32,
    /// How many waiters the last of them woke.
    wake_count: usize,
    /// The last skipped waiter, and how many times in a row it was skipped.
    skipped: Option<(u64, u32)>,
}

impl StallDetector {
    /// Records that a waiter has retried or left.
    pub(super) fn record_retry(&mut self, waiter_id: u64) {
        self.has_retried |= waiter_id <= self.woken;
    }

    /// Starts the detector. Returns whether it was off.
    pub(super) fn begin(&mut self) -> bool {
        !std::mem::replace(&mut self.is_on, true)
    }

    pub(super) fn is_on(&self) -> bool {
        self.is_on
    }

    pub(super) fn next_check(&self) -> Option<Instant> {
        self.next_check
    }

    /// Checks for progress, and stops the detector if no waiter is left. Returns how many waiters
    /// to wake; if any, the notified waiter is skipped.
    pub(super) fn check(
        &mut self,
        now: Instant,
        is_idle: bool,
        (notified, is_empty): (Option<u64>, bool),
    ) -> usize {
        if self.next_check.is_some_and(|at| now < at) {
            return 0;
        }
        if notified.is_none() && is_empty {
            *self = StallDetector {
                woken: self.woken,
                skipped: self.skipped,
                ..StallDetector::default()
            };
            return 0;
        }
        self.next_check = Some(now + CHECK_INTERVAL);
        if !is_idle || std::mem::take(&mut self.has_retried) {
            self.idle_checks = 0;
            self.wake_count = 0;
            return 0;
        }
        self.idle_checks += 1;
        let times = match self.skipped {
            Some((waiter_id, times)) if notified == Some(waiter_id) => times,
            _ => 0,
        };
        if self.idle_checks <= 1 << times {
            return 0;
        }
        if let Some(notified) = notified {
            self.skipped = Some((notified, (times + 1).min(DOUBLINGS_MAX)));
        }
        self.wake_count = self.wake_count.saturating_mul(2).max(1);
        self.wake_count
    }
}
