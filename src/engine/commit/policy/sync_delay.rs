//! When a dense log starts the sync for its synced appends.
//!
//! Their batches are written at once, so the commit delay cannot gather them. Without a delay of
//! the sync, 16 threads in a loop would alternate in two groups, at half the rate: the first to
//! return would start a sync that the other 15 miss. So the sync waits for them, by the rule of the
//! [commit delay](super::delay).

use std::time::{Duration, Instant};

use crate::engine::commit::owner::Due;
use crate::engine::commit::policy::average::smoothed;
use crate::engine::commit::policy::delay::{CommitDelay, Expected};

#[derive(Debug)]
pub(crate) struct SyncDelay {
    delay: CommitDelay,
    /// The synced appends since the log was opened, and how many of them wait for a sync to start.
    appends: u64,
    waiting: u32,
    /// The start of the running sync, and the appends that it covers.
    running: Option<(Instant, u32)>,
    typical_sync: Duration,
}

impl SyncDelay {
    /// `max` limits the delay; zero disables it.
    pub(crate) fn new(max: Duration) -> SyncDelay {
        let delay = CommitDelay::new(max);
        SyncDelay { delay, appends: 0, waiting: 0, running: None, typical_sync: Duration::ZERO }
    }

    /// Counts the appends of a batch that must be synced.
    pub(crate) fn appended(&mut self, appends: u32, now: Instant) {
        self.waiting = self.waiting.saturating_add(appends);
        for _ in 0..appends {
            self.appends += 1;
            self.delay.appended(self.appends, || now);
        }
    }

    /// Whether appends wait for a sync that should start now.
    pub(crate) fn is_due(&self, now: Instant) -> bool {
        self.waiting > 0 && self.delay.due(self.appends, now) == Due::Now
    }

    /// When the present delay ends at the latest.
    pub(crate) fn ends_at(&self, now: Instant) -> Option<Instant> {
        self.delay.ends_at(now)
    }

    /// A sync of all appends so far has been requested, for whatever reason.
    pub(crate) fn started(&mut self, now: Instant) {
        self.delay.taken();
        self.running = Some((now, std::mem::take(&mut self.waiting)));
    }

    /// No sync is pending. Returns whether one has just ended, and a delay has begun.
    pub(crate) fn completed(&mut self, now: Instant) -> bool {
        let Some((since, returning)) = self.running.take() else { return false };
        self.typical_sync = smoothed(self.typical_sync, now.saturating_duration_since(since));
        if returning == 0 {
            return false;
        }
        let expected = Expected {
            appends: self.appends,
            returning,
            queued: self.waiting,
            interval: self.typical_sync,
            could_overlap: false,
            is_confirmed: false,
            may_delay: true,
        };
        self.delay.plan(expected, now);
        self.ends_at(now).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SYNC: Duration = Duration::from_millis(4);

    #[test]
    fn a_sync_waits_for_the_appenders_of_the_last_one_but_not_for_ever() {
        let mut now = Instant::now();
        let mut syncs = SyncDelay::new(Duration::from_millis(20));
        syncs.appended(16, now);
        for returning in [16, 16, 15] {
            assert!(syncs.is_due(now));
            syncs.started(now);
            now += SYNC;
            assert!(syncs.completed(now));
            for _ in 0..returning {
                assert!(!syncs.is_due(now));
                syncs.appended(1, now);
            }
        }
        let ends_at = syncs.ends_at(now).unwrap();
        assert!(!syncs.is_due(now) && syncs.is_due(ends_at) && ends_at <= now + 2 * SYNC);
    }

    #[test]
    fn the_sync_of_a_lone_appender_is_never_delayed() {
        let mut now = Instant::now();
        let mut syncs = SyncDelay::new(Duration::from_millis(20));
        for _ in 0..3 {
            syncs.appended(1, now);
            assert!(syncs.is_due(now));
            syncs.started(now);
            now += SYNC;
            assert!(!syncs.completed(now));
        }
    }
}
