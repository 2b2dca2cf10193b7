//! Counters and histograms of the commit path.
//!
//! | file | job |
//! |---|---|
//! | `slow` | detects slow commits and records their context |
//! | `stall` | detects a write, a sync or a callback that hangs |
//! | `export` | metric names, and the `metrics` feature |
//! | `failure_gauge` | shows that snapshots or compactions keep failing |
//! | `trace` | events, and the `tracing` feature |

#[cfg(any(test, feature = "metrics"))]
#[cfg_attr(
    not(feature = "metrics"),
    allow(dead_code, reason = "a test compares the names with the manual")
)]
pub(crate) mod export;
pub(crate) mod failure_gauge;
pub(crate) mod slow;
pub(crate) mod stall;
pub(crate) mod trace;

use std::time::Duration;

use crate::io::Strategy;

pub use slow::SlowCommit;

/// A snapshot of a log's counters and histograms since it was opened.
///
/// # Finding the bottleneck
///
/// - At best, `batch_records.mean()` is the number of concurrent appenders. Queued batches can also
///   share a sync.
/// - `queue_micros` is the time spent waiting for the disk, before the write starts.
/// - `commit_micros` is the disk's latency; compare it with the raw write and sync in `ringwal
///   bench`. With dense segments, the sync is in `sync_micros` instead.
/// - If `wake_micros` is close to `commit_micros`, the CPUs are contended. Use fewer threads, or
///   tickets.
/// - If `queued_bytes` is close to `queue_bytes`, appends are under backpressure.
/// - If `padding_bytes` is most of `written_bytes`, few records share a batch, or in dense segments
///   a sync. This costs space, but rarely time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Metrics {
    /// The strategy of the ring thread's batches, as in [`Log::backend`](crate::Log::backend).
    pub strategy: Option<Strategy>,
    /// Whether writes bypass the page cache now, as in [`Log::backend`](crate::Log::backend).
    pub direct_io: bool,
    /// Records in completed batches.
    pub records: u64,
    /// The size of those records, without record headers.
    pub record_bytes: u64,
    /// Completed batches.
    pub batches: u64,
    /// Completed batches that an appending thread wrote itself, instead of the ring thread.
    pub inline_batches: u64,
    /// Completed batches that the ring thread submitted as a linked write and sync.
    pub linked_batches: u64,
    /// Writes of the durable watermark to the `state` file, on a timer ([`Builder::note_after`])
    /// or for a caller that waits for a copy.
    ///
    /// [`Builder::note_after`]: crate::Builder::note_after
    #[doc(alias = "watermark_writes")]
    pub notes: u64,
    /// Watermark writes that failed for lack of disk space. They are retried.
    pub notes_refused: u64,
    /// Bytes written for completed batches, including headers and padding.
    pub written_bytes: u64,
    /// The padding among the written bytes.
    pub padding_bytes: u64,
    /// Zeros written after batches to initialize preallocated blocks
    /// ([`Blocks::Reserved`](crate::Blocks)). They are not part of `written_bytes`.
    pub zero_bytes: u64,
    /// Batches with a synced append. In a `Written` log, their syncs are separate ones.
    pub synced_batches: u64,
    /// Syncs that were issued separately from a write, as for [`Log::flush`](crate::Log::flush).
    pub separate_syncs: u64,
    /// Segments that were started.
    pub rotations: u64,
    /// Spare segments that were prepared.
    pub spares_prepared: u64,
    /// Prepared spares that reused a freed segment's file.
    pub spares_recycled: u64,
    /// Prepared spares that were preallocated without being zero-filled.
    pub spares_reserved: u64,
    /// Spares that could not be prepared for lack of disk space or file descriptors.
    pub spares_refused: u64,
    /// Attempts to append or reserve that failed with [`LogFull`](crate::Error::LogFull) or
    /// [`NoSpace`](crate::Error::NoSpace). That includes those which a store, streams or a state
    /// machine repeat after they have freed space.
    pub appends_refused: u64,
    /// Stalled waiters that were skipped. Such a waiter was woken for free queue capacity, but did
    /// not retry while the log was idle. The usual cause is a future that is not being polled.
    #[doc(alias = "stalled_waiters")]
    pub turns_missed: u64,
    /// Records per batch.
    pub batch_records: Histogram,
    /// Queueing latency: from a batch's first record to its submission, in microseconds.
    pub queue_micros: Histogram,
    /// Commit latency: from a batch's submission to its completion, in microseconds. A batch may be
    /// submitted before the previous batch's wakers and callbacks run, so a high `wake_micros`
    /// raises this too. With dense segments, it covers only the write, because syncs are separate.
    pub commit_micros: Histogram,
    /// Write latency of batches with a separate sync call ([`Strategy::WriteThenSync`]), in
    /// microseconds.
    pub write_micros: Histogram,
    /// Sync latency of those batches, and of every sync of dense segments, in microseconds.
    pub sync_micros: Histogram,
    /// Wake-up latency: from a completion until all its waiters are woken, in microseconds.
    pub wake_micros: Histogram,
    /// Batches in flight at the time of the snapshot.
    pub in_flight: usize,
    /// The size of the buffers in use at the time of the snapshot; see
    /// [`Builder::queue_bytes`](crate::Builder::queue_bytes).
    pub queued_bytes: usize,
    /// Slow commits: those that took at least 1 ms and ten times the recent average.
    pub slow_batches: u64,
    /// The last 32 commits, oldest first, that took at least ten times as long as usual and at
    /// least 1 ms, with their queue time, their disk time and the log's concurrent activity. If the
    /// log was doing nothing else, look for another writer on the disk, or for garbage collection
    /// in the drive.
    ///
    /// A healthy disk has short ones every second. So the tracing event of a slow commit is a
    /// warning only if it took 100 ms or more, queue time included. The shorter ones have the level
    /// `debug`.
    ///
    /// On Linux, `bpftrace` shows which processes use the disk meanwhile. In its output, `WS` is a
    /// synchronous write and `FF` a flush.
    ///
    /// ```sh
    /// bpftrace -e 'tracepoint:block:block_rq_issue { @[comm, args->rwbs] = count() }'
    /// ```
    pub slow_commits: Vec<SlowCommit>,
}

/// A histogram with power-of-two buckets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Histogram {
    buckets: [u64; 65],
    count: u64,
    sum: u64,
    max: u64,
}

impl Default for Histogram {
    fn default() -> Histogram {
        Histogram { buckets: [0; 65], count: 0, sum: 0, max: 0 }
    }
}

impl Histogram {
    /// Adds a value.
    pub fn record(&mut self, value: u64) {
        self.buckets[(u64::BITS - value.leading_zeros()) as usize] += 1;
        self.count += 1;
        self.sum = self.sum.saturating_add(value);
        self.max = self.max.max(value);
    }

    pub(crate) fn record_micros(&mut self, time: Duration) {
        self.record(u64::try_from(time.as_micros()).unwrap_or(u64::MAX));
    }

    /// The number of values.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// The sum of all values; it saturates at `u64::MAX`.
    pub fn sum(&self) -> u64 {
        self.sum
    }

    /// The largest value, or 0 if the histogram is empty.
    pub fn max(&self) -> u64 {
        self.max
    }

    /// The mean, or 0 if the histogram is empty.
    pub fn mean(&self) -> f64 {
        if self.count == 0 { 0.0 } else { self.sum as f64 / self.count as f64 }
    }

    /// An upper bound on the value at `quantile` (0 to 1), accurate to a factor of two. Returns 0
    /// if the histogram is empty.
    pub fn quantile(&self, quantile: f64) -> u64 {
        let rank = (self.count as f64 * quantile.clamp(0.0, 1.0)).ceil() as u64;
        let mut seen = 0;
        for (bits, &count) in self.buckets.iter().enumerate() {
            seen += count;
            if seen >= rank.max(1) {
                let bound = (u128::from(1u8) << bits) - 1;
                return u64::try_from(bound).unwrap_or(u64::MAX).min(self.max);
            }
        }
        self.max
    }
}
