//! The commit delay: how long the open batch waits for more appends.
//!
//! Appenders in a loop return from a batch almost together. If the next flush starts without them,
//! they wait for it and then for their own, and the group stays split in two:
//!
//! ```text
//!   no delay     disk        ─ half A ─── half B ─── half A ─── half B ───
//!                appenders              ─ A ─      ─ B ─      ─ A ─
//!
//!   a delay      disk        ─ all ─────     ─ all ─────     ─ all ─────
//!                appenders              ─ all ─         ─ all ─
//! ```
//!
//! So a batch may wait until as many appends have arrived as the last one acknowledged, up to a
//! time limit. Those that arrive during a delay save a flush, less the delay. Those that were
//! already queued lose the delay:
//!
//! ```text
//!   gain = arrived × (flush − delay) − queued × delay
//! ```
//!
//! If appends arrive independently, this is a loss on average, whatever their rate.
//!
//! The gain can be computed without waiting. After each completion the log notes when appends
//! arrive, and scores several time limits. It uses the one with the best recent gain, if any has
//! one.

use std::time::{Duration, Instant};

use crate::engine::commit::owner::Due;
use crate::engine::commit::policy::average::smoothed;

/// The time limits that are scored, as divisors of a flush. The short ones suit a load in which
/// some appenders return at once, and others do not return.
const DIVISORS: [u32; 4] = [1, 2, 4, 8];

/// An append that misses a batch also waits for a thread handoff, counted as `1 / HANDOFF` flushes.
const HANDOFF: u32 = 4;

/// If appenders also wait for a follower, a missed batch counts as this many flushes. The append
/// then needs its own message, flush and reply there, and its group stays split.
const CONFIRMED_FLUSHES: f32 = 4.0;

/// The EWMA weight of a score.
const WEIGHT: f32 = 1.0 / 16.0;

/// A smaller gain, in flushes per append, could be chance.
const GAIN_MIN: f32 = 1.0 / 16.0;

/// Where flushes could overlap instead, a delay must gain more than that would.
const GAIN_OF_OVERLAP: f32 = 1.0 / 4.0;

/// The clock is read for about this many appends after each completion. Reading it for all of them
/// would cost more than copying their records.
const SAMPLES: u32 = 16;

/// Appenders that have just been woken, and the queue at that moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Expected {
    /// The number of appends since the log was opened.
    pub(super) appends: u64,
    pub(super) returning: u32,
    pub(super) queued: u32,
    /// The time between the starts of two flushes, if neither is delayed.
    pub(super) interval: Duration,
    pub(super) could_overlap: bool,
    /// Appenders have lately waited for a follower.
    pub(super) is_confirmed: bool,
    /// A delay would not hold up other appenders.
    pub(super) may_delay: bool,
}

/// The appends that have arrived since appenders were woken. Times count from `since`.
#[derive(Debug)]
struct Arrivals {
    expected: Expected,
    since: Instant,
    /// What an append loses by missing a batch.
    flush: Duration,
    limits: [Duration; DIVISORS.len()],
    /// How many arrived within each limit.
    counts: [u32; DIVISORS.len()],
    first: Option<Duration>,
    all: Option<Duration>,
    /// The time between two of them, on average.
    pace: Option<Duration>,
}

/// The open batch waits until the log has had `appends` appends, but not beyond `until`.
#[derive(Clone, Copy, Debug)]
struct Delay {
    appends: u64,
    until: Instant,
}

#[derive(Debug)]
pub(crate) struct CommitDelay {
    max: Duration,
    current: Option<Delay>,
    arrivals: Option<Arrivals>,
    /// The number of the next append that is timed. Once that has passed, none is.
    next_sample: u64,
    /// The recent gain of each limit.
    gains: [f32; DIVISORS.len()],
    pace: Duration,
}

impl CommitDelay {
    pub(super) fn new(max: Duration) -> CommitDelay {
        let gains = [GAIN_MIN; DIVISORS.len()];
        CommitDelay {
            max,
            current: None,
            arrivals: None,
            next_sample: 0,
            gains,
            pace: Duration::ZERO,
        }
    }

    /// When the open batch is due, after `appends` appends to the log, if no flush is in flight.
    #[inline(always)]
    pub(crate) fn due(&self, appends: u64, now: Instant) -> Due {
        match self.current {
            Some(delay) if appends < delay.appends && now < delay.until => Due::At(delay.until),
            _ => Due::Now,
        }
    }

    /// The end of the delay for a batch that is opened now.
    pub(crate) fn ends_at(&self, now: Instant) -> Option<Instant> {
        let until = self.current?.until;
        if now < until { Some(until) } else { None }
    }

    /// The recent time between two appenders that return; zero if it is not known.
    pub(super) fn pace(&self) -> Duration {
        self.pace
    }

    pub(crate) fn taken(&mut self) {
        self.current = None;
    }

    /// Notes the log's append number `appends`, counted from 1.
    #[inline(always)]
    pub(crate) fn appended(&mut self, appends: u64, now: impl FnOnce() -> Instant) {
        if appends == self.next_sample {
            self.sample(now());
        }
    }

    #[inline(never)]
    fn sample(&mut self, now: Instant) {
        let arrivals = self.arrivals.as_mut().expect("only expected appends are timed");
        let Expected { appends, returning, .. } = arrivals.expected;
        let count = (self.next_sample - appends) as u32;
        let time = now.saturating_duration_since(arrivals.since);
        if time >= arrivals.flush {
            return;
        }
        let first = *arrivals.first.get_or_insert(time);
        arrivals.pace = time.saturating_sub(first).checked_div(count - 1);
        for (limit, within) in arrivals.limits.iter().zip(&mut arrivals.counts) {
            if time < *limit {
                *within = count;
            }
        }
        if count == returning {
            arrivals.all = Some(time);
        }
        self.next_sample += u64::from(returning.div_ceil(SAMPLES).min(returning - count));
    }

    /// Scores the arrivals since the last call, and chooses the delay of the next batch.
    pub(super) fn plan(&mut self, expected: Expected, now: Instant) {
        self.current = None;
        self.next_sample = 0;
        // If the log stayed idle, there was no batch to delay.
        if let Some(arrivals) = self.arrivals.take()
            && (arrivals.expected.queued > 0 || arrivals.first.is_some())
        {
            if let Some(pace) = arrivals.pace {
                self.pace = smoothed(self.pace, pace);
            }
            for (limit, gain) in self.gains.iter_mut().enumerate() {
                *gain += (arrivals.gain(limit) - *gain) * WEIGHT;
            }
        }
        // A lone appender has no others to wait for.
        let is_alone = expected.returning + expected.queued <= 1;
        if is_alone || self.max.is_zero() || expected.interval.is_zero() {
            return;
        }
        let flush = expected.interval + expected.interval / HANDOFF;
        let limits = DIVISORS.map(|divisor| (flush / divisor).min(self.max));
        let counts = [0; DIVISORS.len()];
        let (first, all, pace) = (None, None, None);
        self.arrivals =
            Some(Arrivals { expected, since: now, flush, limits, counts, first, all, pace });
        self.next_sample = expected.appends + 1;

        let mut best = 0;
        for (limit, &gain) in self.gains.iter().enumerate() {
            if gain > self.gains[best] {
                best = limit;
            }
        }
        let gain_min = if expected.could_overlap { GAIN_OF_OVERLAP } else { GAIN_MIN };
        if expected.may_delay && self.gains[best] >= gain_min {
            let appends = expected.appends + u64::from(expected.returning);
            self.current = Some(Delay { appends, until: now + limits[best] });
        }
    }
}

impl Arrivals {
    /// What a delay with the limit at this index would have gained, in flushes per append.
    fn gain(&self, limit: usize) -> f32 {
        let Expected { returning, mut queued, .. } = self.expected;
        let group = returning + queued;
        let mut arrived = self.counts[limit];
        let mut delay = self.limits[limit].min(self.all.unwrap_or(Duration::MAX));
        if queued == 0 && arrived > 0 {
            // Without a delay, the first append would have started a batch for itself.
            queued = 1;
            arrived -= 1;
            delay = delay.saturating_sub(self.first.expect("an append has arrived"));
        }
        let delay = delay.div_duration_f32(self.flush);
        let saved = if self.expected.is_confirmed { CONFIRMED_FLUSHES } else { 1.0 };
        (arrived as f32 * (saved - delay) - queued as f32 * delay) / group as f32
    }
}
