//! A sparse index from sequence numbers to offsets, in two levels.
//!
//! ```text
//! segment  |b|b|b|b|b|b|b|b|b|b|b|b|b|b|b|b|..
//! entries          ^         ^         ^          one every `step` bytes, to start a reader
//! details              ^^      ^                  the batches that were looked up
//! ```
//!
//! 1. Recovery adds entries for the batches that it scans, and the committer for those that it
//!    writes. Only `get`, `reader_from` and `seek` add details.
//! 2. A file may be damaged or recycled after it was indexed, so both are only hints. The batch at
//!    an entry is verified like any other, and must have the entry's sequence number and the
//!    segment's salt. A detail has its own checksums (`runs`).
//! 3. A cut removes its entries and details before the next record is numbered. Otherwise a reused
//!    number would lead to the place of the old record.
//! 4. Memory is bounded: when a level is full, every other item is dropped and its step doubles.
//!
//! Threading: any thread. Each level has its own lock, so that the committer never waits while the
//! details are thinned. The only lock that is taken under either is that of `Truncations`.

mod details;
mod runs;

use std::sync::atomic::{AtomicU64, Ordering};

use crate::engine::for_readers::sparse_index::details::Details;
pub(crate) use crate::engine::for_readers::sparse_index::details::{Detail, Located};
use crate::sync::plain::{Mutex, RwLock};

/// 128 KiB of entries.
const ENTRIES_MAX: usize = 4096;

/// The target number of entries per segment, within the limits on the step.
const ENTRIES_PER_SEGMENT: u64 = 128;
const STEP_BYTES_MIN: u64 = 512;
const STEP_BYTES_MAX: u64 = 256 << 10;
const PADDED_BATCH_BYTES: u64 = 4096;

/// The location of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SparseEntry {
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
    entries: Mutex<Vec<SparseEntry>>,
    details: RwLock<Details>,
}

impl SparseIndex {
    /// An empty index, whose details may use `details_bytes` of memory.
    pub(crate) fn new(segment_bytes: u64, details_bytes: usize) -> SparseIndex {
        let step = (segment_bytes / ENTRIES_PER_SEGMENT).clamp(STEP_BYTES_MIN, STEP_BYTES_MAX);
        let details = RwLock::new(Details::new(details_bytes));
        SparseIndex { step: AtomicU64::new(step), entries: Mutex::default(), details }
    }

    /// The minimum distance between two entries, in bytes.
    fn step(&self) -> u64 {
        self.step.load(Ordering::Relaxed)
    }

    /// Adds an entry after all existing ones.
    pub(crate) fn insert(&self, entry: SparseEntry) {
        let mut entries = self.entries.lock();
        debug_assert!(entries.last().is_none_or(|last| last.first_seq < entry.first_seq));
        entries.push(entry);
        if entries.len() > ENTRIES_MAX {
            self.step.store(self.step() * 2, Ordering::Relaxed);
            let mut index = 0;
            entries.retain(|_| {
                index += 1;
                index % 2 == 0
            });
        }
    }

    /// The last known batch of `segment` that starts at or before `seq`.
    pub(crate) fn before(&self, segment: u64, seq: u64) -> Option<SparseEntry> {
        let places = [self.entry_before(seq), self.detail_before(seq)].into_iter().flatten();
        places.filter(|entry| entry.segment == segment).max_by_key(|entry| entry.first_seq)
    }

    fn entry_before(&self, seq: u64) -> Option<SparseEntry> {
        let entries = self.entries.lock();
        let at = entries.partition_point(|entry| entry.first_seq <= seq).checked_sub(1)?;
        Some(entries[at])
    }

    fn detail_before(&self, seq: u64) -> Option<SparseEntry> {
        let details = self.details.read();
        let &Detail { first_seq, last_seq, segment, offset, end, salt, .. } =
            details.before(seq)?;
        let (first_seq, offset) =
            if seq <= last_seq { (first_seq, offset) } else { (last_seq + 1, end) };
        Some(SparseEntry { first_seq, segment, offset, salt })
    }

    /// Where record `seq` is, if the details have its batch.
    pub(crate) fn locate(&self, seq: u64) -> Option<Located> {
        self.details.read().before(seq)?.locate(seq)
    }

    /// The length of the runs in a new detail; `None` if details may use no memory.
    pub(crate) fn run_bytes(&self) -> Option<usize> {
        let details = self.details.read();
        if details.bytes_max == 0 { None } else { Some(details.run_bytes) }
    }

    /// Adds a detail, unless a cut has removed one of its records. `left` returns the last record
    /// that survives the cuts since before the batch was read.
    pub(crate) fn add(&self, detail: Detail, left: impl FnOnce() -> u64) {
        // A detail that is added after `forget_after` would outlive its records. A cut is counted
        // before it makes that call. So under this lock, either `left` knows of the cut, or the
        // call is still to come.
        let mut details = self.details.write();
        if detail.last_seq <= left() {
            details.insert(detail);
        }
    }

    #[cfg(test)]
    pub(crate) fn details_bytes(&self) -> usize {
        self.details.read().bytes
    }

    /// Removes the entries of records after `seq`.
    pub(crate) fn forget_after(&self, seq: u64) {
        self.entries.lock().retain(|entry| entry.first_seq <= seq);
        self.details.write().retain(|detail| detail.last_seq <= seq);
    }

    /// Removes the entries of segments before the one that starts at `first_seq`.
    pub(crate) fn forget_before(&self, first_seq: u64) {
        self.entries.lock().retain(|entry| entry.segment >= first_seq);
        self.details.write().retain(|detail| detail.segment >= first_seq);
    }
}

/// Selects which batches of a log are indexed.
#[derive(Debug, Default)]
pub(crate) struct Sampler {
    segment: u64,
    /// The lowest offset for the next entry.
    next: u64,
    /// The batches since the last entry.
    batches: u64,
}

impl Sampler {
    /// Indexes the batch if it is at least one step after the last entry.
    pub(crate) fn offer(&mut self, sparse_index: &SparseIndex, entry: SparseEntry) {
        if self.segment != entry.segment {
            // The start of a segment needs no entry.
            *self = Sampler { segment: entry.segment, next: sparse_index.step(), batches: 0 };
        }
        // A lookup verifies every batch from the entry to its record. A step of 256 KiB holds 64
        // padded batches, but up to 2,048 dense ones, so their number is limited too.
        self.batches += 1;
        let batches_max = sparse_index.step().max(STEP_BYTES_MAX) / PADDED_BATCH_BYTES;
        if entry.offset >= self.next || self.batches > batches_max {
            self.batches = 0;
            self.next = entry.offset + sparse_index.step();
            sparse_index.insert(entry);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offer(sparse_index: &SparseIndex, sampler: &mut Sampler, segment: u64, batches: u64) {
        for n in 0..batches {
            let entry = SparseEntry { first_seq: segment + n, segment, offset: n * 512, salt: 9 };
            sampler.offer(sparse_index, entry);
        }
    }

    #[test]
    fn a_record_is_found_from_a_batch_of_its_segment_at_most_a_step_away() {
        let (sparse_index, mut sampler) = (SparseIndex::new(1 << 17, 0), Sampler::default());
        assert_eq!(sparse_index.step(), 1024);
        offer(&sparse_index, &mut sampler, 1, 256);
        offer(&sparse_index, &mut sampler, 257, 256);
        for seq in 1..=512 {
            let segment = if seq <= 256 { 1 } else { 257 };
            let from = sparse_index.before(segment, seq).map_or(segment, |entry| entry.first_seq);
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
        let (sparse_index, mut sampler) = (SparseIndex::new(128, 0), Sampler::default());
        offer(&sparse_index, &mut sampler, 1, 100_000);
        assert!(sparse_index.entries.lock().len() <= ENTRIES_MAX);
        for seq in (1..=100_000).step_by(997) {
            let from = sparse_index.before(1, seq).map_or(1, |entry| entry.first_seq);
            assert!(seq - from <= 64, "{seq}: {from}");
        }
    }
}
