//! Updates the metrics for completed batches, and records slow commits.

use crate::engine::commit::committer::Committer;
use crate::engine::commit::committer::in_flight::{BatchStats, Cost, InFlightOp};
use crate::engine::commit::owner::Taker;
use crate::engine::commit::shared_state::SharedState;
use crate::engine::metrics::slow::{SlowCommit, keep};
use crate::engine::metrics::trace::Event;
use crate::io::Strategy;
use crate::seq::Seq;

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
        if !self.typical_latency.is_exceeded(stats.queued + took) {
            return;
        }
        let is_running =
            |of: fn(&InFlightOp) -> bool| self.ops.iter().any(|(_, pending)| of(pending));
        let before = stats.files_before;
        let after = self.files_made;
        let names = |pending: &InFlightOp| {
            matches!(pending, InFlightOp::Install { .. } | InFlightOp::Seal { .. })
        };
        let slow = SlowCommit {
            time_nanos: stats.time_nanos,
            first_seq: Seq::new(stats.first_seq),
            last_seq: Seq::new(stats.first_seq + stats.records - 1),
            written_bytes: stats.written_bytes,
            queued: stats.queued,
            committed: took,
            synced_in,
            strategy,
            beside_rotation: after.installed > before.installed || is_running(names),
            beside_spare: after.prepared > before.prepared
                || is_running(|pending| matches!(pending, InFlightOp::Prepare { .. })),
            is_trial: false,
        };
        metrics.slow_batches += 1;
        keep(&mut metrics.slow_commits, slow);
        drop(metrics);
        self.notifications.trace(|| Event::Slow(slow));
    }
}
