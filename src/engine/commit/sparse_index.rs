//! A sparse index of batch offsets, so that a reader can start in the middle of a segment.
//!
//! ```text
//! segment  |b|b|b|b|b|b|b|b|b|b|b|b|b|b|b|b|..
//! entries          ^         ^         ^          one every `step` bytes
//! ```
//!
//! 1. Recovery indexes the batches that it scans, and the committer those that it writes. Readers
//!    look up only durable records, so the batch that they find is durable too.
//! 2. An entry is only a hint. The batch there is verified like any other, and must have the
//!    entry's sequence number and the segment's salt.
//! 3. A tail truncation removes its entries before the next record is numbered.
//! 4. Memory is bounded: when the index is full, every other entry is dropped and the step doubles.
//!
//! Threading: any thread. The lock is a leaf.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::mutation::mutated;
use crate::sync::plain::Mutex;

/// 128 KiB of entries.
const ENTRIES_MAX: usize = 4096;

/// The target number of entries per segment, within the limits on the step.
const ENTRIES_PER_SEGMENT: u64 = 128;
const STEP_BYTES_MIN: u64 = 512;
const STEP_BYTES_MAX: u64 = 256 << 10;

/// The position of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchPlace {
    pub(crate) first_seq: u64,
    /// The first record of its segment.
    pub(crate) segment: u64,
    pub(crate) offset: u64,
    pub(crate) salt: u64,
}

/// The entries of a log, in ascending order.
#[derive(Debug)]
pub(crate) struct SparseIndex {
    step: AtomicU64,
    entries: Mutex<Vec<BatchPlace>>,
}

impl SparseIndex {
    pub(crate) fn new(segment_bytes: u64) -> SparseIndex {
        let step = (segment_bytes / ENTRIES_PER_SEGMENT).clamp(STEP_BYTES_MIN, STEP_BYTES_MAX);
        SparseIndex { step: AtomicU64::new(step), entries: Mutex::default() }
    }

    /// The minimum distance between two entries, in bytes.
    fn step(&self) -> u64 {
        self.step.load(Ordering::Relaxed)
    }

    /// Adds an entry after all existing ones.
    pub(crate) fn insert(&self, place: BatchPlace) {
        let mut entries = self.entries.lock();
        debug_assert!(entries.last().is_none_or(|last| last.first_seq < place.first_seq));
        entries.push(place);
        if entries.len() > ENTRIES_MAX {
            self.step.store(self.step() * 2, Ordering::Relaxed);
            let mut index = 0;
            entries.retain(|_| {
                index += 1;
                index % 2 == 0
            });
        }
    }

    /// The last entry of `segment` that starts at or before `seq`.
    pub(crate) fn before(&self, segment: u64, seq: u64) -> Option<BatchPlace> {
        let entries = self.entries.lock();
        let at = entries.partition_point(|place| place.first_seq <= seq).checked_sub(1)?;
        Some(entries[at]).filter(|place| place.segment == segment)
    }

    /// Removes the entries of records after `seq`.
    pub(crate) fn forget_after(&self, seq: u64) {
        if !mutated("remember_places_after_a_cut") {
            self.entries.lock().retain(|place| place.first_seq <= seq);
        }
    }

    /// Removes the entries of segments before the one that starts at `first_seq`.
    pub(crate) fn forget_before(&self, first_seq: u64) {
        self.entries.lock().retain(|place| place.segment >= first_seq);
    }
}

/// Selects which batches of a log are indexed.
#[derive(Debug, Default)]
pub(crate) struct PlaceStep {
    segment: u64,
    /// The lowest offset for the next entry.
    next: u64,
}

impl PlaceStep {
    /// Indexes the batch if it is at least one step after the last entry.
    pub(crate) fn see(&mut self, sparse_index: &SparseIndex, place: BatchPlace) {
        if self.segment != place.segment {
            // The start of a segment needs no entry.
            *self = PlaceStep { segment: place.segment, next: sparse_index.step() };
        }
        if place.offset >= self.next {
            self.next = place.offset + sparse_index.step();
            sparse_index.insert(place);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn see(sparse_index: &SparseIndex, step: &mut PlaceStep, segment: u64, batches: u64) {
        for n in 0..batches {
            let place = BatchPlace { first_seq: segment + n, segment, offset: n * 512, salt: 9 };
            step.see(sparse_index, place);
        }
    }

    #[test]
    fn a_record_is_found_from_a_batch_of_its_segment_at_most_a_step_away() {
        let (sparse_index, mut step) = (SparseIndex::new(1 << 17), PlaceStep::default());
        assert_eq!(sparse_index.step(), 1024);
        see(&sparse_index, &mut step, 1, 256);
        see(&sparse_index, &mut step, 257, 256);
        for seq in 1..=512 {
            let segment = if seq <= 256 { 1 } else { 257 };
            let from = sparse_index.before(segment, seq).map_or(segment, |place| place.first_seq);
            assert!(from <= seq && seq - from <= 2, "{seq}: {from}");
        }
        sparse_index.forget_after(300);
        assert!(sparse_index.before(257, 400).unwrap().first_seq <= 300);
        sparse_index.forget_before(257);
        assert_eq!(sparse_index.before(1, 100), None);
        assert!(sparse_index.before(257, 300).is_some());
    }

    #[test]
    fn memory_is_bounded_however_long_the_log_is() {
        let (sparse_index, mut step) = (SparseIndex::new(128), PlaceStep::default());
        see(&sparse_index, &mut step, 1, 100_000);
        assert!(sparse_index.entries.lock().len() <= ENTRIES_MAX);
        for seq in (1..=100_000).step_by(997) {
            let from = sparse_index.before(1, seq).map_or(1, |place| place.first_seq);
            assert!(seq - from <= 64, "{seq}: {from}");
        }
    }
}
