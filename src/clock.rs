//! The clock of an open log: the wall clock at open, plus monotonic time since then.
//!
//! A wall clock can jump forward and back. One reading that is a day ahead would extend event
//! lifetimes by a day, and would pin non-decreasing timestamps there. Batch times therefore do not
//! follow it, and ages stay right even if a crash or a copy loses the record of a step.
//!
//! As a result, batch times differ from the wall clock after a step or a suspend, until the log is
//! closed. `format/history/log_time.rs` records that difference, the *skew*.

use std::time::{Duration, Instant, SystemTime};

use crate::sync::now;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    /// Nanoseconds since the Unix epoch at its start.
    base_nanos: u64,
    start: Instant,
    /// How far the simulated uptime was ahead at its start.
    skipped: Duration,
}

/// The clocks of a machine at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reading {
    /// The time of a [`Clock`].
    pub(crate) wall_nanos: u64,
    /// Identifies the boot from which `uptime_nanos` counts; 0 if that is not known.
    pub(crate) boot: u64,
    pub(crate) uptime_nanos: u64,
}

impl Clock {
    pub(crate) fn start() -> Clock {
        Clock::start_at(wall_nanos())
    }

    pub(crate) fn start_at(base_nanos: u64) -> Clock {
        Clock { base_nanos, start: now(), skipped: SimClock::get().uptime }
    }

    /// How far the wall clock is ahead of this one, which shows `now_nanos`.
    pub(crate) fn skew_nanos(now_nanos: u64) -> i64 {
        wall_nanos().wrapping_sub(now_nanos) as i64
    }

    /// Nanoseconds since the Unix epoch.
    pub(crate) fn now_nanos(&self) -> u64 {
        self.nanos_at(now())
    }

    /// The time at an instant; an instant before the start counts as the start.
    pub(crate) fn nanos_at(&self, instant: Instant) -> u64 {
        let skipped = SimClock::get().uptime.saturating_sub(self.skipped);
        let elapsed = instant.saturating_duration_since(self.start) + skipped;
        self.base_nanos.saturating_add(nanos(elapsed))
    }

    pub(crate) fn reading(&self) -> Reading {
        let sim = SimClock::get();
        let (boot, uptime_nanos) = crate::sys::uptime().unwrap_or((0, 0));
        let uptime_nanos = uptime_nanos.saturating_add(nanos(sim.uptime));
        Reading { wall_nanos: self.now_nanos(), boot: sim.boot.unwrap_or(boot), uptime_nanos }
    }
}

fn wall_nanos() -> u64 {
    let since_epoch = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let SimClock { wall_seconds, wall_millis, uptime: skipped, .. } = SimClock::get();
    let error = wall_seconds.saturating_mul(1_000_000_000).saturating_add(wall_millis * 1_000_000);
    nanos(since_epoch.unwrap_or_default() + skipped).saturating_add_signed(error)
}

pub(crate) fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// How the clocks that one thread sees differ from the machine's, for simulations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(unreachable_pub, reason = "it is public with the features `sim` and `internals`")]
pub struct SimClock {
    /// The time that has been skipped. It advances both clocks, and must not decrease.
    pub uptime: Duration,
    /// The error of the wall clock.
    pub wall_seconds: i64,
    /// A further error, for steps that are too small to be recorded.
    pub wall_millis: i64,
    /// Replaces the id of the boot. 0 stands for a system that has none.
    pub boot: Option<u64>,
}

#[cfg(any(test, feature = "sim"))]
std::thread_local! {
    static SIMULATED: std::cell::Cell<SimClock> = std::cell::Cell::default();
}

impl SimClock {
    fn get() -> SimClock {
        cfg_select! {
            any(test, feature = "sim") => SIMULATED.get(),
            _ => SimClock::default(),
        }
    }

    /// Applies to the calling thread from now on.
    #[cfg(any(test, all(feature = "sim", feature = "internals")))]
    #[allow(unreachable_pub, reason = "as for the type")]
    pub fn set(self) {
        SIMULATED.set(self);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_reads_the_wall_clock_once_and_then_only_runs() {
        let clock = Clock::start();
        let right = clock.now_nanos();
        SimClock { wall_seconds: 86_400, ..SimClock::default() }.set();
        assert!(right <= clock.now_nanos() && clock.now_nanos() < right + 3_600_000_000_000);
        assert!(Clock::start().now_nanos() >= right + 86_000_000_000_000);
        let start = clock.start;
        assert_eq!(clock.nanos_at(start + Duration::from_nanos(7)), clock.base_nanos + 7);
        assert_eq!(Clock { base_nanos: u64::MAX, ..clock }.now_nanos(), u64::MAX);
    }

    #[cfg(any(target_os = "linux", target_os = "macos"))]
    #[test]
    fn two_readings_have_the_same_boot_and_a_growing_uptime() {
        let [first, second] = [(); 2].map(|()| Clock::start().reading());
        assert!(first.boot != 0 && first.boot == second.boot);
        assert!(0 < first.uptime_nanos && first.uptime_nanos <= second.uptime_nanos);
    }
}
