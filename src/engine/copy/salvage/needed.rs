//! Which missing records are a loss: all but the covered ones that no consumer needs.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use crate::engine::consumer::registry::Consumers;
use crate::engine::copy::salvage::plan::merged;
use crate::error::Result;
use crate::seq::Seq;

/// The records that the new log will lack. Both lists ascend.
#[derive(Debug, Default)]
pub(super) struct Missing {
    /// Those that the checkpoint covers.
    pub(super) covered: Vec<RangeInclusive<u64>>,
    pub(super) uncovered: Vec<RangeInclusive<u64>>,
    /// The consumers for which a truncation would keep covered records, each with the last record
    /// that it has released.
    holders: Vec<(String, Seq)>,
}

/// The missing records, as a salvage reports them.
pub(super) struct Judged {
    pub(super) covered: Vec<RangeInclusive<u64>>,
    pub(super) lost: Vec<RangeInclusive<u64>>,
    pub(super) needed_by: Vec<String>,
}

impl Missing {
    pub(super) fn find_holders(&mut self, consumers: &Consumers) -> Result<()> {
        if let Some(last) = self.covered.last() {
            self.holders = consumers.holders(Seq::new(*last.end()))?;
        }
        Ok(())
    }

    pub(super) fn judge(&self) -> Judged {
        let last = self.covered.last().map_or(0, |range| *range.end());
        let holders = self.holders.iter().filter(|(_, released)| released.get() < last);
        let released = holders.clone().fold(last, |seq, (_, released)| seq.min(released.get()));
        let names: BTreeSet<_> = holders.map(|(name, _)| name.clone()).collect();

        let mut covered = Vec::new();
        let mut lost = self.uncovered.clone();
        split(self.covered.clone(), released, &mut covered, &mut lost);
        Judged { covered, lost: merged(lost), needed_by: Vec::from_iter(names) }
    }
}

/// Adds the parts of `ranges` up to `seq` to `up_to`, and the rest to `after`.
pub(super) fn split(
    ranges: Vec<RangeInclusive<u64>>,
    seq: u64,
    up_to: &mut Vec<RangeInclusive<u64>>,
    after: &mut Vec<RangeInclusive<u64>>,
) {
    for (first, last) in ranges.into_iter().map(RangeInclusive::into_inner) {
        if first <= seq {
            up_to.push(first..=last.min(seq));
        }
        if last > seq {
            after.push(first.max(seq + 1)..=last);
        }
    }
}
