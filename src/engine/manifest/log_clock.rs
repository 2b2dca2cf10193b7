//! [`LogClock`]: measures the age of a record in log time. Every limit on age uses it.

use std::time::Duration;

use crate::clock::{Clock, nanos};
use crate::engine::manifest::history_file;
use crate::error::Result;
use crate::format::history::elapsed;
use crate::format::{History, LogTime, State};
use crate::io::Storage;
use crate::seq::Seq;
use crate::sync::plain::Mutex;

/// Time that no uptime confirms counts as at most the age limit divided by this.
const GAPS_PER_AGE: u32 = 8;
const GAP_MIN: Duration = Duration::from_secs(1);
/// The age limit assumed for a log that never had one. It is a consumer's default `idle_max`.
const AGE_DEFAULT: Duration = Duration::from_hours(7 * 24);
/// How often a log with an age limit stores the time.
const NOTE_EVERY: Duration = Duration::from_hours(1);

#[derive(Debug)]
pub(crate) struct LogClock {
    /// A writer's batches get their times from this clock.
    pub(crate) clock: Clock,
    time: Mutex<LogTime>,
}

impl LogClock {
    /// Continues the time of `history`. `last` is the log's last record, and the time of its batch
    /// unless it was freed. `age` is the log's age limit.
    pub(crate) fn start(
        history: &History,
        last: (Seq, Option<u64>),
        age: Option<Duration>,
    ) -> Self {
        let (clock, mut time) = (Clock::start(), history.time.clone());
        let gap_max = age.map(|age| (age / GAPS_PER_AGE).max(GAP_MIN)).or(time.gap_max());
        time.end_at(last.0);
        time.resume(clock.reading(), last, gap_max.unwrap_or(AGE_DEFAULT / GAPS_PER_AGE));
        LogClock { clock, time: Mutex::new(time) }
    }

    /// The age of record `seq`, whose batch has `time_nanos`.
    pub(crate) fn age(&self, seq: Seq, time_nanos: u64) -> Duration {
        self.time.lock().age((seq, time_nanos), self.clock.now_nanos())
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
        history_file::note_time(storage, state, self.time(state.first_seq))
    }
}

impl History {
    /// The age of the log's record `seq`, whose batch has `time_nanos`, corrected for the errors of
    /// the wall clock that the log has [recorded](crate::manual::retention). The wall clock is
    /// trusted if the history is empty, and for the time across a reboot since the last open.
    pub fn age_of(&self, seq: Seq, time_nanos: u64) -> Duration {
        let (now, mut time) = (Clock::start().reading(), self.time.clone());
        if time.gap_max().is_some() {
            time.resume(now, (Seq::new(u64::MAX), None), Duration::MAX);
        }
        time.age((seq, time_nanos), now.wall_nanos)
    }
}

#[cfg(test)]
#[cfg(not(ringwal_model))]
mod tests;
