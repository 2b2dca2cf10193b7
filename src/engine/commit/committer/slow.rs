//! Updates the metrics for completed batches and syncs, and records slow commits.

use std::time::Duration;

use crate::engine::commit::committer::Committer;
use crate::engine::commit::committer::in_flight::{
    BatchStats, Cost, FileCounts, InFlightOp, SyncStats,
};
use crate::engine::commit::owner::Taker;
use crate::engine::commit::shared_state::SharedState;
use crate::engine::metrics::slow::{SlowCommit, keep};
use crate::engine::metrics::trace::Event;
use crate::io::Strategy;
use crate::seq::Seq;
use crate::sync::now;

impl Committer {
    /// Counts a completed batch, and records it if it was slow.
    pub(super) fn count(
        &mut self,
        shared: &SharedState,
        stats: &BatchStats,
        strategy: Option<Strategy>,
        cost: &Cost,
    ) {
        let Cost { took, synced_in, by } = *cost;
        if strategy.is_some() {
            shared.note_flush(took);
        }
        let mut metrics = shared.metrics();
        metrics.records += stats.records;
        metrics.record_bytes += stats.record_bytes;
        metrics.batches += 1;
        metrics.inline_batches += u64::from(by == Taker::Leader);
        metrics.linked_batches += u64::from(strategy == Some(Strategy::LinkedFsync));
        metrics.written_bytes += stats.written_bytes;
        metrics.padding_bytes += stats.padding_bytes;
        metrics.zero_bytes += stats.zero_bytes;
        metrics.synced_batches += u64::from(stats.is_synced);
        metrics.batch_records.record(stats.records);
        metrics.queue_micros.record_micros(stats.queued);
        metrics.commit_micros.record_micros(took);
        if let Some(synced_in) = synced_in {
            metrics.write_micros.record_micros(took.saturating_sub(synced_in));
            metrics.sync_micros.record_micros(synced_in);
        }
        drop(metrics);
        self.bytes_to_sync += stats.written_bytes;
        if !self.typical_latency.is_exceeded(stats.queued + took) {
            return;
        }
        let slow = SlowCommit {
            time_nanos: stats.time_nanos,
            first_seq: Seq::new(stats.first_seq),
            last_seq: Seq::new(stats.first_seq + stats.records - 1),
            written_bytes: stats.written_bytes,
            queued: stats.queued,
            committed: took,
            synced_in,
            strategy,
            beside_rotation: self.has_rotated_since(stats.files_before),
            beside_spare: self.has_prepared_since(stats.files_before),
            is_trial: false,
        };
        self.record_slow(shared, slow);
    }

    /// Measures a separate sync that is about to be submitted.
    pub(super) fn sync_stats(&mut self) -> SyncStats {
        let first_seq = self.pipeline.durable_seq() + 1;
        SyncStats {
            first_seq,
            // No record counts as written before its segment is installed (P2).
            last_seq: self.pipeline.written_seq().max(first_seq),
            written_bytes: std::mem::take(&mut self.bytes_to_sync),
            files_before: self.files_made,
            submitted: now(),
        }
    }

    /// Counts a completed separate sync. No batch of a dense log has a sync, so there it is timed
    /// as a commit of its own; otherwise a slow disk would show nowhere.
    pub(super) fn count_sync(&mut self, shared: &SharedState, stats: &SyncStats) {
        let mut metrics = shared.metrics();
        metrics.separate_syncs += 1;
        if !self.config.is_dense {
            return;
        }
        let took = now().saturating_duration_since(stats.submitted);
        metrics.sync_micros.record_micros(took);
        drop(metrics);
        if !self.typical_sync.is_exceeded(took) {
            return;
        }
        let slow = SlowCommit {
            time_nanos: self.clock.clock.nanos_at(stats.submitted),
            first_seq: Seq::new(stats.first_seq),
            last_seq: Seq::new(stats.last_seq),
            written_bytes: stats.written_bytes,
            queued: Duration::ZERO,
            committed: took,
            synced_in: Some(took),
            strategy: Some(Strategy::WriteThenSync),
            beside_rotation: self.has_rotated_since(stats.files_before),
            beside_spare: self.has_prepared_since(stats.files_before),
            is_trial: false,
        };
        self.record_slow(shared, slow);
    }

    /// Whether a segment has been installed since then, or is being installed or sealed.
    fn has_rotated_since(&self, before: FileCounts) -> bool {
        use InFlightOp::{Install, Seal};
        self.files_made.installed > before.installed
            || self.ops.iter().any(|(_, op)| matches!(op, Install { .. } | Seal { .. }))
    }

    /// Whether a spare has been prepared since then, or is being prepared.
    fn has_prepared_since(&self, before: FileCounts) -> bool {
        self.files_made.prepared > before.prepared
            || self.ops.iter().any(|(_, op)| matches!(op, InFlightOp::Prepare(_)))
    }

    fn record_slow(&mut self, shared: &SharedState, slow: SlowCommit) {
        let mut metrics = shared.metrics();
        metrics.slow_batches += 1;
        keep(&mut metrics.slow_commits, slow);
        drop(metrics);
        self.notifications.trace(|| Event::Slow(slow));
    }
}
