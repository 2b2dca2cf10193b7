//! Permits: queue capacity and segment space reserved for future records.
//!
//! - H1 Apart from the [extra](super::extra) buffers, those in use and the permit bytes together
//!   stay within the queue's capacity, except that a single permit is always granted.
//! - H2 All permit bytes fit in the active segment, or in one ready spare. An explicit rotation can
//!   break this briefly, and then a permit's append waits.
//!   No permit is granted for an emergency segment, but an earlier one may use it.
//! - H3 A permit reserves for the worst case, a batch of its own.

use crate::engine::commit::queue::WriteQueue;
use crate::engine::commit::queue::batch::{Blocked, PermitBytes, WaiterKind};
use crate::format::HEADER_SIZE;

impl WriteQueue {
    /// Reserves capacity and segment space for `payload` bytes: for a caller, or for the copy of a
    /// large append.
    pub(crate) fn acquire_permit(
        &mut self,
        payload: usize,
        waiter_id: Option<u64>,
        waiter_kind: WaiterKind,
    ) -> Result<PermitBytes, Blocked> {
        if let Some(ended) = &self.ended {
            return Err(Blocked::Ended(ended.clone()));
        }
        let bytes = self.pool.min_size(HEADER_SIZE + payload);
        if self.freezes > 0 {
            return Err(Blocked::Capacity);
        }
        let fits = self.pool.has_min_capacity(bytes, self.reserved_bytes);
        let grant = self.grant(fits, waiter_id, waiter_kind)?;
        if !self.has_segment_for(bytes as u64) {
            // Request space for more permits, or each would need a segment of its own.
            let reserved = self.reserved_bytes;
            let want = (bytes + reserved).max((2 * reserved).min(self.limits.queue_bytes));
            self.supply.want(want as u64);
            return Err(Blocked::Segment);
        }
        let is_for_copy = waiter_kind != WaiterKind::Reservation;
        let permit_bytes = PermitBytes { bytes, payload, is_for_copy };
        self.hold_permit(permit_bytes);
        self.charge(grant);
        Ok(permit_bytes)
    }

    pub(super) fn hold_permit(&mut self, permit_bytes: PermitBytes) {
        self.reserved_bytes += permit_bytes.bytes;
        if permit_bytes.is_for_copy {
            self.copied_bytes += permit_bytes.bytes;
        }
    }

    pub(crate) fn has_permits(&self) -> bool {
        self.reserved_bytes > 0
    }

    /// Releases a permit that will not be used. A copy may have been an extra buffer, which ends
    /// here: otherwise its bytes would be added to the capacity until another buffer returns.
    pub(crate) fn cancel_permit(&mut self, permit_bytes: PermitBytes) {
        self.release_permit(permit_bytes);
        if permit_bytes.is_for_copy {
            self.pool.extra_bytes = self.pool.extra_bytes.saturating_sub(permit_bytes.bytes);
        }
    }

    /// Releases the bytes of a permit, so that a batch can use them.
    pub(super) fn release_permit(&mut self, permit_bytes: PermitBytes) {
        let left = self.reserved_bytes.checked_sub(permit_bytes.bytes);
        self.reserved_bytes = left.expect("a permit is released only once");
        if permit_bytes.is_for_copy {
            self.copied_bytes = self.copied_bytes.strict_sub(permit_bytes.bytes);
        }
    }

    /// Whether `need` bytes and all permit bytes fit in one segment, either the active one or a
    /// spare. They cannot be split between the two, because permits may be used in any order.
    pub(super) fn has_segment_for(&self, need: u64) -> bool {
        let all = need + self.reserved_bytes as u64;
        let is_in_active = |active| self.next_offset(active) + all <= active.size;
        !self.writes_to_emergency_segment() && self.active.as_ref().is_some_and(is_in_active)
            || self.has_spare_of(all)
    }
}
