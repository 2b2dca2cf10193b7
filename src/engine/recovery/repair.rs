//! The repair: executes a scan's plan, in an order that is safe against a crash between any two
//! steps.

use std::ops::Range;

use super::lost::Keep;
use super::recovered::SegmentInfo;
use super::torn::TornTail;
use crate::engine::manifest::identity::Identity;
use crate::engine::manifest::state_file::StateFile;
use crate::engine::manifest::{cuts_file, history_file};
use crate::error::{Error, Result};
use crate::format::history::lineage;
use crate::format::{STATE_BYTES, State, dense};
use crate::io::bad_blocks::read_range;
use crate::io::{Access, Storage, ballast};
use crate::segment::name::{is_emergency, is_spare, parse_segment, state_name};
use crate::segment::reader::Origin;
use crate::shard::ShardId;

/// The changes that a scan planned.
#[derive(Debug, Default)]
pub(crate) struct RepairPlan {
    /// First, save these bytes of acknowledged records, which later steps cut off.
    pub(crate) keep: Option<Keep>,
    /// Save these as well, if there is space.
    pub(crate) torn_tails: Vec<TornTail>,
    /// Create a `state` whose first live record is this one.
    pub(crate) create_state: Option<u64>,
    /// The origin for a new `state`, taken from the batches.
    pub(crate) origin: Option<Origin>,
    /// The cut count of the segments, if `state` has a lower one because it replaces a lost file.
    pub(crate) cut_count: Option<u16>,
    /// The kind and label to store if `state` has none.
    pub(crate) identity: Identity,
    /// The sequence number with which the next segment will begin.
    pub(crate) next_seq: u64,
    /// Remove these files, in this order.
    pub(crate) remove: Vec<String>,
    /// Cut these files to these lengths.
    pub(crate) trim: Vec<(String, u64)>,
    /// Then remove this segment, which has no live records.
    pub(crate) remove_last: Option<String>,
    /// Then record that the log ends with this record, after a finished cut or tolerated damage.
    pub(crate) end_at: Option<u64>,
}

impl RepairPlan {
    /// Asserts that the plan leaves the batches of these ascending segments on the disk. Their
    /// records have been replayed already.
    pub(super) fn assert_keeps(&self, shard: ShardId, segments: &[SegmentInfo]) {
        let find = |name: &str| {
            let first_seq = parse_segment(shard, name)?;
            let index = segments.binary_search_by_key(&first_seq, |it| it.first_seq.get()).ok()?;
            Some(&segments[index])
        };
        for name in self.remove.iter().chain(&self.remove_last) {
            assert!(find(name).is_none(), "a repair removes no segment of the recovered log");
        }
        for (name, bytes) in &self.trim {
            let segment = find(name).expect("only a recovered segment is trimmed");
            assert!(segment.bytes <= *bytes, "a trim keeps the last batch");
        }
    }

    /// Returns `state` with the kind, the label and the cut count that it lacks.
    fn completed(&self, state: &State) -> State {
        let mut state = self.identity.completed(state);
        // With a lower count, the next recovery would take this `state` for an older one.
        if let Some(count) = self.cut_count
            && state.cuts.lacks(self.next_seq, count, false)
        {
            state.cuts.catch_up(self.next_seq - 1, count);
        }
        state
    }
}

/// Frees disk space for the repair and the new epoch, if a copy-on-write file system has none. The
/// caller refills the ballast once the log is open.
///
/// The alternative, to postpone the repair, would leave unacknowledged batches behind the end of a
/// live log, and a truncation would still need space for `state`.
pub(crate) fn make_space(
    storage: &dyn Storage,
    shard: ShardId,
    plan: &mut RepairPlan,
) -> Result<()> {
    if !ballast::is_needed(storage) {
        return Ok(());
    }
    let is_unused = |name: &mut String| is_spare(shard, name) && !is_emergency(shard, name);
    for spare in plan.remove.extract_if(.., is_unused) {
        storage.remove(&spare)?;
    }
    ballast::release_if_needed(storage)?;
    // The log may have no ballast. An emergency file gets most of its space back when the log is
    // open. The one for compaction has the first name, and goes last.
    let mut emergency = storage.list()?;
    emergency.retain(|name| is_emergency(shard, name) && !ballast::owns(name));
    emergency.sort_unstable();
    while let Some(name) = emergency.pop()
        && ballast::is_needed(storage)
    {
        storage.remove(&name)?;
        storage.sync_dir()?;
    }
    Ok(())
}

/// Executes the plan.
pub(crate) fn apply(
    storage: &dyn Storage,
    shard: ShardId,
    plan: &RepairPlan,
    state: &mut Option<StateFile>,
    segments: &[SegmentInfo],
) -> Result<()> {
    assert_eq!(plan.create_state.is_some(), state.is_none(), "only a missing `state` is created");
    if let Some(first_seq) = plan.create_state {
        let no_space = |error: Error| {
            error.or_no_space(storage.dir().join(state_name(shard)), STATE_BYTES as u64)
        };
        let mut first = StateFile::first_state(shard, plan.origin, first_seq)?;
        // With a plain id, a salvaged log would pass for the damaged one. The tag of its batches
        // and the mark make up the id that it had.
        let has_tag = plan.origin.is_some_and(|origin| origin.tag.is_some());
        if has_tag && history_file::has_mark(storage, shard)? {
            lineage::mark(&mut first.log_id);
        }
        first.set_dense(plan.identity.is_dense);
        let created = StateFile::create_with(storage, plan.completed(&first));
        *state = Some(created.map_err(no_space)?);
    }
    let file = state.as_mut().expect("a scan finds `state`, plans to create it, or fails");
    file.upgrade(plan.next_seq)?;
    file.settle()?;
    carry_out(storage, plan, file).map_err(|error| error.or_no_space(storage.dir().into(), 0))?;
    adopt(storage, file, plan)?;
    recall_cuts(storage, file, segments)?;
    // By now the spares are gone, so there may be space to move the slot.
    file.move_slot()
}

/// Stores what `state` lacks, unless its generation counter is nearly exhausted.
fn adopt(storage: &dyn Storage, file: &mut StateFile, plan: &RepairPlan) -> Result<()> {
    let completed = plan.completed(file.current());
    if completed == *file.current() || file.require_generations().is_err() {
        return Ok(());
    }
    cuts_file::stage(storage, file.current(), &completed)?;
    file.write(completed)?;
    file.settle()
}

/// Stores the cuts that the segments show and `state` lacks, as when `state.cuts` is missing. On a
/// full disk, the next open tries again.
fn recall_cuts(
    storage: &dyn Storage,
    file: &mut StateFile,
    segments: &[SegmentInfo],
) -> Result<()> {
    let counts: Vec<_> = segments.iter().map(|it| (it.first_seq.get(), it.cuts)).collect();
    let mut state = file.current().clone();
    state.cuts.recall(&counts);
    if state == *file.current() || file.require_generations().is_err() {
        return Ok(());
    }
    match cuts_file::stage(storage, file.current(), &state).and_then(|()| file.write(state)) {
        Err(Error::NoSpace { .. }) => Ok(()),
        written => written,
    }
}

/// Executes the plan, except for creating `state`. Also used by `truncate_after`.
pub(crate) fn carry_out(
    storage: &dyn Storage,
    plan: &RepairPlan,
    file: &mut StateFile,
) -> Result<()> {
    assert_eq!(
        plan.end_at.is_some(),
        file.current().cutting || plan.keep.is_some(),
        "the log's end moves for a cut that `state` names or a loss that is saved, and only then"
    );
    for name in &plan.remove {
        storage.remove(name)?;
    }
    // Sync even if nothing was removed: a segment's name may not be durable yet.
    storage.sync_dir()?;
    for (name, bytes) in &plan.trim {
        if storage.is_shared(name) && is_blank(storage, name, *bytes..u64::MAX)? {
            // A segment may end in filler and zeros, and this trim would copy the file.
            continue;
        }
        let file = storage.open(name, Access::Write)?;
        file.set_bytes(*bytes)?;
        file.sync()?;
    }
    if let Some(name) = &plan.remove_last {
        storage.remove(name)?;
        storage.sync_dir()?;
    }
    if let Some(last_seq) = plan.end_at {
        let state = ended_at(file.current(), last_seq);
        if state != *file.current() {
            cuts_file::stage(storage, file.current(), &state)?;
            file.write(state)?;
            file.settle()?;
        }
    }
    Ok(())
}

/// Whether the file has only filler and zeros in `range`, as readers see it.
pub(crate) fn is_blank(storage: &dyn Storage, name: &str, range: Range<u64>) -> Result<bool> {
    let file = storage.open(name, Access::Read)?;
    let mut buf = vec![0; 64 << 10];
    let mut offset = range.start;
    while offset < range.end
        && let Some(data) = file.next_data(offset)?
    {
        let wanted = range.end.saturating_sub(data).min(buf.len() as u64) as usize;
        let len = read_range(&*file, &mut buf[..wanted], data)?;
        if len == 0 {
            break;
        }
        if buf[..len].iter().any(|&byte| byte != 0 && byte != dense::FILLER) {
            return Ok(false);
        }
        offset = data + len as u64;
    }
    Ok(true)
}

/// Returns `state` with any pending cut applied.
pub(crate) fn known(state: &State) -> State {
    match (state.cutting, state.cuts.newest()) {
        (true, Some(cut)) => State { cutting: true, ..ended_at(state, cut) },
        _ => state.clone(),
    }
}

/// The state of a log that ends with `last_seq`, with no evidence of any later record.
pub(crate) fn ended_at(state: &State, last_seq: u64) -> State {
    let finishes_a_cut = state.cutting && state.cuts.newest() == Some(last_seq);
    let mut state = State { cutting: false, clean: false, ..state.clone() };
    if !finishes_a_cut {
        // Record tolerated damage as an ordinary cut.
        state.cuts.add(last_seq);
    }
    // The remaining records are durable, because recovery synced them.
    state.last_seq = last_seq;
    if let Some(checkpoint) = &mut state.checkpoint {
        checkpoint.seq = checkpoint.seq.min(last_seq);
    }
    debug_assert!(
        state.last_seq <= last_seq && super::segment_end::checkpoint_seq(&state) <= last_seq
    );
    state
}
