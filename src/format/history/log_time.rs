//! [`LogTime`]: the ages of batches whose times come from a wall clock that may have been wrong.
//!
//! Log time never runs backwards, and advances only by time that is known to have passed. A batch's
//! log time is the time in its header plus the offset of its *period*. An open begins a period if
//! the wall clock disagrees with log time, and so does a step of the wall clock under an open log.
//! A log with a correct clock therefore has few.
//!
//! A step changes no offset. It changes the *skew*, by which the wall clock is ahead of the batch
//! times. A period with a skew is stored as two with the same record and start. The first has no
//! records, and its offset is that of the wall clock.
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

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::clock::{Reading, nanos};
use crate::format::u64_at;
use crate::seq::Seq;

const HEADER_BYTES: usize = 32;
const PERIOD_BYTES: usize = 24;
pub(super) const PERIODS_MAX: usize = 32;

/// A smaller disagreement of the clocks begins no period.
pub(crate) const TOLERANCE_NANOS: u64 = 1_000_000_000;

/// The time between two readings of one clock; `None` if the first is clearly the later one.
pub(crate) fn elapsed(from_nanos: u64, to_nanos: u64) -> Option<u64> {
    (from_nanos < to_nanos.saturating_add(TOLERANCE_NANOS))
        .then(|| to_nanos.saturating_sub(from_nanos))
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Period {
    after: u64,
    start_nanos: u64,
    offset_nanos: i64,
    skew_nanos: i64,
}

impl Period {
    /// What turns a time of the period's wall clock into log time.
    fn wall_offset_nanos(&self) -> i64 {
        self.offset_nanos.wrapping_sub(self.skew_nanos)
    }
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
    pub(crate) fn age(&self, seq: Seq, time_nanos: u64, now_nanos: u64) -> Duration {
        Duration::from_nanos(self.current(now_nanos).saturating_sub(self.of(seq, time_nanos)))
    }

    /// The time since a wall clock showed `time_nanos`. That may have been the clock of any period,
    /// so this is the shortest possible time; `None` if it is in the future of all of them.
    pub(crate) fn since(&self, time_nanos: u64, now_nanos: u64) -> Option<u64> {
        let now = self.current(now_nanos);
        let offsets = self.periods.iter().flat_map(|it| [it.offset_nanos, it.wall_offset_nanos()]);
        offsets.filter_map(|offset| elapsed(time_nanos.saturating_add_signed(offset), now)).min()
    }

    /// The wall-clock time of a batch, and the range in which other clocks put it; `None` if no
    /// period has the record. `present` is this log time, resumed with the reader's clocks.
    pub(crate) fn wall_time(
        &self,
        seq: Seq,
        time_nanos: u64,
        present: &LogTime,
    ) -> Option<(u64, RangeInclusive<u64>)> {
        let at = self.period_of(seq)?;
        let own = self.periods[at];
        let log_nanos = self.of(seq, time_nanos);
        let by = |offset: i64| log_nanos.saturating_add_signed(offset.saturating_neg());
        // `resume` takes a small step back for time that has not passed. The uptime shows it.
        let by_uptime = self.by_uptime(present.noted);
        let present = by_uptime.map_or(present.newest().wall_offset_nanos(), |now_nanos| {
            now_nanos.wrapping_sub(present.noted.wall_nanos) as i64
        });

        // If the wall clock has gone back to the batch times for good, its step was a mistake.
        let later = self.periods[at + 1..].iter().map(Period::wall_offset_nanos).chain([present]);
        let is_near = |one: i64, other: i64| one.abs_diff(other) < TOLERANCE_NANOS;
        let mut since_stepped = later.rev().take_while(|&it| !is_near(it, own.wall_offset_nanos()));
        let is_undone = since_stepped.any(|it| is_near(it, own.offset_nanos));
        let shown = time_nanos.saturating_add_signed(if is_undone { 0 } else { own.skew_nanos });

        // A clock that was set forward since then looks exactly like a suspend or a long downtime,
        // which log time does not count. So the reader's clock can only cast doubt on the time.
        // Earlier clocks were usually corrected, and cast none. The exception is an open that finds
        // the clock behind all of them, as after a boot without a real-time clock.
        let earlier = self.periods[..at].iter().map(Period::wall_offset_nanos).max();
        let earlier = earlier.filter(|&offset| own.skew_nanos == 0 && offset < own.offset_nanos);
        let others = earlier.into_iter().chain([present]).map(by);
        let others = others.filter(|other| other.abs_diff(shown) >= TOLERANCE_NANOS);
        let (min, max) = others.fold((shown, shown), |(min, max), it| (min.min(it), max.max(it)));
        Some((shown, min..=max))
    }

    /// The log time when the clock of the newest period shows `now_nanos`.
    pub(crate) fn current(&self, now_nanos: u64) -> u64 {
        now_nanos.saturating_add_signed(self.newest().offset_nanos)
    }

    /// The start of the newest period, which tells two versions of one epoch's log time apart.
    pub(crate) fn newest_start_nanos(&self) -> u64 {
        self.newest().start_nanos
    }

    fn newest(&self) -> Period {
        self.periods.last().copied().unwrap_or_default()
    }

    fn period_of(&self, seq: Seq) -> Option<usize> {
        self.periods.iter().rposition(|it| it.after < seq.get())
    }

    /// The last record before each period.
    pub(crate) fn period_ends(&self) -> impl Iterator<Item = Seq> {
        self.periods.iter().map(|it| Seq::new(it.after))
    }

    /// Whether no record before `seq` has a later log time than it. That is known only within the
    /// periods. The records before them may come from an import, with times in any order.
    pub(crate) fn is_in_order(&self, seq: Seq) -> bool {
        self.period_of(seq).is_some()
    }

    /// A time for record `seq`, whose batch has `time_nanos`, by which it is no older than any
    /// earlier record.
    pub(crate) fn bound(&self, seq: Seq, time_nanos: u64) -> u64 {
        if self.is_in_order(seq) { time_nanos } else { u64::MAX }
    }

    /// The log time of the batch that has record `seq` and `time_nanos`.
    pub(crate) fn of(&self, seq: Seq, time_nanos: u64) -> u64 {
        let next = self.period_of(seq).map_or(0, |at| at + 1);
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

    /// Continues log time with the clock that shows `now`. `last_nanos` is the time of the batch
    /// of the log's last record, if that is known.
    pub(crate) fn resume(
        &mut self,
        now: Reading,
        last_seq: Seq,
        last_nanos: Option<u64>,
        gap_max: Duration,
    ) {
        let noted = (!self.periods.is_empty()).then(|| self.current(self.noted.wall_nanos));
        let by_wall = self.current(now.wall_nanos);
        // After a step, the wall clock may continue from its new time or from its old one.
        let by_stepped = now.wall_nanos.saturating_add_signed(self.newest().wall_offset_nanos());
        let early = by_wall.min(by_stepped);
        let late = by_wall.max(by_stepped);
        let written = last_nanos.map(|time| self.of(last_seq, time));
        let known = match noted {
            Some(noted) => noted.max(written.unwrap_or(0)),
            // Nothing vouches for the last batch's clock. If it was ahead, following it would age
            // all earlier records.
            None => written.unwrap_or(by_wall).min(by_wall),
        };
        let capped = |nanos_now: u64| nanos_now.clamp(known, known.saturating_add(nanos(gap_max)));
        let start_nanos = match self.by_uptime(now) {
            // Clones of a virtual machine share a boot id, so both clocks must agree.
            Some(by_uptime) if late >= known => by_uptime.clamp(known, late),
            // The wall clock was set back, so nothing confirms the uptime.
            Some(by_uptime) => capped(by_uptime),
            // A month of downtime looks exactly like a clock that is a month ahead. Keeping records
            // too long can be repaired and deleting them cannot, so only part of the gap counts.
            None if elapsed(known, early).is_some() => capped(early),
            None => capped(late),
        };
        let agrees = |by_clock: u64| start_nanos.abs_diff(by_clock) < TOLERANCE_NANOS;
        if self.periods.is_empty() || !agrees(by_wall) || !agrees(by_stepped) {
            let offset_nanos = start_nanos.wrapping_sub(now.wall_nanos) as i64;
            self.push(Period { after: last_seq.get(), start_nanos, offset_nanos, skew_nanos: 0 });
        }
        self.noted = now;
        self.gap_nanos_max = nanos(gap_max);
    }

    /// The log time at `now`, if the last reading is from the same boot.
    fn by_uptime(&self, now: Reading) -> Option<u64> {
        let is_same_boot = !self.periods.is_empty() && now.boot != 0 && now.boot == self.noted.boot;
        let passed =
            now.uptime_nanos.checked_sub(self.noted.uptime_nanos).filter(|_| is_same_boot)?;
        Some(self.current(self.noted.wall_nanos).saturating_add(passed))
    }

    /// Records that the wall clock is `skew_nanos` ahead of the batches after record `after`. The
    /// clock of the batches shows `now_nanos`.
    pub(crate) fn step(&mut self, after: Seq, now_nanos: u64, skew_nanos: i64) {
        let start_nanos = self.current(now_nanos);
        self.push(Period { after: after.get(), start_nanos, skew_nanos, ..self.newest() });
    }

    fn push(&mut self, period: Period) {
        // It has no records, and would be read back as the skew of the new one.
        self.periods.pop_if(|it| (it.after, it.start_nanos) == (period.after, period.start_nanos));
        self.periods.push(period);
        while self.period_count() > PERIODS_MAX {
            self.merge();
        }
    }

    fn merge(&mut self) {
        // Dropping the oldest period would date its records at the start of the next one, again and
        // again. The two shortest neighbours merge instead, and the larger offset makes no record
        // look older. Neighbours with one offset go first, because that changes no age.
        let span = |three: &[Period]| three[2].start_nanos.saturating_sub(three[0].start_nanos);
        let cost = |three: &[Period]| (three[0].offset_nanos != three[1].offset_nanos, span(three));
        let shortest = self.periods.windows(3).map(cost).enumerate().min_by_key(|it| it.1);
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

    /// The number of stored periods.
    pub(super) fn period_count(&self) -> usize {
        self.stored_periods().count()
    }

    fn stored_periods(&self) -> impl Iterator<Item = [u64; 3]> {
        self.periods.iter().flat_map(|it| {
            let wall = (it.skew_nanos != 0).then_some(it.wall_offset_nanos());
            let offsets = wall.into_iter().chain([it.offset_nanos]);
            offsets.map(|offset| [it.after, it.start_nanos, offset as u64])
        })
    }

    pub(super) const fn encoded_bytes(periods: usize) -> usize {
        if periods == 0 { 0 } else { HEADER_BYTES + periods * PERIOD_BYTES }
    }

    pub(super) fn encode(&self, bytes: &mut Vec<u8>) {
        let Reading { wall_nanos, boot, uptime_nanos } = self.noted;
        let header = [wall_nanos, boot, uptime_nanos, self.gap_nanos_max];
        let header = header.into_iter().filter(|_| !self.periods.is_empty());
        bytes.extend(header.chain(self.stored_periods().flatten()).flat_map(u64::to_le_bytes));
    }

    /// `bytes` has a length that [`encoded_bytes`](Self::encoded_bytes) returns.
    pub(super) fn decode(bytes: &[u8]) -> LogTime {
        let Some((header, stored)) = bytes.split_at_checked(HEADER_BYTES) else {
            return LogTime::default();
        };
        let [wall_nanos, boot, uptime_nanos, gap_nanos_max] =
            [0, 8, 16, 24].map(|at| u64_at(header, at));
        let mut periods = Vec::<Period>::new();
        for bytes in stored.as_chunks::<PERIOD_BYTES>().0 {
            let after = u64_at(bytes, 0);
            let start_nanos = u64_at(bytes, 8);
            let offset_nanos = u64_at(bytes, 16) as i64;
            let wall = periods.pop_if(|it| {
                (it.after, it.start_nanos, it.skew_nanos) == (after, start_nanos, 0)
                    && it.offset_nanos != offset_nanos
            });
            let skew_nanos = wall.map_or(0, |wall| offset_nanos.wrapping_sub(wall.offset_nanos));
            periods.push(Period { after, start_nanos, offset_nanos, skew_nanos });
        }
        LogTime { noted: Reading { wall_nanos, boot, uptime_nanos }, gap_nanos_max, periods }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SECOND: u64 = 1_000_000_000;
    const DAY: u64 = 86_400 * SECOND;
    const GAP: Duration = Duration::from_secs(9);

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
            let last_seq = records.last().map_or(Seq::NONE, |it| it.0);
            time.resume(now, last_seq, records.last().map(|it| it.1), gap_max);
            (real, wall_nanos) = (real + open * SECOND, wall_nanos + open * SECOND);
            records.push((Seq::new(records.len() as u64 + 1), wall_nanos, real));
        }
        let mut bytes = Vec::new();
        time.encode(&mut bytes);
        assert!(LogTime::decode(&bytes) == time && time.period_count() <= PERIODS_MAX);
        let age = |it: &(Seq, u64, u64)| (nanos(time.age(it.0, it.1, wall_nanos)), real - it.2);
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
            for (at, (age, real)) in ages(&runs, GAP).into_iter().enumerate() {
                let reboots = runs[at + 1..].iter().filter(|run| run.2).count() as u64;
                prop_assert!(age <= real + reboots * 9 * SECOND, "record {at}: {age}, {real}");
            }
        }
    }

    #[test]
    fn steps_change_no_age_and_leave_no_wrong_time_undoubted_however_many_they_are() {
        let (mut time, start) = (LogTime::default(), 20_000 * DAY);
        time.resume(Reading { wall_nanos: start, ..Reading::default() }, Seq::NONE, None, GAP);
        // The machine is suspended for a day before each record.
        let batch = |seq: u64| (Seq::new(seq), start + seq * SECOND);
        for seq in 1..=100 {
            time.step(Seq::new(seq - 1), batch(seq).1, (seq * DAY) as i64);
        }
        let mut bytes = Vec::new();
        time.encode(&mut bytes);
        assert!(LogTime::decode(&bytes) == time && time.period_count() <= PERIODS_MAX);

        // A reader may take each stored period as it is.
        let period = |[after, start_nanos, offset]: [u64; 3]| Period {
            after,
            start_nanos,
            offset_nanos: offset as i64,
            skew_nanos: 0,
        };
        let earlier = LogTime { periods: time.stored_periods().map(period).collect(), ..time };
        for seq in 1..=100 {
            for time in [&time, &earlier] {
                assert_eq!(
                    time.age(Seq::new(seq), batch(seq).1, batch(100).1).as_secs(),
                    100 - seq
                );
            }
            let (_, possible) = time.wall_time(Seq::new(seq), batch(seq).1, &time).unwrap();
            assert!(possible.contains(&(batch(seq).1 + seq * DAY)), "{seq}");
            assert_eq!(possible.start() == possible.end(), seq == 100);
        }
    }

    #[test]
    fn records_age_although_every_boot_resets_the_clock() {
        let runs: Vec<Run> = (1..=500).map(|day| (0, -day, true, 86_400)).collect();
        let ages = ages(&runs, GAP);
        assert!(ages.iter().all(|&(age, real)| age <= real && real <= age + 40 * DAY));
    }
}
