//! An index from sequence numbers to offsets, for the batches that were looked up.
//!
//! 1. Only a lookup adds a *detail*: `get`, or the first record of a page. It saves the next lookup
//!    the search of the segment, and lets `get` read a part of the batch.
//! 2. A file may be damaged or recycled after it was indexed, so a detail is only a hint. A reader
//!    verifies the batch like any other, and `get` has checksums of its own (`runs`).
//! 3. A cut removes its details before the next record is numbered. Otherwise a reused number would
//!    lead to the place of the old record.
//! 4. Memory is bounded: when the index is full, every other detail is dropped.
//!
//! Threading: any thread. The only lock that is taken under the index's is that of `Truncations`.

mod details;
mod runs;

use crate::engine::for_readers::sparse_index::details::Details;
pub(crate) use crate::engine::for_readers::sparse_index::details::{Detail, Located};
use crate::segment::seek::{Boundary, Shape};
use crate::sync::plain::RwLock;

/// What the index knows about the segment of a record whose batch it lacks.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Neighbours {
    /// The end of the nearest batch before the record.
    pub(crate) before: Option<Boundary>,
    /// The start of the nearest batch after it.
    pub(crate) after: Option<Boundary>,
    /// Of one of these batches.
    pub(crate) shape: Option<Shape>,
}

/// The details of a log.
#[derive(Debug)]
pub(crate) struct SparseIndex {
    details: RwLock<Details>,
}

impl SparseIndex {
    /// An empty index, which may use `bytes` of memory.
    pub(crate) fn new(bytes: usize) -> SparseIndex {
        SparseIndex { details: RwLock::new(Details::new(bytes)) }
    }

    /// The start and the salt of the batch in `segment` that has record `seq`, or else the batches
    /// around it.
    pub(crate) fn find(&self, segment: u64, seq: u64) -> Result<(Boundary, u64), Neighbours> {
        let details = self.details.read();
        let before = details.before(seq).filter(|it| it.segment == segment);
        if let Some(detail) = before.filter(|it| seq <= it.last_seq) {
            return Ok((detail.start(), detail.salt));
        }
        let after = details.after(seq).filter(|it| it.segment == segment);
        let shape = before.or(after).map(Detail::shape);
        Err(Neighbours { before: before.map(Detail::end), after: after.map(Detail::start), shape })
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

    /// Removes the details of records after `seq`.
    pub(crate) fn forget_after(&self, seq: u64) {
        self.details.write().retain(|detail| detail.last_seq <= seq);
    }

    /// Removes the details of segments before the one that starts at `first_seq`.
    pub(crate) fn forget_before(&self, first_seq: u64) {
        self.details.write().retain(|detail| detail.segment >= first_seq);
    }
}
