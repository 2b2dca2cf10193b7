//! A restore over a log keeps the consumers of both.

use std::assert_matches;
use std::fs;

use ringwal::{ConsumerError, ConsumerOptions, Error, Log, Seq};

use super::{
    append, assert_unmatched, backlog, builder, consume, consumers, damage, label, last_common,
    names, paths, unread,
};

#[test]
fn of_two_related_logs_the_newer_position_wins() {
    for missing in [None, Some("state"), Some("history")] {
        let (_root, [dir, backup]) = paths(["log", "backup"]);
        let log = builder(&dir).open().unwrap();
        append(&log, 1..=4);
        let old = log.consumers();
        for name in ["ahead", "damaged", "moved", "removed", "reset"] {
            consume(&old, name, 2);
        }
        log.backup_to(&backup).unwrap();
        append(&log, 5..=6);
        consume(&old, "ahead", 4);
        consume(&old, "moved", 1);
        consume(&old, "later", 1);
        old.reset("reset", Seq::FIRST).unwrap();
        old.remove("removed").unwrap();
        log.close().unwrap();
        fs::write(dir.join("consumer-damaged.cursor"), "garbage").unwrap();
        missing.iter().for_each(|name| fs::remove_file(dir.join(name)).unwrap());

        Log::restore(&backup, &dir).unwrap();
        assert_eq!(last_common(&dir, "ahead"), 4, "{missing:?}");
        let damaged = unread(&dir, "damaged");
        assert_matches!(damaged, Err(Error::Consumer(ConsumerError::Damaged { .. })));
        let backlogs = ["later", "moved", "removed", "reset"].map(|it| backlog(&dir, it));
        assert_eq!(backlogs, [&[2, 3, 4][..], &[4], &[3, 4], &[1, 2, 3, 4]], "{missing:?}");
        assert_eq!(backlog(&backup, "moved"), [3, 4], "the backup is unchanged");
    }
}

#[test]
fn a_newer_backup_wins_over_an_older_log() {
    let (_root, [dir, stale, backup]) = paths(["log", "stale", "backup"]);
    let log = builder(&dir).open().unwrap();
    append(&log, 1..=4);
    consume(&log.consumers(), "billing", 1);
    log.backup_to(&stale).unwrap();
    consume(&log.consumers(), "billing", 2);
    log.backup_to(&backup).unwrap();
    Log::restore(&backup, &stale).unwrap();
    assert_eq!(backlog(&stale, "billing"), [4]);
}

#[test]
fn the_position_in_an_unrelated_log_skips_nothing() {
    let (_root, [dir, backup]) = paths(["log", "backup"]);
    let other = builder(&backup).open().unwrap();
    append(&other, 11..=14);
    for name in ["both", "new", "recreated"] {
        consume(&other.consumers(), name, 1);
    }
    let log = builder(&dir).open().unwrap();
    append(&log, 1..=4);
    for (name, count) in [("both", 3), ("earlier", 1), ("new", 0), ("unused", 0), ("used", 2)] {
        consume(&log.consumers(), name, count);
    }
    drop(log.consumers().open_with("recreated", ConsumerOptions::new().start(Seq::new(3))));
    consume(&other.consumers(), "earlier", 2);
    other.close().unwrap();
    log.close().unwrap();

    Log::restore(&backup, &dir).unwrap();
    assert_unmatched(consumers(&dir).open("both"));
    assert_eq!(backlog(&dir, "earlier"), [13, 14]);
    assert_eq!(backlog(&dir, "new"), [12, 13, 14]);
    assert_eq!(backlog(&dir, "recreated"), [12, 13, 14]);
    assert_eq!(backlog(&dir, "unused"), [11, 12, 13, 14]);
    assert_unmatched(consumers(&dir).open("used"));
    consumers(&dir).reset("used", Seq::FIRST).unwrap();
    assert_eq!(backlog(&dir, "used"), [11, 12, 13, 14]);
}

#[test]
fn a_consumer_of_a_salvaged_log_does_not_skip_what_a_backup_brings_back() {
    let (_root, [dir, backup, salvaged]) = paths(["log", "backup", "salvaged"]);
    let log = builder(&dir).open().unwrap();
    append(&log, 1..=5);
    consume(&log.consumers(), "billing", 1);
    log.backup_to(&backup).unwrap();
    log.close().unwrap();
    damage(&dir, label(3));
    builder(&dir).salvage().unwrap().write_to(&salvaged).unwrap();
    // Both end at record 5, which the backup has too, without having had record 3.
    consume(&consumers(&salvaged), "billing", 3);
    consume(&consumers(&salvaged), "later", 4);

    Log::restore(&backup, &salvaged).unwrap();
    assert_eq!(names(&salvaged), ["billing", "later"]);
    assert_unmatched(consumers(&salvaged).open("billing"));
    assert_unmatched(consumers(&salvaged).open("later"));
}

#[test]
fn a_reset_in_a_salvaged_log_survives_the_restore_of_a_backup() {
    for is_unbroken in [false, true] {
        let (_root, [dir, backup, salvaged]) = paths(["log", "backup", "salvaged"]);
        let log = builder(&dir).open().unwrap();
        append(&log, 1..=5);
        consume(&log.consumers(), "billing", 5);
        log.backup_to(&backup).unwrap();
        log.close().unwrap();
        damage(&dir, label(4));
        let found = builder(&dir).salvage().unwrap();
        let found = if is_unbroken { found.up_to_first_loss() } else { found };
        found.write_to(&salvaged).unwrap();
        consumers(&salvaged).reset("billing", Seq::new(4)).unwrap();

        Log::restore(&backup, &salvaged).unwrap();
        if is_unbroken {
            assert_eq!(backlog(&salvaged, "billing"), [4, 5]);
        } else {
            assert_unmatched(consumers(&salvaged).open("billing"));
        }
    }
}

#[test]
fn a_salvage_that_replaces_its_log_keeps_the_renumbered_cursors() {
    for lost in [&[1][..], &[1, 2], &[4]] {
        let (_root, [dir, salvaged]) = paths(["log", "salvaged"]);
        let log = builder(&dir).open().unwrap();
        append(&log, 1..=5);
        (0..=5).for_each(|at| consume(&log.consumers(), &format!("at-{at}"), at));
        log.close().unwrap();
        lost.iter().for_each(|number| damage(&dir, label(*number)));
        builder(&dir).salvage().unwrap().write_to(&salvaged).unwrap();
        Log::restore(&salvaged, &dir).unwrap();
        for at in 0..=5 {
            let survivors = Vec::from_iter((at + 1..=5).filter(|it| !lost.contains(it)));
            assert_eq!(backlog(&dir, &format!("at-{at}")), survivors, "{lost:?}, {at}");
        }
    }
}

#[test]
fn the_replaced_history_finds_the_common_record_after_more_restarts_than_a_cursor_knows() {
    for missing in [None, Some("state")] {
        let (_root, [dir, backup]) = paths(["log", "backup"]);
        append(&builder(&dir).open().unwrap(), 1..=3);
        builder(&dir).backup_to(&backup).unwrap();
        for _ in 0..26 {
            builder(&dir).open().unwrap().append("later").unwrap();
        }
        consume(&consumers(&dir), "billing", 29);
        missing.iter().for_each(|name| fs::remove_file(dir.join(name)).unwrap());
        Log::restore(&backup, &dir).unwrap();
        append(&builder(&dir).open().unwrap(), 14..=15);
        assert_eq!(last_common(&dir, "billing"), 3);
    }
}
