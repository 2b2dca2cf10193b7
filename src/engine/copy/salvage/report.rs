//! What a salvage found, as data.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use crate::engine::copy::salvage::plan::Run;
use crate::seq::Seq;

/// Valid batches, one behind the other in one file. Damage, or the end of the file, is around them.
///
/// ```
/// use ringwal::Log;
///
/// let dir = tempfile::tempdir()?;
/// Log::open(dir.path().join("log"))?.append("one")?;
/// let found = Log::builder(dir.path().join("log")).salvage()?;
/// assert_eq!((found.islands.len(), found.islands[0].offset), (1, 0));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Island {
    /// The file.
    pub path: PathBuf,
    /// The byte at which the first batch begins.
    pub offset: u64,
    /// The byte behind the last batch and its padding.
    pub end: u64,
    /// The first record that counts.
    pub first_seq: Seq,
    /// The last record that counts.
    pub last_seq: Seq,
    /// The number that the first record gets in the new log; the others follow.
    pub new_first_seq: Seq,
    /// When the first batch was written, in nanoseconds since the Unix epoch.
    pub first_time_nanos: u64,
    /// When the last batch was written.
    pub last_time_nanos: u64,
    /// The first record of the segment that the batches belong to. If the name of the file says
    /// something else, the file was renamed, or the blocks were written into a wrong one.
    pub segment: Seq,
    /// Whether these are intact records of one damaged batch. Then `offset` and `end` are the bounds
    /// of that batch.
    pub is_in_damaged_batch: bool,
}

/// Records that were acknowledged, or may have been, and are gone.
///
/// ```
/// use ringwal::LostRecords;
///
/// fn describe(lost: &LostRecords) -> String {
///     format!("records {} to {}", lost.first_seq, lost.last_seq)
/// }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LostRecords {
    /// The first of them.
    pub first_seq: Seq,
    /// The last of them that is known.
    pub last_seq: Seq,
    /// When the last valid batch before them was written, in nanoseconds since the Unix epoch.
    pub after_nanos: Option<u64>,
    /// When the first valid batch behind them was written.
    pub before_nanos: Option<u64>,
}

impl LostRecords {
    /// How many there are.
    pub fn records(&self) -> u64 {
        (self.last_seq.get() - self.first_seq.get()).saturating_add(1)
    }

    pub(super) fn of(range: &RangeInclusive<u64>, runs: &[Run]) -> LostRecords {
        let behind = runs.partition_point(|run| run.first_seq < *range.start());
        let before = behind.checked_sub(1).and_then(|at| runs.get(at));
        LostRecords {
            first_seq: Seq::new(*range.start()),
            last_seq: Seq::new(*range.end()),
            after_nanos: before.map(|run| run.times.1),
            before_nanos: runs.get(behind).map(|run| run.times.0),
        }
    }
}

/// The runs as a user sees them. Records before a gap get higher numbers, which close it, so that
/// the last one stands before `next`.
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
            first_time_nanos: run.times.0,
            last_time_nanos: run.times.1,
            segment: Seq::new(run.segment),
            is_in_damaged_batch: run.damaged.is_some(),
        }
    };
    let mut islands: Vec<Island> = runs.iter().rev().map(island).collect();
    islands.reverse();
    islands
}
