//! Log shipping in single scenarios, and of a compacted store. The simulation in
//! `integrations/archive` has followers together with every other feature.

use std::assert_matches;
use std::collections::BTreeMap;
use std::time::Duration;

use ringwal::io::Storage;
use ringwal::kv::DataWal;
use ringwal::replication::{EpochReason, Follower, Progress, WalShipper};
use ringwal::{
    Builder, Durability, Error, Log, RecoveryPolicy, ReplicationError, Result, Seq, SimDisk,
    SimFault,
};
use support::rng::Rng;
use support::wire::Wire;

use crate::seeds;

const NAME: &str = "standby";

fn follower_on(builder: &Builder, disk: &SimDisk) -> Follower {
    Follower::new(builder.clone().disk(disk).replica().unwrap(), NAME).unwrap()
}

fn catch_up(follower: &mut Follower, shipper: &WalShipper) -> Result<Progress> {
    let mut session = shipper.stepped_session();
    follower.catch_up(Wire::perfect(|request| session.reply(request)))
}

// Checks promise 27.
#[test]
fn the_replica_of_a_compacted_store_is_a_past_state_of_it_or_incomplete() {
    type Map = BTreeMap<Vec<u8>, Vec<u8>>;
    let (builder, stores) = (
        Log::builder("sim"),
        DataWal::builder("sim").durability(Durability::Written).segment_bytes(8192),
    );
    let (mut whole, mut incomplete) = (0, 0);
    seeds::assert_each_seed(6, |seed| {
        let (mut rng, mut disk) = (Rng::new(seed), SimDisk::new(!seed));
        let store = stores.clone().disk(SimDisk::new(seed).holding_compaction()).open().unwrap();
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
            let (mut session, mut follower) =
                (shipper.stepped_session(), follower_on(&builder, &disk));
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
            match follower_on(&builder, &copy).promote(u64::MAX) {
                Ok(_) => {
                    let items = stores.clone().disk(&copy).open().unwrap().items().unwrap();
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
        follower.promote(u64::MAX).unwrap();
        assert_eq!(stores.clone().disk(&disk).open().unwrap().len().unwrap(), store.len().unwrap());
    });
    assert!(whole > 0 && incomplete > 0 || seeds::number("RINGWAL_SIM_SEED").is_some());
}

/// A leader with five records, of which a follower has the first `copied`.
fn pair(copied: u64) -> (SimDisk, Log, Follower, SimDisk) {
    let (builder, disk) = (Log::builder("sim"), SimDisk::new(1));
    let log = builder.clone().disk(&disk).open().unwrap();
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
    assert_matches!(&error, Error::Replication(found) if *found == expected);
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

// Checks promise 29.
#[test]
fn a_follower_keeps_what_a_restored_leader_lacks_even_after_a_truncation() {
    let (_, _log, mut follower, backup) = pair(5);
    let log = Log::builder("sim").disk(&backup).open().unwrap();
    assert_diverges(&mut follower, &log, 3);
    log.truncate_after(Seq::new(2)).unwrap();
    assert_diverges(&mut follower, &log, 2);
}

// Checks promise 29.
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
    let log =
        Log::builder("sim").recovery(RecoveryPolicy::TolerateTail).disk(&disk).open().unwrap();
    assert_diverges(&mut follower, &log, 4);
}

#[test]
fn a_promotion_that_the_history_cannot_record_fails_and_changes_nothing() {
    let (builder, disk) = (Log::builder("sim"), SimDisk::new(2));
    let log = builder.clone().disk(&SimDisk::new(1)).open().unwrap();
    log.append("one").unwrap();
    drop(log.consumer("billing").unwrap());
    catch_up(&mut follower_on(&builder, &disk), &WalShipper::new(log.consumers())).unwrap();
    disk.remove("history").unwrap();
    let (follower, names) = (follower_on(&builder, &disk), disk.names());
    disk.set_capacity(Some(0));
    let refused = follower.promote(u64::MAX);
    assert_matches!(refused, Err(Error::NoSpace { .. }));
    assert_eq!(disk.names(), names);
    disk.set_capacity(None);
    follower_on(&builder, &disk).promote(u64::MAX).unwrap();
    let history = builder.disk(&disk).consumers().history().unwrap();
    assert_eq!(history.epochs()[0].reason, EpochReason::Promote);
}

#[test]
fn an_incomplete_replica_that_begins_after_its_new_leader_stops() {
    let (_, old, whole, _) = pair(5);
    old.consumers().remove(NAME).unwrap();
    old.rotate().unwrap();
    old.truncate_before(Seq::new(6)).unwrap();
    // The follower dies before it has applied the first update.
    let mut replica = Log::builder("sim").disk(&SimDisk::new(3)).replica().unwrap();
    replica.create(old.consumers().identity().unwrap(), Seq::new(6)).unwrap();
    let mut late = Follower::new(replica, "late").unwrap();
    let error = catch_up(&mut late, &WalShipper::new(whole.replica().consumers())).unwrap_err();
    let expected = ReplicationError::LateStart { start_seq: Seq::new(6), first_seq: Seq::FIRST };
    assert_matches!(&error, Error::Replication(found) if *found == expected);
    assert!(catch_up(&mut late, &WalShipper::new(old.consumers())).unwrap().is_complete);
}

#[test]
fn a_repeated_demotion_finishes_an_interrupted_one() {
    let (builder, (disk, log, ..)) = (Log::builder("sim"), pair(1));
    log.close().unwrap();
    for calls in support::rounds() {
        let disk = disk.fork().kill();
        disk.fail_at(calls, SimFault::PowerCut);
        let is_done = builder.clone().disk(&disk).demote().is_ok() && !disk.is_off();
        let disk = disk.crash();
        disk.heal();
        let replica = builder.clone().disk(&disk).demote().unwrap();
        assert!(replica.consumers().list().unwrap().is_empty(), "after {calls} calls");
        if is_done {
            break;
        }
    }
}
