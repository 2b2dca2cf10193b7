//! Finds the slowest write of a probe.
//!
//! A disk stalls at any time, so a stall in one row says as much about every other row. Only a row
//! with one write in flight shows its length: the others also include the wait for earlier writes.

use crate::lab::probe::findings::{Findings, Job, Times};
use crate::lab::report::quantity::{Count, Micros};

/// A slower write is a stall. This is also the limit for the slowest write of a good Raft log.
pub(super) const STALL_MILLIS: f64 = 100.0;
/// With several writes in flight, queueing can explain a latency of this many times the median.
const QUEUEING_MAX: f64 = 10.0;

/// A row of either table.
pub(super) struct Row {
    pub(super) name: String,
    pub(super) times: Times,
    in_flight: usize,
}

/// All rows, by descending maximum.
fn slowest_first(findings: &Findings) -> Vec<Row> {
    let mut rows = Vec::new();
    for row in &findings.writes {
        let Job { files, method, size, depth } = row.job;
        let name =
            format!("{} of {} bytes to a {} file", method.name(), Count(size as f64), files.name());
        rows.push(Row { name, times: row.times, in_flight: depth });
    }
    for row in &findings.logs {
        let name = format!("the log with {}", row.describe_appenders());
        rows.push(Row { name, times: row.times, in_flight: row.appenders });
    }
    rows.sort_by(|a, b| b.times.max.total_cmp(&a.times.max));
    rows
}

/// Of the rows with one write in flight, the one with the slowest write.
pub(super) fn slowest_alone(findings: &Findings) -> Option<Row> {
    slowest_first(findings).into_iter().find(|it| it.in_flight == 1)
}

/// Names the longest stall with one write in flight, and a longer one with several.
pub(super) fn warnings(findings: &Findings) -> Vec<String> {
    let rows = slowest_first(findings);
    let stalls = || rows.iter().filter(|it| it.times.max > STALL_MILLIS * 1e3);
    let mut warnings = Vec::new();
    if let Some(Row { name, times, .. }) = stalls().find(|it| it.in_flight == 1) {
        warnings.push(format!(
            "A write stalled for {} ({name}), against a median of {}. The grade for Raft counts \
             this stall. Look for other programs that use the disk, and probe again with a longer \
             --secs to see how often it happens.",
            Micros(times.max),
            Micros(times.p50)
        ));
    }
    let mut longer = stalls().take_while(|it| it.in_flight > 1);
    if let Some(row) = longer.find(|it| it.times.max > QUEUEING_MAX * it.times.p50) {
        warnings.push(format!(
            "With {} writes in flight, one stalled for {} ({}), against a median of {}. That \
             includes queueing, so the grade for Raft does not count it.",
            Count(row.in_flight as f64),
            Micros(row.times.max),
            row.name,
            Micros(row.times.p50)
        ));
    }
    warnings
}
