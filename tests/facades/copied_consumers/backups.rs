//! What a backup or a rebuilt log makes of each kind of cursor, and what that cursor then holds.

use std::assert_matches;
use std::fs;
use std::time::Duration;

use ringwal::replication::{Replica, ShardId};
use ringwal::{ConsumerError, ConsumerOptions, Error, Log, Retention, Seq, TailFrom};

use super::{
    append, backlog, builder, consume, consumers, free_all, last_common, names, paths, replicate,
};

#[test]
fn a_consumer_keeps_its_position_and_limits_and_holds_its_records() {
    let (_root, [dir, copy]) = paths(["log", "copy"]);
    let shard = ShardId::new(3);
    let log = builder(&dir).shard(shard).open().unwrap();
    append(&log, 1..=5);
    let idle_max = Some(Duration::from_secs(90));
    let limits = ConsumerOptions::new().lag_bytes_max(Some(1 << 30)).idle_max(idle_max);
    let mut open = log.consumers().open_with("billing", limits).unwrap();
    let second = open.nth(1).unwrap().unwrap().position();
    open.commit(second).unwrap();
    log.backup_to(&copy).unwrap();

    assert!(!builder(&copy).shard(shard).verify().unwrap().state_torn);
    let copied = builder(&copy).shard(shard).open().unwrap();
    let info = copied.consumers().list().unwrap().remove(0);
    assert_eq!(info.committed, Some(second));
    assert_eq!((info.lag_bytes_max, info.idle_max), (Some(1 << 30), idle_max));
    assert_eq!(free_all(&copied), 3);
    assert_eq!(copied.consumer("billing").unwrap().next_seq(), Seq::new(3));
}

#[test]
fn only_records_after_the_copy_count_against_a_limit() {
    let none = ConsumerOptions::new();
    for limit in [none.lag_bytes_max(Some(1000)), none.idle_max(Some(Duration::ZERO))] {
        let (_root, [dir, copy]) = paths(["log", "copy"]);
        let log = builder(&dir).open().unwrap();
        drop(log.consumers().open_with("billing", limit).unwrap());
        append(&log, 1..=3);
        log.backup_to(&copy).unwrap();
        assert_eq!(free_all(&log), 4);

        let copied = builder(&copy).open().unwrap();
        assert_eq!(free_all(&copied), 1);
        append(&copied, 4..=5);
        assert_eq!(free_all(&copied), 6);
    }
}

#[test]
fn an_archiver_holds_every_record_until_it_connects_and_a_follower_is_left_out() {
    let (_root, [dir, replica, copy]) = paths(["log", "replica", "copy"]);
    let log = builder(&dir).open().unwrap();
    append(&log, 1..=3);
    replicate(&log, &replica);
    let end = log.consumers().position(Seq::new(3)).unwrap();
    let limit = ConsumerOptions::new().lag_bytes_max(Some(1000)).idle_max(Some(Duration::ZERO));
    drop(log.consumers().feed("archive", limit, end).unwrap());
    log.backup_to(&copy).unwrap();
    assert_eq!(names(&dir), ["archive", "standby"]);
    assert_eq!(names(&copy), ["archive"]);

    let copied = builder(&copy).open().unwrap();
    append(&copied, 4..=6);
    assert_eq!(free_all(&copied), 1);
    drop(copied.consumers().feed("archive", ConsumerOptions::new(), end).unwrap());
    assert_eq!(free_all(&copied), 4, "what was held for it does not count against its limits");
    append(&copied, 7..=8);
    assert_eq!(free_all(&copied), 9);
}

#[test]
fn a_consumer_that_cannot_resume_keeps_its_error() {
    let (_root, [dir, copy]) = paths(["log", "copy"]);
    let log = builder(&dir).open().unwrap();
    let limit = ConsumerOptions::new().lag_bytes_max(Some(0));
    drop(log.consumers().open_with("lost", limit).unwrap());
    append(&log, 1..=1);
    assert_eq!(free_all(&log), 2);
    append(&log, 2..=5);
    consume(&log.consumers(), "cut", 4);
    log.truncate_after(Seq::new(3)).unwrap();
    consume(&log.consumers(), "damaged", 1);
    fs::write(dir.join("consumer-damaged.cursor"), "garbage").unwrap();
    log.backup_to(&copy).unwrap();

    assert_eq!(last_common(&copy, "cut"), 3);
    let error = |name| consumers(&copy).open(name).unwrap_err();
    assert!(matches!(error("lost"), Error::Consumer(ConsumerError::Lost { .. })));
    assert!(matches!(error("damaged"), Error::Consumer(ConsumerError::Damaged { .. })));
    consumers(&copy).reset("damaged", TailFrom::First).unwrap();
    assert_eq!(backlog(&copy, "damaged"), [2, 3]);
}

#[test]
fn the_copy_of_a_spool_keeps_undelivered_records_before_its_writer_has_opened_it() {
    let (_root, [dir, copy]) = paths(["log", "copy"]);
    let spool = Retention::new().bytes(1 << 30).beyond_checkpoint(true).refuse_when_full(true);
    let log = builder(&dir).retention(spool).open().unwrap();
    let limit = ConsumerOptions::new().lag_bytes_max(Some(0));
    drop(log.consumers().open_with("sink", limit).unwrap());
    log.backup_to(&copy).unwrap();

    let tool = builder(&copy).open().unwrap();
    append(&tool, 1..=3);
    assert_eq!(free_all(&tool), 1);
}

#[test]
fn the_backup_of_a_standby_has_its_own_consumers_and_those_of_its_leader() {
    let (_root, [dir, replica, copy]) = paths(["log", "replica", "copy"]);
    let log = builder(&dir).open().unwrap();
    append(&log, 1..=4);
    consume(&log.consumers(), "billing", 2);
    replicate(&log, &replica);
    consume(&consumers(&replica), "reports", 3);
    builder(&replica).backup_to(&copy).unwrap();

    assert_eq!(names(&copy), ["billing", "reports"]);
    assert_eq!(free_all(&builder(&copy).open().unwrap()), 3);
    assert_eq!((backlog(&copy, "billing"), backlog(&copy, "reports")), (vec![3, 4], vec![4]));
}

#[test]
fn a_consumer_that_is_ahead_of_the_backup_continues_at_its_end() {
    let (_root, [dir, replica, copy]) = paths(["log", "replica", "copy"]);
    let log = builder(&dir).open().unwrap();
    append(&log, 1..=2);
    replicate(&log, &replica);
    append(&log, 3..=4);
    consume(&log.consumers(), "billing", 4);
    let table = log.consumers().table().unwrap();
    builder(&replica).replica().unwrap().take_consumers(&table).unwrap();
    builder(&replica).backup_to(&copy).unwrap();

    append(&builder(&copy).open().unwrap(), 13..=15);
    assert_eq!(backlog(&copy, "billing"), [13, 14, 15]);
}

#[test]
fn a_consumer_past_the_end_of_a_rebuilt_log_has_diverged() {
    let (_root, [dir, copy]) = paths(["log", "copy"]);
    let log = builder(&dir).open().unwrap();
    append(&log, 1..=5);
    let source = log.consumers();
    consume(&source, "behind", 1);
    consume(&source, "ahead", 5);
    let mut rebuild = builder(&copy).rebuild(Seq::FIRST).unwrap();
    for record in log.tail(TailFrom::First).unwrap().take(3).map(Result::unwrap) {
        rebuild.push(record.time_nanos(), [record.data()]).unwrap();
    }
    rebuild.restores(source.identity().unwrap(), source.history().unwrap());
    rebuild.keep_consumers(source.table().unwrap());
    rebuild.finish().unwrap();

    assert_eq!(last_common(&copy, "ahead"), 3);
    append(&builder(&copy).open().unwrap(), 14..=16);
    assert_eq!(last_common(&copy, "ahead"), 3);
    assert_eq!(backlog(&copy, "behind"), [2, 3, 14, 15, 16]);
}

/// Brings a replica up to date as the archive of an earlier release does, without any cursors.
fn apply_feed(log: &Log, replica: &mut Replica) {
    let after = Some(replica.sync().unwrap());
    let mut feed = log.consumers().feed("archive", ConsumerOptions::new(), after).unwrap();
    support::repeat_while(|| {
        let update = feed.next(Duration::ZERO).unwrap();
        update.batches.iter().for_each(|batches| replica.append(batches).unwrap());
        update.point.iter().for_each(|point| replica.retain(point).unwrap());
        update.batches.is_some() || update.point.is_some()
    });
}

#[test]
fn in_a_seeded_replica_a_copied_cursor_holds_nothing_until_the_promotion() {
    let (_root, [dir, seed]) = paths(["log", "seed"]);
    let log = builder(&dir).open().unwrap();
    append(&log, 1..=4);
    for (name, count) in [("billing", 1), ("damaged", 1), ("prompt", 3), ("retired", 0)] {
        consume(&log.consumers(), name, count);
    }
    fs::write(dir.join("consumer-damaged.cursor"), "garbage").unwrap();
    drop(log.consumers().feed("archive", ConsumerOptions::new(), None).unwrap());
    log.backup_to(&seed).unwrap();
    let mut replica = builder(&seed).demote().unwrap();
    for name in ["archive", "billing", "damaged", "retired"] {
        log.consumers().remove(name).unwrap();
    }
    assert_eq!(free_all(&log), 4);
    apply_feed(&log, &mut replica);
    assert_eq!(consumers(&seed).state().unwrap().first_seq, 4);

    replica.consumers().remove("retired").unwrap();
    replica.consumers().remove("damaged").unwrap();
    replica.promote(u64::MAX).unwrap();
    assert_eq!(names(&seed), ["archive", "billing", "prompt"]);
    let error = consumers(&seed).open("billing").unwrap_err();
    assert_matches!(error, Error::Consumer(ConsumerError::Lost { .. }));
    assert_eq!(backlog(&seed, "prompt"), [4]);
    consumers(&seed).remove("prompt").unwrap();
    assert_eq!(free_all(&builder(&seed).open().unwrap()), 4, "the archiver holds its records");
}
