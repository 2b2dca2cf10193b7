//! The yield policy: under contention an appender yields before it sleeps, if that is faster.
//!
//! To put a thread to sleep and to wake it takes longer than its append. For a few threads that
//! does not matter, because the disk takes longer still. In a crowd the processors do nothing else.
//! There an appender gives the processor to the others first, up to [`TURNS`] times. Most often its
//! record is durable when it has the processor back, and nobody had to wake it.
//!
//! That can double the rate. But a busy program on the same processor may get a whole time slice
//! for each turn, and then the rate falls to a third. It depends on the kernel's scheduler, so
//! [`YieldTuner`] measures it: now and then it tries the other way for one period, and keeps the
//! better.
//!
//! Threading: any. [`YieldPolicy`] is a hint: whatever it says, whoever gave way looks again and
//! sleeps.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::engine::commit::backoff::Backoff;
use crate::sync::{now, thread};

/// So many threads that wait for an acknowledgement are a crowd.
const CROWD: u64 = if cfg!(ringwal_shuttle) { 2 } else { 48 };

/// How often an appender gives way at most.
const TURNS: u32 = 4;

/// A rate is measured over several time slices of the scheduler, and over several batches.
const PERIOD: Duration = Duration::from_millis(16);
const PERIOD_BATCHES: u32 = 8;

/// A crowd that stays away so much longer than the log held it up has paused. That time is not
/// measured.
const PAUSE: Duration = Duration::from_millis(16);

/// Giving way has to bring so many times the rate. Where it makes no difference, threads sleep.
const GAIN_MIN: f64 = 1.05;

/// A way that loses by this factor was costly, and no matter of chance, whether it was the one on
/// trial or the other. That counts as several trials in vain.
const CLEAR_LOSS: f64 = 1.5;
const CLEAR_LOSS_COUNTS: u32 = 4;

/// Whether the appenders of a log give way.
#[derive(Debug, Default)]
pub(crate) struct YieldPolicy {
    gives_way: AtomicBool,
    /// The longest that it took one of them, in whole milliseconds.
    stall_millis: AtomicU64,
}

impl YieldPolicy {
    pub(crate) fn set(&self, gives_way: bool) {
        self.gives_way.store(gives_way, Ordering::Relaxed);
    }

    /// Gives way, in a crowd, until `is_over` or until it is time to sleep.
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

    /// The longest that an appender gave way since the last call.
    pub(crate) fn take_stall(&self) -> Duration {
        Duration::from_millis(self.stall_millis.swap(0, Ordering::Relaxed))
    }
}

/// Finds out whether giving way is faster. Pure: it is told the time.
#[derive(Debug, Default)]
pub(crate) struct YieldTuner {
    /// To sleep at once proved better.
    prefers_sleep: bool,
    /// This period tries the other way.
    is_trial: bool,
    /// The score of the preferred way, smoothed.
    to_beat: Option<f64>,
    backoff: Backoff,
    period: Period,
    /// When the last batch of a crowd was finished; the appends and the longest delay since then.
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
    /// A batch of so many blocking `appends` was finished, when so many threads were `waiting`,
    /// with its own. The flush and giving way explain an absence as long as `delay`. Returns
    /// whether appenders give way from now on.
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

    /// A period has ended.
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
            // The first thread that is back tells of it.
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
            // The microseconds of a batch if appenders give way. It takes 200 if they sleep.
            for (micros, pays) in [(100, true), (600, false), (150, true), (200, false)] {
                let mut right = 0;
                for batch in 1..=200_000 {
                    if batch % burst == 0 {
                        // One thread goes on between the bursts.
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
