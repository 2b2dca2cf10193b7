//! Rebuilds the state of each stream from the log, in one pass.
//!
//! After compaction, a stream's records are out of order: copies of old records follow newer ones.
//! The newest record of each index wins. Replay collects *runs* of consecutive indexes, which must
//! join into a single run at the end.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::path::Path;

use crate::streams::id::{ById, IdRef, StreamId};
use crate::streams::record::{INDEX_MAX, Step};
use crate::streams::state::{Bounds, StreamState};
use crate::{Error, RecordRef, Result, Slot};

/// The streams of a log that is being opened.
#[derive(Default)]
pub(crate) struct Replay {
    streams: ById<Replayed>,
}

/// A partly replayed stream.
#[derive(Default)]
struct Replayed {
    /// Keyed by first index. Runs do not overlap.
    runs: BTreeMap<u64, VecDeque<Slot>>,
    bounds: Bounds,
    beginning: Option<Slot>,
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
        self.stream(id).apply(&step, slot);
        Ok(())
    }

    fn stream(&mut self, id: IdRef<'_>) -> &mut Replayed {
        self.streams.get_or_insert(id, Replayed::default)
    }

    /// The streams that exist, in no order.
    pub(crate) fn finish(self, dir: &Path) -> Result<Vec<(StreamId, StreamState)>> {
        let mut streams = Vec::with_capacity(self.streams.len());
        for (id, stream) in self.streams.into_pairs() {
            let state = stream.finish().map_err(|gap| {
                let index = if gap.first < gap.kept.first { gap.first } else { gap.kept.next };
                let reason = format!(
                    "record {index} of stream {id} is missing; `ringwal salvage` repairs a copy"
                );
                Error::NotALog { path: dir.to_path_buf(), reason }
            })?;
            if state.bounds().exists() {
                streams.push((id, state));
            }
        }
        Ok(streams)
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
            Step::Record { index, .. } => return self.enter(index, slot),
            Step::Beginning { first, .. } => {
                self.remove_before(first);
                self.beginning = Some(slot);
            }
            Step::End { next } => self.remove_from(next),
            Step::Deletion => *self = Replayed::default(),
        }
        self.bounds.apply(step);
    }

    fn enter(&mut self, index: u64, slot: Slot) {
        if let Some((first, run)) = self.runs.range_mut(..=index).next_back() {
            let (at, len) = (distance(*first, index), run.len());
            match run.get_mut(at) {
                Some(before) => return *before = slot,
                None if at == len => return run.push_back(slot),
                None => {}
            }
        }
        self.runs.insert(index, VecDeque::from([slot]));
    }

    fn remove_from(&mut self, next: u64) {
        drop(self.runs.split_off(&next));
        if let Some((first, run)) = self.runs.iter_mut().next_back() {
            run.truncate(distance(*first, next));
        }
    }

    fn remove_before(&mut self, first: u64) {
        let kept = self.runs.split_off(&first);
        let before = std::mem::replace(&mut self.runs, kept);
        for (begins_at, mut run) in before {
            let gone = distance(begins_at, first);
            if gone < run.len() {
                // Drain in place, because a queue may be truncated once per record.
                run.drain(..gone);
                self.runs.insert(first, run);
            }
        }
    }

    /// The state of the stream, unless records are missing.
    fn finish(self) -> std::result::Result<StreamState, Gap> {
        let Replayed { runs, mut bounds, beginning } = self;
        let mut behind: u64 = runs.values().map(|run| run.len() as u64).sum();
        let ranges = runs.iter().map(|(first, run)| *first..first + run.len() as u64).collect();
        let mut slots = VecDeque::new();
        let first = bounds.first;
        // A record's index may exceed the maximum first index.
        let oldest = runs.keys().next().filter(|oldest| (first..=INDEX_MAX).contains(oldest));
        bounds.first = oldest.copied().unwrap_or(first);
        bounds.next = bounds.first;
        for (index, run) in runs {
            if index != bounds.next {
                break;
            }
            bounds.next += run.len() as u64;
            behind -= run.len() as u64;
            match slots.is_empty() {
                true => slots = run,
                false => slots.extend(run),
            }
        }
        if behind > 0 || bounds.first > first {
            return Err(Gap { first, kept: bounds, behind, runs: ranges });
        }
        Ok(StreamState::new(bounds, slots, beginning))
    }
}

/// The distance between two indexes. It saturates, which puts it beyond the end of any run.
fn distance(from: u64, to: u64) -> usize {
    usize::try_from(to - from).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Seq;

    fn slot(seq: u64) -> Slot {
        Slot::of(RecordRef::new(Seq::new(seq), Seq::new(1), 0, 1)).unwrap()
    }

    #[test]
    fn a_copy_replaces_its_original_so_that_it_is_not_copied_again() {
        let mut stream = Replayed::default();
        for (seq, index) in [(1, 0), (2, 1), (3, 0)] {
            stream.apply(&Step::Record { index, data: b"" }, slot(seq));
        }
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
