//! [`LogTime`]: the ages of batches whose times come from a wall clock that may have been wrong.
//!
//! Log time never runs backwards, and advances only by time that is known to have passed. A batch's
//! log time is the time in its header plus the offset of its *period*. An open begins a period if
//! the wall clock disagrees with log time, so a log with a correct clock has few.
//!
//! ```text
//! little-endian                                    period
//!  at bytes                                         at bytes
//!   0    8  the last reading: wall clock             0    8  the last record before the period
//!   8    8  its boot id, or 0                        8    8  log time at its start
//!  16    8  its uptime                              16    8  offset, signed
//!  24    8  the most time that a reboot counts as
//!  32  24m  periods, oldest first
//! ```

use std::time::Duration;

use crate::clock::{Reading, nanos};
use crate::format::u64_at;
use crate::seq::Seq;

const HEADER_BYTES: usize = 32;
const PERIOD_BYTES: usize = 24;
pub(super) const PERIODS_MAX: usize = 32;

/// A smaller disagreement of the clocks begins no period.
const TOLERANCE_NANOS: u64 = 1_000_000_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Period {
    after: u64,
    start_nanos: u64,
    offset_nanos: i64,
}

/// The default value has no period, and takes every time as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogTime {
    /// The latest reading of the clock that the newest period's offset applies to.
    pub(crate) noted: Reading,
    gap_nanos_max: u64,
    periods: Vec<Period>,
}

impl LogTime {
    /// The age of the batch that has record `seq` and `time_nanos`, when the clock of the newest
    /// period shows `now_nanos`.
    pub(crate) fn age(&self, (seq, time_nanos): (Seq, u64), now_nanos: u64) -> Duration {
        Duration::from_nanos(self.current(now_nanos).saturating_sub(self.of(seq, time_nanos)))
    }

    fn current(&self, wall_nanos: u64) -> u64 {
        wall_nanos.saturating_add_signed(self.periods.last().map_or(0, |it| it.offset_nanos))
    }

    fn of(&self, seq: Seq, time_nanos: u64) -> u64 {
        let next = self.periods.iter().rposition(|it| it.after < seq.get()).map_or(0, |at| at + 1);
        let offset_nanos = self.periods[..next].last().map_or(0, |it| it.offset_nanos);
        // Records from before the first period may have any time, and merged periods overestimate
        // it. Without this bound, such a record would never expire.
        let end_nanos = self.periods.get(next).map_or(u64::MAX, |it| it.start_nanos);
        time_nanos.saturating_add_signed(offset_nanos).min(end_nanos)
    }

    /// The most time that the last open accepted from the wall clock alone.
    pub(crate) fn gap_max(&self) -> Option<Duration> {
        (!self.periods.is_empty()).then_some(Duration::from_nanos(self.gap_nanos_max))
    }

    /// Continues log time with the clock that shows `now`. `last` is the log's last record, and
    /// the time of its batch if that is known.
    pub(crate) fn resume(&mut self, now: Reading, last: (Seq, Option<u64>), gap_max: Duration) {
        let noted = (!self.periods.is_empty()).then(|| self.current(self.noted.wall_nanos));
        let by_wall = self.current(now.wall_nanos);
        let known = noted.max(last.1.map(|time| self.of(last.0, time))).unwrap_or(by_wall);
        let is_same_boot = now.boot != 0 && now.boot == self.noted.boot;
        let elapsed = now.uptime_nanos.checked_sub(self.noted.uptime_nanos);
        let by_uptime = noted.zip(elapsed).filter(|_| is_same_boot);
        let start_nanos = match by_uptime.map(|(at, elapsed)| at.saturating_add(elapsed)) {
            // The wall clock was set back, so only the uptime says anything.
            Some(by_uptime) if by_wall < known => by_uptime.max(known),
            // Clones of a virtual machine share a boot id, so both clocks must agree.
            Some(by_uptime) => by_uptime.clamp(known, by_wall),
            // A month of downtime looks exactly like a clock that is a month ahead. Keeping records
            // too long can be repaired and deleting them cannot, so only part of the gap counts.
            None => by_wall.clamp(known, known.saturating_add(nanos(gap_max))),
        };
        if self.periods.is_empty() || start_nanos.abs_diff(by_wall) >= TOLERANCE_NANOS {
            let offset_nanos = start_nanos.wrapping_sub(now.wall_nanos) as i64;
            self.push(Period { after: last.0.get(), start_nanos, offset_nanos });
        }
        (self.noted, self.gap_nanos_max) = (now, nanos(gap_max));
    }

    fn push(&mut self, period: Period) {
        self.periods.push(period);
        if self.periods.len() <= PERIODS_MAX {
            return;
        }
        // Dropping the oldest period would date its records at the start of the next one, again and
        // again. The two shortest neighbours merge instead, and the larger offset makes no record
        // look older.
        let span = |three: &[Period]| three[2].start_nanos.saturating_sub(three[0].start_nanos);
        let shortest = self.periods.windows(3).map(span).enumerate().min_by_key(|it| it.1);
        let at = shortest.map_or(0, |(at, _)| at);
        let merged = self.periods.remove(at + 1);
        self.periods[at].offset_nanos = self.periods[at].offset_nanos.max(merged.offset_nanos);
    }

    /// Gives the numbers after `seq` to the newest period, because the log now ends there.
    pub(crate) fn end_at(&mut self, seq: Seq) {
        self.periods.iter_mut().for_each(|it| it.after = it.after.min(seq.get()));
    }

    /// Drops the periods that have no record from `first_seq` on.
    pub(crate) fn begin_at(&mut self, first_seq: u64) {
        let owner = self.periods.iter().rposition(|it| it.after < first_seq);
        self.periods.drain(..owner.unwrap_or(0));
    }

    pub(super) fn period_count(&self) -> usize {
        self.periods.len()
    }

    pub(super) const fn encoded_bytes(periods: usize) -> usize {
        if periods == 0 { 0 } else { HEADER_BYTES + periods * PERIOD_BYTES }
    }

    pub(super) fn encode(&self, bytes: &mut Vec<u8>) {
        let Reading { wall_nanos, boot, uptime_nanos } = self.noted;
        let header = [wall_nanos, boot, uptime_nanos, self.gap_nanos_max];
        let header = header.into_iter().filter(|_| !self.periods.is_empty());
        let words = |it: &Period| [it.after, it.start_nanos, it.offset_nanos as u64];
        bytes.extend(header.chain(self.periods.iter().flat_map(words)).flat_map(u64::to_le_bytes));
    }

    /// `bytes` has a length that [`encoded_bytes`](Self::encoded_bytes) returns.
    pub(super) fn decode(bytes: &[u8]) -> LogTime {
        let Some((header, periods)) = bytes.split_at_checked(HEADER_BYTES) else {
            return LogTime::default();
        };
        let [wall_nanos, boot, uptime_nanos, gap_nanos_max] =
            [0, 8, 16, 24].map(|at| u64_at(header, at));
        let period = |bytes: &[u8]| Period {
            after: u64_at(bytes, 0),
            start_nanos: u64_at(bytes, 8),
            offset_nanos: u64_at(bytes, 16) as i64,
        };
        let periods = periods.chunks_exact(PERIOD_BYTES).map(period).collect();
        LogTime { noted: Reading { wall_nanos, boot, uptime_nanos }, gap_nanos_max, periods }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SECOND: u64 = 1_000_000_000;
    const DAY: u64 = 86_400 * SECOND;

    /// Before an open: the seconds that pass, the error of the wall clock in days, and whether the
    /// machine reboots. Then the seconds until the run's one record.
    type Run = (u64, i64, bool, u64);

    /// Returns each record's age by log time and its real age.
    fn ages(runs: &[Run], gap_max: Duration) -> Vec<(u64, u64)> {
        let (mut time, mut records) = (LogTime::default(), Vec::<(Seq, u64, u64)>::new());
        let (mut real, mut boot, mut wall_nanos) = (20_000 * DAY, (1, 0), 0);
        for &(closed, error_days, reboots, open) in runs {
            real += closed * SECOND;
            boot = if reboots { (boot.0 + 1, real) } else { boot };
            wall_nanos = real.saturating_add_signed(error_days * DAY as i64);
            let now = Reading { wall_nanos, boot: boot.0, uptime_nanos: real - boot.1 };
            time.resume(
                now,
                records.last().map_or((Seq::NONE, None), |it| (it.0, Some(it.1))),
                gap_max,
            );
            (real, wall_nanos) = (real + open * SECOND, wall_nanos + open * SECOND);
            records.push((Seq::new(records.len() as u64 + 1), wall_nanos, real));
        }
        let mut bytes = Vec::new();
        time.encode(&mut bytes);
        assert!(LogTime::decode(&bytes) == time && time.period_count() <= PERIODS_MAX);
        let age = |it: &(Seq, u64, u64)| (nanos(time.age((it.0, it.1), wall_nanos)), real - it.2);
        records.iter().map(age).collect()
    }

    fn runs(most: usize) -> impl Strategy<Value = Vec<Run>> {
        let error_days = prop_oneof![Just(0), -20_000..400_i64];
        prop::collection::vec((0..40_000_u64, error_days, any::<bool>(), 0..40_000_u64), 1..most)
    }

    proptest! {
        #[test]
        fn ages_are_exact_within_one_boot(mut runs in runs(PERIODS_MAX)) {
            runs.iter_mut().for_each(|run| run.2 = false);
            prop_assert!(ages(&runs, Duration::MAX).iter().all(|(age, real)| age == real));
        }

        #[test]
        fn a_reboot_adds_at_most_the_gap_to_an_age(runs in runs(100)) {
            for (at, (age, real)) in ages(&runs, Duration::from_secs(9)).into_iter().enumerate() {
                let reboots = runs[at + 1..].iter().filter(|run| run.2).count() as u64;
                prop_assert!(age <= real + reboots * 9 * SECOND, "record {at}: {age}, {real}");
            }
        }
    }

    #[test]
    fn records_age_although_every_boot_resets_the_clock() {
        let runs: Vec<Run> = (1..=500).map(|day| (0, -day, true, 86_400)).collect();
        let ages = ages(&runs, Duration::from_secs(9));
        assert!(ages.iter().all(|&(age, real)| age <= real && real <= age + 40 * DAY));
    }
}
