//! The result of one measurement, and the figures derived from it.

use std::ops::{Add, Sub};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use crate::lab::measure::machine::Spent;

/// A latency histogram.
#[derive(Debug)]
pub(crate) struct Latencies(Histogram<u64>);

impl Latencies {
    pub(crate) fn new() -> Latencies {
        let histogram = Histogram::new(3);
        // The valid range is 0 to 5.
        Latencies(histogram.expect("three significant digits are valid"))
    }

    pub(crate) fn note(&mut self, since: Instant) {
        self.record(since.elapsed());
    }

    pub(crate) fn record(&mut self, time: Duration) {
        let nanos = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        // The histogram resizes itself, so recording cannot fail.
        let _ = self.0.record(nanos);
    }

    pub(crate) fn count(&self) -> u64 {
        self.0.len()
    }

    pub(crate) fn mean_micros(&self) -> Option<f64> {
        (!self.0.is_empty()).then(|| self.0.mean() / 1e3)
    }

    /// The total time by which calls exceeded `limit`.
    pub(crate) fn beyond(&self, limit: Duration) -> Duration {
        let limit = u64::try_from(limit.as_nanos()).unwrap_or(u64::MAX);
        let late = self.0.iter_recorded().map(|step| {
            let over = step.value_iterated_to().saturating_sub(limit);
            over.saturating_mul(step.count_since_last_iteration())
        });
        Duration::from_nanos(late.fold(0, u64::saturating_add))
    }

    pub(crate) fn distribution(&self) -> Distribution {
        QUANTILES.map(|at| self.micros_at(at))
    }

    pub(crate) fn add(&mut self, other: &Latencies) {
        self.0 += &other.0;
    }

    pub(crate) fn micros_at(&self, quantile: f64) -> Option<f64> {
        (!self.0.is_empty()).then(|| self.0.value_at_quantile(quantile) as f64 / 1e3)
    }
}

/// One in this many records of a window is timed, because reading the clock twice takes about as
/// long as an append. Every full window has such a record, or a stall could go unseen.
pub(crate) fn timed_every(window: usize) -> u64 {
    window.min(16) as u64
}

/// The quantiles of a reported distribution. Most steps roughly halve the remaining tail.
pub(crate) const QUANTILES: [f64; 14] =
    [0.0, 0.1, 0.25, 0.5, 0.75, 0.9, 0.95, 0.98, 0.99, 0.995, 0.998, 0.999, 0.9999, 1.0];

/// The time in microseconds at each of [`QUANTILES`].
pub(crate) type Distribution = [Option<f64>; QUANTILES.len()];

/// The write counters of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) bytes: u64,
    pub(crate) padding: u64,
    pub(crate) records: u64,
    pub(crate) batches: u64,
    pub(crate) rotations: u64,
}

impl Counts {
    fn each(self, other: Counts, with: fn(u64, u64) -> u64) -> Counts {
        Counts {
            bytes: with(self.bytes, other.bytes),
            padding: with(self.padding, other.padding),
            records: with(self.records, other.records),
            batches: with(self.batches, other.batches),
            rotations: with(self.rotations, other.rotations),
        }
    }
}

impl Add for Counts {
    type Output = Counts;

    fn add(self, other: Counts) -> Counts {
        self.each(other, u64::add)
    }
}

impl Sub for Counts {
    type Output = Counts;

    fn sub(self, other: Counts) -> Counts {
        self.each(other, u64::sub)
    }
}

/// A point of the timeline: the log's cumulative counters over the measured time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tick {
    /// The measured time so far.
    pub(crate) at: Duration,
    pub(crate) counts: Counts,
}

/// One measurement of a log or a raw file.
#[derive(Debug)]
pub(crate) struct Sample {
    /// Acknowledged records; for a bandwidth test, the number of I/Os.
    pub(crate) records: u64,
    pub(crate) latencies: Latencies,
    pub(crate) spent: Spent,
    /// Bytes written to the disk, or read.
    pub(crate) moved_bytes: u64,
    /// The part of these bytes that is neither records nor their metadata.
    pub(crate) padding_bytes: u64,
    /// The records in `moved_bytes`: those of the batches that completed during the measurement.
    pub(crate) moved_records: u64,
    /// The number of batches or writes.
    pub(crate) writes: u64,
    /// The counters over time, starting at zero. Empty for raw baselines.
    pub(crate) timeline: Vec<Tick>,
}

/// A metric derived from a sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Figure {
    PerSecond,
    Mean,
    P50,
    P99,
    P999,
    Max,
    CpuMicros,
    Flushes,
    Bytes,
    DeviceBytes,
    Padding,
    MibPerSecond,
    BatchRecords,
    Stolen,
}

impl Figure {
    /// All figures, with their names in JSON.
    pub(crate) const ALL: [(Figure, &str); 14] = [
        (Figure::PerSecond, "acked_per_second"),
        (Figure::Mean, "mean_micros"),
        (Figure::P50, "p50_micros"),
        (Figure::P99, "p99_micros"),
        (Figure::P999, "p99_9_micros"),
        (Figure::Max, "max_micros"),
        (Figure::CpuMicros, "cpu_micros_per_append"),
        (Figure::Flushes, "device_flushes_per_append"),
        (Figure::Bytes, "bytes_per_append"),
        (Figure::DeviceBytes, "device_bytes_per_append"),
        (Figure::Padding, "padding_share"),
        (Figure::MibPerSecond, "mib_per_second"),
        (Figure::BatchRecords, "records_per_batch"),
        (Figure::Stolen, "stolen_share"),
    ];
}

impl Sample {
    pub(crate) fn empty() -> Sample {
        Sample {
            records: 0,
            latencies: Latencies::new(),
            spent: Spent::NOTHING,
            moved_bytes: 0,
            padding_bytes: 0,
            moved_records: 0,
            writes: 0,
            timeline: Vec::new(),
        }
    }

    /// Adds the next time slice.
    pub(crate) fn add(&mut self, slice: Sample) {
        if self.timeline.is_empty() && !slice.timeline.is_empty() {
            self.timeline.push(Tick { at: Duration::ZERO, counts: Counts::default() });
        }
        if let Some(&Tick { at, counts }) = self.timeline.last() {
            let later = |tick: &Tick| Tick { at: at + tick.at, counts: counts + tick.counts };
            self.timeline.extend(slice.timeline.iter().map(later));
        }
        self.records += slice.records;
        self.latencies.add(&slice.latencies);
        self.spent.add(slice.spent);
        self.moved_bytes += slice.moved_bytes;
        self.padding_bytes += slice.padding_bytes;
        self.moved_records += slice.moved_records;
        self.writes += slice.writes;
    }

    /// The figure, if available.
    pub(crate) fn figure(&self, figure: Figure) -> Option<f64> {
        let per_record = |amount: f64| (self.records > 0).then(|| amount / self.records as f64);
        let seconds = self.spent.elapsed.as_secs_f64().max(f64::MIN_POSITIVE);
        let ratio = |part: u64, whole: u64| (whole > 0).then(|| part as f64 / whole as f64);
        match figure {
            Figure::PerSecond => Some(self.records as f64 / seconds),
            Figure::Mean => self.latencies.mean_micros(),
            Figure::P50 => self.latencies.micros_at(0.5),
            Figure::P99 => self.latencies.micros_at(0.99),
            Figure::P999 => self.latencies.micros_at(0.999),
            Figure::Max => self.latencies.micros_at(1.0),
            Figure::CpuMicros => per_record(micros(self.spent.cpu?)),
            Figure::Flushes => per_record(self.spent.flushes? as f64),
            Figure::Bytes => ratio(self.moved_bytes, self.moved_records),
            Figure::DeviceBytes => per_record(self.spent.device_bytes? as f64),
            Figure::Padding => ratio(self.padding_bytes, self.moved_bytes),
            Figure::BatchRecords => ratio(self.moved_records, self.writes),
            Figure::MibPerSecond => Some(self.moved_bytes as f64 / seconds / MIB),
            Figure::Stolen => self.spent.stolen_share,
        }
    }

    /// Whether fewer records were acknowledged than arrive at `per_second`, by more than chance and
    /// the edges of the slices explain.
    pub(crate) fn is_behind(&self, per_second: u32) -> bool {
        let expected = f64::from(per_second) * self.spent.elapsed.as_secs_f64();
        (self.records as f64) < 0.95 * expected - 4.0 * expected.sqrt()
    }

    /// Whether more records became durable than the counted device flushes can explain.
    ///
    /// One flush covers at most `outstanding` records, because later ones are written after it
    /// starts. Each slice gets two flushes of slack: one that ended before counting began, and one
    /// that was counted late.
    pub(crate) fn is_unexplained(&self, outstanding: usize) -> Option<bool> {
        let possible =
            (self.spent.flushes? + 2 * self.spent.slices).saturating_mul(outstanding as u64);
        Some(self.records > possible)
    }
}

fn micros(time: Duration) -> f64 {
    time.as_secs_f64() * 1e6
}

const MIB: f64 = 1048576.0;

/// The middle value; for an even number of values, the mean of the middle two. `None` if a value is
/// missing.
pub(crate) fn median(values: impl IntoIterator<Item = Option<f64>>) -> Option<f64> {
    let mut values: Vec<f64> = values.into_iter().collect::<Option<_>>()?;
    values.sort_by(f64::total_cmp);
    let middle = values.len() / 2;
    let upper = *values.get(middle)?;
    Some(if values.len() % 2 == 1 { upper } else { f64::midpoint(values[middle - 1], upper) })
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn sample(records: u64, flushes: Option<u64>) -> Sample {
        let cpu = Some(Duration::from_millis(500));
        let (elapsed, device_bytes) = (Duration::from_secs(2), Some(8192));
        let spent = Spent { elapsed, cpu, flushes, device_bytes, slices: 1, ..Spent::NOTHING };
        Sample {
            records,
            latencies: Latencies::new(),
            spent,
            moved_bytes: 8192,
            padding_bytes: 2048,
            moved_records: 4,
            writes: 2,
            timeline: Vec::new(),
        }
    }

    #[test]
    fn time_beyond_a_limit_is_that_of_each_call_after_it() {
        let mut latencies = Latencies::new();
        for nanos in [1_000, 2_000_000, 5_000_000, 5_000_000] {
            latencies.0.record(nanos).unwrap();
        }
        let beyond = |micros| latencies.beyond(Duration::from_micros(micros)).as_secs_f64() * 1e3;
        assert!((beyond(2_500) - 5.0).abs() < 0.02, "{}", beyond(2_500));
        assert!((beyond(0) - 12.001).abs() < 0.03, "{}", beyond(0));
        assert_eq!((beyond(6_000), latencies.count()), (0.0, 4));
        let distribution = latencies.distribution();
        assert!(distribution[0].is_some() && distribution.is_sorted(), "{distribution:?}");
    }

    #[test]
    fn figures_are_per_second_and_per_record() {
        let sample = sample(1000, Some(50));
        assert_eq!(sample.figure(Figure::PerSecond), Some(500.0));
        assert_eq!(sample.figure(Figure::CpuMicros), Some(500.0));
        assert_eq!(sample.figure(Figure::Flushes), Some(0.05));
        assert_eq!(sample.figure(Figure::Bytes), Some(2048.0));
        assert_eq!(sample.figure(Figure::Padding), Some(0.25));
        assert_eq!(sample.figure(Figure::BatchRecords), Some(2.0));
        assert_eq!(sample.figure(Figure::P50), None);
    }

    #[test]
    fn a_sample_is_the_sum_of_its_slices() {
        let mut sum = Sample::empty();
        for (records, stolen_share) in [(1000, Some(0.5)), (2000, Some(0.25)), (3000, None)] {
            let mut slice = sample(records, Some(198));
            let counts = Counts { records, ..Counts::default() };
            slice.timeline.push(Tick { at: slice.spent.elapsed, counts });
            slice.spent.stolen_share = stolen_share;
            sum.add(slice);
        }
        let figures = [Figure::PerSecond, Figure::CpuMicros, Figure::Padding, Figure::Stolen];
        assert_eq!(figures.map(|it| sum.figure(it).unwrap()), [1000.0, 250.0, 0.25, 0.375]);
        let ticks = sum.timeline.iter().map(|tick| (tick.at.as_secs(), tick.counts.records));
        assert!(ticks.eq([(0, 0), (2, 1000), (4, 3000), (6, 6000)]));
        assert_eq!((sum.is_unexplained(10), sum.is_unexplained(9)), (Some(false), Some(true)));
        sum.add(sample(1, None));
        assert_eq!(sum.figure(Figure::Flushes), None);
    }

    #[test]
    fn more_records_than_the_flushes_can_have_done_are_unexplained() {
        assert_eq!(sample(1000, Some(98)).is_unexplained(10), Some(false));
        assert_eq!(sample(1001, Some(98)).is_unexplained(10), Some(true));
        assert_eq!(sample(1000, None).is_unexplained(10), None);
    }

    #[test]
    fn a_shortfall_among_few_arrivals_is_chance() {
        assert!(!sample(16, None).is_behind(10));
        assert!(sample(16_000, None).is_behind(10_000));
        assert!(!sample(19_500, None).is_behind(10_000));
    }

    #[test]
    fn medians_are_of_all_rounds_or_of_none() {
        assert_eq!(median([Some(3.0), Some(1.0), Some(2.0)]), Some(2.0));
        assert_eq!(median([Some(4.0), Some(1.0)]), Some(2.5));
        assert_eq!(median([Some(4.0), None]), None);
        assert_eq!(median([]), None);
    }
}
