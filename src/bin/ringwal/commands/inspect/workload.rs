//! `inspect --stats`: record sizes, batch sizes and throughput over time.

use std::fmt;
use std::path::Path;
use std::process::ExitCode;

use hdrhistogram::Histogram;
use indicatif::HumanCount;
use ringwal::cli_support::time;
use ringwal::replication::ShardId;
use ringwal::{Error, Log, LogStats};
use serde_json::json;

use crate::output::exit::Failure;
use crate::output::json::exact;
use crate::output::reading::time_span;
use crate::output::stdio::print;
use crate::output::view::View;

/// Number of intervals into which the log's time span is divided.
const PARTS: usize = 20;
/// The length of the longest bar.
const BAR_COLUMNS: f64 = 30.0;
const NANOS_PER_SECOND: f64 = 1e9;

pub(super) fn show(dir: &Path, shard: ShardId, is_json: bool) -> Result<ExitCode, Failure> {
    let mut record_bytes = Sizes::new();
    let failure = read_record_sizes(View::open(dir, shard)?, &mut record_bytes).err();
    // The headers come last, so that they count no segment that was freed while the log was read.
    let log = || Log::builder(dir).shard(shard);
    let mut workload = Workload::of(&log().stats()?, record_bytes);
    log().stats_of_each(|_, _, header| {
        let (records, bytes) = (u64::from(header.records), header.end_bytes());
        workload.add(header.time_nanos, records, bytes);
    })?;
    match is_json {
        true => print(workload.to_json())?,
        false => print(&workload)?,
    }
    failure.map_or(Ok(ExitCode::SUCCESS), Err)
}

/// Adds the size of each record up to the first failure.
fn read_record_sizes(mut view: View, sizes: &mut Sizes) -> Result<(), Failure> {
    while let Some(read) = view.reader.next() {
        match read {
            Ok(record) => sizes.add(record.data().len() as u64),
            Err(error @ Error::Truncated { seq, .. }) => {
                if !view.restart_if_overtaken(seq)? {
                    return Err(view.overtaken(error));
                }
                *sizes = Sizes::new();
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// A distribution of sizes. The histogram rounds each to three digits, so the maximum and the sum
/// are kept as well.
struct Sizes {
    histogram: Histogram<u64>,
    max: u64,
    sum: u64,
}

impl Sizes {
    fn new() -> Sizes {
        // The valid range is 0 to 5.
        let histogram = Histogram::new(3).expect("a precision that the histogram has");
        Sizes { histogram, max: 0, sum: 0 }
    }

    fn add(&mut self, value: u64) {
        // The histogram resizes itself, so this cannot fail; `saturating_record` would not resize.
        let _ = self.histogram.record(value);
        self.max = self.max.max(value);
        self.sum += value;
    }

    fn count(&self) -> u64 {
        self.histogram.len()
    }

    fn mean(&self) -> f64 {
        self.sum as f64 / self.count().max(1) as f64
    }

    fn at(&self, quantile: f64) -> u64 {
        self.histogram.value_at_quantile(quantile).min(self.max)
    }
}

struct Workload {
    /// The earliest time of a batch.
    start: u64,
    part_nanos: u64,
    parts: [Part; PARTS],
    record_bytes: Sizes,
    batch_bytes: Sizes,
    batch_records: Sizes,
}

/// The totals of one interval.
#[derive(Clone, Copy, Default)]
struct Part {
    records: u64,
    batches: u64,
    bytes: u64,
}

impl Workload {
    fn of(stats: &LogStats, record_bytes: Sizes) -> Workload {
        let (start, end) = time_span(stats);
        let part_nanos = end.saturating_sub(start) / PARTS as u64 + 1;
        let (batch_bytes, batch_records) = (Sizes::new(), Sizes::new());
        let parts = [Part::default(); PARTS];
        Workload { start, part_nanos, parts, record_bytes, batch_bytes, batch_records }
    }

    fn add(&mut self, time_nanos: u64, records: u64, bytes: u64) {
        let at = time_nanos.saturating_sub(self.start) / self.part_nanos;
        let part = &mut self.parts[(at as usize).min(PARTS - 1)];
        part.records += records;
        part.batches += 1;
        part.bytes += bytes;
        self.batch_records.add(records);
        self.batch_bytes.add(bytes);
    }
}

impl Workload {
    fn to_json(&self) -> String {
        let sizes = |sizes: &Sizes| {
            json!({
                "count": sizes.count(),
                "mean": sizes.mean(),
                "p50": sizes.at(0.5),
                "p90": sizes.at(0.9),
                "p99": sizes.at(0.99),
                "max": sizes.max,
            })
        };
        let part = |(part, from): (&Part, u64)| {
            json!({
                "from_nanos": from,
                "records": part.records,
                "batches": part.batches,
                "bytes": part.bytes,
            })
        };
        let value = json!({
            "record_bytes": sizes(&self.record_bytes),
            "batch_records": sizes(&self.batch_records),
            "batch_bytes": sizes(&self.batch_bytes),
            "part_nanos": self.part_nanos,
            "parts": self.parts.iter().zip(self.starts()).map(part).collect::<Vec<_>>(),
        });
        format!("{}\n", exact(value))
    }

    /// Returns the start time of each interval.
    fn starts(&self) -> impl Iterator<Item = u64> {
        (0..).map(|index| self.start.saturating_add(index * self.part_nanos))
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{:<20} {:>12} {:>10} {:>10} {:>10} {:>10}",
            "", "count", "p50", "p90", "p99", "max"
        )?;
        for (name, sizes) in [
            ("bytes per record", &self.record_bytes),
            ("records per batch", &self.batch_records),
            ("bytes per batch", &self.batch_bytes),
        ] {
            let (count, most) = (HumanCount(sizes.count()).to_string(), sizes.max);
            let (median, p90, p99) = (sizes.at(0.5), sizes.at(0.9), sizes.at(0.99));
            writeln!(f, "{name:<20} {count:>12} {median:>10} {p90:>10} {p99:>10} {most:>10}")?;
        }
        if self.part_nanos == 1 {
            // All batches have the same timestamp, so there is no rate.
            return Ok(());
        }
        let seconds = self.part_nanos as f64 / NANOS_PER_SECOND;
        let most = self.parts.iter().map(|part| part.records).max().unwrap_or(0).max(1);
        writeln!(
            f,
            "\n{:<24} {:>12} {:>10} {:>14}",
            "from", "records/s", "MiB/s", "records/batch"
        )?;
        for (part, from) in self.parts.iter().zip(self.starts()) {
            let from = time::show(from);
            let (records, mib) = (part.records as f64, part.bytes as f64 / f64::from(1 << 20));
            let bar = "#".repeat((BAR_COLUMNS * records / most as f64).round() as usize);
            let rate = records / seconds;
            let line = format!(
                "{from:<24} {rate:>12.*} {:>10.2} {:>14.1}  {bar}",
                // Low rates need a decimal to be distinguishable.
                usize::from(rate < 10.0),
                mib / seconds,
                records / part.batches.max(1) as f64
            );
            writeln!(f, "{}", line.trim_end())?;
        }
        Ok(())
    }
}
