//! A restore over a log keeps the consumers of both.

use std::fs;

use ringwal::{Log, Seq};

use super::{
    append, backlog, builder, consume, consumers, damage, label, last_common, names, paths,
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
        let backlogs =
            ["damaged", "later", "moved", "removed", "reset"].map(|it| backlog(&dir, it));
        assert_eq!(
            backlogs,
            [&[3, 4][..], &[2, 3, 4], &[4], &[3, 4], &[1, 2, 3, 4]],
            "{missing:?}"
        );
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
    consume(&other.consumers(), "both", 1);
    other.close().unwrap();
    let log = builder(&dir).open().unwrap();
    append(&log, 1..=4);
    for (name, count) in [("both", 3), ("unused", 0), ("used", 2)] {
        consume(&log.consumers(), name, count);
    }
    log.close().unwrap();

    Log::restore(&backup, &dir).unwrap();
    assert_eq!(backlog(&dir, "both"), [12, 13, 14]);
    assert_eq!(backlog(&dir, "unused"), [11, 12, 13, 14]);
    assert_eq!(last_common(&dir, "used"), 0);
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
    assert_eq!(backlog(&salvaged, "billing"), [2, 3, 4, 5]);
    assert_eq!(last_common(&salvaged, "later"), 0);
}
