//! Room that is held for records that are still to come.
//!
//! - H1 What is lent, and what is held, is together within the bytes of the queue; but one permit
//!   may always be given.
//! - H2 What is held fits into the active segment, or into a spare that is ready. A log that leaves
//!   its segment for an explicit rotation breaks this for a moment: then a permit waits.
//! - H3 In the worst case every permit has a batch of its own, so that is what is held for it.

use crate::engine::commit::queue::WriteQueue;
use crate::engine::commit::queue::batch::Blocked;
use crate::engine::commit::queue::capacity::PermitBytes;
use crate::format::HEADER_SIZE;

impl WriteQueue {
    /// Holds room for `payload` bytes, for the one with this ticket in the line.
    pub(crate) fn hold(
        &mut self,
        payload: usize,
        ticket: Option<u64>,
    ) -> Result<PermitBytes, Blocked> {
        if let Some(ended) = &self.ended {
            return Err(Blocked::Ended(ended.clone()));
        }
        let bytes = self.pool.least_size(HEADER_SIZE + payload);
        if self.policy.frozen > 0
            || self.wait_list.is_behind(ticket)
            || !self.pool.has_small_room(bytes, self.held.bytes())
        {
            return Err(Blocked::Capacity);
        }
        if !self.has_segment_for(bytes as u64) {
            // With room for more of them: else each would need a segment of its own.
            let held = self.held.bytes();
            let want = (bytes + held).max((2 * held).min(self.limits.queue_bytes));
            self.wanted = Some(self.wanted.unwrap_or(0).max(want as u64));
            return Err(Blocked::Segment);
        }
        let room = PermitBytes { bytes, payload };
        self.held.hold(room);
        Ok(room)
    }

    /// A permit is not used.
    pub(crate) fn drop_room(&mut self, room: PermitBytes) {
        self.held.give_back(room);
    }

    /// Whether so many bytes have a place beside all that is held, in the active segment or in a
    /// spare. Not some here and some there: nobody knows in which order permits are used.
    fn has_segment_for(&self, need: u64) -> bool {
        let all = need + self.held.bytes() as u64;
        let is_in_active = |active| self.next_place(active) + all <= active.capacity;
        self.active.as_ref().is_some_and(is_in_active) || self.has_spare_of(all)
    }
}
