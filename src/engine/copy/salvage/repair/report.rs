//! The public result of a repair.

use std::ops::RangeInclusive;
use std::path::PathBuf;

use crate::error::Corruption;
use crate::seq::Seq;

/// What a repair has done, and what is still lost; see
/// [`Builder::repair_from`](crate::Builder::repair_from). All lists ascend.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
#[must_use = "damage may remain; see `is_sound`"]
pub struct Repair {
    /// The records that were taken from the copy.
    pub repaired: Vec<RangeInclusive<Seq>>,
    /// Those of them that may not be where they were, because nothing shows where a lost segment
    /// began or where a dense one had its gaps. Discard any stored [`RecordRef`](crate::RecordRef)
    /// of these records.
    pub moved: Vec<RangeInclusive<Seq>>,
    /// The records that are still lost.
    pub remaining: Vec<RangeInclusive<Seq>>,
    /// Damage that remains although no record is known to be missing, such as a file with a wrong
    /// name. Its message names the next step.
    pub corruption: Option<Corruption>,
    /// The segments that were written.
    pub segments: Vec<PathBuf>,
    /// The files that they have replaced. The log never reads or deletes these.
    pub damaged_files: Vec<PathBuf>,
    /// Whether a slot of `state` could not be read, and was cleared. The next open uses the
    /// [other one](crate::manual::recovery#a-damaged-or-older-state).
    pub state_slot_cleared: bool,
}

impl Repair {
    /// Whether the log has no damage left.
    pub fn is_sound(&self) -> bool {
        self.remaining.is_empty() && self.corruption.is_none()
    }
}

/// Joins those of these ascending, disjoint ranges that touch.
pub(super) fn joined(
    ranges: impl IntoIterator<Item = RangeInclusive<u64>>,
) -> Vec<RangeInclusive<Seq>> {
    let mut joined: Vec<RangeInclusive<Seq>> = Vec::new();
    for range in ranges {
        let (first, last) = range.into_inner();
        match joined.last_mut() {
            Some(before) if before.end().get() == first - 1 => {
                *before = *before.start()..=Seq::new(last);
            }
            _ => joined.push(Seq::new(first)..=Seq::new(last)),
        }
    }
    joined
}
