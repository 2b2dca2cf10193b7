//! Divides the copies of a compaction into batches, so that they are never larger than their
//! originals.

use crate::format::HEADER_SIZE;
use crate::{Log, Seq, Slot};

/// The usual size of a group, unless a pacer asks for less. Writers of the same keys or streams
/// wait while it is queued.
pub(crate) const GROUP_BYTES: u64 = 256 << 10;
const GROUP_RECORDS: usize = 4096;
/// A group ends here whatever that costs. The largest batch of a store is about half of this.
const GROUP_BYTES_MAX: u64 = 128 << 20;

/// The records that are being collected for one batch of copies.
#[derive(Debug, Default)]
pub(crate) struct Group {
    bytes: u64,
    records: usize,
    /// The segment of the last record, the group's first block there, and its bytes from there.
    segment: Seq,
    first_block: u64,
    segment_bytes: u64,
}

impl Group {
    /// Adds the next record in log order. Returns whether it begins a new group, so that the
    /// earlier records must be copied first. A group is full at `wanted_bytes`.
    pub(crate) fn begins_at(&mut self, next: &Slot, wanted_bytes: u64, log: &Log) -> bool {
        self.add(next, wanted_bytes, log.backend().unit_bytes)
    }

    fn add(&mut self, next: &Slot, wanted_bytes: u64, unit: u64) -> bool {
        let header = HEADER_SIZE as u64;
        let block = next.place().offset().saturating_sub(header) / unit;
        let is_in_segment = next.segment() == self.segment;
        // Each batch costs a header and padding. If groups simply ended when they were full, the
        // copy of a segment without garbage would be larger than the segment, and a compaction that
        // passes many of them would use up any emergency segment. So a group ends only where its
        // batch fits in the blocks that it has passed. That is always so at the end of an original
        // batch, unless that had less padding, and at the end of a segment.
        let is_paid =
            !is_in_segment || header + self.segment_bytes <= (block - self.first_block) * unit;
        let bytes = self.bytes + next.record_bytes();
        let is_full = bytes > wanted_bytes || self.records >= GROUP_RECORDS;
        let begins = self.records > 0 && is_full && (is_paid || bytes > GROUP_BYTES_MAX);
        if begins {
            self.bytes = 0;
            self.records = 0;
        }
        if self.records == 0 || !is_in_segment {
            self.segment = next.segment();
            self.first_block = block;
            self.segment_bytes = 0;
        }
        self.bytes += next.record_bytes();
        self.segment_bytes += next.record_bytes();
        self.records += 1;
        begins
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::RecordRef;
    use crate::format::RECORD_HEAD_SIZE;

    const UNIT: u64 = 4096;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        // Checks promise 33.
        #[test]
        fn copies_are_no_larger_than_their_segment(
            batches in prop::collection::vec((1..3000_u64, 1..1000_u32), 1..12),
            original_unit in prop::sample::select(vec![1, 512, UNIT, 4 * UNIT]),
            dead_every in 2..100_000_u64,
            wanted_bytes in GROUP_BYTES / 4..=GROUP_BYTES,
        ) {
            let (mut group, mut copies) = (Group::default(), vec![HEADER_SIZE as u64]);
            let (mut end, mut seq) = (0_u64, 1);
            for (records, bytes) in batches {
                end = end.next_multiple_of(original_unit) + HEADER_SIZE as u64;
                for _ in 0..records {
                    let slot = Slot::of(RecordRef::new(Seq::new(seq), Seq::FIRST, end, bytes));
                    let record_bytes = RECORD_HEAD_SIZE as u64 + u64::from(bytes);
                    if seq % dead_every != 0 {
                        if group.add(&slot.unwrap(), wanted_bytes, UNIT) {
                            copies.push(HEADER_SIZE as u64);
                        }
                        *copies.last_mut().unwrap() += record_bytes;
                    }
                    (end, seq) = (end + record_bytes, seq + 1);
                }
            }
            let copied: u64 = copies.iter().map(|bytes| bytes.next_multiple_of(UNIT)).sum();
            prop_assert!(copied <= end.next_multiple_of(UNIT), "{copied} for {end}");
            // A padded original limits a group to its usual size plus one batch.
            prop_assert!(original_unit < UNIT || copies.iter().all(|&bytes| bytes < 4 << 20));
        }
    }
}
