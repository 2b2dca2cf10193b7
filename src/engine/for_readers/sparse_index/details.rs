//! The batches that were looked up, with their runs.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use crate::engine::for_readers::sparse_index::runs::{Run, Runs};
use crate::segment::reader::ScannedBatch;
use crate::segment::seek::{Boundary, Shape};

/// Reading this much takes little longer than reading one small record.
const RUN_BYTES_MIN: usize = 2 << 10;
const RUN_BYTES_MAX: usize = 16 << 10;

/// The memory of a batch without its runs. The map's nodes may be half empty, and the allocator has
/// its own overhead.
const DETAIL_BYTES: usize = 2 * size_of::<(u64, Detail)>() + 48;

/// What is known of a verified batch.
#[derive(Debug)]
pub(crate) struct Detail {
    first_seq: u64,
    /// Its last live record; a cut may have ended the segment inside the batch.
    pub(super) last_seq: u64,
    pub(super) segment: u64,
    offset: u64,
    /// The offset of the next batch.
    end: u64,
    pub(super) salt: u64,
    time_nanos: u64,
    cuts: Option<u16>,
    unit_log2: u8,
    runs: Runs,
}

/// Where a record is, and what its batch says about it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Located {
    pub(crate) segment: u64,
    pub(crate) cuts: Option<u16>,
    pub(crate) time_nanos: u64,
    pub(crate) run: Run,
}

impl Detail {
    /// Describes a batch of the segment that has the records `segment` to `last_seq`.
    pub(crate) fn of(
        batch: &ScannedBatch<'_>,
        segment: u64,
        last_seq: u64,
        run_bytes: usize,
    ) -> Detail {
        let header = batch.header();
        Detail {
            first_seq: header.first_seq,
            last_seq: header.last_seq().min(last_seq),
            segment,
            offset: batch.offset(),
            end: batch.offset() + header.frame_bytes(),
            salt: header.salt,
            time_nanos: header.time_nanos,
            cuts: batch.cuts(),
            unit_log2: header.unit_log2,
            runs: Runs::of(header, batch.payload(), run_bytes),
        }
    }

    pub(super) fn start(&self) -> Boundary {
        Boundary { offset: self.offset, seq: self.first_seq }
    }

    pub(super) fn end(&self) -> Boundary {
        Boundary { offset: self.end, seq: self.last_seq.saturating_add(1) }
    }

    pub(super) fn shape(&self) -> Shape {
        let (frame_bytes, records) = (self.end - self.offset, self.last_seq - self.first_seq + 1);
        Shape { salt: self.salt, unit: 1 << self.unit_log2, frame_bytes, records }
    }

    pub(super) fn locate(&self, seq: u64) -> Option<Located> {
        let nth = (seq <= self.last_seq).then(|| (seq - self.first_seq) as u32)?;
        let Detail { segment, cuts, time_nanos, .. } = *self;
        Some(Located { segment, cuts, time_nanos, run: self.runs.find(self.offset, nth) })
    }

    fn bytes(&self) -> usize {
        DETAIL_BYTES + self.runs.heap_bytes()
    }
}

/// Batches by their first record, in bounded memory.
#[derive(Debug)]
pub(super) struct Details {
    batches: BTreeMap<u64, Detail>,
    pub(super) bytes: usize,
    pub(super) bytes_max: usize,
    pub(super) run_bytes: usize,
}

impl Details {
    pub(super) fn new(bytes_max: usize) -> Details {
        Details { batches: BTreeMap::new(), bytes: 0, bytes_max, run_bytes: RUN_BYTES_MIN }
    }

    /// The last batch that starts at or before `seq`.
    pub(super) fn before(&self, seq: u64) -> Option<&Detail> {
        self.batches.range(..=seq).next_back().map(|(_, detail)| detail)
    }

    /// The first batch that starts after `seq`.
    pub(super) fn after(&self, seq: u64) -> Option<&Detail> {
        self.batches.range((Excluded(seq), Unbounded)).next().map(|(_, detail)| detail)
    }

    pub(super) fn insert(&mut self, detail: Detail) {
        if detail.bytes() > self.bytes_max {
            return;
        }
        // Dropping the oldest batches would leave long stretches without an entry. With every other
        // one kept, a miss still starts its search nearby. Longer runs let more large batches fit.
        while self.bytes + detail.bytes() > self.bytes_max {
            let mut is_kept = true;
            self.retain(|_| {
                is_kept = !is_kept;
                is_kept
            });
            self.run_bytes = RUN_BYTES_MAX.min(2 * self.run_bytes);
        }
        self.bytes += detail.bytes();
        let replaced = self.batches.insert(detail.first_seq, detail);
        self.bytes -= replaced.map_or(0, |replaced| replaced.bytes());
    }

    pub(super) fn retain(&mut self, mut is_kept: impl FnMut(&Detail) -> bool) {
        self.batches.retain(|_, detail| is_kept(detail));
        self.bytes = self.batches.values().map(Detail::bytes).sum();
    }
}
