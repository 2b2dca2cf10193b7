//! The public results of a salvage.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use crate::engine::copy::salvage::plan::Run;
use crate::seq::Seq;

/// A range of intact records in one file, bounded by damage or by the ends of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Island {
    /// The file.
    pub path: PathBuf,
    /// The offset of the first batch.
    pub offset: u64,
    /// The offset after the last batch and its padding.
    pub end: u64,
    /// The first record that is saved.
    pub first_seq: Seq,
    /// The last record that is saved.
    pub last_seq: Seq,
    /// The sequence number of the first record in the new log.
    pub new_first_seq: Seq,
    /// When the first batch was written, in nanoseconds since the Unix epoch.
    pub first_time_nanos: u64,
    /// When the last batch was written.
    pub last_time_nanos: u64,
    /// The first record of the segment that the batches belong to. If the file name states another,
    /// the file was renamed or the blocks were written to the wrong file.
    pub segment: Seq,
    /// Whether these are intact records of one damaged batch. If so, `offset` and `end` are the
    /// bounds of that batch.
    pub is_in_damaged_batch: bool,
}

/// A range of missing records that were, or may have been, acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LostRecords {
    /// The first missing record.
    pub first_seq: Seq,
    /// The last record that is known to be missing.
    pub last_seq: Seq,
    /// When the last valid batch before them was written, in nanoseconds since the Unix epoch.
    pub after_nanos: Option<u64>,
    /// When the first valid batch after them was written.
    pub before_nanos: Option<u64>,
}

impl LostRecords {
    /// The number of records in the range.
    pub fn records(&self) -> u64 {
        (self.last_seq.get() - self.first_seq.get()).saturating_add(1)
    }

    pub(super) fn of(range: &RangeInclusive<u64>, runs: &[Run]) -> LostRecords {
        let after = runs.partition_point(|run| run.first_seq < *range.start());
        let before = after.checked_sub(1).and_then(|at| runs.get(at));
        // A run inside the range is another writer's, and tells nothing about the time.
        let after = runs.get(after).filter(|run| run.first_seq > *range.end());
        LostRecords {
            first_seq: Seq::new(*range.start()),
            last_seq: Seq::new(*range.end()),
            after_nanos: before.map(|run| run.last_time_nanos),
            before_nanos: after.map(|run| run.first_time_nanos),
        }
    }
}

/// Converts runs to islands, and renumbers them without gaps so that they end just before `next`.
pub(super) fn islands(dir: &Path, runs: &[Run], next: Seq) -> Vec<Island> {
    let mut next = next.get();
    let island = |run: &Run| {
        next -= run.last_seq - run.first_seq + 1;
        Island {
            path: dir.join(&run.name),
            offset: run.offset,
            end: run.end,
            first_seq: Seq::new(run.first_seq),
            last_seq: Seq::new(run.last_seq),
            new_first_seq: Seq::new(next),
            first_time_nanos: run.first_time_nanos,
            last_time_nanos: run.last_time_nanos,
            segment: Seq::new(run.segment),
            is_in_damaged_batch: run.damaged.is_some(),
        }
    };
    let mut islands: Vec<Island> = runs.iter().rev().map(island).collect();
    islands.reverse();
    islands
}
