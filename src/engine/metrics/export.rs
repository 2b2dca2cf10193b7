//! The exported metrics: their names, units and descriptions.
//!
//! The names follow the Prometheus conventions: base units (seconds, bytes), and `_total` for
//! counters. Each metric has the labels `log` (the directory) and `shard`.
//!
//! With the `metrics` feature, a log reports to the recorder that is installed when the log is
//! opened. It reports after each round of the committer, once the waiters are woken, and when it
//! fails or closes.

#[cfg(feature = "metrics")]
use std::path::Path;

use crate::engine::metrics::{Histogram, Metrics};
#[cfg(feature = "metrics")]
use crate::shard::ShardId;

/// The values that the metrics are computed from.
pub(crate) struct Reading<'m> {
    pub(crate) metrics: &'m Metrics,
    pub(crate) appended: u64,
    pub(crate) written: u64,
    pub(crate) durable: u64,
    pub(crate) queued_bytes: u64,
    pub(crate) in_flight: u64,
    pub(crate) spares: u64,
    pub(crate) failed: bool,
    pub(crate) is_cached: bool,
}

/// The definition of one metric.
pub(crate) struct Named<T> {
    pub(crate) name: &'static str,
    pub(crate) meaning: &'static str,
    pub(crate) read: fn(&Reading<'_>) -> T,
}

const fn named<T>(
    name: &'static str,
    meaning: &'static str,
    read: fn(&Reading<'_>) -> T,
) -> Named<T> {
    Named { name, meaning, read }
}

pub(crate) const COUNTERS: [Named<u64>; 21] = [
    named("ringwal_records_total", "Records in completed batches.", |r| r.metrics.records),
    named("ringwal_record_bytes_total", "Bytes of records in completed batches.", |r| {
        r.metrics.record_bytes
    }),
    named("ringwal_batches_total", "Completed batches.", |r| r.metrics.batches),
    named("ringwal_inline_batches_total", "Batches written by an appending thread.", |r| {
        r.metrics.inline_batches
    }),
    named("ringwal_linked_batches_total", "Batches committed by a linked write and sync.", |r| {
        r.metrics.linked_batches
    }),
    named("ringwal_synced_batches_total", "Batches with a synced append.", |r| {
        r.metrics.synced_batches
    }),
    named("ringwal_separate_syncs_total", "Syncs issued separately from a write.", |r| {
        r.metrics.separate_syncs
    }),
    named("ringwal_written_bytes_total", "Bytes written for batches, with padding.", |r| {
        r.metrics.written_bytes
    }),
    named("ringwal_padding_bytes_total", "Bytes of padding written for batches.", |r| {
        r.metrics.padding_bytes
    }),
    named("ringwal_zero_bytes_total", "Zeros written to initialize preallocated blocks.", |r| {
        r.metrics.zero_bytes
    }),
    named("ringwal_rotations_total", "Segments started.", |r| r.metrics.rotations),
    named("ringwal_spares_prepared_total", "Spare segments prepared.", |r| {
        r.metrics.spares_prepared
    }),
    named("ringwal_spares_recycled_total", "Spares that reused a freed segment.", |r| {
        r.metrics.spares_recycled
    }),
    named("ringwal_spares_reserved_total", "Spares preallocated without zero-filling.", |r| {
        r.metrics.spares_reserved
    }),
    named(
        "ringwal_spares_refused_total",
        "Spares that failed for lack of disk space or descriptors.",
        |r| r.metrics.spares_refused,
    ),
    named(
        "ringwal_appends_refused_total",
        "Appends refused at the byte limit or on a full disk.",
        |r| r.metrics.appends_refused,
    ),
    named("ringwal_notes_total", "Watermark writes on a timer or for a waiter.", |r| {
        r.metrics.notes
    }),
    named(
        "ringwal_notes_refused_total",
        "Watermark writes that failed for lack of disk space.",
        |r| r.metrics.notes_refused,
    ),
    named(
        "ringwal_turns_missed_total",
        "Waiters skipped because their future was not polled.",
        |r| r.metrics.turns_missed,
    ),
    named("ringwal_slow_commits_total", "Commits ten times slower than the recent average.", |r| {
        r.metrics.slow_batches
    }),
    named("ringwal_failures_total", "Failures that poisoned the log.", |r| u64::from(r.failed)),
];

pub(crate) const GAUGES: [Named<u64>; 8] = [
    named("ringwal_appended_seq", "The last assigned sequence number.", |r| r.appended),
    named("ringwal_written_seq", "The last record that survives a process crash.", |r| r.written),
    named("ringwal_durable_seq", "The last record that survives a power loss.", |r| r.durable),
    named("ringwal_poisoned", "1 from a failure until the log is reopened, else 0.", |r| {
        u64::from(r.failed)
    }),
    named("ringwal_in_flight_batches", "Batches in flight.", |r| r.in_flight),
    named("ringwal_queued_bytes", "Bytes of batch buffers in use.", |r| r.queued_bytes),
    named("ringwal_direct_io", "1 while writes bypass the page cache, else 0.", |r| {
        u64::from(!r.is_cached)
    }),
    named("ringwal_spares", "Spare segments that are ready.", |r| r.spares),
];

/// These gauges also have the label `consumer`. The upkeep thread sets them.
#[cfg(any(test, feature = "metrics"))]
pub(crate) const CONSUMER_GAUGES: [(&str, &str); 4] = [
    ("ringwal_consumer_lag_records", "Records after the consumer's committed position."),
    ("ringwal_consumer_lag_bytes", "Bytes of the log after the consumer's committed position."),
    ("ringwal_consumer_limit_used_ratio", "Share of its limit or the disk that the consumer uses."),
    ("ringwal_consumer_lost", "1 if the consumer or follower cannot resume, else 0."),
];

/// Each factor converts the recorded unit to the exported one.
pub(crate) const HISTOGRAMS: [(Named<(u64, u64)>, f64); 6] = [
    (
        named("ringwal_batch_records", "Records per batch.", |r| totals(&r.metrics.batch_records)),
        1.0,
    ),
    (
        named(
            "ringwal_queue_seconds",
            "Time from the first record of a batch to its submission.",
            |r| totals(&r.metrics.queue_micros),
        ),
        1e-6,
    ),
    (
        named(
            "ringwal_commit_seconds",
            "Time from the submission of a batch to its completion.",
            |r| totals(&r.metrics.commit_micros),
        ),
        1e-6,
    ),
    (
        named(
            "ringwal_write_seconds",
            "Write latency of batches with a separate sync call.",
            |r| totals(&r.metrics.write_micros),
        ),
        1e-6,
    ),
    (
        named(
            "ringwal_sync_seconds",
            "Sync latency of dense segments, and of batches with a separate sync call.",
            |r| totals(&r.metrics.sync_micros),
        ),
        1e-6,
    ),
    (
        named(
            "ringwal_wake_seconds",
            "Time from a completion until all its waiters are woken.",
            |r| totals(&r.metrics.wake_micros),
        ),
        1e-6,
    ),
];

/// The watchdog thread sets this gauge, so it changes while the committer hangs.
pub(crate) const STALL_GAUGE: (&str, &str) =
    ("ringwal_stalled_seconds", "Age of a stalled disk operation or callback, else 0.");

/// Registers [`STALL_GAUGE`] for one log.
#[cfg(feature = "metrics")]
pub(crate) fn stall_gauge(dir: &Path, shard: ShardId) -> ::metrics::Gauge {
    let (name, meaning) = STALL_GAUGE;
    ::metrics::describe_gauge!(name, ::metrics::Unit::Seconds, meaning);
    ::metrics::gauge!(name, &labels(dir, shard))
}

#[cfg(feature = "metrics")]
pub(super) fn labels(dir: &Path, shard: ShardId) -> [(&'static str, String); 2] {
    [("log", dir.display().to_string()), ("shard", shard.get().to_string())]
}

fn totals(histogram: &Histogram) -> (u64, u64) {
    (histogram.count(), histogram.sum())
}

#[cfg(feature = "metrics")]
pub(crate) use facade::Exporter;

#[cfg(feature = "metrics")]
mod facade {
    use std::path::Path;
    use std::sync::atomic::{AtomicBool, Ordering};

    use ::metrics::{Unit, counter, describe_counter, describe_gauge, describe_histogram};
    use ::metrics::{gauge, histogram};

    use super::{COUNTERS, GAUGES, HISTOGRAMS, Numbers};
    use crate::shard::ShardId;
    use crate::sync::plain::Mutex;

    /// Reports the metrics of one log.
    pub(crate) struct Exporter {
        counters: [::metrics::Counter; COUNTERS.len()],
        gauges: [::metrics::Gauge; GAUGES.len()],
        histograms: [::metrics::Histogram; HISTOGRAMS.len()],
        /// The values reported so far. Only increments are reported, because an earlier open of the
        /// same directory may have used the same series.
        reported: Mutex<Reported>,
        /// The values have changed since the last report.
        is_stale: AtomicBool,
    }

    #[derive(Default)]
    struct Reported {
        counters: [u64; COUNTERS.len()],
        /// Counts and sums.
        histograms: [(u64, u64); HISTOGRAMS.len()],
    }

    impl Exporter {
        pub(crate) fn new(dir: &Path, shard: ShardId) -> Exporter {
            for it in &COUNTERS {
                describe_counter!(it.name, it.meaning);
            }
            for it in &GAUGES {
                describe_gauge!(it.name, it.meaning);
            }
            for (it, factor) in &HISTOGRAMS {
                let unit = if *factor == 1.0 { Unit::Count } else { Unit::Seconds };
                describe_histogram!(it.name, unit, it.meaning);
            }
            let labels = super::labels(dir, shard);
            Exporter {
                reported: Mutex::default(),
                is_stale: AtomicBool::new(false),
                counters: COUNTERS.each_ref().map(|it| counter!(it.name, &labels)),
                gauges: GAUGES.each_ref().map(|it| gauge!(it.name, &labels)),
                histograms: HISTOGRAMS.each_ref().map(|(it, _)| histogram!(it.name, &labels)),
            }
        }

        /// Reports what `read` returns, without blocking: if another thread is reporting, that
        /// thread reports once more. The repeats are limited, so that other threads cannot keep an
        /// appender here. Returns whether newer values remain unreported.
        pub(crate) fn report(&self, read: impl Fn() -> Numbers) -> bool {
            const TIMES_MAX: u32 = 2;
            self.is_stale.store(true, Ordering::SeqCst);
            for _ in 0..TIMES_MAX {
                let Some(mut reported) = self.reported.try_lock() else { return false };
                if self.is_stale.swap(false, Ordering::SeqCst) {
                    self.report_now(&read(), &mut reported);
                }
                drop(reported);
                // Check after unlocking: a thread whose `try_lock` failed relies on this.
                if !self.is_stale.load(Ordering::SeqCst) {
                    return false;
                }
            }
            true
        }

        fn report_now(&self, now: &Numbers, reported: &mut Reported) {
            let before = std::mem::replace(&mut reported.counters, now.counters);
            for (counter, (value, before)) in
                self.counters.iter().zip(now.counters.iter().zip(before))
            {
                counter.increment(value.saturating_sub(before));
            }
            for (gauge, &value) in self.gauges.iter().zip(&now.gauges) {
                gauge.set(value as f64);
            }
            for (index, (histogram, (_, factor))) in
                self.histograms.iter().zip(&HISTOGRAMS).enumerate()
            {
                let (count, sum) = now.histograms[index];
                let before = std::mem::replace(&mut reported.histograms[index], (count, sum));
                let new = count.saturating_sub(before.0);
                if new > 0 {
                    // Usually there is one new sample. For several, the count and sum stay exact.
                    let mean = sum.saturating_sub(before.1) as f64 / new as f64 * factor;
                    histogram.record_many(mean, usize::try_from(new).unwrap_or(usize::MAX));
                }
            }
        }
    }
}

/// A copy of all values, so that they are reported outside the locks.
#[cfg(feature = "metrics")]
pub(crate) struct Numbers {
    counters: [u64; COUNTERS.len()],
    gauges: [u64; GAUGES.len()],
    histograms: [(u64, u64); HISTOGRAMS.len()],
}

#[cfg(feature = "metrics")]
impl Numbers {
    pub(crate) fn of(reading: &Reading<'_>) -> Numbers {
        Numbers {
            counters: COUNTERS.each_ref().map(|it| (it.read)(reading)),
            gauges: GAUGES.each_ref().map(|it| (it.read)(reading)),
            histograms: HISTOGRAMS.each_ref().map(|(it, _)| (it.read)(reading)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::metrics::failure_gauge::{COMPACTION_GAUGE, SNAPSHOT_GAUGE};

    #[test]
    fn the_manual_lists_every_name_with_its_meaning() {
        let chapter = include_str!("../../../docs/monitoring.md");
        let listed: Vec<_> = chapter.lines().filter(|line| line.contains("| `ringwal_")).collect();
        let counters = COUNTERS.iter().map(|it| (it.name, it.meaning));
        let gauges = GAUGES.iter().map(|it| (it.name, it.meaning));
        let histograms = HISTOGRAMS.iter().map(|(it, _)| (it.name, it.meaning));
        let all = counters.chain(gauges).chain(CONSUMER_GAUGES).chain(histograms);
        let expected: Vec<_> = all
            .chain([STALL_GAUGE, SNAPSHOT_GAUGE, COMPACTION_GAUGE])
            .map(|(name, meaning)| format!("| `{name}` | {meaning} |"))
            .collect();
        assert_eq!(listed, expected);
        assert!(COUNTERS.iter().all(|it| it.name.ends_with("_total")));
    }
}
