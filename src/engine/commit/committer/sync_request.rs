//! Requests the *separate* syncs, which are not part of a batch's write.
//!
//! | reason | when |
//! |---|---|
//! | a flush, or a wait for the durable watermark | at once |
//! | synced appends in a dense log | once no sync is pending, and their group is complete |
//! | unsynced records | [after a time, or a number of bytes](super::periodic_sync) |
//!
//! No batch of a dense log has a sync of its own. It would hold the file until the sync ends, and
//! the unsynced appends of other threads would wait 8 ms for what takes them 5 µs.

use std::time::Instant;

use crate::engine::commit::committer::Committer;
use crate::engine::commit::shared_state::SharedState;
use crate::sync::now;

impl Committer {
    /// Requests a sync of the records up to `seq`. The caller must not hold the queue's lock.
    pub(crate) fn want_durable(&mut self, shared: &SharedState, mut seq: u64) {
        if self.config.is_dense && !self.pipeline.is_wanted(seq) {
            seq = self.end_block(shared);
            self.sync_delay.started(now());
        }
        self.pipeline.want_durable(seq);
    }

    /// Requests the syncs that are due at time `at`. Returns whether a timer has begun, which the
    /// ring thread must learn of.
    pub(super) fn request_due_syncs(&mut self, shared: &SharedState, at: Instant) -> bool {
        self.sync_if_due(shared, at);
        // Each request ends a block. One for each append would take 4 KiB each, and gain nothing:
        // the next sync cannot start before this one ends (P7).
        if !self.config.is_dense || self.pipeline.has_sync_request() {
            return false;
        }
        let begins_delay = self.sync_delay.completed(at);
        if self.sync_delay.is_due(at) || self.has_many_unsynced_bytes() {
            self.want_durable(shared, u64::MAX);
            return false;
        }
        begins_delay
    }

    /// Ends the block of the last appended record, and returns that record. A record cannot become
    /// durable while a later batch may still be written to its block (G1).
    fn end_block(&mut self, shared: &SharedState) -> u64 {
        // Queued batches have their offsets already, so the block can end only after them. The last
        // one then notifies the pipeline, and counts its gap.
        let mut queue = shared.queue();
        queue.end_block();
        for file in self.files.values_mut() {
            file.requested_bytes = file.layout.end();
        }
        if queue.is_empty() {
            self.pipeline.end_block();
            // During a rotation, the active segment may be sealed already.
            if let Some(file) = queue.active_file().and_then(|file| self.files.get_mut(&file)) {
                let gap_bytes = file.layout.end_block();
                let mut metrics = shared.metrics();
                metrics.written_bytes += gap_bytes;
                metrics.padding_bytes += gap_bytes;
            }
        }
        queue.appended_seq()
    }
}
