//! Log shipping over a faulty transport, with power cuts, truncations and restored leaders.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;

use ringwal::kv::DataWal;
use ringwal::replication::{Follower, Progress, WalShipper};
use ringwal::{
    Builder, Durability, Error, Log, Record, RecoveryPolicy, ReplicationError, Result, Seq,
    SimDisk, SimFault, TailFrom,
};
use support::rng::Rng;

use crate::seeds;
use leader::{Leader, ids_of};
use wire::Wire;

mod leader;
mod wire;

const NAME: &str = "standby";
const SESSIONS: u64 = 20;

fn follower_on(builder: &Builder, disk: &SimDisk) -> Follower {
    Follower::new(builder.clone().replica_sim(disk).unwrap(), NAME).unwrap()
}

fn catch_up(follower: &mut Follower, shipper: &WalShipper) -> Result<Progress> {
    let mut session = shipper.session_sim();
    follower.catch_up(Wire::perfect(|request| session.reply(request)))
}

/// The end of the replica and its records, if its power was cut now.
fn survivors(builder: &Builder, disk: &SimDisk) -> (u64, Vec<Record>) {
    let disk = disk.fork().crash();
    disk.heal();
    let Some(last) = follower_on(builder, &disk).position() else { return (0, Vec::new()) };
    let mut tail = builder.clone().tail_sim(&disk, TailFrom::First).unwrap();
    let records = std::iter::from_fn(|| tail.next_timeout(Duration::ZERO).unwrap()).collect();
    assert_eq!(tail.next_seq(), last.seq().next());
    (last.seq().get(), records)
}

/// What the leader takes for acknowledged is durable in the replica, and of the leader's history.
fn check_acknowledged(leader: &Leader, builder: &Builder, disk: &SimDisk) {
    let Some(acked) = leader.shipper.position(NAME).unwrap() else { return };
    if acked >= leader.log.first_seq() && !leader.is_cursor_stale && !disk.is_off() {
        let (last, records) = survivors(builder, disk);
        assert!(last >= acked.get(), "{acked} was acknowledged, and {last} is durable");
        let record = records.iter().find(|record| record.seq() == acked);
        assert!(record.is_none_or(|it| ids_of(it).0 == leader.ids[&acked.get()]), "{acked}");
    }
}

struct World {
    rng: Rng,
    builder: Builder,
    leader: Leader,
    disk: SimDisk,
    follower: Follower,
    /// The ids of the replica's durable records after the last session.
    held: BTreeMap<u64, u64>,
}

impl World {
    fn new(seed: u64) -> World {
        let mut rng = Rng::new(seed);
        let builder = Log::builder("sim").segment_bytes(16 << 10).shard(rng.pick(&[0, 3]).into());
        let (leader, disk) = (Leader::new(seed, builder.clone()), SimDisk::new(!seed));
        let follower = follower_on(&builder, &disk);
        World { rng, builder, leader, disk, follower, held: BTreeMap::new() }
    }

    fn session(&mut self) {
        (0..self.rng.below(8)).for_each(|_| self.leader.act());
        let is_dying = self.rng.percent(25);
        if is_dying {
            self.disk.fail_at(self.rng.below(60), SimFault::PowerCut);
        }
        let World { rng, builder, leader, disk, follower, .. } = self;
        let (seed, faults, mut updates) = (rng.next_u64(), rng.pick(&[0, 2, 6]), rng.below(12));
        leader.connect();
        let wire = Wire::new(seed, faults, 40, |request: &[u8]| {
            (0..rng.pick(&[0, 0, 1, 2])).for_each(|_| leader.act());
            let reply = leader.reply(request, faults);
            if rng.percent(20) {
                check_acknowledged(leader, builder, disk);
            }
            reply
        });
        let outcome = follower.follow(wire, |_| {
            updates = updates.saturating_sub(1);
            if updates == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        self.leader.disconnect();
        let outcome = Some(outcome).filter(|_| !self.disk.is_off());
        if is_dying {
            let is_killed = outcome.is_some() && self.rng.percent(50);
            self.disk = if is_killed { self.disk.kill() } else { self.disk.crash() };
            self.disk.heal();
            self.follower = follower_on(&self.builder, &self.disk);
        }
        self.check();
        outcome.into_iter().for_each(|outcome| self.handle(outcome, false));
    }

    fn check(&mut self) {
        check_acknowledged(&self.leader, &self.builder, &self.disk);
        let (last, records) = survivors(&self.builder, &self.disk);
        for record in &records {
            let durable = self.leader.durable.get(&ids_of(record).0);
            assert_eq!(durable, Some(&record.position()), "it was never durable on the leader");
        }
        assert!(records.windows(2).all(|two| ids_of(&two[0]).0 == ids_of(&two[1]).1));
        let now: BTreeMap<_, _> = records.iter().map(|it| (it.seq().get(), ids_of(it).0)).collect();
        let first = records.first().map_or(last + 1, |record| record.seq().get());
        for (seq, id) in self.held.range(first..) {
            assert!(now.get(seq) == Some(id) || self.leader.cut.contains(id), "{seq} was dropped");
        }
        self.held = now;
    }

    /// Checks that an error is justified, and does what it tells the operator to do. `is_exact`
    /// says that the leader has not changed since the error.
    fn handle(&mut self, outcome: Result<Progress>, is_exact: bool) {
        let leader = &mut self.leader;
        let has_forked = leader.was_restored || !leader.cut.is_empty();
        match outcome {
            Ok(_) => return leader.is_cursor_stale = false,
            Err(Error::Replication(ReplicationError::Connection { .. })) if !is_exact => return,
            Err(Error::Replication(ReplicationError::Diverged { last_common, .. })) => {
                assert!(has_forked);
                let retained = leader.log.first_seq().get()..=leader.log.durable_seq().get();
                let mut common = retained.filter(|seq| self.held.get(seq) == leader.ids.get(seq));
                assert!(!is_exact || common.next_back() == last_common.map(Seq::get));
                if last_common.is_some_and(|seq| self.rewind(seq)) {
                    return;
                }
            }
            Err(Error::Replication(ReplicationError::Gap { .. })) => {
                assert!(has_forked || leader.is_limited);
            }
            // The cursor is from a backup, or the replica's checkpoint is from a lost history.
            Err(Error::Replication(ReplicationError::Refused { reason })) => {
                assert!(leader.was_restored && reason.contains("remove the consumer"), "{reason}");
            }
            Err(Error::OutOfRange { op: "rewind", .. }) => assert!(leader.was_restored),
            Err(other) => panic!("{other}"),
        }
        (self.disk, self.held) = (SimDisk::new(self.rng.next_u64()), BTreeMap::new());
        self.follower = follower_on(&self.builder, &self.disk);
        let _is_missing = self.leader.log.consumers().remove(NAME);
    }

    fn rewind(&mut self, seq: Seq) -> bool {
        let disk = self.disk.kill();
        let is_rewound = self.builder.clone().replica_sim(&disk).unwrap().rewind(seq).is_ok();
        self.follower = follower_on(&self.builder, &disk);
        self.held.retain(|held, _| *held <= seq.get());
        (self.disk, self.leader.is_cursor_stale) = (disk, true);
        is_rewound
    }

    /// Without faults, the follower becomes a copy of the leader, and can take its place.
    fn finish(mut self) {
        self.leader.settle();
        let is_caught_up = (0..4).any(|_| {
            let outcome = catch_up(&mut self.follower, &self.leader.shipper);
            self.check();
            outcome.clone().map_err(|_| self.handle(outcome, true)).is_ok()
        });
        assert!(is_caught_up);
        let (leader, last) = (&self.leader.log, self.follower.promote().unwrap());
        assert_eq!(last, leader.durable_seq());
        assert!(self.leader.shipper.wait_for(NAME, last, Duration::ZERO).unwrap());
        let log = self.builder.open_sim(&self.disk.crash()).unwrap();
        assert_eq!(log.durable_seq(), last);
        if !self.leader.was_restored {
            assert_eq!(log.last_checkpoint(), leader.last_checkpoint());
            assert!(log.first_seq() <= leader.first_seq());
        }
        let first = log.first_seq().max(leader.first_seq());
        let positions = |log: &Log| {
            let all = log.reader().unwrap().map(|record| record.unwrap().position());
            all.filter(|position| position.seq() >= first).collect::<Vec<_>>()
        };
        assert_eq!(positions(&log), positions(leader));
    }
}

#[test]
fn a_follower_keeps_a_durable_prefix_of_one_history_and_drops_only_what_was_truncated() {
    seeds::assert_each_seed(12, |seed| {
        let mut world = World::new(seed);
        (0..SESSIONS).for_each(|_| world.session());
        world.finish();
    });
}

#[test]
fn the_replica_of_a_compacted_store_is_a_past_state_of_it_or_incomplete() {
    type Map = BTreeMap<Vec<u8>, Vec<u8>>;
    let (builder, stores) = (Log::builder("sim"), DataWal::builder("sim").segment_bytes(8192));
    let (mut whole, mut incomplete) = (0, 0);
    seeds::assert_each_seed(6, |seed| {
        let (mut rng, mut disk) = (Rng::new(seed), SimDisk::new(!seed));
        let store = stores.clone().open_sim(&SimDisk::new(seed)).unwrap();
        let (shipper, mut states) = (WalShipper::new(store.consumers()), vec![Map::new()]);
        for round in 0..16 {
            for _ in 0..rng.below(8) {
                let mut map = states.last().unwrap().clone();
                let (key, value) = (vec![rng.below(16) as u8], rng.next_u64().to_le_bytes());
                store.at(Durability::Synced).put(&key, value.repeat(60)).unwrap();
                map.insert(key, value.repeat(60));
                states.push(map);
            }
            if round == 5 || rng.percent(40) {
                store.compact().unwrap();
            }
            if round < 5 {
                continue;
            }
            let (mut session, mut follower) = (shipper.session_sim(), follower_on(&builder, &disk));
            disk.fail_at(rng.below(200), SimFault::PowerCut);
            let wire = Wire::new(rng.next_u64(), 2, rng.between(2, 9), |it| session.reply(it));
            match follower.catch_up(wire) {
                Ok(_) | Err(Error::Replication(ReplicationError::Connection { .. })) => {}
                Err(error) => assert!(disk.is_off(), "{error}"),
            }
            session.commit().unwrap();
            disk = disk.crash();
            disk.heal();
            let copy = disk.fork();
            match follower_on(&builder, &copy).promote() {
                Ok(_) => {
                    let items = stores.clone().open_sim(&copy).unwrap().items().unwrap();
                    assert!(states.contains(&items.into_iter().collect()));
                    whole += 1;
                }
                Err(Error::Replication(ReplicationError::Incomplete { .. })) => incomplete += 1,
                Err(Error::Replication(ReplicationError::NotReplica { .. })) => {}
                Err(other) => panic!("{other}"),
            }
        }
        let mut follower = follower_on(&builder, &disk);
        catch_up(&mut follower, &shipper).unwrap();
        follower.promote().unwrap();
        assert_eq!(stores.clone().open_sim(&disk).unwrap().len().unwrap(), store.len().unwrap());
    });
    assert!(whole > 0 && incomplete > 0 || seeds::number("RINGWAL_SIM_SEED").is_some());
}

/// A leader with five records, of which a follower has the first `copied`.
fn pair(copied: u64) -> (SimDisk, Log, Follower, SimDisk) {
    let (builder, disk) = (Log::builder("sim"), SimDisk::new(1));
    let log = builder.clone().open_sim(&disk).unwrap();
    let (mut follower, mut backup) = (follower_on(&builder, &SimDisk::new(2)), disk.fork());
    for seq in 1..=5 {
        log.append(format!("record {seq}")).unwrap();
        if seq <= copied {
            catch_up(&mut follower, &WalShipper::new(log.consumers())).unwrap();
        }
        if seq == 3 {
            backup = disk.fork();
        }
    }
    (disk, log, follower, backup)
}

#[track_caller]
fn assert_diverges(follower: &mut Follower, log: &Log, common: u64) {
    let error = catch_up(follower, &WalShipper::new(log.consumers())).unwrap_err();
    let (seq, last_common) = (Seq::new(5), Some(Seq::new(common)));
    let expected = ReplicationError::Diverged { seq, last_common };
    assert!(matches!(&error, Error::Replication(found) if *found == expected), "{error}");
    assert_eq!(follower.position().unwrap().seq(), seq);
}

#[test]
fn a_follower_follows_a_truncation_and_its_old_acknowledgement_no_longer_counts() {
    let (_, log, mut follower, _) = pair(4);
    let shipper = WalShipper::new(log.consumers());
    log.truncate_after(Seq::new(2)).unwrap();
    let seq = log.append("new").unwrap();
    assert!(!shipper.wait_for(NAME, seq, Duration::ZERO).unwrap());
    assert_eq!(catch_up(&mut follower, &shipper).unwrap().durable_seq, seq);
    assert_eq!(follower.position(), log.consumers().position(seq).unwrap());
    assert!(shipper.wait_for(NAME, seq, Duration::ZERO).unwrap());
}

#[test]
fn a_follower_keeps_what_a_restored_leader_lacks_even_after_a_truncation() {
    let (_, _log, mut follower, backup) = pair(5);
    let log = Log::builder("sim").open_sim(&backup).unwrap();
    assert_diverges(&mut follower, &log, 3);
    log.truncate_after(Seq::new(2)).unwrap();
    assert_diverges(&mut follower, &log, 2);
}

#[test]
fn a_follower_keeps_what_its_leader_lost_to_damage() {
    let (disk, log, mut follower, _) = pair(5);
    log.close().unwrap();
    let disk = disk.kill();
    for name in disk.names() {
        let bytes = disk.content(&name).unwrap();
        if let Some(at) = bytes.windows(8).position(|it| it == b"record 5") {
            disk.damage(&name, at as u64, b"R");
        }
    }
    let log = Log::builder("sim").recovery(RecoveryPolicy::TolerateTail).open_sim(&disk).unwrap();
    assert_diverges(&mut follower, &log, 4);
}
