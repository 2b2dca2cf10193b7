//! Rechecks at run time the strategy that was chosen automatically at open.
//!
//! The measurement at open says little about a busy machine. A linked sync and a dsync write both
//! complete on a kernel worker, which competes for a CPU. Write-then-sync completes on the ring
//! thread and is stable under load, so it is the baseline. The last [`SAMPLE`] of every [`PERIOD`]
//! batches use the baseline. Unless they are clearly slower than the preceding [`SAMPLE`], the log
//! switches to the baseline until it is reopened.
//!
//! That comparison misses one cost of a linked sync: appenders cannot lead. So the log also
//! switches at the first small batch that a blocked thread could have led.
//!
//! Pure: the caller passes the latencies.

use std::collections::VecDeque;
use std::time::Duration;

use crate::io::Strategy;

const BASE: Strategy = Strategy::WriteThenSync;

/// Batches between two comparisons.
const PERIOD: u32 = 256;

/// Batches per strategy in a comparison.
const SAMPLE: usize = 8;

#[derive(Debug)]
pub(super) struct StrategySelector {
    current: Strategy,
    fixed: bool,
    batches: u32,
    current_times: VecDeque<Duration>,
    base_times: VecDeque<Duration>,
}

impl StrategySelector {
    /// A `fixed` strategy never changes.
    pub(super) fn new(strategy: Strategy, fixed: bool) -> StrategySelector {
        StrategySelector {
            current: strategy,
            fixed: fixed || strategy == BASE,
            batches: 0,
            current_times: VecDeque::with_capacity(SAMPLE + 1),
            base_times: VecDeque::with_capacity(SAMPLE + 1),
        }
    }

    /// The strategy of all batches except the baseline samples.
    pub(super) fn current(&self) -> Strategy {
        self.current
    }

    /// The strategy of the next batch.
    pub(super) fn next(&mut self) -> Strategy {
        if self.fixed {
            return self.current;
        }
        self.batches = (self.batches + 1) % PERIOD;
        if self.batches as usize >= PERIOD as usize - SAMPLE { BASE } else { self.current }
    }

    /// Records that a blocked thread could have led. Returns whether the strategy changed.
    pub(super) fn missed_leader(&mut self) -> bool {
        let changes = !self.fixed && self.current == Strategy::LinkedFsync;
        if changes {
            (self.current, self.fixed) = (BASE, true);
        }
        changes
    }

    /// Records the latency of a batch on the ring thread. Returns whether the strategy changed.
    pub(super) fn took(&mut self, strategy: Strategy, time: Duration) -> bool {
        if self.fixed {
            return false;
        }
        let times = if strategy == BASE { &mut self.base_times } else { &mut self.current_times };
        times.push_back(time);
        if times.len() > SAMPLE {
            times.pop_front();
        }
        if self.base_times.len() < SAMPLE || self.current_times.len() < SAMPLE {
            return false;
        }
        let (current, base) = (median(&self.current_times), median(&self.base_times));
        self.base_times.clear();
        if current < base.mul_f64(self.current.required_speedup()) {
            return false;
        }
        (self.current, self.fixed) = (BASE, true);
        true
    }
}

fn median(times: &VecDeque<Duration>) -> Duration {
    let mut sorted: Vec<_> = times.iter().copied().collect();
    sorted.sort_unstable();
    sorted.get(sorted.len() / 2).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs `periods` periods in which a batch takes `time` microseconds.
    fn run(
        selector: &mut StrategySelector,
        periods: u32,
        time: impl Fn(Strategy) -> u64,
    ) -> (u32, u32) {
        let (mut base, mut changes) = (0, 0);
        for _ in 0..periods * PERIOD {
            let strategy = selector.next();
            base += u32::from(strategy == BASE);
            changes += u32::from(selector.took(strategy, Duration::from_micros(time(strategy))));
        }
        (base, changes)
    }

    #[test]
    fn what_stays_clearly_faster_stays_chosen() {
        let mut selector = StrategySelector::new(Strategy::Dsync, false);
        let times = |strategy| if strategy == BASE { 100 } else { 40 };
        assert_eq!(run(&mut selector, 10, times), (10 * SAMPLE as u32, 0));
        assert_eq!(selector.current(), Strategy::Dsync);
    }

    #[test]
    fn what_is_no_longer_clearly_faster_is_left_for_good_at_the_next_comparison() {
        let mut selector = StrategySelector::new(Strategy::LinkedFsync, false);
        run(&mut selector, 1, |strategy| if strategy == BASE { 100 } else { 40 });
        assert_eq!(run(&mut selector, 1, |_| 100).1, 1);
        assert_eq!(selector.current(), BASE);
        let (base, changes) =
            run(&mut selector, 3, |strategy| if strategy == BASE { 9 } else { 1 });
        assert_eq!((base, changes), (3 * PERIOD, 0));
    }

    #[test]
    fn a_linked_sync_is_left_for_threads_that_wait_unless_it_was_asked_for() {
        let linked = Strategy::LinkedFsync;
        for (first, fixed, then) in [
            (linked, false, BASE),
            (linked, true, linked),
            (Strategy::Dsync, false, Strategy::Dsync),
        ] {
            let mut selector = StrategySelector::new(first, fixed);
            assert_eq!(selector.missed_leader(), first != then);
            assert_eq!((selector.missed_leader(), selector.next()), (false, then));
        }
    }

    #[test]
    fn what_was_asked_for_never_changes() {
        let mut selector = StrategySelector::new(Strategy::Dsync, true);
        let times = |strategy| if strategy == Strategy::Dsync { 1000 } else { 1 };
        assert_eq!(run(&mut selector, 4, times), (0, 0));
    }
}
