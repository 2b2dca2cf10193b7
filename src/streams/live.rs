//! How much of each segment is live: the records that a stream has, and its newest beginning.
//!
//! An append is not counted here: the engine knows how much went into a segment. What dies is
//! counted, and subtracted from that.

use std::collections::VecDeque;

use crate::streams::damaged::DamagedEntry;
use crate::{Log, Seq, Slot};

/// A number of records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Count {
    pub(crate) records: u64,
    /// With their heads.
    pub(crate) bytes: u64,
}

impl Count {
    pub(crate) fn add(&mut self, other: Count) {
        self.records += other.records;
        self.bytes += other.bytes;
    }

    pub(crate) fn of(slot: &Slot) -> Count {
        Count { records: 1, bytes: slot.record_bytes() }
    }
}

/// Records, counted by the segment that they are in.
#[derive(Debug, Default)]
pub(crate) struct BySegment {
    /// By the first sequence number of the segment, ascending.
    segments: VecDeque<(Seq, Count)>,
}

impl BySegment {
    pub(crate) fn add(&mut self, slot: &Slot) {
        self.of_segment(slot.segment()).add(Count::of(slot));
    }

    fn of_segment(&mut self, segment: Seq) -> &mut Count {
        let at = match self.segments.back() {
            // As a rule: the newest segment.
            Some((last, _)) if *last == segment => self.segments.len() - 1,
            _ => self.position(segment).unwrap_or_else(|at| {
                self.segments.insert(at, (segment, Count::default()));
                at
            }),
        };
        &mut self.segments[at].1
    }

    /// Those in the segment that begins with this record.
    pub(crate) fn in_segment(&self, segment: Seq) -> Count {
        self.position(segment).map_or(Count::default(), |at| self.segments[at].1)
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.segments.iter().map(|(_, count)| count.bytes).sum()
    }

    fn position(&self, segment: Seq) -> Result<usize, usize> {
        self.segments.binary_search_by_key(&segment, |(found, _)| *found)
    }
}

/// What compaction goes by. These are hints: it looks at the streams themselves before it frees a
/// segment.
#[derive(Debug, Default)]
pub(crate) struct Accounts {
    /// What became live without an append: it was found at opening, or is a copy that took the
    /// place of its original. Until then a copy counts as dead.
    pub(crate) adopted: BySegment,
    dead: BySegment,
    /// Nothing is live in the segments before this record.
    retired_before: Seq,
    /// What has died since somebody looked for space.
    pub(crate) unseen_bytes: u64,
    /// The live records at which the last compaction stopped, by ascending sequence number.
    pub(crate) damaged: Vec<(u64, DamagedEntry)>,
}

impl Accounts {
    /// This record is dead from now on, or was never live.
    pub(crate) fn bury(&mut self, slot: &Slot) {
        self.dead.add(slot);
    }

    pub(crate) fn bury_all(&mut self, dead: &BySegment) {
        for &(segment, count) in &dead.segments {
            self.dead.of_segment(segment).add(count);
        }
    }

    /// What is live in a sealed segment of this log.
    pub(crate) fn live_in(&self, log: &Log, segment: Seq) -> Count {
        if segment < self.retired_before {
            return Count::default();
        }
        let (records, bytes) = log.appended_to(segment);
        let (mut all, dead) = (Count { records, bytes }, self.dead.in_segment(segment));
        all.add(self.adopted.in_segment(segment));
        let records = all.records.saturating_sub(dead.records);
        Count { records, bytes: all.bytes.saturating_sub(dead.bytes) }
    }

    /// The segments before this record are retired.
    pub(crate) fn forget_before(&mut self, seq: Seq) {
        self.retired_before = seq;
        for counts in [&mut self.adopted, &mut self.dead] {
            counts.segments.retain(|(segment, _)| *segment >= seq);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RecordRef;

    #[test]
    fn records_count_for_their_segments_in_any_order() {
        let slot = |seq, segment| {
            Slot::of(RecordRef::new(Seq::new(seq), Seq::new(segment), 64, 92)).unwrap()
        };
        let mut counts = BySegment::default();
        for (seq, segment) in [(9, 5), (3, 1), (4, 1)] {
            counts.add(&slot(seq, segment));
        }
        assert_eq!(counts.in_segment(Seq::new(1)), Count { records: 2, bytes: 200 });
        assert_eq!(counts.in_segment(Seq::new(3)), Count::default());
        assert_eq!(counts.in_segment(Seq::new(5)), Count { records: 1, bytes: 100 });
        assert_eq!(counts.bytes(), 300);
    }
}
