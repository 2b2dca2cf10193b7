//! Cursors when two machines change roles, and cursors that vanish.

mod followers;
mod proof;
mod undo;
mod unreadable;

use std::assert_matches;
use std::time::Duration;

use ringwal::io::Storage;
use ringwal::replication::{Follower, Replica, ShardId, WalShipper};
use ringwal::{
    Builder, Consumer, ConsumerError, ConsumerOptions, Consumers, Error, Log, ReplicationError,
    Result, Seq, SimDisk, SimFault, TailFrom,
};
use support::wire::Wire;

const NAME: &str = "billing";
const FILE: &str = "s00003-consumer-billing.cursor";

fn builder() -> Builder {
    Log::builder("sim").shard(ShardId::new(3)).segment_bytes(65_536)
}

fn consumers(disk: &SimDisk) -> Consumers {
    builder().disk(disk).consumers()
}

fn replica(disk: &SimDisk) -> Replica {
    builder().disk(disk).replica().unwrap()
}

/// Appends records, in a segment of their own.
fn append(disk: &SimDisk, count: u64) {
    let log = builder().disk(disk).open().unwrap();
    for _ in 0..count {
        log.append("order").unwrap();
    }
    log.close().unwrap();
}

fn follow(disk: &SimDisk, name: &str, leader: &SimDisk) -> Result<()> {
    let mut session = WalShipper::new(consumers(leader)).stepped_session();
    let mut follower = Follower::new(builder().disk(disk).replica()?, name)?;
    follower.catch_up(Wire::perfect(|request| session.reply(request))).map(drop)
}

/// Creates a consumer at record `start`, which then commits `count` records.
fn consume(disk: &SimDisk, name: &str, start: u64, count: u64) -> Consumer {
    let options = ConsumerOptions::new().start(Seq::new(start));
    let mut consumer = consumers(disk).open_with(name, options).unwrap();
    for _ in 0..count {
        let record = consumer.next_timeout(Duration::ZERO).unwrap().unwrap();
        consumer.commit(record.position()).unwrap();
    }
    consumer
}

fn next_of(disk: &SimDisk, name: &str) -> Result<u64> {
    consumers(disk).open(name).map(|consumer| consumer.next_seq().get())
}

fn is_damaged(disk: &SimDisk) -> bool {
    matches!(next_of(disk, NAME), Err(Error::Consumer(ConsumerError::Damaged { .. })))
}

/// A leader with eight records whose consumer is at record 5, and its replica.
fn pair(disk: fn(u64) -> SimDisk) -> (SimDisk, SimDisk) {
    let (leader, standby) = (disk(1), disk(2));
    append(&leader, 8);
    consume(&leader, NAME, 1, 4);
    follow(&standby, "db2", &leader).unwrap();
    (leader, standby)
}

fn backup_of(disk: &SimDisk) -> SimDisk {
    let backup = SimDisk::new(3);
    builder().disk(disk).backup_to_disk(&backup).unwrap();
    backup
}

/// The log that results when `backup` replaces the one on `disk`.
fn restored(disk: &SimDisk, backup: &SimDisk) -> SimDisk {
    let new = backup.fork();
    builder().disk(disk).replace_by_disk(&new).unwrap();
    new
}

/// Cuts the power at each call of `change` on a copy of `disk`, and checks what is left.
fn at_each_power_cut(disk: &SimDisk, change: impl Fn(&SimDisk), check: impl Fn(&SimDisk)) {
    let is_done = (0..1000).any(|calls| {
        let disk = disk.fork();
        disk.fail_at(calls, SimFault::PowerCut);
        change(&disk);
        let (is_done, disk) = (!disk.is_off(), disk.crash());
        disk.heal();
        check(&disk);
        is_done
    });
    assert!(is_done);
}

#[test]
fn the_leaders_cursor_is_used_unless_the_replicas_has_read_and_is_behind() {
    for disk in [SimDisk::new, SimDisk::like_windows] {
        let (_, standby) = pair(disk);
        for (start, count, next) in [(9, 0, 5), (1, 0, 5), (3, 0, 5), (1, 8, 5), (2, 1, 3)] {
            let standby = standby.fork();
            consume(&standby, NAME, start, count);
            // Each run of a configuration tool writes the cursor again.
            let options = ConsumerOptions::new().idle_max(None);
            consumers(&standby).open_with(NAME, options).unwrap();
            replica(&standby).promote(u64::MAX).unwrap();
            assert_eq!(next_of(&standby, NAME).unwrap(), next, "{count} records from {start}");
            assert!(consumers(&standby).list_of_leader().unwrap().is_empty());
        }
    }
}

#[test]
fn a_cursor_of_the_replica_that_is_over_its_limit_damaged_or_gone_is_replaced() {
    let (_, standby) = pair(SimDisk::new);
    consume(&standby, NAME, 1, 2);
    let faults: [fn(&SimDisk); 3] = [
        |it| drop(consumers(it).open_with(NAME, ConsumerOptions::new().lag_bytes_max(Some(0)))),
        |it| [16, 4096 + 16].into_iter().for_each(|at| it.damage(FILE, at, b"garbage")),
        |it| it.remove(FILE).unwrap(),
    ];
    for fault in faults {
        let standby = standby.fork();
        fault(&standby);
        replica(&standby).promote(u64::MAX).unwrap();
        assert_eq!(next_of(&standby, NAME).unwrap(), 5);
    }
}

#[test]
fn a_cursor_of_the_replica_does_not_hide_that_the_leaders_has_diverged() {
    let (_, standby) = pair(SimDisk::new);
    consume(&standby, NAME, 1, 1);
    replica(&standby).rewind(Seq::new(3)).unwrap();
    replica(&standby).promote(u64::MAX).unwrap();
    assert!(matches!(next_of(&standby, NAME), Err(Error::Diverged { .. })));
}

#[test]
fn a_running_consumer_stops_a_promotion_only_if_it_would_skip_records() {
    let (leader, standby) = pair(SimDisk::new);
    for (start, count) in [(1, 0), (1, 2), (5, 4)] {
        let standby = standby.fork();
        let mut running = consume(&standby, NAME, start, count);
        replica(&standby).promote(u64::MAX).unwrap();
        append(&standby, 1);
        let record = running.next_timeout(Duration::ZERO).unwrap().unwrap();
        running.commit(record.position()).unwrap();
        drop(running);
        assert_eq!(next_of(&standby, NAME).unwrap(), start + count + 1);
    }
    let running = consume(&standby, NAME, 6, 1);
    let refused = replica(&standby).promote(u64::MAX);
    assert_matches!(refused, Err(Error::Consumer(ConsumerError::InUse { .. })));
    follow(&standby, "db2", &leader).unwrap();
    drop(running);
    replica(&standby).promote(u64::MAX).unwrap();
    assert_eq!(next_of(&standby, NAME).unwrap(), 5);
}

#[test]
fn a_promotion_that_is_interrupted_or_lacks_space_uses_the_same_cursors() {
    let (leader, standby) = pair(SimDisk::new);
    consume(&leader, "audit", 7, 0);
    consume(&leader, "mailer", 4, 0);
    follow(&standby, "db2", &leader).unwrap();
    consume(&standby, NAME, 9, 0);
    consume(&standby, "audit", 1, 1);
    let check = |disk: &SimDisk| {
        match builder().disk(disk).replica() {
            Err(Error::Replication(ReplicationError::NotReplica { .. })) => {}
            replica => assert_eq!(replica.unwrap().promote(u64::MAX).unwrap().get(), 8),
        }
        let listed = consumers(disk).list().unwrap();
        let seqs: Vec<_> = listed.iter().map(|it| it.committed.unwrap().seq().get()).collect();
        assert_eq!(seqs, [1, 4, 3]);
    };
    let promote =
        |disk: &SimDisk| drop(builder().disk(disk).replica().and_then(|it| it.promote(0)));
    at_each_power_cut(&standby, promote, check);
    standby.set_capacity(Some(0));
    check(&standby);
}

#[test]
fn a_replica_passes_on_its_leaders_cursor_and_not_its_own_of_that_name() {
    let (_, middle) = pair(SimDisk::new);
    consume(&middle, NAME, 9, 0);
    consume(&middle, "audit", 3, 0);
    let far = SimDisk::new(3);
    follow(&far, "db3", &middle).unwrap();
    replica(&far).promote(u64::MAX).unwrap();
    assert_eq!([NAME, "audit"].map(|name| next_of(&far, name).unwrap()), [5, 3]);
}

#[test]
fn a_follower_of_the_replica_does_not_take_the_cursor_of_the_leaders_consumer() {
    let (_, middle) = pair(SimDisk::new);
    let far = SimDisk::new(3);
    follow(&far, NAME, &middle).unwrap();
    replica(&middle).promote(u64::MAX).unwrap();
    let error = follow(&far, NAME, &middle).unwrap_err();
    assert!(error.to_string().contains("choose another name"), "{error}");
    follow(&far.fork(), "db3", &middle).unwrap();
    replica(&far).promote(u64::MAX).unwrap();
    assert_eq!([&middle, &far].map(|disk| next_of(disk, NAME).unwrap()), [5, 5]);
}

#[test]
fn of_two_cursors_of_a_copy_the_earlier_is_used_and_a_provisioned_one_is_not() {
    let (leader, standby) = pair(SimDisk::new);
    let archive = |disk: &SimDisk, seq| {
        let after = consumers(disk).position(Seq::new(seq)).unwrap();
        consumers(disk).feed("archive", ConsumerOptions::new(), after).unwrap()
    };
    archive(&leader, 4);
    follow(&standby, "db2", &leader).unwrap();
    for (seq, is_running, used) in [(2, false, 2), (6, false, 4), (6, true, 6), (0, false, 4)] {
        let standby = standby.fork();
        consume(&standby, "archive", 1, 0);
        let _running = (seq > 0).then(|| archive(&standby, seq)).filter(|_| is_running);
        replica(&standby).promote(u64::MAX).unwrap();
        assert_eq!(consumers(&standby).list().unwrap()[0].committed.unwrap().seq().get(), used);
    }
}

#[test]
fn consumers_and_followers_of_the_same_names_survive_repeated_switchovers() {
    let (mut leader, mut standby) = pair(SimDisk::new);
    let mut names = ["db2", "db1"];
    for next in 5..9 {
        // The service's unit creates its consumer on the standby too.
        consumers(&standby).open_with(NAME, ConsumerOptions::new().start(TailFrom::END)).unwrap();
        follow(&standby, names[0], &leader).unwrap();
        replica(&standby).promote(u64::MAX).unwrap();
        builder().disk(&leader).demote().unwrap();
        (leader, standby, names) = (standby, leader, [names[1], names[0]]);
        assert_eq!(consume(&leader, NAME, 1, 1).committed().seq().get(), next);
        append(&leader, 1);
    }
}

#[test]
fn a_repeated_demotion_keeps_the_cursor_that_the_first_gave_up() {
    let (leader, _) = pair(SimDisk::new);
    builder().disk(&leader).demote().unwrap();
    consume(&leader, NAME, 9, 0);
    builder().disk(&leader).demote().unwrap().promote(u64::MAX).unwrap();
    assert_eq!(next_of(&leader, NAME).unwrap(), 5);
}

#[test]
fn a_standby_keeps_its_name_when_a_switchover_is_undone() {
    let (first, second) = pair(SimDisk::new);
    // The leader is killed before it stores the last acknowledgement.
    append(&first, 1);
    follow(&second, "db2", &first.fork()).unwrap();
    replica(&second).promote(u64::MAX).unwrap();
    builder().disk(&first).demote().unwrap().promote(u64::MAX).unwrap();
    builder().disk(&second).demote().unwrap().rewind(Seq::new(9)).unwrap();
    follow(&second, "db2", &first).unwrap();
}

#[test]
fn a_cursor_that_the_replica_never_got_is_damaged_after_a_change_of_roles() {
    let (leader, standby) = (SimDisk::new(1), SimDisk::new(2));
    append(&leader, 2);
    follow(&standby, "db2", &leader).unwrap();
    consume(&leader, NAME, 1, 1);

    let (full, roomy) = (standby.fork(), standby.fork());
    full.set_capacity(Some(0));
    assert!(matches!(follow(&full, "db2", &leader), Err(Error::NoSpace { .. })));
    full.set_capacity(None);
    let healed = full.fork();
    follow(&healed, "db2", &leader).unwrap();
    replica(&healed).promote(u64::MAX).unwrap();
    assert_eq!(next_of(&healed, NAME).unwrap(), 2);

    leader.remove(FILE).unwrap();
    follow(&roomy, "db2", &leader).unwrap();
    builder().disk(&leader).demote().unwrap();
    for disk in [full, roomy, leader] {
        replica(&disk).promote(u64::MAX).unwrap();
        assert!(is_damaged(&disk));
        assert_eq!(consumers(&disk).reset(NAME, Seq::new(2)).unwrap().get(), 2);
    }
}

#[test]
fn a_vanished_cursor_holds_its_records_but_a_follower_replaces_its_own() {
    let (leader, standby) = pair(SimDisk::new);
    let inherited = standby.fork();
    replica(&inherited).promote(u64::MAX).unwrap();
    for disk in [&leader, &inherited] {
        append(disk, 1);
        disk.remove(FILE).unwrap();
        assert!(is_damaged(disk));
    }
    let log = builder().disk(&inherited).open().unwrap();
    assert_eq!(log.truncate_before(Seq::new(9)).unwrap().segments, 0);
    log.consumers().remove(NAME).unwrap();
    assert_eq!(log.truncate_before(Seq::new(9)).unwrap().segments, 1);
    leader.remove("s00003-consumer-db2.cursor").unwrap();
    follow(&standby, "db2", &leader).unwrap();
}

#[test]
fn no_interruption_and_no_earlier_release_makes_a_cursor_look_vanished() {
    let disk = SimDisk::new(1);
    append(&disk, 2);
    let opens = |disk: &SimDisk| assert_eq!(next_of(disk, NAME).unwrap(), 1);
    at_each_power_cut(&disk, |disk| drop(next_of(disk, NAME)), opens);
    opens(&disk);
    at_each_power_cut(&disk, |disk| drop(consumers(disk).remove(NAME)), opens);
    at_each_power_cut(
        &disk,
        |disk| drop(builder().disk(disk).demote()),
        |disk| match next_of(disk, NAME) {
            Err(Error::Consumer(ConsumerError::OnLeader { .. })) => {}
            next => assert_eq!(next.unwrap(), 1),
        },
    );

    // An earlier release that removes or demotes a consumer leaves only the mark.
    let removed = disk.fork();
    for name in [FILE, "s00003-consumer-billing.lock"] {
        removed.remove(name).unwrap();
    }
    assert!(consumers(&removed).list().unwrap().is_empty());
    opens(&removed);

    // An earlier release has no mark, and can leave a lock file behind.
    disk.remove("s00003-consumer-billing.created").unwrap();
    let leftover = disk.fork();
    leftover.remove(FILE).unwrap();
    opens(&leftover);
    opens(&disk);
    disk.remove(FILE).unwrap();
    assert!(is_damaged(&disk));
}

#[test]
fn a_demotion_changes_nothing_while_an_application_has_a_consumer_open() {
    let opens: [fn(&SimDisk) -> Consumer; 3] = [
        |it| consume(it, NAME, 1, 1),
        |it| consume(it, "new", 1, 0),
        |it| {
            it.remove(FILE).unwrap();
            consumers(it).reset(NAME, TailFrom::First).unwrap();
            consume(it, NAME, 1, 0)
        },
    ];
    for open in opens {
        let (leader, _) = pair(SimDisk::new);
        let _archiver = consumers(&leader).feed("archive", ConsumerOptions::new(), None).unwrap();
        let running = open(&leader);
        let error = builder().disk(&leader).demote().unwrap_err();
        let Error::Consumer(ConsumerError::InUse { name, .. }) = error else { panic!("{error}") };
        assert_eq!(name, running.name());
        assert!(!consumers(&leader).is_replica().unwrap());
        assert!(consumers(&leader).list_of_leader().unwrap().is_empty());
        drop(running);
        builder().disk(&leader).demote().unwrap();
        let staying = consumers(&leader).list().unwrap();
        assert!(staying.iter().map(|info| &info.name).eq(["archive"]));
    }
}
