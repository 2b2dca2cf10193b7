//! Limits on the records that are copied in one batch.

use crate::{Log, Slot};

/// The maximum size of a group. Writers of the same keys or streams wait while it is queued.
pub(crate) const GROUP_BYTES: u64 = 256 << 10;
const GROUP_RECORDS: usize = 4096;
/// The most bytes of copies in flight.
pub(crate) const COPIES_BYTES: u64 = 4 << 20;

/// The remaining capacity of the group that is being collected.
#[derive(Debug, Default)]
pub(crate) struct GroupCapacity {
    bytes: u64,
    records: usize,
}

impl GroupCapacity {
    /// Starts a group with a first record of any size. The group must fit in the active segment: a
    /// batch that does not fit wastes the rest of it, and on a full disk that would exhaust the
    /// reserved segments.
    pub(crate) fn after(first: &Slot, log: &Log) -> GroupCapacity {
        let in_segment =
            log.segment_free_bytes().checked_sub(first.record_bytes()).unwrap_or(u64::MAX);
        let bytes = GROUP_BYTES.saturating_sub(first.record_bytes()).min(in_segment);
        GroupCapacity { bytes, records: GROUP_RECORDS - 1 }
    }

    /// Adds a record if it fits.
    pub(crate) fn take(&mut self, slot: &Slot) -> bool {
        let fits = self.records > 0 && slot.record_bytes() <= self.bytes;
        if fits {
            self.records -= 1;
            self.bytes -= slot.record_bytes();
        }
        fits
    }
}
