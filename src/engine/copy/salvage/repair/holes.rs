//! Finds the holes of a log: the records that it has lost, and where in its files they were.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::engine::copy::salvage::bad_sectors::BadBlock;
use crate::engine::copy::salvage::plan::{Bounds, DamagedBatch, Plan, Run, displaced};
use crate::engine::copy::salvage::repair::files::{FileSize, LogFiles};
use crate::engine::read::position::Position;
use crate::error::Result;
use crate::format::RecordHead;
use crate::seq::Seq;

/// Gets the number of segments that a search has read, and their total.
pub(super) type OnSearch<'f> = &'f dyn Fn(usize, usize);

/// Consecutive lost records that no segment's name divides.
#[derive(Clone, Debug)]
pub(super) struct Hole {
    pub(super) seqs: RangeInclusive<u64>,
    /// The segment in which the hole begins, and the offset there. The file may be missing.
    pub(super) segment: u64,
    pub(super) offset: u64,
    /// The offset of the next intact batch, if it is in that segment. Otherwise the hole is *open*,
    /// and may have had further segments.
    pub(super) end: Option<u64>,
    /// The nearest intact batches, which may be in other segments.
    pub(super) before: Option<Run>,
    pub(super) after: Option<Run>,
}

/// What a search of the whole log has found.
#[derive(Debug, Default)]
pub(super) struct Damage {
    /// Ascending.
    pub(super) holes: Vec<Hole>,
    /// The last hole reaches the end of the log, so more records may be lost than it has.
    pub(super) is_end_lost: bool,
    /// A consumer has committed records after the last intact one. Recovery does not know that.
    pub(super) is_end_committed: bool,
    /// An unreadable block follows the last intact batch, and nothing shows whether it has records.
    /// The last hole then stands for them.
    pub(super) hiding_end: Option<BadBlock>,
    /// The intact batches, ascending.
    pub(super) runs: Vec<Run>,
    /// The valid batches that are not in place.
    pub(super) strays: Vec<Run>,
    /// The lost batches whose headers and record heads are intact, by their first records.
    pub(super) batches: BTreeMap<u64, Arc<DamagedBatch>>,
    /// The length of each segment's file.
    pub(super) sizes: BTreeMap<u64, FileSize>,
    /// The files may be wrong in a way that the holes do not show, or that no copy mends.
    pub(super) is_unusual: bool,
    /// Only a salvage can tell which records the log has.
    pub(super) is_confused: bool,
}

impl Damage {
    /// Reads every live segment once, and a damaged one again. A consumer has committed the records
    /// up to `committed_seq`, so they were durable.
    pub(super) fn of(
        files: &LogFiles,
        committed_seq: u64,
        on_search: OnSearch<'_>,
    ) -> Result<Damage> {
        let state = &files.state;
        let mut damage = Damage::default();
        let checkpoint_seq = state.checkpoint.as_ref().map_or(0, |it| it.seq);
        let mut proven_seq = state.last_seq.max(checkpoint_seq).max(committed_seq);
        let mut runs = Vec::new();
        let mut misnamed = Vec::new();
        let mut has_foreign = false;
        for (index, (segment, name)) in files.segments.iter().enumerate() {
            let content = files.content(*segment, name)?;
            on_search(index + 1, files.segments.len());
            // A segment gets its name when all earlier records and its first batch are durable.
            let was_replaced = content.is_foreign || content.size.bytes == 0;
            let named_seq = if was_replaced { *segment } else { segment - 1 };
            proven_seq = proven_seq.max(named_seq).max(content.durable_seq);
            has_foreign |= content.is_foreign;
            if content.runs.is_empty() {
                damage.is_unusual = true;
                misnamed.extend(content.strays.iter().filter(|it| it.segment != *segment).cloned());
            }
            damage.sizes.insert(*segment, content.size);
            damage.strays.extend(content.strays);
            runs.extend(content.runs);
        }
        // A scan reaches the first live record only through the freed ones in its segment.
        let first_live = runs.iter().find(|run| run.last_seq >= state.first_seq);
        let first_seq = first_live.map_or(state.first_seq, |run| run.segment.min(state.first_seq));
        let mut bounds = Bounds { first_seq, cuts: &state.cuts, proven_seq };
        for batch in
            files.survey(&files.segments).damaged_batches(&Plan::of(runs.clone(), &bounds))?
        {
            // A batch becomes durable as a whole.
            let cut = state.cuts.end_of(batch.segment).unwrap_or(u64::MAX);
            bounds.proven_seq = bounds.proven_seq.max(batch.header.last_seq().min(cut));
            damage.batches.insert(batch.header.first_seq, batch);
        }
        let has_two_writers = !displaced(&runs, &bounds, state.cuts.v1_before()).is_empty();
        let has_foreign_state = has_foreign && runs.is_empty() && files.segments.len() > 1;
        let mut plan = Plan::of(runs.clone(), &bounds);
        let last_seq = plan.runs.last().map_or(state.first_seq - 1, |run| run.last_seq);
        let lost_seq = plan.lost.last().map_or(0, |lost| *lost.end());
        // A hole at the end of the newest segment takes the copy's later records anyway.
        if let Some(newest) = files.segments.last()
            && lost_seq < last_seq.max(newest.0)
        {
            damage.hiding_end = files.disk.hiding_end(state, newest, plan.runs.last())?;
        }
        if damage.hiding_end.is_some() {
            plan = Plan::of(runs, &Bounds { proven_seq: last_seq.max(lost_seq) + 1, ..bounds });
        }
        damage.is_confused = has_two_writers
            || has_foreign_state
            || misnamed.iter().any(|run| has_any_of(&plan.lost, run));
        damage.is_end_committed = committed_seq > last_seq;
        damage.runs = plan.runs;
        for lost in plan.lost {
            damage.add(files, lost);
        }
        damage.is_end_lost = damage.holes.last().is_some_and(|hole| {
            let is_named = files.segments.last().is_some_and(|(last, _)| last > hole.seqs.end());
            hole.after.is_none() && !is_named && !state.cutting
        });
        Ok(damage)
    }

    /// Adds a hole for each segment that the range is known to touch.
    fn add(&mut self, files: &LogFiles, lost: RangeInclusive<u64>) {
        let (first, last) = lost.into_inner();
        let at = self.runs.partition_point(|run| run.first_seq < first);
        let before = self.runs[..at].last();
        let after = self.runs.get(at);
        let named = self.sizes.range(first..=last).map(|(segment, _)| *segment);
        let mut starts = Vec::from_iter(std::iter::once(first).chain(named));
        starts.dedup();
        for (index, &start) in starts.iter().enumerate() {
            let (segment, offset) = match before {
                Some(run) if !files.has_segment(start) => (run.segment, run.end),
                _ => (start, 0),
            };
            self.holes.push(Hole {
                seqs: start..=starts.get(index + 1).map_or(last, |next| next - 1),
                segment,
                offset,
                end: after.filter(|run| run.segment == segment).map(|run| run.offset),
                before: before.cloned(),
                after: after.cloned(),
            });
        }
    }

    /// The records that a copy must not contradict: those next to a hole, and those of which a
    /// damaged batch still has the checksums.
    pub(super) fn witnesses(&self, files: &LogFiles) -> Result<BTreeMap<u64, Position>> {
        let mut found = BTreeMap::new();
        let mut add = |seq, time_nanos, head: RecordHead| {
            found.insert(seq, Position { seq: Seq::new(seq), time_nanos, crc: head.crc });
        };
        for batch in self.batches.values() {
            let cut = files.state.cuts.end_of(batch.segment).unwrap_or(u64::MAX);
            for (seq, record) in (batch.header.first_seq..=cut).zip(&batch.records) {
                add(seq, batch.header.time_nanos, record.head);
            }
        }
        for hole in &self.holes {
            let before = hole.before.iter().map(|run| (run, run.last_seq));
            for (run, seq) in before.chain(hole.after.iter().map(|run| (run, run.first_seq))) {
                files.read_run(run, seq..=seq, &mut |batch, _, _| {
                    if let Some(record) = batch.records().find(|record| record.seq == seq) {
                        add(seq, batch.header().time_nanos, RecordHead::of(record.bytes));
                    }
                    Ok(())
                })?;
            }
        }
        Ok(found)
    }
}

/// Whether `run` has a record in one of the ascending `ranges`.
pub(super) fn has_any_of(ranges: &[RangeInclusive<u64>], run: &Run) -> bool {
    let at = ranges.partition_point(|range| *range.end() < run.first_seq);
    ranges.get(at).is_some_and(|range| *range.start() <= run.last_seq)
}
