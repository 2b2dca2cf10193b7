//! Salvages of a leader or a replica, and what the copies of the old log make of the new one.
//!
//! A salvage that is not a prefix of the old log has old records on a new path, which the tree
//! cannot hold. So it meets each old copy on forked disks. Then the operator starts all copies anew,
//! and the history continues with a new tree.

use std::time::Duration;

use ringwal::io::Storage;
use ringwal::replication::{Follower, Replica, WalShipper};
use ringwal::{
    ConsumerOptions, Consumers, Kind, MachineError, Position, RecoveryPolicy, ReplicationError,
    Salvage, Seq, SimDisk, TailFrom,
};
use support::wire::Wire;

use super::archiving::{Archiving, now};
use super::consuming::Applications;
use super::machine::{Machine, Open};
use super::tree::{Fact, Id, Knowledge, ROOT, Tree};
use super::{Event, STANDBY, World};
use crate::Error;
use crate::begin::Source;
use crate::writer::Writer;

/// Whether the id or the origin of a log has the mark of a salvage.
fn has_mark(log: &Consumers) -> bool {
    let mut ids = log.history().unwrap().origin().into_iter().chain([log.identity().unwrap().id]);
    ids.any(|id| id.ends_with(b"salvaged"))
}

impl World {
    /// Usually damages the log or the replica of machine `at`, and makes its salvage the leader.
    pub(super) fn salvage(&mut self, at: usize) {
        self.run_sink();
        // Only a gap after the sink's record renumbers that.
        let has_gap = at == self.leader && self.kind == Kind::Raw && self.rng.percent(60);
        if has_gap {
            self.append_segment(at);
            self.run_sink();
            (0..2).for_each(|_| self.append_segment(at));
        }
        if self.machines[at].is_writer() {
            self.flush(at);
        }
        let machine = &mut self.machines[at];
        let has_records = self.tree[machine.tip].seq >= machine.first;
        if !has_records || machine.replica().is_some_and(|replica| !replica.is_complete()) {
            return;
        }
        self.show_clock(at);
        let old = self.machines[at].disk.fork();
        let was_marked = has_mark(&self.builder().disk(&old).consumers());
        let keeps_state = self.harm(&old, has_gap);
        let mut found = self.builder().disk(&old).salvage().unwrap();
        if self.kind == Kind::Raw && self.rng.percent(30) {
            found = found.up_to_first_loss();
        }
        let new = SimDisk::new(self.rng.next_u64());
        new.sync_parent().unwrap();
        let made = found.write_to_disk(&new).unwrap();
        note!(self, "{} is salvaged as {}..={}", self.show(at), made.first_seq, made.last_seq);
        let is_replica = !self.machines[at].is_writer();
        self.count(if is_replica { Event::SalvagedReplica } else { Event::SalvagedLeader });
        self.assert_has_consumers(&old, &new, false);
        let mut machine = Machine::on(new.clone(), ROOT, Knowledge::default());
        let cursors =
            self.machines[at].knows.sure.iter().filter(|it| matches!(it, Fact::Cursor(_)));
        cursors.for_each(|&cursor| machine.knows.add(cursor));
        if self.rng.percent(50) {
            self.keep_consumers(at, &old, &mut machine, Event::ReplacedBySalvage);
        }
        if keeps_state && !was_marked && made.first_seq.get() == self.machines[at].first {
            self.continue_from_prefix(at, new, machine.knows);
        } else {
            self.assert_old_copies_refuse(&new);
            self.start_anew(at, &found, new, machine.knows);
        }
    }

    /// Damages one file, or none. Returns false if `state` is lost. With `has_gap`, that is the
    /// segment before the last.
    fn harm(&mut self, disk: &SimDisk, has_gap: bool) -> bool {
        let names = disk.names();
        let segments: Vec<_> = names.iter().filter(|name| name.ends_with(".seg")).collect();
        if has_gap && let [.., lost, _] = segments[..] {
            disk.remove(lost).unwrap();
            return true;
        }
        let segment = self.rng.pick(&segments);
        match self.rng.below(10) {
            0..5 => {
                let bytes = disk.content(segment).unwrap();
                let offset = 512 * self.rng.below(3) + 72;
                if let Some(byte) = bytes.get(offset as usize) {
                    disk.damage(segment, offset, &[!byte]);
                }
            }
            5 | 6 => disk.remove(segment).unwrap(),
            7 => {
                disk.remove(names.iter().find(|name| name.ends_with("state")).unwrap()).unwrap();
                return false;
            }
            _ => {}
        }
        true
    }

    fn positions(&self, disk: &SimDisk) -> Vec<Position> {
        let mut tail = self.builder().disk(disk).tail(TailFrom::First).unwrap();
        let records = std::iter::from_fn(|| tail.next_timeout(Duration::ZERO).unwrap());
        records.map(|record| record.position()).collect()
    }

    /// A replica with the files of a replica or a log.
    fn replica_of(&self, disk: &SimDisk) -> (Replica, SimDisk) {
        let disk = disk.fork();
        let replica = match self.builder().disk(&disk).consumers().is_replica().unwrap() {
            true => self.builder().disk(&disk).replica(),
            false => self.builder().disk(&disk).demote(),
        };
        let mut replica = replica.unwrap();
        replica.publish().unwrap();
        (replica, disk)
    }

    fn try_to_follow(&self, replica: Replica, leader: &SimDisk) -> ringwal::Result<()> {
        let shipper = WalShipper::new(self.builder().disk(&leader.fork()).consumers());
        let mut session = shipper.stepped_session();
        let wire = Wire::perfect(|request: &[u8]| session.reply(request));
        Follower::new(replica, "old")?.catch_up(wire).map(drop)
    }

    /// Replaces the leader with a salvage that has the first records of machine `at`.
    fn continue_from_prefix(&mut self, at: usize, new: SimDisk, mut cursors: Knowledge) {
        let last = self.tree.assert_path(self.positions(&new));
        let Machine { tip, first, ref knows, .. } = self.machines[at];
        let tip = last.unwrap_or(self.tree.at(tip, first - 1));
        cursors.maybe.extend(&knows.maybe);
        for copy in 0..=STANDBY {
            let Machine { tip: end, first: start, ref disk, ref knows, .. } = self.machines[copy];
            let is_behind = self.tree.has(tip, end) && self.tree[end].seq >= first.max(start);
            if is_behind
                && !knows.may_supersede(&Knowledge::default())
                && !self.machines[copy].is_writer()
                && !has_mark(&self.builder().disk(disk).consumers())
            {
                match self.try_to_follow(self.replica_of(disk).0, &new) {
                    Ok(()) => self.count(Event::FollowedSalvage),
                    Err(ringwal::Error::Replication(ReplicationError::LateStart { .. })) => {}
                    Err(error) => panic!("11: a copy refuses a prefix of its log: {error}"),
                }
            }
        }
        self.replace(self.leader, Machine::on(new, tip, cursors));
    }

    fn assert_old_copies_refuse(&mut self, new: &SimDisk) {
        for at in 0..=STANDBY {
            if self.machines[at].has_log() {
                self.assert_refuses_leader(&self.machines[at].disk, new);
                self.assert_refuses_leader(new, &self.machines[at].disk);
            }
        }
        let store = self.archiving.store.fork();
        let archive = store.direct();
        let Ok(status) = now(archive.status()) else { return };
        let is_other = |error: Option<Error>| {
            let is_other = matches!(error, Some(Error::OtherLog { is_related: false }));
            assert!(is_other, "11: an archive takes a salvage for its log: {error:?}");
        };
        let consumers = self.builder().disk(&new.fork()).consumers();
        assert!(status.lag_of(&consumers, "archive").unwrap().problem.is_some(), "11: no problem");
        let source = Source { consumers, name: "archive".into(), limits: ConsumerOptions::new() };
        for take_over in [false, true] {
            is_other(now(Writer::start(archive.clone(), source.clone(), take_over)).err());
        }
        assert_eq!(now(archive.status()).unwrap().last_entry, status.last_entry);

        let (replica, disk) = self.replica_of(new);
        is_other(now(archive.standby(replica).catch_up()).err());
        assert_eq!(self.positions(&disk), self.positions(new), "11: a refusal changes records");
    }

    fn assert_refuses_leader(&self, copy: &SimDisk, leader: &SimDisk) {
        let (replica, disk) = self.replica_of(copy);
        let before = self.positions(&disk);
        let error = self.try_to_follow(replica, leader).err();
        assert!(
            matches!(error, Some(ringwal::Error::Replication(ReplicationError::OtherLog))),
            "11: a follower takes a salvage for a copy of the old log: {error:?}"
        );
        assert_eq!(self.positions(&disk), before, "11: a refusal changes records");
    }

    /// Leads from the salvage of machine `at`, with empty replicas and a new archive.
    fn start_anew(&mut self, at: usize, found: &Salvage, new: SimDisk, cursors: Knowledge) {
        // A lost `state` can bring back records that the model has dropped.
        let old_tip = self.machines[at].tip;
        if found.records() == 0 || found.next_seq.prev().get() > self.tree[old_tip].seq {
            return;
        }
        let open = match self.open(&new, RecoveryPolicy::Strict) {
            // The command would go back to an earlier state.
            Err(ringwal::Error::Machine(MachineError::Missing { .. })) => return,
            // The command would mend the streams that have a gap.
            Err(ringwal::Error::NotALog { .. }) if self.kind == Kind::Streams => return,
            opened => opened.unwrap(),
        };
        if let Open::Raw(log) = &open {
            // The payload of the old checkpoint names a record of the old tree.
            let covered = log.last_checkpoint().map_or(Seq::NONE, |last| last.seq);
            log.checkpoint(covered.max(log.first_seq().prev()), "").unwrap();
        }
        let content = open.content().unwrap_or_default();
        // A state machine may add a snapshot.
        open.close();
        let positions = self.positions(&new);

        let mut tree = Tree::new();
        let mut tip = ROOT;
        for seq in 1..=positions.last().unwrap().seq().get() {
            let position = positions.iter().find(|it| it.seq().get() == seq);
            // If a record has moved up, the one that had its number is no older.
            let old = &self.tree[self.tree.at(old_tip, seq)];
            let content = if seq + 1 < found.next_seq.get() { old.content } else { content };
            tip = tree.child(tip, position.copied(), (content, old.written));
        }
        self.applications = self.applications_in(&tree, tip, old_tip);
        self.sink.note_salvage();
        self.salvaged_seq = tree[tip].seq;
        self.mirror.note_salvage(tip);
        self.tree = tree;
        self.images.clear();
        self.archiving = Archiving::random(&mut self.rng);
        for other in 0..=STANDBY {
            self.wipe(other);
        }
        self.replace(self.leader, Machine::on(new.kill(), tip, cursors));
        self.count(Event::StartedAnew);
        if self.faults.cuts && self.rng.percent(70) {
            self.run_sink();
            if let Open::Raw(log) = &self.service(self.leader).open {
                let log = log.clone();
                self.cut(self.leader, &log).transpose().unwrap();
                self.run_sink();
            }
        }
    }

    /// What the applications have received of a salvage, whose records are the path of `tip` in
    /// `tree`. A record is recognized by its time and its checksum, and not by the salvage's own
    /// account of the numbers.
    fn applications_in(&self, tree: &Tree, tip: Id, old_tip: Id) -> Applications {
        let content = |position: Option<Position>| position.map(|it| it.to_bytes()[8..].to_vec());
        let mut new = Applications::default();
        for (who, old) in self.applications.seen.iter().enumerate() {
            let unseen = self.tree.path(old_tip).filter(|id| !old.contains(id));
            let unseen: Vec<_> = unseen.filter_map(|id| content(self.tree[id].position)).collect();
            let is_seen =
                |id: &Id| content(tree[*id].position).is_none_or(|it| !unseen.contains(&it));
            new.seen[who].extend(tree.path(tip).filter(is_seen));
            if self.applications.on_replicas[who] > 0 {
                new.on_replicas[who] = tree[tip].seq;
            }
        }
        new
    }
}
