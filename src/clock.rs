//! The clock of an open log: the wall clock at open, plus monotonic time since then.
//!
//! A wall clock can jump forward and back. One reading that is a day ahead would extend event
//! lifetimes by a day, and would pin non-decreasing timestamps there. An open log therefore reads
//! the wall clock once, and compares it only with timestamps from earlier runs.
//!
//! As a result, a wall-clock error at open lasts until the log is closed. On platforms where
//! [`Instant`] excludes suspend, the clock lags after the machine sleeps.

use std::time::{Duration, Instant, SystemTime};

use crate::sync::now;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    /// Nanoseconds since the Unix epoch at its start.
    base_nanos: u64,
    start: Instant,
}

impl Clock {
    pub(crate) fn start() -> Clock {
        Clock::start_at(wall_nanos())
    }

    pub(crate) fn start_at(base_nanos: u64) -> Clock {
        Clock { base_nanos, start: now() }
    }

    /// Nanoseconds since the Unix epoch.
    pub(crate) fn now_nanos(&self) -> u64 {
        self.nanos_at(now())
    }

    /// The time at an instant; an instant before the start counts as the start.
    pub(crate) fn nanos_at(&self, instant: Instant) -> u64 {
        self.base_nanos.saturating_add(nanos(instant.saturating_duration_since(self.start)))
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// The wall clock in nanoseconds since the Unix epoch; 0 if it is set to a time before that.
fn wall_nanos() -> u64 {
    let wall = SystemTime::now();
    #[cfg(test)]
    let wall = wall + tests::AHEAD.get();
    wall.duration_since(SystemTime::UNIX_EPOCH).map_or(0, nanos)
}

#[cfg(test)]
pub(crate) mod tests {
    use std::cell::Cell;

    use super::*;

    thread_local! {
        /// How far the wall clock of this thread is ahead.
        pub(crate) static AHEAD: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    }

    #[test]
    fn a_clock_reads_the_wall_clock_once_and_then_only_runs() {
        let clock = Clock::start();
        let right = clock.now_nanos();
        AHEAD.set(Duration::from_secs(86_400));
        let ahead = Clock::start();
        AHEAD.set(Duration::ZERO);
        assert!(right <= clock.now_nanos() && clock.now_nanos() < right + 3_600_000_000_000);
        assert!(ahead.now_nanos() >= right + 86_000_000_000_000);
        let start = clock.start;
        assert_eq!(clock.nanos_at(start + Duration::from_nanos(7)), clock.base_nanos + 7);
        assert_eq!(Clock::start_at(u64::MAX).now_nanos(), u64::MAX);
    }
}
