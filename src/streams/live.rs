//! How much of each segment is live: the records that a stream has, and its newest beginning.

use std::collections::VecDeque;

use crate::{Seq, Slot};

/// The live records of a segment, or of several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Live {
    pub(crate) records: u64,
    /// With their heads.
    pub(crate) bytes: u64,
}

impl Live {
    pub(crate) fn add(&mut self, other: Live) {
        self.records += other.records;
        self.bytes += other.bytes;
    }

    fn remove(&mut self, other: Live) {
        self.records -= other.records;
        self.bytes -= other.bytes;
    }

    pub(crate) fn of(slot: &Slot) -> Live {
        Live { records: 1, bytes: slot.record_bytes() }
    }
}

/// Live records by the segment that they are in.
#[derive(Debug, Default)]
pub(crate) struct LiveSegments {
    /// By the first sequence number of the segment, ascending.
    segments: VecDeque<(Seq, Live)>,
    all: Live,
}

impl LiveSegments {
    pub(crate) fn add(&mut self, slot: &Slot) {
        self.all.add(Live::of(slot));
        let segment = slot.segment();
        match self.segments.back_mut() {
            // As a rule: the newest segment.
            Some((last, live)) if *last == segment => live.add(Live::of(slot)),
            _ => {
                let at = self.position(segment);
                if self.segments.get(at).is_none_or(|(found, _)| *found != segment) {
                    self.segments.insert(at, (segment, Live::default()));
                }
                self.segments[at].1.add(Live::of(slot));
            }
        }
    }

    pub(crate) fn remove(&mut self, dead: &LiveSegments) {
        self.all.remove(dead.all);
        for (segment, live) in &dead.segments {
            let at = self.position(*segment);
            self.segments[at].1.remove(*live);
            if self.segments[at].1.records == 0 {
                self.segments.remove(at);
            }
        }
    }

    /// What is live in the segment that begins with this record.
    pub(crate) fn in_segment(&self, segment: Seq) -> Live {
        let found = self.segments.get(self.position(segment));
        found.filter(|(found, _)| *found == segment).map_or(Live::default(), |(_, live)| *live)
    }

    pub(crate) fn all(&self) -> Live {
        self.all
    }

    fn position(&self, segment: Seq) -> usize {
        self.segments.partition_point(|(found, _)| *found < segment)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RecordRef;

    #[test]
    fn records_count_for_their_segments_until_they_are_dead() {
        let slot = |seq, segment| {
            Slot::of(RecordRef::new(Seq::new(seq), Seq::new(segment), 64, 92)).unwrap()
        };
        let mut live = LiveSegments::default();
        for (seq, segment) in [(9, 5), (3, 1), (4, 1)] {
            live.add(&slot(seq, segment));
        }
        assert_eq!(live.in_segment(Seq::new(1)), Live { records: 2, bytes: 200 });
        let mut dead = LiveSegments::default();
        dead.add(&slot(3, 1));
        dead.add(&slot(9, 5));
        live.remove(&dead);
        assert_eq!(live.in_segment(Seq::new(5)), Live::default());
        assert_eq!(live.in_segment(Seq::new(1)), live.all());
        assert_eq!(live.all(), Live { records: 1, bytes: 100 });
    }
}
