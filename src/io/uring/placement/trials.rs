//! Decides by trial whether holding the ring thread on the disk's CPU pays.
//!
//! It does not if other threads need that CPU, such as the ring threads of other processes, or if
//! all CPUs are busy and so need no wake-up. Neither can be seen from here, and both change. So now
//! and then a run of commits tries the other way, and is compared with the run before it.

use std::time::Duration;

/// The commits of a run.
const RUN: u32 = 16;

/// One run in this many is a trial.
const RUNS: u32 = 16;

/// The choice changes after at most this many lost trials, and a single stall does not change it.
const LEAD_MAX: i8 = 3;

/// Holding wins a trial if it takes at most this share of the time, because it also burdens the
/// other users of the CPU.
const SHARE_MAX: f64 = 0.95;

pub(super) struct Trials {
    /// The trials that holding has won, less those that it has lost. The thread is held above 0.
    lead: i8,
    /// The commits since the last trial.
    commits: u32,
    /// The time spent waiting in this run, and in the one before it.
    waited: Duration,
    waited_before: Duration,
}

impl Default for Trials {
    fn default() -> Trials {
        Trials { lead: 1, commits: 0, waited: Duration::ZERO, waited_before: Duration::ZERO }
    }
}

impl Trials {
    pub(super) fn holds(&self) -> bool {
        let is_trial = self.commits / RUN == RUNS - 1;
        (self.lead > 0) != is_trial
    }

    pub(super) fn waited(&mut self, time: Duration) {
        self.waited += time;
    }

    pub(super) fn committed(&mut self) {
        self.commits += 1;
        if self.commits == RUN * RUNS {
            let (usual, tried) = (self.waited_before, self.waited);
            let (held, free) = if self.lead > 0 { (usual, tried) } else { (tried, usual) };
            let step = if held <= free.mul_f64(SHARE_MAX) { 1 } else { -1 };
            self.lead = (self.lead + step).clamp(1 - LEAD_MAX, LEAD_MAX);
            self.commits = 0;
        }
        if self.commits.is_multiple_of(RUN) {
            self.waited_before = std::mem::take(&mut self.waited);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs until the end of the next trial, and returns how many runs were held.
    fn held_runs(trials: &mut Trials, held_micros: u64, free_micros: u64) -> u32 {
        let mut held = 0;
        for _ in 0..RUN * RUNS {
            let holds = trials.holds();
            held += u32::from(holds);
            trials.waited(Duration::from_micros(if holds { held_micros } else { free_micros }));
            trials.committed();
        }
        held / RUN
    }

    #[test]
    fn the_thread_is_held_only_while_that_is_clearly_faster() {
        let mut trials = Trials::default();
        let usual = RUNS - 1;
        assert_eq!([0; 5].map(|_| held_runs(&mut trials, 70, 100)), [usual; 5]);
        assert_eq!([0; 5].map(|_| held_runs(&mut trials, 99, 100)), [usual, usual, usual, 1, 1]);
        assert_eq!([0; 5].map(|_| held_runs(&mut trials, 70, 100)), [1, 1, 1, usual, usual]);
    }

    #[test]
    fn one_stall_does_not_change_a_settled_choice() {
        for (held, free) in [(70, 100), (100, 70)] {
            let mut trials = Trials::default();
            let settled = [0; 5].map(|_| held_runs(&mut trials, held, free))[4];
            held_runs(&mut trials, 1000 * free, 1000 * held);
            assert_eq!(held_runs(&mut trials, held, free), settled);
        }
    }
}
