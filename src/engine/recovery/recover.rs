//! The entry point of recovery, for open, verify and backup: scan, classify, then repair.

use std::time::Instant;

use crate::engine::manifest::history_file;
use crate::engine::manifest::identity::{Identity, Mode};
use crate::engine::recovery::copies::{Copies, refuse_orphaned_marker};
use crate::engine::recovery::recovered::{OnBatch, Recovered, list};
use crate::engine::recovery::report::RecoveryPolicy;
use crate::engine::recovery::scan::DirScan;
use crate::engine::recovery::skip::Skip;
use crate::engine::recovery::{lost, repair, torn};
use crate::error::{Error, Result};
use crate::format::{State, v1};
use crate::io::{Storage, ballast};
use crate::segment::name::{is_emergency, is_spare, lost_temp_name};
use crate::shard::ShardId;

/// Which log to recover, and how.
pub(crate) struct RecoveryOptions<'a> {
    pub(crate) shard: ShardId,
    pub(crate) policy: RecoveryPolicy,
    pub(crate) identity: &'a Identity,
    pub(crate) mode: Mode,
    pub(crate) skip: Skip,
}

/// Recovers a shard's log, and calls `on_batch` in order for every batch with live records.
pub(crate) fn recover(
    storage: &dyn Storage,
    shard: ShardId,
    policy: RecoveryPolicy,
    identity: &Identity,
    mode: Mode,
    on_batch: &mut OnBatch<'_>,
) -> Result<Recovered> {
    let options = RecoveryOptions { shard, policy, identity, mode, skip: Skip::Nothing };
    recover_showing(storage, options, &mut |_| Ok(()), on_batch)
}

/// Like [`recover`], and calls `on_state` with the effective state before the first batch. The
/// batches of skipped segments are neither verified nor passed to `on_batch`.
pub(crate) fn recover_showing(
    storage: &dyn Storage,
    options: RecoveryOptions<'_>,
    on_state: &mut dyn FnMut(&State) -> Result<()>,
    on_batch: &mut OnBatch<'_>,
) -> Result<Recovered> {
    let RecoveryOptions { shard, policy, identity, mode, skip } = options;
    let start = Instant::now();
    let names = list(storage)?;
    let mut copies = Copies::among(storage, shard, &names);
    if mode == Mode::Repair {
        refuse_orphaned_marker(storage.dir(), shard, &names)?;
        if let Some(refusal) = copies.of_state() {
            return Err(Error::Corrupt(refusal));
        }
    }
    let scan = DirScan::new(storage, shard, policy, identity, mode, names)?;
    // A fast open would not notice that a sealed segment is missing, and would remove its copy.
    let skip = if copies.examine_segments(scan.state())? { Skip::Nothing } else { skip };
    on_state(scan.state())?;
    let (mut plan, mut recovered) = match scan.run(skip, on_batch) {
        Err(Error::Corrupt(damage)) => {
            return Err(Error::Corrupt(copies.of_lost_segment(&damage).unwrap_or(damage)));
        }
        scanned => scanned?,
    };
    copies.amend(&mut recovered.report);
    if mode == Mode::Repair {
        if let Some(refusal) = recovered.report.corruption {
            return Err(Error::Corrupt(refusal));
        }
        assert!(
            policy == RecoveryPolicy::TolerateTail
                || identity.tolerates_shortened
                || plan.keep.is_none(),
            "only a tolerant policy cuts acknowledged records"
        );
        plan.assert_keeps(shard, &recovered.segments);
        // If the lock has failed, the other writer has probably stored a state during a long scan.
        // The next write of `state` would notice that only after the repair has cut its records.
        if let Some(state) = &recovered.state {
            state.require_sole_writer()?;
        }
        copies.clear();
        // Other shards may create and remove these files at any time.
        plan.remove.retain(|name| !ballast::owns(name));
        let needs_space =
            plan.keep.is_some() || recovered.report.format_version == Some(v1::VERSION);
        if !needs_space {
            plan.remove.retain(|name| !is_emergency(shard, name));
        }
        if needs_space || !plan.torn_tails.is_empty() {
            // Remove the spares first. On a full disk the saved bytes need their space, and so does
            // an upgrade if the file system copies on write.
            let is_unused = |name: &str| is_spare(shard, name) || name == lost_temp_name(shard);
            for name in plan.remove.extract_if(.., |name| is_unused(name)) {
                storage.remove(&name)?;
            }
        }
        if let Some(keep) = &plan.keep {
            let kept = ballast::lend(storage, || lost::keep(storage, shard, keep))?;
            if !recovered.report.losses.contains(&kept) {
                recovered.report.losses.push(kept);
            }
        }
        for tail in &plan.torn_tails {
            torn::save(storage, shard, tail)?;
            recovered.report.torn_tails = torn::saved_among(storage.dir(), shard, &list(storage)?);
        }
        // Only now, so that no copy of a torn tail takes this space.
        repair::make_space(storage, shard, &mut plan)?;
        repair::apply(storage, shard, &plan, &mut recovered.state, &recovered.segments)?;
        if let Some(state) = &recovered.state {
            recovered.report.set_identity(state.current());
            recovered.report.history_lost = history_file::remove_if_lost(storage, state.current())?;
        }
    }
    recovered.report.elapsed = start.elapsed();
    Ok(recovered)
}
