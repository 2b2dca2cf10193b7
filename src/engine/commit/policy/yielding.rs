//! The yield policy: under contention an appender yields before it sleeps, if that is faster.
//!
//! Putting a thread to sleep and waking it takes longer than its append. With few threads the disk
//! hides that cost, but with many it saturates the CPUs. An appender then yields up to
//! [`YIELDS_MAX`] times first. Its record is usually durable by the time it runs again, so no
//! wake-up is needed.
//!
//! That can double the throughput. But another process on the same CPU may get a whole time slice
//! for each yield, which cuts the throughput to a third. The outcome depends on the kernel's
//! scheduler, so [`YieldTuner`] measures it: it occasionally tries the other mode for one period,
//! and keeps the faster one.
//!
//! Threading: any thread. [`YieldPolicy`] is only a hint: after yielding, an appender checks its
//! latch and sleeps as usual.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::engine::commit::policy::backoff::Backoff;
use crate::sync::{now, thread};

/// The number of blocked threads from which the log counts as contended.
const CONTENDED_THREADS: u64 = if cfg!(ringwal_shuttle) { 2 } else { 48 };

const YIELDS_MAX: u32 = 4;

/// Throughput is measured over several scheduler time slices and several batches.
const PERIOD: Duration = Duration::from_millis(16);
const PERIOD_BATCHES: u32 = 8;

/// A gap between batches that exceeds the log's own latency by this much is a pause in the
/// workload, and is not measured.
const PAUSE: Duration = Duration::from_millis(16);

/// Yielding must improve the throughput by this factor. In a tie, threads sleep.
const GAIN_MIN: f64 = 1.05;

/// If either mode loses by `CLEAR_LOSS`, the difference is not noise and trials are costly. The
/// result then counts as `CLEAR_LOSS_COUNTS` failed trials.
const CLEAR_LOSS: f64 = 1.5;
const CLEAR_LOSS_COUNTS: u32 = 4;

/// Whether the appenders of a log yield.
#[derive(Debug, Default)]
pub(crate) struct YieldPolicy {
    yields: AtomicBool,
    /// The longest time that an appender spent yielding, in whole milliseconds.
    stall_millis: AtomicU64,
}

impl YieldPolicy {
    pub(crate) fn set(&self, yields: bool) {
        self.yields.store(yields, Ordering::Relaxed);
    }

    /// If yielding is enabled, yields until `is_over`, at most [`YIELDS_MAX`] times.
    pub(crate) fn yield_until(&self, is_over: impl Fn() -> bool) {
        if !self.yields.load(Ordering::Relaxed) {
            return;
        }
        let since = now();
        for _ in 0..YIELDS_MAX {
            thread::yield_now();
            if is_over() {
                break;
            }
        }
        let millis = (now() - since).as_millis() as u64;
        if millis > self.stall_millis.load(Ordering::Relaxed) {
            self.stall_millis.fetch_max(millis, Ordering::Relaxed);
        }
    }

    /// The longest time that an appender spent yielding since the last call.
    pub(crate) fn take_stall(&self) -> Duration {
        Duration::from_millis(self.stall_millis.swap(0, Ordering::Relaxed))
    }
}

/// Measures whether yielding is faster. Pure: the caller passes the time.
#[derive(Debug, Default)]
pub(crate) struct YieldTuner {
    prefers_sleep: bool,
    /// This period tries the mode that is not preferred.
    is_trial: bool,
    /// The smoothed score of the preferred mode.
    baseline: Option<f64>,
    backoff: Backoff,
    period: Period,
    /// When the last contended batch completed, and the appends and the longest latency since.
    contended_at: Option<Instant>,
    appends: u64,
    delay: Duration,
}

#[derive(Debug, Default)]
struct Period {
    time: Duration,
    batches: u32,
    appends: u64,
}

impl YieldTuner {
    /// Records a batch of `appends` blocking appends. `waiting` threads were blocked, including the
    /// batch's own, and the flush and the yields account for a gap of up to `delay`. Returns
    /// whether appenders should yield from now on.
    pub(crate) fn completed(
        &mut self,
        appends: u64,
        waiting: u64,
        now: Instant,
        delay: Duration,
    ) -> bool {
        self.appends += appends;
        self.delay = self.delay.max(delay);
        if waiting < CONTENDED_THREADS {
            return false;
        }
        let appends = std::mem::take(&mut self.appends);
        let delay = std::mem::take(&mut self.delay);
        let time = self.contended_at.replace(now).map(|before| now - before);
        if let Some(time) = time
            && time < delay + PAUSE
        {
            self.period.time += time;
            self.period.batches += 1;
            self.period.appends += appends;
        }
        if self.period.time >= PERIOD && self.period.batches >= PERIOD_BATCHES {
            let period = std::mem::take(&mut self.period);
            self.end_period(period.appends as f64 / period.time.as_secs_f64());
        }
        self.yields()
    }

    fn yields(&self) -> bool {
        self.prefers_sleep == self.is_trial
    }

    /// Scores a period, and decides the mode of the next one.
    fn end_period(&mut self, rate: f64) {
        let score = if self.yields() { rate / GAIN_MIN } else { rate };
        let baseline = self.baseline.unwrap_or(score);
        if !std::mem::take(&mut self.is_trial) {
            self.baseline = Some(baseline.midpoint(score));
            self.is_trial = self.backoff.allows();
            return;
        }
        let has_won = score > baseline;
        if has_won {
            self.prefers_sleep = !self.prefers_sleep;
            self.baseline = Some(score);
            self.backoff.succeeded();
        }
        let is_clear = score.max(baseline) > score.min(baseline) * CLEAR_LOSS;
        let losses = if is_clear { CLEAR_LOSS_COUNTS } else { u32::from(!has_won) };
        for _ in 0..losses {
            self.backoff.failed();
        }
    }
}

#[cfg(all(test, not(any(ringwal_loom, ringwal_shuttle))))]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn appenders_yield_only_under_contention_and_stop_when_done() {
        let (yield_policy, mut tuner) = (YieldPolicy::default(), YieldTuner::default());
        for (waiting, over_at, yield_count) in [
            (CONTENDED_THREADS - 1, 99, 0),
            (CONTENDED_THREADS, 99, YIELDS_MAX),
            (CONTENDED_THREADS, 2, 2),
        ] {
            yield_policy.set(tuner.completed(1, waiting, Instant::now(), Duration::ZERO));
            let checks = Cell::new(0);
            yield_policy.yield_until(|| checks.replace(checks.get() + 1) + 1 == over_at);
            assert_eq!(checks.get(), yield_count);
        }
    }

    #[test]
    fn a_stall_is_reported_once() {
        let (yield_policy, stall) = (YieldPolicy::default(), Duration::from_millis(2));
        yield_policy.set(true);
        yield_policy.yield_until(|| {
            let since = Instant::now();
            while since.elapsed() < stall {}
            true
        });
        assert!(yield_policy.take_stall() >= stall);
        assert_eq!(yield_policy.take_stall(), Duration::ZERO);
    }

    #[test]
    fn a_much_slower_mode_is_tried_less_often() {
        let tries = |rate: f64| {
            let mut tuner = YieldTuner::default();
            let yielded = (0..50).filter(|_| {
                tuner.end_period(if tuner.yields() { rate } else { 1.0 });
                tuner.yields()
            });
            yielded.count()
        };
        assert!(2 * tries(0.3) <= tries(0.9));
    }

    #[test]
    fn a_mode_that_lost_clearly_is_not_retried_at_once() {
        let mut tuner = YieldTuner::default();
        let yielded = (0..16).filter(|_| {
            let yields = tuner.yields();
            tuner.end_period(if yields { 0.3 } else { 1.0 });
            yields
        });
        assert_eq!(yielded.collect::<Vec<_>>(), [0]);
    }

    #[test]
    fn a_long_stall_from_yielding_does_not_count_as_a_pause() {
        let (mut tuner, mut now, mut yields) = (YieldTuner::default(), Instant::now(), false);
        let yielded = (0..10_000).filter(|_| {
            let stall = if yields { 2 * PAUSE } else { Duration::ZERO };
            now += stall + Duration::from_micros(200);
            // The first thread to return reports the stall.
            tuner.completed(1, 1, now, stall);
            yields = tuner.completed(CONTENDED_THREADS, CONTENDED_THREADS, now, Duration::ZERO);
            yields
        });
        assert!(yielded.count() < 500);
    }

    #[test]
    fn the_tuner_follows_the_faster_mode_under_changing_and_bursty_load() {
        for burst in [u32::MAX, 200, 50] {
            let (mut tuner, mut now, mut yields) = (YieldTuner::default(), Instant::now(), false);
            // Microseconds per batch with yielding; without it a batch takes 200.
            for (micros, pays) in [(100, true), (600, false), (150, true), (200, false)] {
                let mut right = 0;
                for batch in 1..=200_000 {
                    if batch % burst == 0 {
                        // One thread keeps appending between the bursts.
                        for _ in 0..10 {
                            now += Duration::from_millis(10);
                            tuner.completed(1, 1, now, Duration::ZERO);
                        }
                    }
                    now += Duration::from_micros(if yields { micros } else { 200 });
                    yields =
                        tuner.completed(CONTENDED_THREADS, CONTENDED_THREADS, now, Duration::ZERO);
                    right += u32::from(yields == pays);
                }
                assert!(right > 190_000, "{micros} us, bursts of {burst}: {right} batches");
            }
        }
    }
}
