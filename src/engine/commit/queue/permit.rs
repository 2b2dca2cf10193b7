//! Permits: queue capacity and segment space reserved for future records.
//!
//! - H1 The buffers in use and the permit bytes together stay within the queue's capacity, except
//!   that a single permit is always granted.
//! - H2 All permit bytes fit in the active segment, or in one ready spare. An explicit rotation can
//!   break this briefly, and then a permit's append waits.
//!   No permit is granted for an emergency segment, but an earlier one may use it.
//! - H3 A permit reserves for the worst case, a batch of its own.

use crate::engine::commit::queue::WriteQueue;
use crate::engine::commit::queue::batch::{Blocked, PermitBytes};
use crate::error::Error;
use crate::format::HEADER_SIZE;

impl WriteQueue {
    /// The supply's `refusal`, as it applies to the append that has just found no segment.
    pub(crate) fn explain(&self, refusal: Error) -> Error {
        self.supply.explain(refusal, self.reserved_bytes as u64)
    }

    /// Reserves capacity and segment space for `payload` bytes.
    pub(crate) fn acquire_permit(
        &mut self,
        payload: usize,
        waiter_id: Option<u64>,
    ) -> Result<PermitBytes, Blocked> {
        if let Some(ended) = &self.ended {
            return Err(Blocked::Ended(ended.clone()));
        }
        let bytes = self.pool.min_size(HEADER_SIZE + payload);
        if self.freezes > 0
            || self.wait_list.has_waiter_ahead(waiter_id)
            || !self.pool.has_min_capacity(bytes, self.reserved_bytes)
        {
            return Err(Blocked::Capacity);
        }
        if !self.has_segment_for(bytes as u64) {
            // Request space for more permits, or each would need a segment of its own.
            let reserved = self.reserved_bytes;
            let want = (bytes + reserved).max((2 * reserved).min(self.limits.queue_bytes));
            self.supply.want(want as u64);
            return Err(Blocked::Segment);
        }
        let permit_bytes = PermitBytes { bytes, payload };
        self.reserved_bytes += permit_bytes.bytes;
        Ok(permit_bytes)
    }

    pub(crate) fn has_permits(&self) -> bool {
        self.reserved_bytes > 0
    }

    /// Releases the bytes of a permit that is dropped or used.
    pub(crate) fn release_permit(&mut self, permit_bytes: PermitBytes) {
        let left = self.reserved_bytes.checked_sub(permit_bytes.bytes);
        self.reserved_bytes = left.expect("a permit is released only once");
    }

    /// Whether `need` bytes and all permit bytes fit in one segment, either the active one or a
    /// spare. They cannot be split between the two, because permits may be used in any order.
    fn has_segment_for(&self, need: u64) -> bool {
        let all = need + self.reserved_bytes as u64;
        let is_in_active = |active| self.next_offset(active) + all <= active.size;
        !self.writes_to_emergency_segment() && self.active.as_ref().is_some_and(is_in_active)
            || self.has_spare_of(all)
    }
}
