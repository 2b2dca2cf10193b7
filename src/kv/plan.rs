//! Decides how far a compaction goes.
//!
//! A log frees space only from its oldest segment on, so a plan is a position: the last segment
//! that is worth compacting. All earlier segments are compacted with it.

use std::collections::HashMap;

use crate::compaction::{Caller, GROUP_BYTES, Horizon, Pressure};
use crate::kv::store::Store;
use crate::{Result, Segment, Seq};

/// The least that is assumed for the overhead of a batch: its header and padding.
const BATCH_EXTRA_BYTES_MIN: u64 = 4 << 10;
/// A segment is mostly padding if it is more than this many times the size of its copy.
const PADDING_FACTOR: u64 = 2;

/// Which segments are worth compacting.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Goal {
    /// Those with enough garbage on disk to start a compaction under this pressure.
    pub(crate) pressure: Option<Pressure>,
    /// Those that have any dead record or are mostly padding.
    pub(crate) is_thorough: bool,
    /// But none that this caller must leave to a consumer.
    pub(crate) caller: Caller,
    /// And none beyond the horizon of the call that this one continues.
    pub(crate) horizon: Option<Horizon>,
}

impl Goal {
    pub(crate) const ALL_GARBAGE: Goal =
        Goal { pressure: None, is_thorough: true, caller: Caller::Program, horizon: None };
}

#[derive(Debug)]
pub(crate) struct CompactionPlan {
    /// The last record of the last segment that is worth compacting, if any is.
    pub(crate) last_seq: Option<Seq>,
    /// It includes the segments that a consumer holds.
    pub(crate) horizon: Horizon,
    pub(crate) caller: Caller,
    live: HashMap<Seq, Live>,
}

/// The live records of a segment.
#[derive(Clone, Copy, Debug, Default)]
struct Live {
    records: u64,
    bytes: u64,
}

impl CompactionPlan {
    pub(crate) fn of(store: &Store, goal: Goal) -> Result<CompactionPlan> {
        let segments = store.space.segments();
        let appended = store.log.appended_seq();
        let mut live: Vec<(Seq, Live)> =
            segments.iter().map(|segment| (segment.first_seq, Live::default())).collect();
        store.index.for_each_page(|page| {
            for slot in page {
                // A segment that is missing here has begun during the scan.
                if let Ok(at) = live.binary_search_by_key(&slot.segment(), |(first, _)| *first) {
                    live[at].1.records += 1;
                    live[at].1.bytes += slot.record_bytes();
                }
            }
            store.space.scanned(page.len() as u64);
        });
        let live: HashMap<Seq, Live> = live.into_iter().collect();
        let first_seq = store.log.first_seq();
        let is_padding =
            mostly_padding(&segments, &live, store.space.padded(BATCH_EXTRA_BYTES_MIN));
        // A segment that is being sealed has no last record yet. If all later ones counted as its
        // own, they would look dead, and a second call would copy the copies of the first.
        let last_seq = |segment: &Segment| {
            let next =
                segments.get(segments.partition_point(|it| it.first_seq <= segment.first_seq));
            segment.last_seq.or(next.map(|it| it.first_seq.prev())).unwrap_or(appended)
        };
        let records = |segment: &Segment| {
            last_seq(segment).next().get().saturating_sub(segment.first_seq.max(first_seq).get())
        };
        let has_dead = |segment: &Segment| live[&segment.first_seq].records < records(segment);
        let horizon = goal.horizon.unwrap_or_else(|| {
            // The scan does not look into segments that are retired and still held.
            let retired = store.retired.before().prev();
            let last_with_dead = segments.iter().rfind(|it| has_dead(it));
            store.space.horizon(appended, last_with_dead.map_or(retired, last_seq))
        });
        let held = store.space.held_for(goal.caller)?;
        let is_worth = |&(at, segment): &(usize, &Segment)| {
            let live = live.get(&segment.first_seq).copied().unwrap_or_default();
            let bytes = store.space.padded(segment.bytes);
            let is_enough = |pressure| store.space.has_enough_garbage(pressure, bytes, live.bytes);
            // Each open starts a segment, so short runs leave files that could share a block.
            let shares_a_block = segment.last_seq.is_some()
                && at > 0
                && segments[at - 1].last_seq.is_some()
                && store.space.padded(segments[at - 1].bytes + segment.bytes)
                    == store.space.padded(1);
            let must_erase = has_dead(segment) && segment.first_seq <= horizon.erases_through;
            let has_garbage = must_erase || is_padding[at] || shares_a_block;
            records(segment) > 0
                && horizon.covers(segment)
                && !held.contains(segment)
                && (goal.pressure.is_some_and(is_enough) || goal.is_thorough && has_garbage)
        };
        let last = segments.iter().enumerate().rfind(is_worth);
        Ok(CompactionPlan {
            last_seq: last.map(|(_, segment)| last_seq(segment)),
            horizon,
            caller: goal.caller,
            live,
        })
    }

    pub(crate) fn live_bytes(&self, segment: &Segment) -> u64 {
        self.live.get(&segment.first_seq).map_or(0, |live| live.bytes)
    }
}

/// For each segment, whether it is mostly padding, alone or together with those just before it.
fn mostly_padding(segments: &[Segment], live: &HashMap<Seq, Live>, batch_extra: u64) -> Vec<bool> {
    // Copies fill whole batches, plus a partial one at each end. Without those two, a small copy
    // would itself count as padding, and be copied again. But consecutive segments share them:
    // otherwise a segment of four units or fewer would never count, however empty its batches.
    let ends = 2 * batch_extra;
    let mut excess = 0;
    let judge = |segment: &Segment| {
        let live = live[&segment.first_seq].bytes;
        let copies = live + live / GROUP_BYTES * batch_extra;
        excess = segment.bytes.checked_sub(copies * PADDING_FACTOR).map_or(0, |own| excess + own);
        excess > ends * PADDING_FACTOR
    };
    segments.iter().map(judge).collect()
}
