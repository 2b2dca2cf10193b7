//! How many live records are copied as one batch.

use crate::{Log, Slot};

/// The most that one group has, in bytes and records. Writers of the same keys or streams wait
/// while it is copied.
pub(crate) const GROUP_BYTES: u64 = 256 << 10;
const GROUP_RECORDS: usize = 4096;

/// What the group that is being gathered still takes.
#[derive(Debug, Default)]
pub(crate) struct GroupRoom {
    bytes: u64,
    records: usize,
}

impl GroupRoom {
    /// Begins a group with a record of any size. The group ends with the active segment: a batch
    /// that does not fit leaves the rest unused, and on a full disk that would eat up the reserve.
    pub(crate) fn after(first: &Slot, log: &Log) -> GroupRoom {
        let in_segment = log.segment_room().checked_sub(first.record_bytes()).unwrap_or(u64::MAX);
        let bytes = GROUP_BYTES.saturating_sub(first.record_bytes()).min(in_segment);
        GroupRoom { bytes, records: GROUP_RECORDS - 1 }
    }

    /// Counts one more record, if there is room for it.
    pub(crate) fn take(&mut self, slot: &Slot) -> bool {
        let fits = self.records > 0 && slot.record_bytes() <= self.bytes;
        if fits {
            self.records -= 1;
            self.bytes -= slot.record_bytes();
        }
        fits
    }
}
