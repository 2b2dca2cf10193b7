//! Detects that two writers have acknowledged different records under the same numbers.
//!
//! A writer that has lost its lock continues its segment, while the next writer begins another one.
//! But a single writer can also leave records beyond the name of the next segment:
//!
//! 1. The writes of a killed process may land after the next recovery. That recovery has seen every
//!    durable record, so none of these batches has a watermark that reaches the next segment.
//! 2. `state` may have forgotten a cut. The next segment then counts more cuts in its salt. Format
//!    1 has no such count, so its segments are never reported.
//! 3. An interrupted `truncate_damaged` leaves a copy of the end of a segment, with the same salt.
//!
//! So the proof is a valid batch whose watermark reaches the next segment, if the two segments have
//! different salts with the same cut count. Anything less is a torn tail.

use std::sync::Arc;

use super::segment_end::SegmentEnd;
use crate::error::{Corruption, CorruptionKind, Result, Witness};
use crate::format::State;
use crate::io::{Access, Storage};
use crate::segment::reader::{Beyond, Origin, Scan, SegmentScanner, StopKind};
use crate::seq::Seq;

/// Whether neither a cut nor a copy explains that segments with these salts overlap.
pub(crate) fn are_rivals(salt: u64, next_salt: u64) -> bool {
    let is_stand_alone = salt == 0 || next_salt == 0;
    !is_stand_alone && salt != next_salt && salt as u16 == next_salt as u16
}

/// Records in `tail` the batches that the name of the next segment claims, although no recorded cut
/// removed them.
pub(super) fn examine_overlap(tail: &mut SegmentEnd, scanner: &mut SegmentScanner) -> Result<()> {
    match scan_overlap(tail, scanner) {
        // Every record of the segment has been read, so the block has none of the log's.
        Err(error) if error.is_unreadable() => Ok(()),
        scanned => scanned,
    }
}

fn scan_overlap(tail: &mut SegmentEnd, scanner: &mut SegmentScanner) -> Result<()> {
    let is_v1 = scanner.segment() < scanner.origin().v1_before;
    let stop = loop {
        let batch = match scanner.next_batch()? {
            Scan::Batch(batch) => batch,
            Scan::End(stop) => break stop,
        };
        tail.overlap.get_or_insert(batch.header().last_seq());
        tail.beyond.last = Some((batch.offset(), *batch.header()));
        tail.is_overlap_durable = !is_v1 && batch.header().durable_seq > tail.limit;
    };
    if is_v1 {
        return Ok(());
    }
    // If a second writer trims the segment while the first one appends, that leaves a hole.
    if matches!(stop.kind, StopKind::Damaged | StopKind::Stale)
        && let Beyond { batch: Some(later), last, .. } = scanner.search_beyond(&stop)?
        && later.durable_seq > tail.limit
    {
        tail.overlap.get_or_insert(later.last_seq);
        tail.beyond.last = last;
        tail.is_overlap_durable = true;
    }
    Ok(())
}

/// Returns the damage if the segment that ends in `tail` and the next one have different writers'
/// records. For a healthy log, this reads nothing.
pub(super) fn two_writers(
    storage: &dyn Storage,
    state: &State,
    origin: Origin,
    tail: &SegmentEnd,
    (next, next_name): &(u64, String),
) -> Result<Option<Corruption>> {
    let (Some(name), Some((_, last))) = (&tail.name, tail.beyond.last) else { return Ok(None) };
    if !tail.is_overlap_durable {
        return Ok(None);
    }
    let mut scanner = scanner_of(storage, state, origin, *next, next_name)?;
    let Scan::Batch(first) = scanner.next_batch()? else { return Ok(None) };
    if !are_rivals(last.salt, first.header().salt) {
        return Ok(None);
    }
    let last_seq = last.last_seq();
    let remedy = format!(
        "two writers had the log open, and {next_name} has displaced records {next} to \
         {last_seq} of this file; nothing was changed: stop both writers, then salvage the log"
    );
    let path = storage.dir().join(name);
    let range = (Seq::new(*next), Seq::new(last_seq));
    let kind = CorruptionKind::Missing;
    let damage = Corruption::new(path, tail.offset, range, kind, Witness::LaterBatch);
    Ok(Some(Corruption { remedy: Some(Arc::new(remedy)), ..damage }))
}

/// Whether the batches after `tail` were displaced by the next segment, and not removed by a cut
/// that `state` has forgotten. For a log that has no such batches, this reads nothing.
pub(super) fn has_displaced(
    storage: &dyn Storage,
    state: &State,
    origin: Origin,
    tail: &SegmentEnd,
    next: Option<&(u64, String)>,
) -> Result<bool> {
    let (Some(_), Some((next, next_name))) = (tail.beyond.last, next) else { return Ok(false) };
    let mut scanner = scanner_of(storage, state, origin, *next, next_name)?;
    let Scan::Batch(first) = scanner.next_batch()? else { return Ok(false) };
    // A stand-alone batch has no count, and is older than any cut.
    Ok(first.cuts().unwrap_or(0) == tail.cuts.unwrap_or(0))
}

fn scanner_of(
    storage: &dyn Storage,
    state: &State,
    origin: Origin,
    first_seq: u64,
    name: &str,
) -> Result<SegmentScanner> {
    let file = Arc::from(storage.open(name, Access::Read)?);
    Ok(SegmentScanner::new(file, state.shard, origin, first_seq)?.with_cuts(&state.cuts))
}
