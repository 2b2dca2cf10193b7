//! Requests a sync of records whose batches had none, for a flush, a ticket or the timer.

use crate::engine::commit::committer::Committer;
use crate::engine::commit::shared_state::SharedState;

impl Committer {
    /// Requests a sync of the records up to `seq`. The caller must not hold the queue's lock.
    pub(crate) fn want_durable(&mut self, shared: &SharedState, mut seq: u64) {
        if self.config.is_dense && !self.pipeline.is_wanted(seq) {
            seq = self.end_block(shared);
        }
        self.pipeline.want_durable(seq);
    }

    /// Ends the block of the last appended record, and returns that record. A record cannot become
    /// durable while a later batch may still be written to its block (G1).
    fn end_block(&mut self, shared: &SharedState) -> u64 {
        // Queued batches have their offsets already, so the block can end only after them. The last
        // one then tells the pipeline, and counts its gap.
        let mut queue = shared.queue();
        queue.end_block();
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
