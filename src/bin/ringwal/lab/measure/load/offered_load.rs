//! The offered load of an appending thread or task: bursts, with think time in between.
//!
//! ```text
//! append ─ append ─ append │ think │ append ─ append ─ append │ think │ ...
//! └──────── burst ───────┘ └─ random, exponential ─┘
//! ```
//!
//! Think times are independent, so the threads arrive like independent clients. On Linux a sleep
//! overshoots by about 60 us.

use std::time::Duration;

use crate::lab::measure::case::Case;
use crate::util::random::exponential;

/// When a thread pauses, and for how long.
#[derive(Debug)]
pub(crate) struct OfferedLoad {
    think: Duration,
    burst: u64,
    /// Appends since the last pause.
    appends: u64,
    random: u64,
}

impl OfferedLoad {
    pub(crate) fn new(case: &Case, run: u64, thread: u32) -> OfferedLoad {
        let random = (run << 32) | u64::from(thread);
        OfferedLoad { think: case.think, burst: case.burst, appends: 0, random }
    }

    /// Counts an append.
    pub(crate) fn count(&mut self) {
        self.appends += 1;
    }

    /// Whether the thread must pause before its next append.
    pub(crate) fn is_due(&self) -> bool {
        self.appends >= self.burst && !self.think.is_zero()
    }

    /// Sleeps if a pause is due. The caller first waits for its outstanding appends.
    #[expect(clippy::disallowed_methods, reason = "the pause is the load; it waits for no event")]
    pub(crate) fn pause(&mut self) {
        if let Some(time) = self.take_pause() {
            std::thread::sleep(time);
        }
    }

    /// If a pause is due, returns its length and starts the next burst.
    pub(crate) fn take_pause(&mut self) -> Option<Duration> {
        if !self.is_due() {
            return None;
        }
        self.appends = 0;
        Some(self.draw())
    }

    fn draw(&mut self) -> Duration {
        exponential(&mut self.random, self.think)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::lab::measure::case::Mode;

    fn offered(think: Duration, burst: u64) -> OfferedLoad {
        let (mode, threads, workers, size, window, grow) = (Mode::Blocking, 1, 1, 1, 1, false);
        let case = Case { mode, threads, workers, size, window, think, burst, grow };
        OfferedLoad::new(&case, 1, 2)
    }

    #[test]
    fn a_pause_is_due_after_each_burst_and_never_without_time_to_think() {
        let due = |mut offered: OfferedLoad| -> Vec<bool> {
            let count = |_| {
                offered.count();
                let due = offered.is_due();
                offered.pause();
                due
            };
            (0..6).map(count).collect()
        };
        assert_eq!(
            due(offered(Duration::from_nanos(1), 3)),
            [false, false, true, false, false, true]
        );
        assert_eq!(due(offered(Duration::ZERO, 1)), [false; 6]);
    }

    #[test]
    fn times_to_think_have_their_mean_and_differ() {
        let mean = Duration::from_millis(1);
        let mut offered = offered(mean, 1);
        let draws: Vec<f64> = (0..10_000).map(|_| offered.draw().as_secs_f64()).collect();
        let found = draws.iter().sum::<f64>() / draws.len() as f64;
        assert!((0.95e-3..1.05e-3).contains(&found), "{found}");
        let above = draws.iter().filter(|&&draw| draw > 1e-3).count();
        assert!((3400..4000).contains(&above), "{above} of 10,000 above the mean, e^-1 expected");
        assert!(draws.iter().all(|&draw| draw <= 10e-3));
    }
}
