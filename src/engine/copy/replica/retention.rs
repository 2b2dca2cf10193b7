//! Stores a replica's watermark and checkpoint, and frees the segments that its leader has freed.
//!
//! The invariants are those of the parent module.

use std::time::Instant;

use super::{Open, Replica};
use crate::engine::consumer::handover::Handover;
use crate::engine::consumer::hold::{DirLock, Intent};
use crate::engine::manifest::summary::RetentionPoint;
use crate::engine::read::tail::Span;
use crate::error::{Error, Result};
use crate::format::consumer_table::ConsumerTable;
use crate::format::{self, State};
use crate::io::ballast;
use crate::segment::name::{incomplete_name, replica_name};
use crate::seq::Seq;

impl Open {
    /// The sealed segments that the leader has freed.
    pub(super) fn unneeded(&self) -> &[Span] {
        let segments = &self.writer.segments;
        let sealed = &segments[..segments.len().saturating_sub(1)];
        &sealed[..sealed.partition_point(|it| it.last_seq < self.retained_from)]
    }
}

impl Replica {
    /// Syncs, and stores the durable watermark, so that tails of the replica see its last batch.
    /// Also frees the segments that [`retain`](Self::retain) had to keep, and the files that an
    /// idle replica has kept for reuse. Call this regularly while the leader is idle; dropping the
    /// replica does it too.
    ///
    /// # Errors
    ///
    /// As [`append`](Self::append).
    pub fn publish(&mut self) -> Result<()> {
        let state = self.opened()?.state.current().clone();
        self.store(state, Intent::Free)
    }

    /// Durably replaces the consumers of the replica's leader, which a promotion makes its own.
    /// They hold no records here. So pass each table before the [point](Self::retain) that came
    /// with it, or its consumers may be lost at a promotion. A call costs a sync for each changed
    /// consumer.
    ///
    /// A cursor that a follower has stored stays while the replica has its next record, unless the
    /// table has caught up with it or shows a reset. The replica's own follower is left out.
    ///
    /// # Errors
    ///
    /// [`ReplicationError::NotReplica`](crate::ReplicationError::NotReplica) until the replica is
    /// created, [`Error::Io`]. A consumer for which the disk has no space counts as damaged until a
    /// later call.
    pub fn take_consumers(&mut self, table: &ConsumerTable) -> Result<()> {
        let handover = Handover::of(&self.consumers());
        if !self.opened()?.gets_cursors {
            handover.settle_leader_cursors()?;
        }
        let cursors = handover.renewed_by(table, &|name| self.is_named(name))?;
        match handover.store_leader_cursors(&cursors) {
            // On a full disk, only the point that follows frees space.
            Ok(()) | Err(Error::NoSpace { .. }) => self.expect_cursors(),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Takes the leader's checkpoint, and frees the segments that the leader has freed.
    ///
    /// A point whose first record is before the replica's does not make it complete. Nor does it
    /// replace a checkpoint with an earlier one whose next record the replica lacks.
    ///
    /// # Errors
    ///
    /// [`Error::OutOfRange`] if the replica has not reached the point's `valid_from`. Otherwise as
    /// [`append`](Self::append).
    pub fn retain(&mut self, point: &RetentionPoint) -> Result<()> {
        let open = self.opened()?;
        let mut state = open.state.current().clone();
        let max = open.writer.written.seq;
        if point.valid_from > max {
            return Err(Error::OutOfRange {
                op: "retain",
                seq: point.valid_from,
                min: Seq::NONE,
                max,
            });
        }
        // After a change of roles, the leader may retain more than the replica does.
        let begins_later = state.first_seq > point.first_seq.get();
        if begins_later && !open.is_complete {
            return Ok(());
        }
        // Such a leader may also have an older checkpoint, from which only it can replay. The
        // replica's own is then the one that fits its records, until the leader's has caught up.
        let own = state.checkpoint.as_ref().map_or(0, |it| it.seq);
        let theirs = point.checkpoint.as_ref().map_or(0, |it| it.seq.get());
        if !begins_later || theirs >= own.min(state.first_seq - 1) {
            state.checkpoint = point.checkpoint.clone().map(|it| format::Checkpoint {
                seq: it.seq.get(),
                time_nanos: it.time_nanos,
                payload: it.payload,
            });
        }
        if let Some(open) = &mut self.open {
            // The point is about records that this replica does not have, so it frees nothing here.
            open.retained_from = if begins_later { Seq::NONE } else { point.first_seq };
            open.valid_from = point.valid_from;
        }
        self.store(state, Intent::Free)?;
        let shard = self.options.shard;
        self.change(|open, storage| {
            if !std::mem::replace(&mut open.is_complete, true) {
                let rename = || storage.rename(&incomplete_name(shard), &replica_name(shard));
                ballast::retry(storage, rename)?;
                storage.sync_dir()?;
            }
            Ok(())
        })
    }

    /// Syncs first, so that `state` names only durable records. Then writes it, and frees the
    /// sealed segments that the leader has freed and no consumer holds (invariants 2 and 3).
    pub(super) fn store(&mut self, mut state: State, intent: Intent) -> Result<()> {
        let consumers = self.consumers();
        self.change(|open, storage| {
            // An idle follower writes no state, and would otherwise not notice a second writer.
            open.state.require_sole_writer()?;
            open.writer.sync()?;
            // An idle follower must not go on confirming the records of a replica that is gone.
            open.writer.check_files()?;
            let segments = &open.writer.segments;
            let old = open.unneeded();
            let _announced = (!old.is_empty()).then(|| DirLock::for_truncation(storage));
            let mut freed = consumers.released(old, intent)?.segments;
            // A follower gets current cursors, and the leader frees only what those have passed.
            // An archive's entry without a table brings none, so the cursors here may be old. A
            // promotion continues the consumers from them, and would find their records freed.
            if !open.gets_cursors {
                freed = Handover::of(&consumers).released_by_leader(&old[..freed])?;
            }
            assert!(freed <= old.len(), "the segment of the last record is never freed");
            if freed > 0 {
                state.first_seq = segments[freed].first_seq.get();
                state.cuts.forget_before(state.first_seq);
            }
            if open.retained_from > Seq::NONE && state.whole_from().is_none() {
                state.set_whole_from(open.valid_from.get());
            }
            state.last_seq = open.writer.durable.seq.get();
            // A demoted log keeps the mark of its clean close only until it gets more records.
            state.clean &= state.last_seq == open.state.current().last_seq;
            if state != *open.state.current() {
                storage.check_kept()?;
                open.state.store(storage, &state)?;
            }
            if let Some(stored_at) = &mut open.stored_at {
                *stored_at = Instant::now();
            }
            if freed > 0 {
                open.writer.free(freed)?;
                ballast::refill(storage);
            }
            Ok(())
        })
    }
}
