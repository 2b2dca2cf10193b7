//! `stat --watch`: prints the throughput periodically.
//!
//! A writer can fill a segment and free it between two lines. So the records are counted by their
//! sequence numbers, and the batches that were not seen are taken to resemble those that were.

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

/// For each second of its interval, a refresh reads through about this many bytes at most.
const WALK_BYTES_MAX: u64 = 64 << 20;

/// The batches whose headers were read.
#[derive(Clone, Copy, Debug, Default)]
struct Seen {
    batches: u64,
    records: u64,
    bytes: u64,
}

impl Seen {
    fn of(stats: &LogStats) -> Seen {
        Seen {
            batches: stats.batch_records.count(),
            records: stats.batch_records.sum(),
            bytes: stats.batch_bytes.sum(),
        }
    }

    fn since(self, before: Seen) -> Seen {
        Seen {
            batches: self.batches - before.batches,
            records: self.records - before.records,
            bytes: self.bytes - before.bytes,
        }
    }
}

/// What was appended in one interval, or in all of them.
#[derive(Debug, Default)]
struct Appended {
    records: u64,
    /// The batches that stand for those records.
    sample: Seen,
    /// Whether the sample is other than the batches of those records.
    is_estimate: bool,
}

impl Appended {
    /// Scales a figure of the sample up to all the records; `None` if there is no sample.
    fn scaled(&self, figure: u64) -> Option<f64> {
        match (self.records, self.sample.records) {
            (0, _) => Some(0.0),
            (_, 0) => None,
            (all, sampled) => Some(figure as f64 * (all as f64 / sampled as f64)),
        }
    }
}

/// The figures of a watch after a refresh.
#[derive(Debug, Default)]
pub(super) struct Figures {
    /// Since the previous line.
    latest: Appended,
    seconds: f64,
    /// Whether the log was cut in that time. Records that came and went are then not counted.
    was_cut: bool,
    total: Appended,
    /// The last record that has been counted.
    last_seq: u64,
}

impl Figures {
    /// Adds an interval, after which the log ends at `last_seq`. `seen` has all batches since the
    /// start, and `last_kept` is the last record that a cut in this interval has kept.
    fn add(&mut self, last_seq: u64, last_kept: Option<u64>, seen: Seen) {
        let counted = self.last_seq.min(last_kept.unwrap_or(u64::MAX));
        let new = seen.since(self.total.sample);
        let records = last_seq.saturating_sub(counted).max(new.records);
        // A scan that a truncation overtakes can end at an earlier record than the one before it.
        self.last_seq = last_seq.max(counted);
        self.was_cut = last_kept.is_some();
        let is_estimate = self.was_cut || records > new.records;
        let sample = if new.batches > 0 { new } else { self.latest.sample };
        self.latest = Appended { records, sample, is_estimate };
        self.total = Appended {
            records: self.total.records.saturating_add(records),
            sample: seen,
            is_estimate: self.total.is_estimate || is_estimate,
        };
    }
}

/// Refreshes the statistics and prints a line at each interval, until standard output is closed or
/// a signal arrives.
pub(super) fn each(
    stats: &mut LogStats,
    every: Duration,
    line: impl Fn(&LogStats, &Figures) -> String,
) -> Result<(), Failure> {
    let stop = Stop::new();
    stop_on_signals(&stop).map_err(|error| Failure::Setup("signal handlers", error))?;
    let mut figures = Figures { last_seq: stats.last_seq.get(), ..Figures::default() };
    let mut since = Instant::now();
    while stop.receiver().recv_timeout(every) == Err(RecvTimeoutError::Timeout) {
        let last_kept = stats.refresh_outline(WALK_BYTES_MAX * every.as_secs().max(1))?;
        let now = Instant::now();
        figures.add(stats.last_seq.get(), last_kept.map(|seq| seq.get()), Seen::of(stats));
        figures.seconds = now.duration_since(since).as_secs_f64();
        since = now;
        if !print_to_reader(line(stats, &figures))? {
            break;
        }
    }
    Ok(())
}

pub(super) fn line(stats: &LogStats, figures: &Figures) -> String {
    format!("{} {:>14} {:>9}\n", rates(figures), stats.last_seq, stats.segments.len())
}

/// The first four columns.
fn rates(Figures { latest, seconds, was_cut, .. }: &Figures) -> String {
    let cell = |figure: Option<f64>, digits: usize, is_estimate: bool| match figure {
        Some(figure) => format!("{}{figure:.digits$}", if is_estimate { "~" } else { "" }),
        None => "-".to_owned(),
    };
    let records = latest.records as f64;
    let batches = latest.scaled(latest.sample.batches);
    let batch_records = batches.map(|batches| if batches > 0.0 { records / batches } else { 0.0 });
    let mib = latest.scaled(latest.sample.bytes).map(|bytes| bytes / f64::from(1 << 20));
    format!(
        "{:>12} {:>13} {:>14} {:>12}",
        cell(Some(records / seconds), 0, *was_cut),
        cell(batches.map(|batches| batches / seconds), 0, latest.is_estimate),
        cell(batch_records, 1, latest.is_estimate),
        cell(mib.map(|mib| mib / seconds), 2, latest.is_estimate),
    )
}

/// `report` as a line, with the batches since the watch began.
pub(super) fn json_line(stats: &LogStats, figures: &Figures, mut report: Value) -> String {
    let total = &figures.total;
    let count = total.scaled(total.sample.batches).unwrap_or(0.0).round() as u64;
    report["batch_records"] = histogram(&stats.batch_records, count);
    report["batch_bytes"] = histogram(&stats.batch_bytes, count);
    report["batches_estimated"] = json!(total.is_estimate);
    format!("{}\n", exact(report))
}

fn histogram(histogram: &Histogram, count: u64) -> Value {
    json!({
        "count": count,
        "mean": histogram.mean(),
        "p50": histogram.quantile(0.5),
        "p99": histogram.quantile(0.99),
        "max": histogram.max(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_records_come_from_their_numbers_and_the_rest_from_the_latest_batches() {
        let mut figures = Figures { last_seq: 100, seconds: 2.0, ..Figures::default() };
        let mut cells = |last_seq, last_kept, batches: u64, records| {
            figures.add(last_seq, last_kept, Seen { batches, records, bytes: records << 20 });
            Vec::from_iter(rates(&figures).split_whitespace()).join(" ")
        };
        assert_eq!(cells(200, None, 0, 0), "50 - - -");
        assert_eq!(cells(240, None, 4, 40), "20 2 10.0 20.00");
        assert_eq!(cells(1240, None, 6, 140), "500 ~10 ~50.0 ~500.00");
        assert_eq!(cells(1000, None, 6, 140), "0 0 0.0 0.00");
        assert_eq!(cells(1440, None, 6, 140), "100 ~2 ~50.0 ~100.00");
        assert_eq!(cells(700, Some(600), 6, 140), "~50 ~1 ~50.0 ~50.00");
    }
}
