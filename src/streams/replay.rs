//! Rebuilds the state of each stream from the log, in one pass.
//!
//! After compaction, a stream's records are out of order: copies of old records follow newer ones.
//! The newest record of each index wins. Replay collects *runs* of consecutive indexes, which must
//! join into a single run at the end.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::path::Path;

use crate::collections::shrink_queue;
use crate::streams::id::{ById, StreamId};
use crate::streams::record::{INDEX_MAX, Step};
use crate::streams::state::{Bounds, SLOTS_KEPT, StreamState};
use crate::{Error, RecordRef, Result, Seq, Slot};

/// The streams of a log that is being opened.
#[derive(Default)]
pub(crate) struct Replay {
    streams: ById<Replayed>,
    /// The segments that have a deletion.
    pub(crate) deletions: BTreeSet<Seq>,
}

/// A partly replayed stream.
#[derive(Default)]
struct Replayed {
    /// Sorted by index. Runs are not empty and do not overlap. There is about one per pass of
    /// compaction, and a tree would take more memory for it than the whole stream does.
    runs: Vec<Run>,
    bounds: Bounds,
    beginning: Option<Slot>,
}

/// Records with consecutive indexes.
struct Run {
    first: u64,
    slots: VecDeque<Slot>,
}

/// The remains of a stream with missing records.
#[derive(Debug)]
pub(crate) struct Gap {
    /// Where the stream should begin.
    pub(crate) first: u64,
    /// Its first run of consecutive records, and its metadata.
    pub(crate) kept: Bounds,
    /// The number of records after that run.
    pub(crate) behind: u64,
    /// The indexes of all its records, as ascending ranges.
    pub(crate) runs: Vec<Range<u64>>,
}

impl Replay {
    /// Applies the next record of the log in `dir`.
    pub(crate) fn take(&mut self, dir: &Path, place: RecordRef, bytes: &[u8]) -> Result<()> {
        let (Some((id, step)), Some(slot)) = (Step::parse(bytes), Slot::of(place)) else {
            let reason = format!("record {} is not a record of a log of streams", place.seq());
            return Err(Error::NotALog { path: dir.to_path_buf(), reason });
        };
        if let Step::Deletion = step {
            self.deletions.insert(slot.segment());
        }
        // A stream that was deleted takes no memory, as in the process that deleted it.
        if let Some(stream) = self.streams.get_mut(id) {
            stream.apply(&step, slot);
            if !stream.exists() {
                self.streams.remove(id);
            }
        } else {
            let mut stream = Replayed::default();
            stream.apply(&step, slot);
            if stream.exists() {
                self.streams.insert(id.to_id(), stream);
            }
        }
        Ok(())
    }

    /// The streams that exist, in no order. The memory of the replay is freed as they are taken.
    pub(crate) fn finish(
        self,
        dir: &Path,
    ) -> impl Iterator<Item = Result<(StreamId, StreamState)>> {
        self.streams.into_pairs().map(|(id, stream)| {
            let state = stream.finish().map_err(|gap| {
                let index = if gap.first < gap.kept.first { gap.first } else { gap.kept.next };
                let reason = format!(
                    "record {index} of stream {id} is missing; `ringwal salvage` repairs a copy"
                );
                Error::NotALog { path: dir.to_path_buf(), reason }
            })?;
            Ok((id, state))
        })
    }

    /// The number of streams that exist.
    pub(crate) fn len(&self) -> usize {
        self.streams.len()
    }

    /// The streams with missing records, sorted by id.
    pub(crate) fn gaps(self) -> Vec<(StreamId, Gap)> {
        let streams = self.streams.into_pairs();
        let gaps = streams.filter_map(|(id, stream)| Some((id, stream.finish().err()?)));
        let mut gaps: Vec<(StreamId, Gap)> = gaps.collect();
        gaps.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        gaps
    }
}

impl Replayed {
    fn apply(&mut self, step: &Step<'_>, slot: Slot) {
        match *step {
            Step::Record { index, .. } | Step::Copy { index, .. } => {
                return self.enter(index, slot);
            }
            Step::Beginning { first, .. } | Step::BeginningCopy { first, .. } => {
                self.remove_before(first);
                self.beginning = Some(slot);
            }
            Step::End { next } => self.remove_from(next),
            Step::Deletion => *self = Replayed::default(),
        }
        self.bounds.apply(step);
    }

    fn exists(&self) -> bool {
        !self.runs.is_empty() || !self.bounds.are_implied()
    }

    fn enter(&mut self, index: u64, slot: Slot) {
        let after = self.runs.partition_point(|run| run.first <= index);
        if let Some(run) = self.runs[..after].last_mut() {
            let at = distance(run.first, index);
            let len = run.slots.len();
            match run.slots.get_mut(at) {
                Some(before) => return *before = slot,
                None if at == len => return run.slots.push_back(slot),
                None => {}
            }
        }
        if self.runs.len() < 2 {
            // Most streams have one or two runs, and a vector would allocate four.
            self.runs.reserve_exact(1);
        }
        self.runs.insert(after, Run { first: index, slots: VecDeque::from([slot]) });
    }

    fn remove_from(&mut self, next: u64) {
        self.runs.truncate(self.runs.partition_point(|run| run.first < next));
        if let Some(run) = self.runs.last_mut() {
            run.slots.truncate(distance(run.first, next));
            shrink_queue(&mut run.slots, SLOTS_KEPT);
        }
    }

    fn remove_before(&mut self, first: u64) {
        self.runs.drain(..self.runs.partition_point(|run| run.indexes().end <= first));
        if let Some(run) = self.runs.first_mut().filter(|run| run.first < first) {
            run.slots.drain(..distance(run.first, first));
            run.first = first;
            shrink_queue(&mut run.slots, SLOTS_KEPT);
        }
    }

    /// The state of the stream, unless records are missing.
    fn finish(self) -> std::result::Result<StreamState, Gap> {
        let Replayed { runs, mut bounds, beginning } = self;
        let first = bounds.first;
        // A record's index may exceed the maximum first index.
        let oldest = runs.first().filter(|oldest| (first..=INDEX_MAX).contains(&oldest.first));
        bounds.first = oldest.map_or(first, |oldest| oldest.first);
        bounds.next = bounds.first;
        let mut behind = 0;
        for run in &runs {
            match behind == 0 && run.first == bounds.next {
                true => bounds.next = run.indexes().end,
                false => behind += run.slots.len() as u64,
            }
        }
        if behind > 0 || bounds.first > first {
            let runs = runs.iter().map(Run::indexes).collect();
            return Err(Gap { first, kept: bounds, behind, runs });
        }
        let slots = runs.into_iter().map(|run| run.slots).reduce(join).unwrap_or_default();
        Ok(StreamState::new(bounds, slots, beginning))
    }
}

impl Run {
    fn indexes(&self) -> Range<u64> {
        self.first..self.first + self.slots.len() as u64
    }
}

/// Moves the shorter queue into the longer one, because its slots exist twice meanwhile.
fn join(mut front: VecDeque<Slot>, mut back: VecDeque<Slot>) -> VecDeque<Slot> {
    if front.len() >= back.len() {
        front.reserve_exact(back.len());
        front.append(&mut back);
        return front;
    }
    back.reserve_exact(front.len());
    front.into_iter().rev().for_each(|slot| back.push_front(slot));
    back
}

/// The distance between two indexes. It saturates, which puts it beyond the end of any run.
fn distance(from: u64, to: u64) -> usize {
    usize::try_from(to - from).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slot(seq: u64) -> Slot {
        Slot::of(RecordRef::new(Seq::new(seq), Seq::new(1), 0, 1)).unwrap()
    }

    #[test]
    fn a_copy_replaces_its_original_so_that_it_is_not_copied_again() {
        let mut stream = Replayed::default();
        (0..2).for_each(|index| stream.apply(&Step::Record { index, data: b"" }, slot(index + 1)));
        stream.apply(&Step::Copy { index: 0, data: b"" }, slot(3));
        let state = stream.finish().unwrap();
        assert_eq!([0, 1].map(|index| state.slot(index)), [Some(slot(3)), Some(slot(2))]);
    }

    #[test]
    fn a_stream_may_begin_again_four_billion_records_later() {
        let mut stream = Replayed::default();
        let record = |index| Step::Record { index, data: b"" };
        (0..3).for_each(|index| stream.apply(&record(index), slot(index + 1)));
        let first = 1 << 32;
        stream.apply(&Step::Beginning { first, meta: b"" }, slot(4));
        stream.apply(&record(first), slot(5));
        let state = stream.finish().unwrap();
        assert_eq!((state.bounds().first, state.bounds().next), (first, first + 1));
        assert_eq!(state.slot(first), Some(slot(5)));
    }
}
