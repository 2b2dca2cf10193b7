//! Detects a `state` file that is older than the segments, as after a restore from two backups.
//!
//! A cut is finished in `state` before the next segment is created, and the salt of a segment
//! counts the cuts before it. So no crash leaves a segment that counts more cuts than `state` has
//! finished. The cuts of such a `state` would remove records that were appended after them.

use std::sync::Arc;

use crate::error::{Corruption, CorruptionKind, Result, Witness};
use crate::format::{BatchHeader, State};
use crate::io::{Access, Storage};
use crate::segment::headers::Headers;
use crate::segment::name::state_name;
use crate::segment::reader::{Origin, Search, SegmentScanner};
use crate::seq::Seq;
use crate::shard::ShardId;

/// Returns the damage if one of these ascending segments proves that `state` is older than it.
/// For a healthy log, this reads one header.
pub(crate) fn older_state(
    storage: &dyn Storage,
    state: &State,
    segments: &[(u64, String)],
) -> Result<Option<Corruption>> {
    assert!(segments.is_sorted(), "the caller lists the segments in order");
    // The counts ascend with the segments, so the last segment that begins with a header decides.
    for (segment, name) in segments.iter().rev() {
        let mut headers = Headers::new(state.shard, Some(state.log_tag()), *segment);
        let first = headers.next(&*storage.open(name, Access::Read)?)?;
        if first.is_some_and(|(_, header)| !is_newer(state, *segment, &header)) {
            return Ok(None);
        }
        if let Some(damage) = search_newer(storage, state, *segment, name)? {
            return Ok(Some(damage));
        }
        // The salts of format 1 are random, and all earlier segments have that format too.
        if first.is_some() && *segment < state.cuts.v1_before() {
            break;
        }
    }
    Ok(None)
}

/// Searches a whole segment for a batch that proves that `state` is older than it.
pub(super) fn search_newer(
    storage: &dyn Storage,
    state: &State,
    segment: u64,
    name: &str,
) -> Result<Option<Corruption>> {
    let file = Arc::from(storage.open(name, Access::Read)?);
    let mut scanner = SegmentScanner::new(file, state.shard, Origin::of(state), segment)?;
    let mut search = Search::of_all();
    while let Some(found) = scanner.next_candidate(&mut search)? {
        // Without the digest, one flipped bit in a salt would put the blame on `state`.
        if !found.is_valid {
            continue;
        }
        if found.is_v1 {
            break;
        }
        if is_newer(state, segment, &found.header) && !covers(state, segment, &found.header) {
            let path = storage.dir().join(state_name(ShardId(state.shard)));
            let range = (Seq::new(segment), Seq::new(found.header.last_seq()));
            let kind = CorruptionKind::OlderState;
            return Ok(Some(Corruption::new(path, 0, range, kind, Witness::LaterSegment)));
        }
    }
    Ok(None)
}

fn is_newer(state: &State, segment: u64, header: &BatchHeader) -> bool {
    header.cuts().is_some_and(|count| state.cuts.lacks(segment, count, state.cutting))
}

/// Whether `state` lists the records of a batch as durable, and none of its cuts removes them.
///
/// A `state` that has replaced a lost one may count the cuts from zero again. Such a log is
/// healthy, and its watermark tells it from one with an older file.
fn covers(state: &State, segment: u64, header: &BatchHeader) -> bool {
    let end = state.cuts.end_of(segment).unwrap_or(u64::MAX);
    state.cuts.allow(segment, header.salt) && header.last_seq() <= state.last_seq.min(end)
}

/// Removes from an older `state` what a later cut may have made untrue.
pub(crate) fn distrust_end(state: &mut State) {
    state.cuts.forget_all();
    state.cutting = false;
    state.last_seq = 0;
}
