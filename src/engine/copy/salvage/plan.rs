//! Decides which valid batches belong to the log, and what is lost. Does no I/O.
//!
//! 1. A segment contributes only the records that recovery would accept: from the first live
//!    record, up to a cut, and up to the next segment that has a valid batch.
//! 2. A gap is a loss if its records were provably durable, by the name of a later segment, the
//!    watermark in a later batch, or `state`. Otherwise the log ends there in a torn write, and
//!    what follows was never acknowledged.
//! 3. If two writers have used the same numbers, rule 1 keeps the later segment's records. Those of
//!    the earlier segment are *displaced*, which is a loss too.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::engine::recovery::are_rivals;
use crate::format::{BatchHeader, CutHistory, RECORD_HEAD_SIZE, RecordHead};

/// Consecutive valid batches of one segment, or consecutive intact records of one damaged batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Run {
    /// The name of the file.
    pub(super) name: String,
    /// The first record of their segment. A misnamed file states another.
    pub(super) segment: u64,
    pub(super) salt: u64,
    pub(super) unit_log2: u8,
    /// The offsets of the start of the first batch and the end of the last.
    pub(super) offset: u64,
    pub(super) end: u64,
    /// The first record of the first batch.
    pub(super) batch_seq: u64,
    /// The range of records to save.
    pub(super) first_seq: u64,
    pub(super) last_seq: u64,
    /// The highest durable watermark in the batches.
    pub(super) durable_seq: u64,
    /// The times of the first and the last batch.
    pub(super) first_time_nanos: u64,
    pub(super) last_time_nanos: u64,
    /// The batch, if the run is a range of intact records in a damaged one.
    pub(super) damaged: Option<Arc<DamagedBatch>>,
}

/// A damaged batch whose header and record heads match its digest.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DamagedBatch {
    /// The name of its file, and the segment that it belongs to.
    pub(super) name: String,
    pub(super) segment: u64,
    pub(super) offset: u64,
    pub(super) header: BatchHeader,
    /// Its records, in order.
    pub(super) records: Vec<RecordSpan>,
}

/// A record of a [`DamagedBatch`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RecordSpan {
    /// The offset of its head in the batch.
    pub(super) at: usize,
    /// The head that it was written with.
    pub(super) head: RecordHead,
    pub(super) is_intact: bool,
}

impl RecordSpan {
    /// The offset of the byte after the record.
    pub(super) fn end(&self) -> usize {
        (self.at + RECORD_HEAD_SIZE).saturating_add(self.head.len as usize)
    }
}

/// What `state` and the file names say about the log.
#[derive(Debug)]
pub(super) struct Bounds<'a> {
    /// The first live record.
    pub(super) first_seq: u64,
    pub(super) cuts: &'a CutHistory,
    /// The last record that is known to have been durable.
    pub(super) proven_seq: u64,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Plan {
    /// The runs to save, ascending and disjoint.
    pub(super) runs: Vec<Run>,
    /// The missing records, ascending.
    pub(super) lost: Vec<RangeInclusive<u64>>,
}

impl Plan {
    pub(super) fn of(found: Vec<Run>, bounds: &Bounds<'_>) -> Plan {
        let segments: BTreeSet<u64> = found.iter().map(|run| run.segment).collect();
        let mut found: Vec<Run> =
            found.into_iter().filter_map(|run| clipped(run, &segments, bounds)).collect();
        // Of two copies of a batch, the longer run comes first.
        found.sort_by_key(|run| (run.first_seq, u64::MAX - run.last_seq));
        let named = segments.last().map_or(0, |last| last - 1);
        let written = found.iter().map(|run| run.durable_seq.min(run.last_seq)).max();
        let proven_seq = bounds.proven_seq.max(named).max(written.unwrap_or(0));

        let mut plan = Plan::default();
        let mut next = bounds.first_seq;
        for mut run in found {
            if run.last_seq < next {
                continue;
            }
            run.first_seq = run.first_seq.max(next);
            if run.first_seq > next {
                if next > proven_seq {
                    break;
                }
                plan.lost.push(next..=run.first_seq - 1);
            }
            next = run.last_seq.saturating_add(1);
            plan.runs.push(run);
        }
        if next <= proven_seq {
            plan.lost.push(next..=proven_seq);
        }
        plan
    }
}

/// The ranges of records whose numbers a later segment has used again (rule 3). They may overlap.
pub(super) fn displaced(
    found: &[Run],
    bounds: &Bounds<'_>,
    v1_before: u64,
) -> Vec<RangeInclusive<u64>> {
    let salts: BTreeMap<u64, u64> = found.iter().map(|run| (run.segment, run.salt)).collect();
    let mut ranges = Vec::new();
    for run in found.iter().filter(|run| run.segment >= v1_before) {
        let Some((&next, &next_salt)) = salts.range(run.segment..).nth(1) else { continue };
        let is_cut = bounds.cuts.end_of(run.segment).is_some_and(|cut| cut < next);
        let is_live = !is_cut && next > bounds.first_seq;
        if is_live && run.durable_seq >= next && are_rivals(run.salt, next_salt) {
            ranges.push(next..=run.last_seq);
        }
    }
    ranges
}

/// The union of ranges, ascending and disjoint.
pub(super) fn merged(mut ranges: Vec<RangeInclusive<u64>>) -> Vec<RangeInclusive<u64>> {
    ranges.sort_by_key(|range| *range.start());
    let mut merged: Vec<RangeInclusive<u64>> = Vec::new();
    for range in ranges {
        match merged.last_mut() {
            Some(last) if range.start() <= last.end() => {
                *last = *last.start()..=*last.end().max(range.end());
            }
            _ => merged.push(range),
        }
    }
    merged
}

/// Clips a run to the records that recovery would accept (rule 1).
fn clipped(mut run: Run, segments: &BTreeSet<u64>, bounds: &Bounds<'_>) -> Option<Run> {
    let later = segments.range(run.segment + 1..).next();
    let cut = bounds.cuts.end_of(run.segment);
    let limit = later.map_or(u64::MAX, |later| later - 1).min(cut.unwrap_or(u64::MAX));
    run.first_seq = run.first_seq.max(bounds.first_seq);
    run.last_seq = run.last_seq.min(limit);
    (run.first_seq <= run.last_seq).then_some(run)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A run of segment `segment` with these records, written when `durable_seq` was durable.
    fn run(segment: u64, records: RangeInclusive<u64>, durable_seq: u64) -> Run {
        let (first_seq, last_seq) = records.into_inner();
        Run {
            name: format!("{segment}"),
            segment,
            salt: 1 << 16,
            unit_log2: 0,
            offset: 0,
            end: 0,
            batch_seq: first_seq,
            first_seq,
            last_seq,
            durable_seq,
            first_time_nanos: 0,
            last_time_nanos: 0,
            damaged: None,
        }
    }

    #[track_caller]
    fn assert_plan(
        found: &[Run],
        (first_seq, proven_seq, cuts): (u64, u64, &[u64]),
        kept: &[(u64, u64)],
        lost: &[(u64, u64)],
    ) {
        let mut history = CutHistory::default();
        cuts.iter().for_each(|&seq| history.add(seq));
        let bounds = Bounds { first_seq, cuts: &history, proven_seq };
        let plan = Plan::of(found.to_vec(), &bounds);
        let saved: Vec<_> = plan.runs.iter().map(|run| (run.first_seq, run.last_seq)).collect();
        let missing: Vec<_> = plan.lost.into_iter().map(RangeInclusive::into_inner).collect();
        assert_eq!((saved.as_slice(), missing.as_slice()), (kept, lost));
    }

    #[test]
    fn what_lies_between_valid_batches_is_lost_if_something_proves_it() {
        let found = [run(1, 1..=3, 2), run(1, 6..=9, 5)];
        assert_plan(&found, (1, 0, &[]), &[(1, 3), (6, 9)], &[(4, 5)]);
        // Nothing proves that 4 was acknowledged: the log ended with 3.
        let found = [run(1, 1..=3, 2), run(1, 6..=9, 3)];
        assert_plan(&found, (1, 0, &[]), &[(1, 3)], &[]);
        assert_plan(&found, (1, 4, &[]), &[(1, 3), (6, 9)], &[(4, 5)]);
    }

    #[test]
    fn the_name_of_a_later_segment_proves_what_came_before_it() {
        let found = [run(1, 1..=3, 2), run(6, 6..=6, 0)];
        assert_plan(&found, (1, 0, &[]), &[(1, 3), (6, 6)], &[(4, 5)]);
        assert_plan(&[], (4, 9, &[]), &[], &[(4, 9)]);
        assert_plan(&[run(5, 5..=6, 4)], (2, 0, &[]), &[(5, 6)], &[(2, 4)]);
    }

    #[test]
    fn records_that_were_truncated_or_replaced_do_not_come_back() {
        let found = [run(1, 1..=9, 8), run(5, 5..=6, 4)];
        assert_plan(&found, (3, 0, &[4]), &[(3, 4), (5, 6)], &[]);
        // The segment that replaced them is gone; the cut is remembered.
        assert_plan(&found[..1], (1, 0, &[4]), &[(1, 4)], &[]);
    }

    #[test]
    fn copies_of_a_batch_count_once() {
        let found = [run(1, 2..=3, 1), run(1, 1..=3, 2), run(1, 1..=1, 0), run(1, 3..=5, 2)];
        assert_plan(&found, (1, 0, &[]), &[(1, 3), (4, 5)], &[]);
    }
}
