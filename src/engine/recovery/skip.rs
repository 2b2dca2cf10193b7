//! Fast open: chooses the sealed segments that recovery does not read.
//!
//! A segment is named only after all earlier records are durable. So the next name tells where a
//! sealed segment ends, and only the last segment can have a torn tail.
//!
//! 1. The last segment that has a batch is always read.
//! 2. A segment is also read if its name, its length or `state` already shows something unusual.
//! 3. Readers verify every batch anyway, and report damage in a skipped segment as recovery would
//!    ([`sealed_damage`](super::segment_end::sealed_damage)).

use std::sync::Arc;
use std::time::Duration;

use crate::engine::manifest::history_file;
use crate::engine::manifest::identity::Mode;
use crate::engine::recovery::live::missed_segments;
use crate::engine::recovery::recovered::SegmentInfo;
use crate::engine::recovery::segment_end::checkpoint_seq;
use crate::error::Result;
use crate::format::State;
use crate::io::{Access, Storage, StorageFile, Uncached};
use crate::segment::headers::Headers;
use crate::segment::reader::{Origin, Scan, SegmentScanner};
use crate::seq::Seq;
use crate::shard::ShardId;

/// The records that the caller of recovery does not need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Skip {
    Nothing,
    /// Those that the checkpoint covers, and that are older than the window if there is one.
    Checkpointed {
        window: Option<Duration>,
    },
    Everything,
}

impl Skip {
    /// How many of the oldest `live` segments need not be read.
    pub(super) fn count(
        self,
        storage: &dyn Storage,
        state: &State,
        live: &[(u64, String)],
        mode: Mode,
    ) -> Result<usize> {
        let (covered, window) = match self {
            Skip::Nothing => return Ok(0),
            Skip::Checkpointed { window } => (checkpoint_seq(state), window),
            Skip::Everything => (u64::MAX, None),
        };
        let [sealed @ .., (last_seq, last)] = live else { return Ok(0) };
        let mut file: Arc<dyn StorageFile> = Arc::from(storage.open(last, Access::Read)?);
        if mode == Mode::Repair {
            // A first batch that is only in the cache would break invariant 1.
            file = Arc::new(Uncached(file));
        }
        let scanner = SegmentScanner::new(file, state.shard, Origin::of(state), *last_seq)?;
        let mut scanner = scanner.with_cuts(&state.cuts).looking_ahead(0);
        let is_void = matches!(scanner.next_batch()?, Scan::End(_));
        let most = sealed.len().saturating_sub(usize::from(is_void));
        let mut count = live[1..].partition_point(|(next, _)| next - 1 <= covered).min(most);
        let recent = match window.filter(|_| count > 0) {
            Some(window) => Some((window, history_file::load_or_lose(storage, state)?)),
            None => None,
        };
        // The first batch of a segment bounds the times of all earlier ones.
        while let Some((window, history)) = &recent
            && count > 0
        {
            let (first_seq, name) = &live[count];
            let mut headers = Headers::new(state.shard, Some(state.log_tag()), *first_seq);
            let first = headers.next(&*storage.open(name, Access::Read)?)?;
            let seq = Seq::new(*first_seq);
            let age_of = |time| history.age_of(seq, history.time.bound(seq, time));
            let age = first.map(|(_, it)| age_of(it.time_nanos));
            if age.is_some_and(|age| age > *window) {
                break;
            }
            count -= 1;
        }
        if mode != Mode::Repair && count > 0 {
            // The segment before one that the listing has missed does not end at the next name.
            // Reading it shows the gap, and the caller then begins again.
            let missed = missed_segments(storage, ShardId(state.shard), live)?;
            if let Some(first) = missed.iter().find(|segment| **segment > live[0]) {
                count = count.min(live.partition_point(|segment| segment < first) - 1);
            }
        }
        Ok(count)
    }
}

/// Describes a sealed segment without reading it; `next` is the first record of the next one.
/// Returns `None` if the segment must be read after all.
pub(super) fn unread(
    storage: &dyn Storage,
    state: &State,
    first_seq: u64,
    name: &str,
    next: u64,
) -> Result<Option<SegmentInfo>> {
    let bytes = storage.open(name, Access::Read)?.bytes()?;
    let has_gap = state.cuts.end_of(first_seq).is_some_and(|cut| cut < next - 1);
    if bytes == 0 || has_gap || first_seq < state.first_seq {
        return Ok(None);
    }
    let is_v1 = first_seq < state.cuts.v1_before();
    Ok(Some(SegmentInfo {
        first_seq: Seq::new(first_seq),
        last_seq: Seq::new(next - 1),
        bytes,
        payload_bytes: None,
        name: name.to_owned(),
        cuts: if is_v1 { Some(0) } else { state.cuts.count_in_salt(first_seq) },
    }))
}
