//! Changes what a replica is a copy of: its history, a rewind, promotion and demotion.
//!
//! 1. The replica has its leader's history, which must cover every record of the replica. Batches
//!    that arrive without a history therefore clear it. Otherwise a new writer's records would
//!    count as the old one's, and a comparison could miss that two logs have diverged.
//! 2. A rewind and the history that explains it take effect in one write of `state`. After a crash
//!    between two writes, the replica's own followers would find records gone without a cut, and
//!    would stop as diverged.
//! 3. The replica ends inside a batch only where its leader's `truncate_after` did. Any other cut
//!    there could keep half of an atomic `Batch`.

use std::sync::Arc;

use super::Replica;
use crate::engine::consumer::handover::Handover;
use crate::engine::manifest::cuts_file;
use crate::engine::manifest::history_file::{self, new_epoch};
use crate::engine::manifest::summary::{RetentionPoint, covered_seq};
use crate::engine::options::Builder;
use crate::engine::recovery::{self, Skip};
use crate::error::{Corruption, CorruptionKind, Error, ReplicationError, Result, Witness};
use crate::filesystem::encryption::no_log_in;
use crate::format::{EpochReason, History, State};
use crate::io::{Access, ballast};
use crate::kind::Kind;
use crate::segment::name::{has_log, promoted_name, replica_name, segment_filename};
use crate::segment::reader::{Origin, Scan, SegmentScanner};
use crate::seq::Seq;

impl Builder {
    /// Makes a closed log of any kind a replica, so that it can follow the log that has taken its
    /// place. The log is recovered, and keeps all its records. If the call is interrupted, repeat
    /// it. A replica that has followed a leader is left as it is.
    ///
    /// The log's consumers continue at the new leader. They return to this log, with their newest
    /// positions, when it is promoted again. Until then, opening one here fails with
    /// [`OnLeader`](crate::ConsumerError::OnLeader). A follower or an archiver that is running
    /// stays. A consumer that the new leader does not have is forgotten here too, once this replica
    /// has followed it.
    ///
    /// # Errors
    ///
    /// [`InUse`](crate::ConsumerError::InUse) if an application's consumer is open; close it, and
    /// demote again. [`Error::NotALog`] if there is no log. Otherwise as [`open`](Self::open).
    pub fn demote(self) -> Result<Replica> {
        let mut replica = Replica::new(self.for_replica()?);
        if !has_log(replica.options.shard, &recovery::list(&*replica.storage)?) {
            return Err(no_log_in(replica.dir(), "it has neither a segment nor a state file"));
        }
        replica.lock()?;
        // Recover before the marker is created, so that a corrupt log does not become a replica.
        replica.recover(replica.options.skip)?;
        ballast::release_if_needed(&*replica.storage)?;
        let handover = Handover::of(&replica.consumers());
        if !replica.is_marked(&replica.storage.list()?) {
            handover.check_give_up()?;
            let name = replica_name(replica.options.shard);
            replica.change(|_, storage| {
                storage.open(&name, Access::Create)?.sync()?;
                crate::changes::note_change();
                storage.sync_dir()
            })?;
        }
        // Give up the cursors only once the marker is durable. After a crash in the other order,
        // the log could be opened, and would free the records that its consumers still need. The
        // marker is empty until the replica has a name, so a repeated call finishes the work.
        if replica.marker(Access::Read)?.bytes()? == 0 {
            handover.give_up_cursors()?;
            replica.restore_name()?;
        }
        ballast::refill(&*replica.storage);
        Ok(replica)
    }
}

/// The earliest record to which a replica that ends at `last_seq` can be rewound. Before it, live
/// data may be missing, because compaction has copied it forward and freed the originals.
fn lowest_end(state: &State, last_seq: Seq) -> Seq {
    state.whole_from().map_or(last_seq, |_| RetentionPoint::of(state).valid_from.min(last_seq))
}

impl Replica {
    /// Takes back the name under which the log followed before its promotion. Other logs may still
    /// have a cursor of that name, and refuse it to a replica that has not used it.
    fn restore_name(&mut self) -> Result<()> {
        let former = promoted_name(self.shard());
        let marker = replica_name(self.shard());
        self.change(|_, storage| match storage.list()?.contains(&former) {
            true => storage.rename(&former, &marker).and_then(|()| storage.sync_dir()),
            false => Ok(()),
        })
    }

    /// Durably takes the leader's `history`, and removes the records after `last_seq` in the same
    /// step. Call this before [`append`](Self::append) whenever [`Feed::history`] has changed, and
    /// once after opening the replica. Otherwise the replica forgets its history.
    ///
    /// The history must contain all records that remain. Remove records only as far as
    /// [`History::compare`] reports a cut.
    ///
    /// [`Feed::history`]: crate::replication::Feed::history
    ///
    /// # Errors
    ///
    /// As [`rewind`](Self::rewind), but `last_seq` may be inside a batch.
    pub fn adopt_history(&mut self, history: &History, last_seq: Seq) -> Result<()> {
        let max = self.sync()?.seq;
        // A demoted log is no longer closed once it follows.
        let mut state = State { clean: false, ..self.opened()?.state.current().clone() };
        let min = match state.kind {
            // For a state machine or a log of unknown kind, `lowest_end` is often later than
            // necessary, and would refuse a cut that the leader has really made. The writer knows
            // better: a state machine cuts nothing but abandoned chunks.
            None | Some(Kind::Machine) => covered_seq(&state).min(max),
            Some(_) => lowest_end(&state, max),
        };
        if last_seq < min || last_seq > max {
            return Err(Error::OutOfRange { op: "rewind", seq: last_seq, min, max });
        } else if last_seq < max {
            state.cuts.add(last_seq.get());
            state = State { cutting: true, last_seq: last_seq.get(), ..state };
        }
        let leader_end = if last_seq == max { self.end_to_carry(history, max) } else { None };
        self.change(|open, storage| {
            ballast::release_if_needed(storage)?;
            cuts_file::stage(storage, open.state.current(), &state)?;
            history_file::stage(storage, &mut state, history)?;
            if state != *open.state.current() {
                storage.check_kept()?;
                open.state.write(state)?;
            }
            open.state.settle()?;
            // This stores the steps of the leader's clock. No age depends on them, so a full disk
            // need not stop the replica here.
            let _stored = history_file::adopt_time(storage, open.state.current(), history);
            ballast::refill(storage);
            Ok(())
        })?;
        if last_seq < max {
            self.guarded(|replica| replica.load(Skip::Everything))?;
        }
        if let Some(seq) = leader_end {
            self.note_leader_end(seq, last_seq);
        }
        self.open.iter_mut().for_each(|open| open.has_history = true);
        Ok(())
    }

    /// Durably removes every record after `seq`. The replica also forgets any promotion at or
    /// after that record, so it accepts the leader that the promotion superseded.
    ///
    /// # Errors
    ///
    /// [`Error::OutOfRange`] if `seq` is after the last record or before the checkpoint, or if
    /// compaction or a snapshot has moved live data to later records. Also if `seq` is inside a
    /// batch, which may be atomic; the error's `max` is then the record before that batch.
    /// [`Error::Corrupt`] if that cannot be read. Otherwise as [`append`](Self::append).
    pub fn rewind(&mut self, seq: Seq) -> Result<()> {
        let last_seq = self.sync()?.seq;
        let min = lowest_end(self.opened()?.state.current(), last_seq);
        let max = if (min..last_seq).contains(&seq) { self.batch_end(seq)? } else { last_seq };
        if seq < min || seq > max {
            return Err(Error::OutOfRange { op: "rewind", seq, min, max });
        }
        let mut history = self.consumers().history()?;
        history.forget_promotions_from(seq);
        self.adopt_history(&history, seq)?;
        // This history says nothing about the records that come next.
        self.expect_history();
        Ok(())
    }

    /// The record to which a replica that has diverged after `last_common` can be rewound, so that
    /// it follows again; `None` if it must be replaced. For the advice of commands; not stable.
    ///
    /// # Errors
    ///
    /// As [`rewind`](Self::rewind), if the replica cannot be read.
    #[doc(hidden)]
    pub fn rewind_target(&self, last_common: Seq) -> Result<Option<Seq>> {
        let open = self.opened()?;
        let min = lowest_end(open.state.current(), open.writer.durable.seq);
        let seq = self.batch_end(last_common)?;
        // A rewind is of no use if the leader has freed the record after it.
        if seq < min || seq.next() < self.leader_first_seq {
            return Ok(None);
        }
        Ok(Some(seq))
    }

    /// The last record up to `seq` that ends a batch. A batch does not show which of its records
    /// were appended atomically, so a rewind keeps or removes all of it (invariant 3).
    fn batch_end(&self, seq: Seq) -> Result<Seq> {
        let open = self.opened()?;
        let shard = self.options.shard;
        let mut segments = open.writer.segments.iter();
        let Some(segment) = segments.find(|it| (it.first_seq..it.last_seq).contains(&seq)) else {
            return Ok(seq);
        };
        let first_seq = segment.first_seq.get();
        let origin = Origin::of(open.state.current());
        let name = segment_filename(shard, first_seq);
        let file = Arc::from(self.storage.open(&name, Access::Read)?);
        let mut scanner = SegmentScanner::new(file, shard.get(), origin, first_seq)?;
        let mut end = segment.first_seq.prev();
        while end < seq {
            if let Scan::End(stop) = scanner.next_batch()? {
                let path = self.dir().join(name);
                let range = (end.next(), seq);
                let kind = CorruptionKind::Damaged;
                let damage = Corruption::new(path, stop.offset, range, kind, Witness::Itself);
                return Err(Error::Corrupt(damage));
            }
            match Seq::new(scanner.expected_seq()).prev() {
                next_end if next_end > seq => break,
                next_end => end = next_end,
            }
        }
        Ok(end)
    }

    /// Makes the next append clear the history, unless one is adopted first (invariant 1).
    pub(crate) fn expect_history(&mut self) {
        self.open.iter_mut().for_each(|open| open.has_history = false);
    }

    /// How many records the leader is known to have had after the replica's
    /// [`position`](Self::position). A [promotion](Self::promote) gives them up, and reuses their
    /// numbers.
    ///
    /// The count can include records that were never confirmed. The replica knows only what the
    /// leader last reported, so it [can be behind] although the count is 0.
    ///
    /// [can be behind]: crate::manual::failover#a-replica-that-is-behind
    pub fn missing_records(&self) -> u64 {
        let Some((end, last)) = self.leader_end().zip(self.position()) else { return 0 };
        end.get().saturating_sub(last.seq.get())
    }

    /// Makes the replica an ordinary log, unless it has more than `max_loss`
    /// [`missing_records`](Self::missing_records). Returns its last record.
    ///
    /// Pass 0, unless the service [confirms its writes]. Then pass `u64::MAX`: the replica has
    /// every confirmed write, but often knows of later ones.
    ///
    /// The leader's [consumers](crate::manual::failover#consumers-after-a-promotion) become the
    /// log's own, at the positions that the follower last received. If the call is interrupted,
    /// repeat it.
    ///
    /// If the replica has an application's consumer of the same name, one of the two cursors is
    /// kept. Suppose that the leader's consumer has committed record 100:
    ///
    /// | the replica's consumer | kept cursor | because |
    /// |---|---|---|
    /// | is stopped, and has committed record 80 | the replica's | 81 skips nothing for either |
    /// | is stopped, and has committed record 120 | the leader's | 101 skips nothing for either |
    /// | is stopped, and is unreliable | the leader's | its position means nothing |
    /// | is running, and began at record 101 or earlier | the replica's | it will get 101 |
    /// | is running, and began later or cannot resume | the leader's | it may never get 101 |
    ///
    /// A consumer *begins* where it is created or reset. It is *unreliable* if it has not committed
    /// since then, exceeds its limits, or [cannot resume]. If the leader's consumer cannot resume,
    /// its cursor is always kept, so that you get its error.
    ///
    /// This call verifies no record, and an open may take sealed segments from the page cache. To
    /// find damage on the disk, as `ringwal promote` does, call [`Builder::verify`] first.
    ///
    /// [cannot resume]: crate::manual::consumers#when-a-consumer-cannot-resume
    /// [confirms its writes]: crate::manual::replication#confirmed-writes
    ///
    /// # Errors
    ///
    /// [`ReplicationError::MissingRecords`], [`ReplicationError::NotReplica`] and
    /// [`ReplicationError::Incomplete`], which change nothing. [`Error::Io`].
    /// [`Error::NoSpace`] if the history cannot record the promotion; the log stays a replica.
    /// [`InUse`](crate::ConsumerError::InUse) if a consumer is open whose cursor must be replaced
    /// by the leader's; close it, and promote again.
    pub fn promote(mut self, max_loss: u64) -> Result<Seq> {
        if !self.opened()?.is_complete {
            return Err(ReplicationError::Incomplete { path: self.dir().to_path_buf() }.into());
        }
        let last = self.sync()?;
        let missing = self.missing_records();
        if missing > max_loss {
            return Err(ReplicationError::MissingRecords { last_seq: last.seq, missing }.into());
        }
        // The history may need the space of the recycled files, which is free only once their
        // removal is durable.
        if self.release_files() {
            self.change(|_, storage| storage.sync_dir())?;
        }
        let marker = replica_name(self.options.shard);
        let handover = Handover::of(&self.consumers());
        handover.begin_copied_cursors(last.seq, &|name| self.is_named(name))?;
        handover.check_take_over()?;
        let epoch = new_epoch(EpochReason::Promote, last.seq, Some(last.time_nanos))?;
        ballast::release_if_needed(&*self.storage)?;
        // Without this epoch, no copy would refuse the old leader. It is the only step that needs
        // disk space, so it goes first.
        self.change(|open, storage| history_file::require(storage, &mut open.state, epoch))?;
        // From here on, the replica refuses its leader, even if a later step fails.
        crate::changes::note_change();
        // Take over the cursors before the marker is renamed. After a crash in the other order, the
        // log could be opened without them, and would free the records that they hold.
        handover.take_over_cursors()?;
        let former = promoted_name(self.shard());
        self.change(|_, storage| {
            storage.rename(&marker, &former)?;
            storage.sync_dir()
        })?;
        ballast::refill(&*self.storage);
        Ok(last.seq)
    }
}
