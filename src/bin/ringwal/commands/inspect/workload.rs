//! `inspect --stats`: record sizes, batch sizes, padding and throughput over time.

use std::fmt;
use std::path::Path;
use std::process::ExitCode;

use hdrhistogram::Histogram;
use indicatif::{BinaryBytes, HumanCount};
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
    segments: Vec<Segment>,
    /// The batch of the last record, which is not counted yet.
    batch: Option<OpenBatch>,
}

struct OpenBatch {
    time_nanos: u64,
    totals: Totals,
}

/// What the bytes of a segment are used for.
#[derive(Default)]
struct Segment {
    first_seq: Seq,
    records: u64,
    batches: u64,
    record_bytes: u64,
    /// Between its batches.
    padding_bytes: u64,
    /// The offset after its last record.
    end: u64,
}

impl Workload {
    fn add(&mut self, record: Replayed<'_>) {
        let place = record.record_ref();
        // The records of a batch are adjacent, and a header separates them from the next batch.
        match self.segments.last_mut().filter(|last| last.first_seq == place.segment()) {
            Some(last) if last.end == place.offset() => {}
            Some(last) => {
                last.padding_bytes += place.offset() - HEADER_SIZE as u64 - last.end;
                self.end_batch();
            }
            None => {
                self.end_batch();
                self.segments.push(Segment { first_seq: place.segment(), ..Segment::default() });
            }
        }
        let batch = self.batch.get_or_insert(OpenBatch {
            time_nanos: record.time_nanos(),
            totals: Totals { records: 0, batches: 1, bytes: HEADER_SIZE as u64 },
        });
        let bytes = (RECORD_HEAD_SIZE + record.data().len()) as u64;
        batch.totals += Totals { records: 1, batches: 0, bytes };
        self.record_bytes.add(record.data().len() as u64);
        let segment = self.segments.last_mut().expect("the record's segment was added");
        segment.batches += u64::from(batch.totals.records == 1);
        segment.records += 1;
        segment.record_bytes += record.data().len() as u64;
        segment.end = place.offset() + bytes;
    }

    fn end_batch(&mut self) {
        let Some(OpenBatch { time_nanos, totals }) = self.batch.take() else { return };
        self.timeline.add(time_nanos, totals);
        self.batch_records.add(totals.records);
        self.batch_bytes.add(totals.bytes);
    }

    fn padding_bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.padding_bytes).sum()
    }

    fn to_json(&self) -> String {
        let sizes = |sizes: &Sizes| {
            json!({
                "count": sizes.count(),
                "sum": sizes.sum,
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
        let segment = |segment: &Segment| {
            json!({
                "first_seq": segment.first_seq.get(),
                "records": segment.records,
                "batches": segment.batches,
                "record_bytes": segment.record_bytes,
                "padding_bytes": segment.padding_bytes,
            })
        };
        let value = json!({
            "record_bytes": sizes(&self.record_bytes),
            "batch_records": sizes(&self.batch_records),
            "batch_bytes": sizes(&self.batch_bytes),
            "padding_bytes": self.padding_bytes(),
            "segments": self.segments.iter().map(segment).collect::<Vec<_>>(),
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
        writeln!(
            f,
            "\nbytes: records {}, headers {}, padding {}",
            BinaryBytes(self.record_bytes.sum),
            BinaryBytes(self.batch_bytes.sum - self.record_bytes.sum),
            BinaryBytes(self.padding_bytes())
        )?;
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
