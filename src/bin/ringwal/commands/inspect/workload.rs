//! `inspect --stats`: record sizes, batch sizes and throughput over time.

use std::fmt;
use std::path::Path;
use std::process::ExitCode;

use hdrhistogram::Histogram;
use indicatif::HumanCount;
use ringwal::cli_support::time;
use ringwal::format::{HEADER_SIZE, RECORD_HEAD_SIZE};
use ringwal::replication::ShardId;
use ringwal::{Error, Log, Replayed, Seq};
use serde_json::json;

use crate::commands::inspect::timeline::{Timeline, Totals};
use crate::output::exit::Failure;
use crate::output::json::exact;
use crate::output::stdio::print;

/// The length of the longest bar.
const BAR_COLUMNS: f64 = 30.0;
const NANOS_PER_SECOND: f64 = 1e9;

pub(super) fn show(dir: &Path, shard: ShardId, is_json: bool) -> Result<ExitCode, Failure> {
    let (mut workload, damage) = Log::builder(dir).shard(shard).summarize(Workload::add)?;
    workload.end_batch();
    match is_json {
        true => print(workload.to_json())?,
        false => print(&workload)?,
    }
    damage.map_or(Ok(ExitCode::SUCCESS), |damage| Err(Error::Corrupt(damage).into()))
}

/// A distribution of sizes. The histogram rounds each to three digits, so the maximum and the sum
/// are kept as well.
struct Sizes {
    histogram: Histogram<u64>,
    max: u64,
    sum: u64,
}

impl Default for Sizes {
    fn default() -> Sizes {
        // The valid range is 0 to 5.
        let histogram = Histogram::new(3).expect("a precision that the histogram has");
        Sizes { histogram, max: 0, sum: 0 }
    }
}

impl Sizes {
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

#[derive(Default)]
struct Workload {
    timeline: Timeline,
    record_bytes: Sizes,
    batch_bytes: Sizes,
    batch_records: Sizes,
    /// The batch of the last record, which is not counted yet.
    batch: Option<OpenBatch>,
}

struct OpenBatch {
    time_nanos: u64,
    totals: Totals,
    /// The segment and the offset at which its next record would be.
    next_at: (Seq, u64),
}

impl Workload {
    fn add(&mut self, record: Replayed<'_>) {
        let place = record.record_ref();
        let at = (place.segment(), place.offset());
        // The records of a batch are adjacent, and a header separates them from the next batch.
        if self.batch.as_ref().is_some_and(|batch| batch.next_at != at) {
            self.end_batch();
        }
        let batch = self.batch.get_or_insert(OpenBatch {
            time_nanos: record.time_nanos(),
            totals: Totals { records: 0, batches: 1, bytes: HEADER_SIZE as u64 },
            next_at: at,
        });
        let bytes = (RECORD_HEAD_SIZE + record.data().len()) as u64;
        batch.totals += Totals { records: 1, batches: 0, bytes };
        batch.next_at.1 += bytes;
        self.record_bytes.add(record.data().len() as u64);
    }

    fn end_batch(&mut self) {
        let Some(OpenBatch { time_nanos, totals, .. }) = self.batch.take() else { return };
        self.timeline.add(time_nanos, totals);
        self.batch_records.add(totals.records);
        self.batch_bytes.add(totals.bytes);
    }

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
        let parts = self.timeline.parts();
        let part = |(from, part): &(u64, Totals)| {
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
            "part_nanos": parts.nanos,
            "parts": parts.totals.iter().map(part).collect::<Vec<_>>(),
        });
        format!("{}\n", exact(value))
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
        let parts = self.timeline.parts();
        if parts.nanos == 1 {
            // All batches have the same timestamp, so there is no rate.
            return Ok(());
        }
        let seconds = parts.nanos as f64 / NANOS_PER_SECOND;
        let most = parts.totals.iter().map(|(_, part)| part.records).max().unwrap_or(0).max(1);
        writeln!(
            f,
            "\n{:<24} {:>12} {:>10} {:>14}",
            "from", "records/s", "MiB/s", "records/batch"
        )?;
        for (from, part) in parts.totals {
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
