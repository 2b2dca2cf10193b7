//! Decides in which segments the taken batches go, and at which offsets. Does no I/O.
//!
//! Programs store the locations of records, so a batch goes where it was if anything shows that:
//! its own damaged frame, a copy of the same file, or the space between two intact batches. In an
//! open hole, nothing may show where a lost segment began. The batches then begin one where a
//! writer would have, and count as moved unless the copy's segments confirm it.

use std::ops::RangeInclusive;

use crate::engine::copy::salvage::repair::files::{FileSize, LogFiles};
use crate::engine::copy::salvage::repair::gaps::{Goal, Spot, fit};
use crate::engine::copy::salvage::repair::holes::{Damage, Hole};
use crate::engine::copy::salvage::repair::taken::{Stored, Taken, TakenBatch};
use crate::error::Result;
use crate::format::{BatchHeader, CutHistory, EpochReason, HEADER_SIZE, History, dense};
use crate::random::random_bytes;

/// What all batches of a segment have in common.
#[derive(Clone, Copy, Debug)]
pub(super) struct Target {
    pub(super) segment: u64,
    salt: u64,
    unit_log2: u8,
    /// The lost segment is known to have begun with this record, and to have had this unit.
    is_certain: bool,
}

impl Target {
    pub(super) fn is_dense(&self) -> bool {
        self.unit_log2 == dense::UNIT_LOG2
    }

    fn frame_bytes(&self, batch: &TakenBatch) -> u64 {
        (HEADER_SIZE as u64 + u64::from(batch.payload_bytes)).next_multiple_of(1 << self.unit_log2)
    }
}

/// Consecutive batches for one segment, which replace the bytes from `from` to `to`.
#[derive(Debug)]
pub(super) struct Patch<'a> {
    pub(super) target: Target,
    pub(super) batches: &'a [TakenBatch],
    /// One for each batch.
    pub(super) spots: Vec<Spot>,
    pub(super) from: u64,
    pub(super) to: u64,
    /// The file ends at `to`.
    pub(super) ends_file: bool,
}

impl Patch<'_> {
    pub(super) fn seqs(&self) -> RangeInclusive<u64> {
        self.batches[0].first_seq..=self.batches[self.batches.len() - 1].last_seq()
    }

    /// The records of each batch that may have been elsewhere.
    pub(super) fn moved(&self) -> impl Iterator<Item = RangeInclusive<u64>> {
        let moved = self.batches.iter().zip(&self.spots).filter(|(_, spot)| !spot.is_certain);
        moved.map(|(batch, _)| batch.first_seq..=batch.last_seq())
    }

    /// Notes that the batches from number `from` on may have been in another segment.
    fn doubting(mut self, from: usize) -> Self {
        let from = if self.target.is_certain { from } else { 0 };
        self.spots.iter_mut().skip(from).for_each(|spot| spot.is_certain = false);
        self
    }
}

/// What is known of the log and the copy.
pub(super) struct Placer<'a> {
    pub(super) files: &'a LogFiles,
    pub(super) damage: &'a Damage,
    pub(super) taken: &'a Taken,
    pub(super) history: &'a History,
    pub(super) is_replica: bool,
    pub(super) block_bytes: u64,
    /// The size of a full segment, if the log has none to show it.
    pub(super) segment_bytes: u64,
}

/// A hole that is being filled.
struct Filling<'a> {
    hole: &'a Hole,
    /// The copy has the log's own files here.
    has_files: bool,
    /// The segment of the last batch; `None` while a missing file has yet to be begun.
    target: Option<Target>,
    full_bytes: u64,
    /// So far, segments begin exactly where those of the copy do, and that confirms them.
    is_confirmed: bool,
}

impl<'a> Placer<'a> {
    /// The patches for all holes, ascending. Batches that fit nowhere are left out.
    pub(super) fn patches(&self) -> Result<Vec<Patch<'a>>> {
        // A replica begins a segment wherever its leader does, but also whenever it is opened.
        let is_promoted = self.history.epochs().iter().any(|it| it.reason == EpochReason::Promote);
        let may_confirm = self.taken.has_same_id && !self.is_replica && !is_promoted;
        let full_bytes = self.full_bytes();
        let mut patches = Vec::new();
        for (index, hole) in self.damage.holes.iter().enumerate() {
            let mut filling = Filling {
                hole,
                has_files: self.taken.has_files_of(hole),
                target: self.surviving(hole),
                full_bytes: full_bytes.max(self.size(hole.segment).bytes),
                is_confirmed: may_confirm,
            };
            let follows = |a: &TakenBatch, b: &TakenBatch| a.last_seq() + 1 == b.first_seq;
            for piece in self.taken.of_hole(index).chunk_by(follows) {
                self.place(&mut filling, piece, &mut patches)?;
            }
        }
        Ok(patches)
    }

    /// The header with which a batch is written.
    pub(super) fn header(&self, target: &Target, batch: &TakenBatch) -> BatchHeader {
        let damaged = self.damage.batches.get(&batch.first_seq).map(|it| it.header.durable_seq);
        let copied = batch.stored.filter(|it| it.salt == target.salt).map(|it| it.durable_seq);
        // The file is durable before it gets its name.
        let earlier = if target.salt == 0 { 0 } else { batch.first_seq - 1 };
        BatchHeader {
            unit_log2: target.unit_log2,
            shard: self.files.state.shard,
            first_seq: batch.first_seq,
            time_nanos: batch.time_nanos,
            salt: target.salt,
            durable_seq: damaged.or(copied).unwrap_or(earlier),
            records: batch.records,
            payload_bytes: batch.payload_bytes,
        }
    }

    fn size(&self, segment: u64) -> FileSize {
        self.damage.sizes.get(&segment).copied().unwrap_or_default()
    }

    /// Every open and every cut begins a segment.
    fn begins_epoch(&self, seq: u64) -> bool {
        self.history.epochs().iter().any(|epoch| epoch.after.get() == seq - 1)
    }

    /// The size of the largest segment that is known to be whole, and may have ended by its size.
    fn full_bytes(&self) -> u64 {
        let sealed = self.damage.runs.iter().filter(|run| {
            let next = run.last_seq.saturating_add(1);
            self.files.has_segment(next) && !self.begins_epoch(next)
        });
        sealed.map(|run| run.end).max().unwrap_or(self.segment_bytes)
    }

    /// The segment in which the hole begins, if one of its headers has survived.
    fn surviving(&self, hole: &Hole) -> Option<Target> {
        let segment = hole.segment;
        let intact = hole.before.iter().chain(&hole.after).filter(|run| run.segment == segment);
        let damaged = self.damage.batches.range(hole.seqs.clone()).map(|(_, it)| it);
        let damaged = damaged.filter(|it| it.segment == segment).map(|it| it.header);
        let intact = intact.map(|run| (run.salt, run.unit_log2));
        let (salt, unit_log2) = intact.chain(damaged.map(|it| (it.salt, it.unit_log2))).next()?;
        Some(Target { segment, salt, unit_log2, is_certain: true })
    }

    /// Where the log's own file had the batch, if the copy has that file.
    fn original(&self, filling: &Filling<'_>, batch: &TakenBatch) -> Option<Stored> {
        let stored = batch.stored.filter(|it| it.salt != 0)?;
        let is_own = match filling.target {
            Some(target) if target.segment == stored.segment => target.salt == stored.salt,
            Some(target) if target.segment > stored.segment => false,
            _ => {
                let may_begin = filling.hole.end.is_none() && filling.has_files;
                may_begin && stored.segment >= *filling.hole.seqs.start()
            }
        };
        is_own.then_some(stored)
    }

    /// The old offset of a batch in `target`, if it is recorded anywhere.
    fn anchor(&self, target: &Target, batch: &TakenBatch) -> Option<u64> {
        let damaged = self.damage.batches.get(&batch.first_seq);
        let damaged = damaged.filter(|it| it.segment == target.segment).map(|it| it.offset);
        let copied = batch.stored.filter(|it| it.salt == target.salt && it.salt != 0);
        let copied = copied.filter(|it| it.segment == target.segment).map(|it| it.offset);
        (batch.first_seq == target.segment).then_some(0).or(damaged).or(copied)
    }

    /// Adds the patches for consecutive batches: one for each segment that they are in.
    fn place(
        &self,
        filling: &mut Filling<'_>,
        piece: &'a [TakenBatch],
        patches: &mut Vec<Patch<'a>>,
    ) -> Result<()> {
        let hole = filling.hole;
        let mut from = (piece[0].first_seq == *hole.seqs.start()).then_some(hole.offset);
        filling.is_confirmed &= from.is_some();
        // An estimate in a dense segment, which only decides when that is full.
        let mut at = from;
        let mut begin = 0;
        let mut doubted_from = usize::MAX;
        for (index, batch) in piece.iter().enumerate() {
            let old = filling.target;
            if let Some(new) = self.next_target(filling, batch, at)? {
                if let Some(old) = old.filter(|_| index > begin) {
                    let patch = self.patch(old, &piece[begin..index], from, Goal::Open, true);
                    patches.extend(patch.map(|it| it.doubting(doubted_from)));
                }
                filling.target = Some(new);
                begin = index;
                doubted_from = usize::MAX;
                from = None;
                at = None;
            }
            let target = filling.target.expect("the first batch of a missing file begins it");
            let anchor = self.anchor(&target, batch);
            at = anchor.or(at);
            let was_in_file = at.is_some_and(|at| at < self.size(target.segment).used_bytes);
            if !(hole.end.is_some() || anchor.is_some() || was_in_file || filling.is_confirmed) {
                doubted_from = doubted_from.min(index - begin);
            }
            at = at.map(|at| at + target.frame_bytes(batch));
        }
        let target = filling.target.expect("a piece has a batch");
        let records = hole.seqs.end().saturating_sub(piece[piece.len() - 1].last_seq());
        let goal = match hole.end {
            Some(offset) if records == 0 => Goal::Batch(offset),
            Some(offset) => Goal::Lost { records, offset },
            None => Goal::Open,
        };
        let ends_file = hole.end.is_none() && records == 0;
        let patch = self.patch(target, &piece[begin..], from, goal, ends_file);
        // Zeros that the batches fill exactly have replaced them.
        let bytes = self.size(target.segment).bytes;
        if patch.as_ref().is_some_and(|it| it.ends_file && it.to == bytes) {
            doubted_from = usize::MAX;
        }
        patches.extend(patch.map(|it| it.doubting(doubted_from)));
        Ok(())
    }

    /// The segment that `batch` is in, unless that is the current one. It would be at `at` there.
    fn next_target(
        &self,
        filling: &mut Filling<'_>,
        batch: &TakenBatch,
        at: Option<u64>,
    ) -> Result<Option<Target>> {
        let hole = filling.hole;
        if let Some(Stored { segment, salt, unit_log2, .. }) = self.original(filling, batch) {
            let is_other = filling.target.is_none_or(|it| it.segment != segment);
            return Ok(is_other.then_some(Target { segment, salt, unit_log2, is_certain: true }));
        }
        let seq = batch.first_seq;
        let begins_in_copy =
            batch.stored.filter(|_| self.taken.has_same_id).map(|it| it.offset == 0);
        let is_cut =
            |it: Target| self.files.state.cuts.end_of(it.segment).is_some_and(|end| end < seq);
        let begins = match (filling.target, at) {
            _ if hole.end.is_some() => false,
            (Some(target), _) if is_cut(target) => true,
            (Some(target), _) if self.anchor(&target, batch).is_some() => false,
            (Some(target), Some(at)) => {
                let is_past_file = at >= self.size(target.segment).used_bytes;
                let is_full = at + target.frame_bytes(batch) > filling.full_bytes;
                // A file that ends with a whole batch just where the copy's does is not shortened.
                let is_first = seq == *hole.seqs.start();
                let may_be_full = match begins_in_copy {
                    Some(begins) => begins && (is_full || is_first && is_past_file),
                    None => is_full,
                };
                may_be_full || is_past_file && self.begins_epoch(seq)
            }
            // The file is missing, or nothing says where the lost records before this one end.
            _ => true,
        };
        filling.is_confirmed &= begins_in_copy == Some(begins);
        if !begins {
            return Ok(None);
        }
        let is_named =
            self.files.has_segment(seq) || filling.target.is_some_and(is_cut) && at.is_some();
        self.new_target(hole, batch, is_named || filling.is_confirmed).map(Some)
    }

    /// A segment that begins with `batch`, and of which no header has survived.
    fn new_target(&self, hole: &Hole, batch: &TakenBatch, is_known_start: bool) -> Result<Target> {
        let state = &self.files.state;
        let segment = batch.first_seq;
        let may_use = |unit_log2: &u8| *unit_log2 != dense::UNIT_LOG2 || state.is_dense();
        let mut units = [&hole.before, &hole.after].map(|run| Some(run.as_ref()?.unit_log2));
        if self.begins_epoch(segment) {
            // The writer that began here may have had other options than the one before it.
            units.reverse();
        }
        let is_certain = is_known_start && units[0].is_some() && units[0] == units[1];
        let usual =
            if state.is_dense() { dense::UNIT_LOG2 } else { self.block_bytes.ilog2() as u8 };
        let unit_log2 = units.into_iter().flatten().find(may_use).unwrap_or(usual);
        let count = match state.cuts.count_in_salt(segment) {
            Some(count) => count.into(),
            // `state` may lack its older cuts. The counts ascend with the segments.
            None if segment >= state.cuts.v1_before() => {
                let before = hole.before.as_ref().filter(|it| it.segment >= state.cuts.v1_before());
                before.map_or(0, |run| run.salt)
            }
            None => 0,
        };
        let salt = CutHistory::new_salt(count, random_bytes()?);
        Ok(Target { segment, salt, unit_log2, is_certain })
    }

    /// Places consecutive batches in one segment, from the offset `from` if that is known.
    fn patch(
        &self,
        target: Target,
        batches: &'a [TakenBatch],
        from: Option<u64>,
        goal: Goal,
        ends_file: bool,
    ) -> Option<Patch<'a>> {
        let frames = Vec::from_iter(batches.iter().map(|batch| target.frame_bytes(batch)));
        let from = match (from.or_else(|| self.anchor(&target, &batches[0])), goal) {
            (Some(from), _) => from,
            (None, Goal::Batch(end)) if !target.is_dense() => {
                end.checked_sub(frames.iter().sum())?
            }
            (None, _) => return None,
        };
        let block_bytes = target.is_dense().then_some(self.block_bytes);
        let mut spots = Vec::with_capacity(batches.len());
        let mut at = from;
        for (index, batch) in batches.iter().enumerate() {
            if let Some(offset) = self.anchor(&target, batch) {
                spots.extend(fit(
                    &frames[spots.len()..index],
                    at,
                    Goal::Batch(offset),
                    block_bytes,
                )?);
                spots.push(Spot { offset, is_certain: true });
                at = offset + frames[index];
            }
        }
        spots.extend(fit(&frames[spots.len()..], at, goal, block_bytes)?);
        let end = spots.last()?.offset + frames.last()?;
        let to = match goal {
            Goal::Batch(offset) => offset,
            _ if ends_file => end.next_multiple_of(block_bytes.unwrap_or(1)),
            _ => end,
        };
        Some(Patch { target, batches, spots, from, to, ends_file })
    }
}
