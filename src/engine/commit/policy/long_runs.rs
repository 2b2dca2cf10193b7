//! Long runs: how many [zeros](crate::format::layout::zeros) a batch writes ahead on a slow disk.
//!
//! On a cloud volume, a commit to new blocks takes up to three requests in a row, and a commit to
//! written blocks takes one. From about 40 MB/s, a *short* run of zeros covers no further batch.
//! Every commit is then slow, which makes the batches larger still. A *long* run replaces up to
//! four of those slow commits by one.
//!
//! But zeros double the bytes, and a volume throttles the sum of all its logs. No log knows that
//! limit, so each judges its runs by their time. A commit delays the appends that arrive during it,
//! and both their number and their wait grow with its time. So a run earns this *credit*, in
//! ordinary commits to new blocks:
//!
//! ```text
//!   the commits to new blocks that it replaces − (its time / an ordinary one's time)²
//! ```
//!
//! Without credit, the runs are short for a *pause*. If those lose too, they are halved for a
//! moment: a few short runs can keep a full volume throttled, and with it every commit slow.
//!
//! A disk can also become slower for good, and then every run would look throttled. So the time of
//! an ordinary commit is learned anew, but only while the log writes halved runs or no zeros at
//! all. At other times, its own zeros may be what slows the volume down. A throttle that other
//! programs keep up for that long cannot be told from a slower disk.

use std::time::{Duration, Instant};

use crate::engine::commit::policy::average::smoothed;
use crate::format::layout::zeros::{LONG_RUN_BYTES, SHORT_RUN_BYTES};

/// One run loses at most this, so a log with full credit outlasts a few stalls of the disk.
const LOSS_MAX: f32 = 6.0;
const CREDIT_MAX: f32 = 24.0;
/// A trial of long runs begins with this. One that throttles the volume ends it.
const TRIAL_CREDIT: f32 = 4.0;

/// The first pause, in which a log learns the time of an ordinary commit to new blocks.
const LEARNING: Duration = Duration::from_millis(100);
/// A failed trial can delay appends for 100 ms. If a load comes in bursts, one trial in ten seconds
/// would set its 99th percentile.
const PAUSE: Duration = Duration::from_secs(60);
/// Long enough for the volume to catch up. A halved run covers no batch from about 20 MB/s.
const HALVED_FOR: Duration = Duration::from_secs(4);
/// Commits must have taken this long in total before their time is ordinary. Counting wall time
/// would let the throttled end of a short burst decide.
const RELEARNING: Duration = Duration::from_secs(2);
/// Up to this multiple of the ordinary time, even a run that replaces only two commits pays, so
/// there is nothing to learn.
const SLOWER_FROM: f32 = std::f32::consts::SQRT_2;

/// Whether a log writes long runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RunMode {
    /// A simulated log has no clock to judge them by.
    Never,
    WhileTheyPay,
    /// For tests, whose disks are fast.
    #[cfg(any(test, feature = "sim"))]
    Forced,
}

/// The bytes of a write to new blocks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Run {
    pub(crate) batch_bytes: usize,
    pub(crate) zero_bytes: usize,
}

impl Run {
    fn bytes(self) -> usize {
        self.batch_bytes + self.zero_bytes
    }

    pub(crate) fn is_long(self) -> bool {
        self.zero_bytes > 0 && self.bytes() > SHORT_RUN_BYTES
    }
}

/// Pure: the caller passes the time.
#[derive(Debug)]
pub(crate) struct LongRuns {
    mode: RunMode,
    /// The average time of a commit to new blocks. Its lowest value is that of an *ordinary* one,
    /// because a throttle raises it, and a single sample is too often low.
    average: Duration,
    ordinary: Duration,
    candidate: Candidate,
    credit: f32,
    /// The limit on a slow disk, unless it is halved.
    run_bytes: usize,
    resumes_at: Option<Instant>,
    halved_until: Option<Instant>,
}

/// The latest commits, if all were slow although none had a full run.
#[derive(Debug)]
struct Candidate {
    lowest_average: Duration,
    total: Duration,
}

impl Candidate {
    const NONE: Candidate = Candidate { lowest_average: Duration::MAX, total: Duration::ZERO };
}

impl LongRuns {
    pub(crate) fn new(mode: RunMode) -> LongRuns {
        LongRuns {
            mode,
            average: Duration::ZERO,
            ordinary: Duration::MAX,
            candidate: Candidate::NONE,
            credit: CREDIT_MAX,
            run_bytes: SHORT_RUN_BYTES,
            resumes_at: None,
            halved_until: None,
        }
    }

    /// The most bytes, with zeros, of a write that has its own sync. On a fast disk, a long run
    /// delays the next appends by more than it saves.
    pub(crate) fn run_bytes(&self, is_disk_slow: bool) -> usize {
        match self.mode {
            RunMode::WhileTheyPay if is_disk_slow => {
                if self.halved_until.is_some() {
                    SHORT_RUN_BYTES / 2
                } else {
                    self.run_bytes
                }
            }
            RunMode::WhileTheyPay | RunMode::Never => SHORT_RUN_BYTES,
            #[cfg(any(test, feature = "sim"))]
            RunMode::Forced => LONG_RUN_BYTES,
        }
    }

    /// Learns from a write to new blocks and its own sync, which `took` this long until `now`.
    pub(crate) fn completed(&mut self, run: Run, took: Duration, now: Instant) {
        if self.ordinary == Duration::MAX {
            self.resumes_at = Some(now + LEARNING);
        }
        self.average = smoothed(self.average, took);
        self.ordinary = self.ordinary.min(self.average);
        self.halved_until.take_if(|at| *at <= now);
        self.relearn(run, took, now);
        if self.resumes_at.take_if(|at| *at <= now).is_some() {
            (self.run_bytes, self.credit) = (LONG_RUN_BYTES, TRIAL_CREDIT);
        } else if run.is_long() {
            if self.ends_credit(run, run.batch_bytes.max(SHORT_RUN_BYTES), took) {
                (self.run_bytes, self.resumes_at) = (SHORT_RUN_BYTES, Some(now + PAUSE));
            }
        } else if self.resumes_at.is_some()
            && run.zero_bytes > 0
            && self.ends_credit(run, run.batch_bytes, took)
        {
            self.halved_until = Some(now + HALVED_FOR);
        }
    }

    /// Makes a slower time ordinary once it has lasted without full runs.
    fn relearn(&mut self, run: Run, took: Duration, now: Instant) {
        let is_full_run = run.zero_bytes > 0 && self.halved_until.is_none();
        // A throttle lets a commit through now and then, which a slower disk never does.
        if is_full_run || took.div_duration_f32(self.ordinary) <= SLOWER_FROM {
            self.candidate = Candidate::NONE;
            return;
        }
        self.candidate.lowest_average = self.candidate.lowest_average.min(self.average);
        // One long stall must not fill the whole time.
        self.candidate.total += took.min(self.average);
        if self.candidate.total >= RELEARNING {
            self.ordinary = std::mem::replace(&mut self.candidate, Candidate::NONE).lowest_average;
            // The runs have lost only against a time that no longer holds.
            self.halved_until = None;
            self.resumes_at = Some(now);
        }
    }

    /// Counts a run that replaces commits of `replaced_bytes` each. If that uses up the credit, the
    /// shorter runs that follow get a full one.
    fn ends_credit(&mut self, run: Run, replaced_bytes: usize, took: Duration) -> bool {
        let replaced = run.bytes() as f32 / replaced_bytes as f32;
        let gain = replaced - took.div_duration_f32(self.ordinary).powi(2);
        let credit = self.credit + gain.max(-LOSS_MAX);
        self.credit = if credit < 0.0 { CREDIT_MAX } else { credit.min(CREDIT_MAX) };
        credit < 0.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ORDINARY: Duration = Duration::from_millis(3);
    const BATCH_BYTES: usize = 128 << 10;

    struct Driver {
        runs: LongRuns,
        now: Instant,
    }

    impl Driver {
        /// A log whose first trial has just begun.
        fn new() -> Driver {
            let runs = LongRuns::new(RunMode::WhileTheyPay);
            let mut log = Driver { runs, now: Instant::now() };
            assert_eq!(log.commit(1), SHORT_RUN_BYTES);
            assert_eq!(log.wait(LEARNING), LONG_RUN_BYTES);
            log
        }

        /// Writes a full run in this multiple of the ordinary time, and returns the next limit.
        fn commit(&mut self, times: u32) -> usize {
            let zero_bytes = self.runs.run_bytes(true) - BATCH_BYTES;
            let run = Run { batch_bytes: BATCH_BYTES, zero_bytes };
            self.runs.completed(run, times * ORDINARY, self.now);
            self.runs.run_bytes(true)
        }

        fn wait(&mut self, time: Duration) -> usize {
            self.now += time;
            self.commit(1)
        }
    }

    #[test]
    fn runs_that_have_paid_outlast_a_few_stalls_but_not_a_throttle() {
        let mut log = Driver::new();
        assert_eq!(log.runs.run_bytes(false), SHORT_RUN_BYTES);
        assert!((0..100).all(|_| log.commit(1) == LONG_RUN_BYTES));
        assert!((0..4).all(|_| log.commit(1000) == LONG_RUN_BYTES));
        assert_eq!(log.commit(3), SHORT_RUN_BYTES);
    }

    #[test]
    fn one_throttled_run_ends_a_trial_until_the_pause_is_over() {
        let mut log = Driver::new();
        for _ in 0..3 {
            assert_eq!(log.commit(3), SHORT_RUN_BYTES);
            assert_eq!(log.wait(PAUSE / 2), SHORT_RUN_BYTES);
            assert_eq!(log.wait(PAUSE / 2), LONG_RUN_BYTES);
        }
    }

    #[test]
    fn short_runs_that_lose_too_are_halved_for_a_moment() {
        let mut log = Driver::new();
        log.commit(3);
        assert!((0..100).all(|_| log.commit(1) == SHORT_RUN_BYTES));
        assert!((0..100).any(|_| log.commit(2) == SHORT_RUN_BYTES / 2));
        assert_eq!(log.wait(HALVED_FOR), SHORT_RUN_BYTES);
    }

    #[test]
    fn a_slower_disk_becomes_ordinary_but_a_throttle_that_the_log_causes_does_not() {
        for (is_throttle, time) in [(false, PAUSE / 2), (true, 2 * PAUSE)] {
            let mut log = Driver::new();
            let mut limits = Vec::new();
            let mut limit = LONG_RUN_BYTES;
            let mut full_run_at = log.now;
            let end = log.now + time;
            while log.now < end {
                // A throttled volume needs a second of halved runs to catch up.
                let has_caught_up = log.now - full_run_at > Duration::from_secs(1);
                let times = if is_throttle && has_caught_up { 1 } else { 4 };
                log.now += times * ORDINARY;
                if limit >= SHORT_RUN_BYTES {
                    full_run_at = log.now;
                }
                limit = log.commit(times);
                limits.push(limit);
            }
            let halved = limits.iter().filter(|&&limit| limit < SHORT_RUN_BYTES).count();
            if is_throttle {
                assert!(halved > limits.len() * 9 / 10 && log.runs.ordinary == ORDINARY);
            } else {
                assert!(halved < limits.len() / 10 && limit == LONG_RUN_BYTES);
            }
        }
    }

    #[test]
    fn the_end_of_a_throttled_burst_does_not_become_ordinary() {
        let mut log = Driver::new();
        assert!((0..100).any(|_| log.commit(4) == SHORT_RUN_BYTES / 2));
        log.commit(1000);
        log.now += HALVED_FOR;
        log.commit(4);
        assert_eq!(log.runs.ordinary, ORDINARY);
    }
}
