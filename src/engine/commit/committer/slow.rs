//! Updates the metrics for completed batches, and records slow commits.

use crate::engine::commit::committer::Committer;
use crate::engine::commit::committer::in_flight::{BatchStats, Cost, InFlightOp};
use crate::engine::commit::policy::Taker;
use crate::engine::commit::shared_state::SharedState;
use crate::engine::metrics::slow::{SlowCommit, keep};
use crate::engine::metrics::trace::Event;
use crate::io::Strategy;
use crate::seq::Seq;

impl Committer {
    /// Counts a completed batch, and passes its latency to the strategy selector.
    pub(super) fn count(
        &mut self,
        shared: &SharedState,
        stats: &BatchStats,
        strategy: Option<Strategy>,
        cost: &Cost,
    ) {
        let Cost { took, synced_in, by } = *cost;
        let bytes = (stats.written_bytes - stats.padding_bytes) as usize;
        // The ring thread wrote a batch that a blocked thread could have led.
        let might_lead = by == Taker::Ring
            && stats.waiters > 0
            && self.config.inline
            && !shared.queue().policy.is_large(bytes);
        let mut metrics = shared.metrics();
        metrics.records += stats.records;
        metrics.record_bytes += stats.record_bytes;
        metrics.batches += 1;
        metrics.inline_batches += u64::from(by == Taker::Leader);
        metrics.linked_batches += u64::from(strategy == Some(Strategy::LinkedFsync));
        metrics.written_bytes += stats.written_bytes;
        metrics.padding_bytes += stats.padding_bytes;
        metrics.zero_bytes += stats.zero_bytes;
        metrics.synced_batches += u64::from(strategy.is_some());
        metrics.batch_records.record(stats.records);
        metrics.queue_micros.record_micros(stats.queued);
        metrics.commit_micros.record_micros(took);
        if let Some(synced_in) = synced_in {
            metrics.write_micros.record_micros(took.saturating_sub(synced_in));
            metrics.sync_micros.record_micros(synced_in);
        }
        let changes =
            |it| might_lead && self.selector.missed_leader() || self.selector.took(it, took);
        if by == Taker::Ring && strategy.is_some_and(changes) {
            let to = self.selector.current();
            metrics.strategy = Some(to);
            self.notifications.trace(|| Event::StrategyChanged { to });
        }
        if !self.typical_latency.is_exceeded(stats.queued + took) {
            return;
        }
        let is_running =
            |of: fn(&InFlightOp) -> bool| self.ops.iter().any(|(_, pending)| of(pending));
        let (begun, prepared) = self.files_made;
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
            beside_rotation: begun > stats.files_before.0 || is_running(names),
            beside_spare: prepared > stats.files_before.1
                || is_running(|pending| matches!(pending, InFlightOp::Prepare { .. })),
            is_trial: strategy.is_some_and(|strategy| strategy != self.selector.current()),
        };
        metrics.slow_batches += 1;
        keep(&mut metrics.slow_commits, slow);
        drop(metrics);
        self.notifications.trace(|| Event::Slow(slow));
    }
}

#[cfg(test)]
#[cfg(not(any(ringwal_loom, ringwal_shuttle)))]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;
    use crate::Log;
    use crate::engine::commit::committer::strategy::StrategySelector;
    use crate::engine::commit::policy::{Completed, LARGE_BYTES_MIN};

    #[test]
    fn a_log_leaves_a_linked_sync_only_for_a_thread_that_could_have_led() {
        let dir = tempfile::tempdir().unwrap();
        // `hold_max` bounds the size of a large batch, however slow this disk is.
        let log = Log::builder(dir.path()).hold_max(Duration::ZERO).open().unwrap();
        log.shared().committer().selector = StrategySelector::new(Strategy::LinkedFsync, false);
        let strategy = || log.shared().committer().selector.current();
        log.submit("a ticket").unwrap().wait().unwrap();
        log.append(vec![7; LARGE_BYTES_MIN]).unwrap();
        assert_eq!(strategy(), Strategy::LinkedFsync);
        log.append("a thread waits").unwrap();
        assert_eq!(strategy(), Strategy::WriteThenSync);
        assert_eq!(log.metrics().strategy, Some(Strategy::WriteThenSync));
    }

    #[test]
    fn after_slow_flushes_a_longer_batch_is_one_that_a_thread_could_have_led() {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::open(dir.path()).unwrap();
        log.shared().committer().selector = StrategySelector::new(Strategy::LinkedFsync, false);
        let took = Duration::from_millis(10);
        let slow = Completed { appends: 1, took, waiting: 0, backlog: 0, may_delay: true };
        log.shared().queue().policy.completed(slow, Instant::now());
        log.append(vec![7; 2 * LARGE_BYTES_MIN]).unwrap();
        assert_eq!(log.shared().committer().selector.current(), Strategy::WriteThenSync);
    }
}
