//! State transitions of the queue: freeze, rotate, reset and end.

use std::path::Path;
use std::sync::Arc;

use crate::engine::commit::latch::{Latch, LatchContext};
use crate::engine::commit::queue::WriteQueue;
use crate::engine::commit::queue::batch::Ended;
use crate::engine::supply::Purpose;
use crate::error::Result;
use crate::io::FileId;

impl WriteQueue {
    /// The file of the oldest batch.
    pub(crate) fn front_file(&self) -> Option<FileId> {
        self.batches.front().map(|batch| batch.file)
    }

    /// See [`CommitPolicy::is_full`](crate::engine::commit::policy::CommitPolicy::is_full).
    pub(crate) fn front_is_full(&self) -> bool {
        self.batches.front().is_some_and(|front| self.policy.is_full(front))
    }

    /// The length of the oldest batch so far, without padding.
    pub(crate) fn front_bytes(&self) -> usize {
        self.batches.front().map_or(0, |batch| batch.end)
    }

    pub(crate) fn active_file(&self) -> Option<FileId> {
        self.active.as_ref().map(|active| active.file)
    }

    /// Whether the active segment is an emergency segment that rejects normal writes.
    pub(crate) fn writes_to_emergency_segment(&self) -> bool {
        self.active.is_some() && !self.supply.accepts(Purpose::Keep)
    }

    /// Whether any record of the oldest batch so far must be synced.
    pub(crate) fn front_syncs(&self) -> bool {
        self.batches.front().is_some_and(|batch| batch.sync)
    }

    /// The bytes from segment `offset` to the end of the batch that holds `seq`, if that batch is
    /// still queued. Fails once the queue has ended.
    pub(crate) fn bytes_at(&self, seq: u64, offset: u64) -> Result<Option<&[u8]>> {
        if let Some(ended) = self.ended() {
            return Err(ended.into());
        }
        let batch = self.batches.get(self.batches.partition_point(|batch| batch.last_seq() < seq));
        let batch = batch.filter(|batch| batch.first_seq <= seq);
        Ok(batch.map(|batch| &batch.buf[(offset - batch.offset) as usize..batch.end]))
    }

    /// Cancels the commit delay of the records up to `seq` that are already appended.
    pub(crate) fn expedite(&mut self, seq: u64) {
        let appended = self.appended_seq();
        self.policy.expedite(seq.min(appended));
    }

    /// Cancels the delay of the open batch, because an appender waits for its memory. Returns
    /// whether the caller must wake the ring thread.
    pub(crate) fn flush_for_capacity(&mut self) -> bool {
        let is_delayed = self.policy.delays() && !self.policy.is_in_flight();
        if is_delayed {
            self.expedite(u64::MAX);
        }
        is_delayed && !self.is_empty()
    }

    /// Rejects new records until [`thaw`](Self::thaw). Queued batches are still written.
    pub(crate) fn freeze(&mut self) {
        self.policy.frozen += 1;
    }

    pub(crate) fn thaw(&mut self) {
        self.policy.frozen = self.policy.frozen.saturating_sub(1);
    }

    /// Makes the next batch start a new segment. The queue must be empty.
    pub(crate) fn leave_segment(&mut self) {
        debug_assert!(self.batches.is_empty());
        self.active = None;
    }

    /// Continues numbering at `next_seq`. The queue must be empty and have no active segment.
    pub(crate) fn reset_seq(&mut self, next_seq: u64, cuts: u64) {
        debug_assert!(self.batches.is_empty() && self.active.is_none());
        self.next_seq = next_seq;
        self.policy.reset_expedited();
        self.cuts = cuts as u16;
    }

    /// Sets the directory that latches name in errors.
    pub(crate) fn set_home(&mut self, home: &Path) {
        self.latch_context =
            Arc::new(LatchContext { dir: home.to_path_buf(), ..LatchContext::default() });
    }

    /// Ends the queue, keeping the first reason. Returns the latches of the dropped batches.
    pub(crate) fn end(&mut self, reason: Ended) -> Vec<Arc<Latch>> {
        self.ended.get_or_insert(reason);
        let batches = std::mem::take(&mut self.batches);
        let ended = batches.into_iter().map(|batch| {
            self.pool.give_back(batch.buf);
            batch.latch
        });
        ended.collect()
    }

    /// Stops counting the batches in flight and their buffers: they will never complete.
    pub(crate) fn write_off_in_flight(&mut self) {
        self.policy.write_off_in_flight();
        self.pool.write_off_all_but(self.batches.iter().map(|batch| batch.buf.len()).sum());
    }

    pub(crate) fn ended(&self) -> Option<Ended> {
        self.ended.clone()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Whether nothing is queued or in flight. No completion will then wake a waiter: it is waiting
    /// for a segment or for a permit's bytes, or it has stalled.
    pub(crate) fn is_idle(&self) -> bool {
        self.is_empty() && !self.policy.is_in_flight() && self.policy.frozen == 0
    }

    /// Whether half of the capacity is free, and the active segment fits another full batch.
    pub(crate) fn has_ample_capacity(&self) -> bool {
        self.queued_bytes() + self.reserved_bytes <= self.limits.queue_bytes / 2
            && self.segment_free_bytes() >= self.limits.batch_bytes as u64
    }

    /// The last assigned sequence number, or 0.
    pub(crate) fn appended_seq(&self) -> u64 {
        self.next_seq - 1
    }

    /// The size of the buffers in use: queued, in flight or retained.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.pool.lent_bytes()
    }
}
