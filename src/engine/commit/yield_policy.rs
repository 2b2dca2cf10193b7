//! The yield policy: under contention an appender yields before it sleeps, if that is faster.
//!
//! Putting a thread to sleep and waking it takes longer than its append. With few threads the disk
//! hides that cost, but with many it saturates the CPUs. An appender then yields up to
//! [`YIELDS_MAX`] times first. Its record is usually durable by the time it runs again, so no
//! wake-up is needed.
//!
//! That can double the throughput. But a busy process on the same CPU may get a whole time slice
//! for each yield, which cuts the throughput to a third. The outcome depends on the kernel's
//! scheduler, so [`YieldTuner`] measures it: it occasionally tries the other mode for one period,
//! and keeps the faster one.
//!
//! Threading: any thread. [`YieldPolicy`] is only a hint: after yielding, an appender checks its
//! latch and sleeps as usual.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::engine::commit::backoff::Backoff;
use crate::sync::{now, thread};

/// The number of blocked threads from which the log counts as contended.
const CROWD: u64 = if cfg!(ringwal_shuttle) { 2 } else { 48 };

const TURNS: u32 = 4;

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
    gives_way: AtomicBool,
    /// The longest time that an appender spent yielding, in whole milliseconds.
    stall_millis: AtomicU64,
}

impl YieldPolicy {
    pub(crate) fn set(&self, gives_way: bool) {
        self.gives_way.store(gives_way, Ordering::Relaxed);
    }

    /// If yielding is enabled, yields until `is_over`, at most [`YIELDS_MAX`] times.
    pub(crate) fn give_way(&self, is_over: impl Fn() -> bool) {
        if !self.gives_way.load(Ordering::Relaxed) {
            return;
        }
        let since = now();
        for _ in 0..TURNS {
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
    to_beat: Option<f64>,
    backoff: Backoff,
    period: Period,
    /// When the last contended batch completed, and the appends and the longest latency since.
    crowded_at: Option<Instant>,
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
        if waiting < CROWD {
            return false;
        }
        let (appends, delay) = (std::mem::take(&mut self.appends), std::mem::take(&mut self.delay));
        let time = self.crowded_at.replace(now).map(|before| now - before);
        if let Some(time) = time.filter(|&time| time < delay + PAUSE) {
            self.period.time += time;
            self.period.batches += 1;
            self.period.appends += appends;
        }
        if self.period.time >= PERIOD && self.period.batches >= PERIOD_BATCHES {
            let period = std::mem::take(&mut self.period);
            self.judge(period.appends as f64 / period.time.as_secs_f64());
        }
        self.gives_way()
    }

    fn gives_way(&self) -> bool {
        self.prefers_sleep == self.is_trial
    }

    /// Scores a period, and decides the mode of the next one.
    fn judge(&mut self, rate: f64) {
        let score = if self.gives_way() { rate / GAIN_MIN } else { rate };
        let to_beat = self.to_beat.unwrap_or(score);
        if !std::mem::take(&mut self.is_trial) {
            self.to_beat = Some(to_beat.midpoint(score));
            self.is_trial = self.backoff.allows();
            return;
        }
        let has_won = score > to_beat;
        if has_won {
            self.prefers_sleep = !self.prefers_sleep;
            self.to_beat = Some(score);
            self.backoff.paid_off();
        }
        let is_clear = score.max(to_beat) > score.min(to_beat) * CLEAR_LOSS;
        let losses = if is_clear { CLEAR_LOSS_COUNTS } else { u32::from(!has_won) };
        (0..losses).for_each(|_| self.backoff.in_vain());
    }
}

#[cfg(all(test, not(any(ringwal_loom, ringwal_shuttle))))]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn appenders_give_way_in_a_crowd_alone_and_no_longer_than_they_must() {
        let (yield_policy, mut trials) = (YieldPolicy::default(), YieldTuner::default());
        for (waiting, over_at, turns) in [(CROWD - 1, 99, 0), (CROWD, 99, TURNS), (CROWD, 2, 2)] {
            yield_policy.set(trials.completed(1, waiting, Instant::now(), Duration::ZERO));
            let looks = Cell::new(0);
            yield_policy.give_way(|| looks.replace(looks.get() + 1) + 1 == over_at);
            assert_eq!(looks.get(), turns);
        }
    }

    #[test]
    fn a_stall_is_told_once() {
        let (yield_policy, stall) = (YieldPolicy::default(), Duration::from_millis(2));
        yield_policy.set(true);
        yield_policy.give_way(|| {
            let since = Instant::now();
            while since.elapsed() < stall {}
            true
        });
        assert!(yield_policy.take_stall() >= stall);
        assert_eq!(yield_policy.take_stall(), Duration::ZERO);
    }

    #[test]
    fn a_way_that_is_much_slower_is_tried_less_often() {
        let tries = |rate: f64| {
            let mut trials = YieldTuner::default();
            let gave_way = (0..50).filter(|_| {
                trials.judge(if trials.gives_way() { rate } else { 1.0 });
                trials.gives_way()
            });
            gave_way.count()
        };
        assert!(2 * tries(0.3) <= tries(0.9));
    }

    #[test]
    fn a_way_that_has_just_lost_clearly_is_not_tried_again_at_once() {
        let mut trials = YieldTuner::default();
        let gave_way = (0..16).filter(|_| {
            let gives_way = trials.gives_way();
            trials.judge(if gives_way { 0.3 } else { 1.0 });
            gives_way
        });
        assert_eq!(gave_way.collect::<Vec<_>>(), [0]);
    }

    #[test]
    fn a_long_stall_from_giving_way_is_no_pause() {
        let (mut trials, mut now, mut gives_way) = (YieldTuner::default(), Instant::now(), false);
        let gave_way = (0..10_000).filter(|_| {
            let stall = if gives_way { 2 * PAUSE } else { Duration::ZERO };
            now += stall + Duration::from_micros(200);
            // The first thread to return reports the stall.
            trials.completed(1, 1, now, stall);
            gives_way = trials.completed(CROWD, CROWD, now, Duration::ZERO);
            gives_way
        });
        assert!(gave_way.count() < 500);
    }

    #[test]
    fn a_crowd_takes_the_faster_way_as_neighbours_come_and_go_also_in_bursts() {
        for burst in [u32::MAX, 200, 50] {
            let (mut trials, mut now, mut gives_way) =
                (YieldTuner::default(), Instant::now(), false);
            // Microseconds per batch with yielding; without it a batch takes 200.
            for (micros, pays) in [(100, true), (600, false), (150, true), (200, false)] {
                let mut right = 0;
                for batch in 1..=200_000 {
                    if batch % burst == 0 {
                        // One thread keeps appending between the bursts.
                        for _ in 0..10 {
                            now += Duration::from_millis(10);
                            trials.completed(1, 1, now, Duration::ZERO);
                        }
                    }
                    now += Duration::from_micros(if gives_way { micros } else { 200 });
                    gives_way = trials.completed(CROWD, CROWD, now, Duration::ZERO);
                    right += u32::from(gives_way == pays);
                }
                assert!(right > 190_000, "{micros} us, bursts of {burst}: {right} batches");
            }
        }
    }
}
