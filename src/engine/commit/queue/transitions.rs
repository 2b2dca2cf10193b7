//! State transitions of the queue: freeze, rotate, reset and end.

use std::path::Path;
use std::sync::Arc;

use crate::engine::commit::latch::{Latch, OfLog};
use crate::engine::commit::queue::WriteQueue;
use crate::engine::commit::queue::batch::Ended;
use crate::error::Result;
use crate::io::FileId;

impl WriteQueue {
    /// The file of the oldest batch.
    pub(crate) fn front_file(&self) -> Option<FileId> {
        self.batches.front().map(|batch| batch.file)
    }

    /// Whether the oldest batch has enough for the disk: it is closed, or large.
    pub(crate) fn front_is_full(&self) -> bool {
        self.batches.front().is_some_and(|front| self.policy.is_full(front))
    }

    /// The file that batches are placed in.
    pub(crate) fn active_file(&self) -> Option<FileId> {
        self.active.as_ref().map(|active| active.file)
    }

    /// Whether the oldest batch asks for stable storage, as far as it goes.
    pub(crate) fn front_syncs(&self) -> bool {
        self.batches.front().is_some_and(|batch| batch.sync)
    }

    /// What follows an offset in the batch of the record `seq`, if that is still here. An error
    /// once the queue has dropped its batches.
    pub(crate) fn bytes_at(&self, seq: u64, offset: u64) -> Result<Option<&[u8]>> {
        if let Some(ended) = self.ended() {
            return Err(ended.into());
        }
        let batch = self.batches.get(self.batches.partition_point(|batch| batch.last_seq() < seq));
        let batch = batch.filter(|batch| batch.first_seq <= seq);
        Ok(batch.map(|batch| &batch.buf[(offset - batch.offset) as usize..batch.end]))
    }

    /// Does not delay what was appended up to `seq`. What is still to come may be delayed.
    pub(crate) fn hurry(&mut self, seq: u64) {
        let appended = self.appended_seq();
        self.policy.hurry(seq.min(appended));
    }

    /// Somebody waits for room, and the open batch, which is delayed, has it: it goes now. Returns
    /// whether the ring thread has to be woken for that.
    pub(crate) fn sends_for_room(&mut self) -> bool {
        let is_delayed = self.policy.delays() && !self.policy.is_in_flight();
        if is_delayed {
            self.hurry(u64::MAX);
        }
        is_delayed && !self.is_empty()
    }

    /// Stops taking records until [`thaw`](Self::thaw); what is in the queue still leaves it.
    pub(crate) fn freeze(&mut self) {
        self.policy.frozen += 1;
    }

    pub(crate) fn thaw(&mut self) {
        self.policy.frozen = self.policy.frozen.saturating_sub(1);
    }

    /// The next batch begins a new segment. The queue must be empty.
    pub(crate) fn leave_segment(&mut self) {
        debug_assert!(self.batches.is_empty());
        self.active = None;
    }

    /// Sequence numbers go on from `next_seq`. The queue must be empty and the segment left.
    pub(crate) fn reset_seq(&mut self, next_seq: u64, cuts: u64) {
        debug_assert!(self.batches.is_empty() && self.active.is_none());
        self.next_seq = next_seq;
        self.policy.forget_hurry();
        self.cuts = cuts as u16;
    }

    /// The log is in this directory.
    pub(crate) fn set_home(&mut self, home: &Path) {
        self.of_log = Arc::new(OfLog { dir: home.to_path_buf(), ..OfLog::default() });
    }

    /// Ends the queue: the first reason stays. Returns who waits for what was in it.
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

    /// Whether nothing is here or in flight: then who waits for room waits for a segment, for what
    /// a permit holds, or in vain.
    pub(crate) fn rests(&self) -> bool {
        self.is_empty() && !self.policy.is_in_flight() && self.policy.frozen == 0
    }

    /// Whether half of the memory is free, and the active segment takes another whole batch.
    pub(crate) fn has_ample_room(&self) -> bool {
        self.queued_bytes() + self.held.bytes() <= self.limits.queue_bytes / 2
            && self.segment_room() >= self.limits.batch_bytes as u64
    }

    /// The last sequence number given, 0 if none.
    pub(crate) fn appended_seq(&self) -> u64 {
        self.next_seq - 1
    }

    /// The bytes of buffers in use, in the queue and in flight.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.pool.lent_bytes()
    }
}
