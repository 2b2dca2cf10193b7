//! `stat --watch`: prints the throughput periodically.

use std::time::{Duration, Instant};

use crossbeam_channel::RecvTimeoutError;
use ringwal::{Histogram, LogStats};
use serde_json::{Value, json};

use crate::output::exit::Failure;
use crate::output::json::exact;
use crate::output::stdio::print_to_reader;
use crate::util::signal::{Stop, stop_on_signals};

/// The columns of [`line`].
pub(super) const HEADINGS: &str = "
   records/s     batches/s  records/batch        MiB/s    last record  segments
";

/// Refreshes the statistics and prints a line at each interval, until standard output is closed or
/// a signal arrives.
pub(super) fn each(
    stats: &mut LogStats,
    every: Duration,
    line: impl Fn(&LogStats, &Since) -> String,
) -> Result<(), Failure> {
    let stop = Stop::new();
    stop_on_signals(&stop).map_err(|error| Failure::Setup("signal handlers", error))?;
    let mut since = Since::of(stats);
    while stop.receiver().recv_timeout(every) == Err(RecvTimeoutError::Timeout) {
        stats.refresh()?;
        let line = line(stats, &since);
        since = Since::of(stats);
        if !print_to_reader(line)? {
            break;
        }
    }
    Ok(())
}

/// The counters at the time of the previous line.
#[derive(Debug)]
pub(super) struct Since {
    at: Instant,
    records: u64,
    batches: u64,
    bytes: u64,
}

impl Since {
    fn of(stats: &LogStats) -> Since {
        let batches = &stats.batch_records;
        let (records, count) = (batches.sum(), batches.count());
        Since { at: Instant::now(), records, batches: count, bytes: stats.batch_bytes.sum() }
    }
}

pub(super) fn line(stats: &LogStats, since: &Since) -> String {
    let now = Since::of(stats);
    let seconds = now.at.duration_since(since.at).as_secs_f64();
    // A suffix truncation resets the counters.
    let grown = |now: u64, then: u64| now.saturating_sub(then) as f64;
    let (records, batches) = (grown(now.records, since.records), grown(now.batches, since.batches));
    let mib = grown(now.bytes, since.bytes) / f64::from(1 << 20);
    format!(
        "{:>12.0} {:>13.0} {:>14.1} {:>12.2} {:>14} {:>9}\n",
        records / seconds,
        batches / seconds,
        if batches > 0.0 { records / batches } else { 0.0 },
        mib / seconds,
        stats.last_seq,
        stats.segments.len()
    )
}

/// `report` as a line, with the batches since the watch began.
pub(super) fn json_line(stats: &LogStats, mut report: Value) -> String {
    report["batch_records"] = histogram(&stats.batch_records);
    report["batch_bytes"] = histogram(&stats.batch_bytes);
    format!("{}\n", exact(report))
}

fn histogram(histogram: &Histogram) -> Value {
    json!({
        "count": histogram.count(),
        "mean": histogram.mean(),
        "p50": histogram.quantile(0.5),
        "p99": histogram.quantile(0.99),
        "max": histogram.max(),
    })
}
