//! [`LogClock`]: measures the age of a record in log time. Every limit on age uses it. It also
//! records the steps of the wall clock, for those who select records by time.

use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed};
use std::time::Duration;

use crate::clock::{Clock, nanos};
use crate::engine::manifest::history_file;
use crate::error::Result;
use crate::format::history::{TOLERANCE_NANOS, elapsed};
use crate::format::{History, LogTime, State};
use crate::io::Storage;
use crate::seq::Seq;
use crate::sync::plain::Mutex;

/// Time that no uptime confirms counts as at most the age limit divided by this.
const GAPS_PER_AGE: u32 = 8;
const GAP_MIN: Duration = Duration::from_secs(1);
/// The age limit assumed for a log that never had one. It is a follower's default `idle_max`.
const AGE_DEFAULT: Duration = Duration::from_hours(7 * 24);
/// How often a log with an age limit stores the time.
const NOTE_EVERY: Duration = Duration::from_hours(1);

#[derive(Debug)]
pub(crate) struct LogClock {
    /// A writer's batches get their times from this clock.
    pub(crate) clock: Clock,
    time: Mutex<LogTime>,
    /// The skew of the newest period, so that a batch can check it without a lock.
    skew_nanos: AtomicI64,
    has_unstored_step: AtomicBool,
}

impl LogClock {
    /// Continues the time of `history`. `last_nanos` is the time of the batch of the log's last
    /// record, unless it was freed. `age` is the log's age limit.
    pub(crate) fn start(
        history: &History,
        last_seq: Seq,
        last_nanos: Option<u64>,
        age: Option<Duration>,
    ) -> Self {
        let clock = Clock::start();
        let mut time = history.time.clone();
        let gap_max = age.map(|age| (age / GAPS_PER_AGE).max(GAP_MIN)).or(time.gap_max());
        time.end_at(last_seq);
        let gap_max = gap_max.unwrap_or(AGE_DEFAULT / GAPS_PER_AGE);
        time.resume(clock.reading(), last_seq, last_nanos, gap_max);
        let skew_nanos = AtomicI64::new(0);
        let has_unstored_step = AtomicBool::new(false);
        LogClock { clock, time: Mutex::new(time), skew_nanos, has_unstored_step }
    }

    /// The present log time.
    pub(crate) fn log_nanos(&self) -> u64 {
        self.time.lock().current(self.clock.now_nanos())
    }

    /// Whether the wall clock has made a step that is not recorded yet.
    pub(crate) fn has_stepped(&self) -> bool {
        self.step().is_some()
    }

    /// The time and the new skew, if the wall clock has made a step.
    fn step(&self) -> Option<(u64, i64)> {
        // A model checker has a monotonic clock of its own.
        if cfg!(ringwal_model) {
            return None;
        }
        let read = || {
            let now_nanos = self.clock.now_nanos();
            let skew_nanos = Clock::skew_nanos(now_nanos);
            let step_nanos = skew_nanos.abs_diff(self.skew_nanos.load(Relaxed));
            (step_nanos >= TOLERANCE_NANOS).then_some((now_nanos, skew_nanos))
        };
        // A thread that is stopped between its readings of the two clocks also sees a step.
        read().and_then(|_| read())
    }

    /// Records a step of the wall clock, if there was one. No batch after record `last` has a time
    /// yet. Only one thread may call at a time.
    pub(crate) fn record_step(&self, last: Seq) {
        if let Some((now_nanos, skew_nanos)) = self.step() {
            self.time.lock().step(last, now_nanos, skew_nanos);
            self.skew_nanos.store(skew_nanos, Relaxed);
            self.has_unstored_step.store(true, Relaxed);
        }
    }

    pub(crate) fn has_unstored_step(&self) -> bool {
        self.has_unstored_step.load(Relaxed)
    }

    /// Tries to store the recorded steps, and returns whether none is left. The caller holds the
    /// `state` lock and is the thread that records them. It must then write `state`, which tells
    /// feeds to read the history again.
    pub(crate) fn store_steps(&self, storage: &dyn Storage, state: &State) -> bool {
        let note = || history_file::note_time(storage, state, self.time(state.first_seq));
        let is_stored = !self.has_unstored_step() || matches!(note(), Ok(true));
        self.has_unstored_step.store(!is_stored, Relaxed);
        is_stored
    }

    /// See [`LogTime::is_in_order`].
    pub(crate) fn is_in_order(&self, seq: Seq) -> bool {
        self.time.lock().is_in_order(seq)
    }

    /// The age of record `seq`, whose batch has `time_nanos`.
    pub(crate) fn age(&self, seq: Seq, time_nanos: u64) -> Duration {
        self.time.lock().age(seq, time_nanos, self.clock.now_nanos())
    }

    /// The nanoseconds since some process read `time_nanos` from the wall clock, which may have
    /// been set since then. In doubt this is too little, but a time in the future of every known
    /// clock counts as long ago.
    pub(crate) fn since(&self, time_nanos: u64) -> u64 {
        let by_periods = self.time.lock().since(time_nanos, self.clock.now_nanos());
        let by_wall = elapsed(time_nanos, Clock::start().now_nanos());
        by_periods.into_iter().chain(by_wall).min().unwrap_or(u64::MAX)
    }

    /// The log time to store with a history, for a log that begins at `first_seq`.
    pub(crate) fn time(&self, first_seq: u64) -> LogTime {
        let mut time = self.time.lock();
        time.begin_at(first_seq);
        time.noted = self.clock.reading();
        time.clone()
    }

    /// Follows a cut after `seq`.
    pub(crate) fn cut(&self, seq: Seq) {
        self.time.lock().end_at(seq);
    }

    /// Stores the time if that is due. The caller holds the `state` lock.
    pub(crate) fn note(&self, storage: &dyn Storage, state: &State) -> Result<()> {
        // After a reboot, only batches and this note prove that time has passed. Without it, an
        // idle log on a machine that reboots often would keep its records for ever.
        let since = self.clock.now_nanos().saturating_sub(self.time.lock().noted.wall_nanos);
        if since < nanos(NOTE_EVERY) {
            return Ok(());
        }
        history_file::note_time(storage, state, self.time(state.first_seq)).map(drop)
    }
}

impl LogTime {
    /// Continues log time up to now, for a reader. It trusts the wall clock across a reboot.
    pub(crate) fn present(&self) -> LogTime {
        let now = Clock::start().reading();
        let mut time = self.clone();
        if time.gap_max().is_some() {
            time.resume(now, Seq::new(u64::MAX), None, Duration::MAX);
        }
        time.noted = now;
        time
    }
}

impl History {
    /// The age of the log's record `seq`, whose batch has `time_nanos`, corrected for the errors of
    /// the wall clock that the log has [recorded](crate::manual::retention). The wall clock is
    /// trusted if the history is empty, and for the time across a reboot since the last open.
    pub fn age_of(&self, seq: Seq, time_nanos: u64) -> Duration {
        let present = self.time.present();
        present.age(seq, time_nanos, present.noted.wall_nanos)
    }

    /// The wall-clock time of the log's record `seq`, whose batch has `time_nanos`. The two differ
    /// if the clock was set, or the machine suspended, while the log was open.
    ///
    /// The range contains that time, and is wider if the clock that this machine has now, or
    /// another [recorded](crate::manual::retention#clocks) one, contradicts it. Returns `None` if
    /// the history has no clock for the record, so that only `time_nanos` is known.
    ///
    /// The correction has limits:
    ///
    /// - The history has space for only about ten steps. Beyond that it merges the closest ones,
    ///   and the times of their records are no longer exact.
    /// - If the clock is set during a reboot, the log can mistake the step for downtime.
    /// - If the clock has changed since a record was written, it may be uncertain whether the
    ///   record lies before or after the time that you ask for. `--since` and `--until` then name
    ///   those records in a warning.
    pub fn wall_time_of(&self, seq: Seq, time_nanos: u64) -> Option<(u64, RangeInclusive<u64>)> {
        self.time.wall_time(seq, time_nanos, &self.time.present())
    }
}

#[cfg(test)]
#[cfg(not(ringwal_model))]
mod tests;
