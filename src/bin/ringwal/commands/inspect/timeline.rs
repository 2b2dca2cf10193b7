//! Totals by time, in bounded memory, before the span of the times is known.

use std::collections::BTreeMap;
use std::ops::AddAssign;

/// The number of intervals into which the span is divided.
const PARTS: u64 = 20;
/// The most cells. Beyond that, neighbours merge.
const CELLS_MAX: usize = 1 << 16;

/// The totals of some batches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Totals {
    pub(super) records: u64,
    pub(super) batches: u64,
    pub(super) bytes: u64,
}

impl AddAssign for Totals {
    fn add_assign(&mut self, other: Totals) {
        self.records += other.records;
        self.batches += other.batches;
        self.bytes += other.bytes;
    }
}

/// The times of an import can be in any order, so only the last batch settles the span.
#[derive(Default)]
pub(super) struct Timeline {
    /// A cell has the times that agree except in this many low bits.
    shift: u32,
    cells: BTreeMap<u64, Totals>,
}

/// Intervals of equal length that cover all times.
pub(super) struct Parts {
    pub(super) nanos: u64,
    /// The start of each interval, and its totals.
    pub(super) totals: Vec<(u64, Totals)>,
}

impl Timeline {
    pub(super) fn add(&mut self, time_nanos: u64, totals: Totals) {
        *self.cells.entry(time_nanos >> self.shift).or_default() += totals;
        while self.cells.len() > CELLS_MAX {
            self.shift += 1;
            for (cell, totals) in std::mem::take(&mut self.cells) {
                *self.cells.entry(cell >> 1).or_default() += totals;
            }
        }
    }

    /// Each interval consists of whole cells, so its totals are exact.
    pub(super) fn parts(&self) -> Parts {
        let first = self.cells.first_key_value().map_or(0, |(cell, _)| *cell);
        let last = self.cells.last_key_value().map_or(0, |(cell, _)| *cell);
        let cells = (last - first) / PARTS + 1;
        let nanos = cells << self.shift;
        let start = |index: u64| (first << self.shift).saturating_add(index.saturating_mul(nanos));
        let mut totals = Vec::from_iter((0..PARTS).map(|index| (start(index), Totals::default())));
        for (cell, of_cell) in &self.cells {
            totals[((cell - first) / cells) as usize].1 += *of_cell;
        }
        Parts { nanos, totals }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_interval_counts_exactly_its_times_in_any_order() {
        for count in [1, 2, 21, CELLS_MAX as u64 + 1000] {
            let times =
                Vec::from_iter((1..=count).map(|it| it.wrapping_mul(0x9e37_79b9_7f4a_7c15)));
            let mut timeline = Timeline::default();
            for &time in &times {
                timeline.add(time, Totals { records: 1, ..Totals::default() });
            }
            assert!(timeline.cells.len() <= CELLS_MAX);
            let Parts { nanos, totals } = timeline.parts();
            assert_eq!(totals.iter().map(|(_, it)| it.records).sum::<u64>(), count);
            for (from, totals) in totals {
                let inside = times.iter().filter(|&&time| time >= from && time - from < nanos);
                assert_eq!(totals.records, inside.count() as u64, "{count} times, from {from}");
            }
        }
    }
}
