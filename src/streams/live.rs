//! Counts the live bytes of each segment: the records that streams retain, and each stream's newest
//! `Beginning`.
//!
//! Appends are not counted here, because the engine already knows how much went into a segment.
//! Dead records are counted and subtracted from that.

use std::collections::{BTreeSet, VecDeque};

use crate::streams::damaged::DamagedEntry;
use crate::{Log, Seq, Slot};

/// A number of records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Count {
    pub(crate) records: u64,
    /// Including record headers.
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

/// Record counts by segment.
#[derive(Debug, Default)]
pub(crate) struct BySegment {
    /// Sorted by the segment's first sequence number.
    segments: VecDeque<(Seq, Count)>,
}

impl BySegment {
    pub(crate) fn add(&mut self, slot: &Slot) {
        self.of_segment(slot.segment()).add(Count::of(slot));
    }

    fn of_segment(&mut self, segment: Seq) -> &mut Count {
        let at = match self.segments.back() {
            // Fast path: the newest segment.
            Some((last, _)) if *last == segment => self.segments.len() - 1,
            _ => self.position(segment).unwrap_or_else(|at| {
                self.segments.insert(at, (segment, Count::default()));
                at
            }),
        };
        &mut self.segments[at].1
    }

    /// The count for the segment with this first sequence number.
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

/// The counts that compaction plans with. They are only hints: it scans the streams before it frees
/// a segment.
#[derive(Debug, Default)]
pub(crate) struct Accounts {
    /// Records that became live without an append: those found at open, and copies that have
    /// replaced their originals. Until it does, a copy counts as dead.
    pub(crate) adopted: BySegment,
    dead: BySegment,
    /// No live record precedes this one.
    retired_before: Seq,
    /// The bytes that have died since this last triggered a check of disk usage.
    pub(crate) unchecked_bytes: u64,
    /// The end of the log after the last pass over all segments, without the writes during it.
    pub(crate) compact_at: Seq,
    /// The segments with the deletion of a stream whose records may still be in a file. One that is
    /// freed stays here until the recycled files are removed too.
    pub(crate) deletions: BTreeSet<Seq>,
    /// The segments before this one are freed, and no recycled file has their records.
    erased_before: Seq,
    /// The damaged live records that stopped the last compaction, sorted by sequence number.
    pub(crate) damaged: Vec<(u64, DamagedEntry)>,
}

impl Accounts {
    pub(crate) fn mark_dead(&mut self, slot: &Slot) {
        self.dead.add(slot);
    }

    pub(crate) fn mark_all_dead(&mut self, dead: &BySegment) {
        for &(segment, count) in &dead.segments {
            self.dead.of_segment(segment).add(count);
        }
    }

    /// The live records of a sealed segment.
    pub(crate) fn live_in(&self, log: &Log, segment: Seq) -> Count {
        if segment < self.retired_before {
            return Count::default();
        }
        let (records, bytes) = log.appended_to(segment);
        let mut all = Count { records, bytes };
        let dead = self.dead.in_segment(segment);
        all.add(self.adopted.in_segment(segment));
        let records = all.records.saturating_sub(dead.records);
        Count { records, bytes: all.bytes.saturating_sub(dead.bytes) }
    }

    /// Whether the segment `deletion` is in no file any more. [`Seq::NONE`] names no segment.
    pub(crate) fn is_erased(&self, deletion: Seq) -> bool {
        deletion == Seq::NONE || deletion < self.erased_before
    }

    /// Whether a recycled file may have a deleted stream, in a log that begins at `first_seq`.
    /// `awaited` is a segment with a deletion, for which a later one may stand by now.
    pub(crate) fn has_freed_deletion(&self, first_seq: Seq, awaited: Seq) -> bool {
        let is_freed = |segment: Seq| segment < first_seq && !self.is_erased(segment);
        is_freed(awaited) || self.deletions.first().is_some_and(|&oldest| is_freed(oldest))
    }

    /// Notes that no file has the segments before `seq`.
    pub(crate) fn mark_erased_before(&mut self, seq: Seq) {
        self.erased_before = self.erased_before.max(seq);
        self.deletions = self.deletions.split_off(&seq);
    }

    /// Drops the counts of the retired segments before `seq`.
    pub(crate) fn forget_before(&mut self, seq: Seq) {
        self.retired_before = seq;
        for counts in [&mut self.adopted, &mut self.dead] {
            counts.segments.retain(|(segment, _)| *segment >= seq);
        }
        // Segments are freed in order, so the last of these stands for all.
        if let Some(&last) = self.deletions.range(..seq).next_back() {
            self.deletions = self.deletions.split_off(&last);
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
