//! A sink's bookmark decides where its consumer continues, whatever has happened to the log.

use std::assert_matches;
use std::fs;
use std::path::Path;
use std::time::Duration;

use ringwal::{
    Batch, Bookmark, Consumer, ConsumerError, ConsumerOptions, Error, Log, Result, Seq, TailFrom,
};

use super::{
    append, assert_unmatched, backlog, builder, consume, consumers, damage, free_all, label, names,
    paths, replicate,
};

const NAME: &str = "billing";

/// The bookmark before the log's first record, and that of each record, after an encoding.
fn bookmarks(log: &Log) -> Vec<Bookmark> {
    let mut reader = log.consumer("reader").unwrap();
    let mut all = vec![reader.bookmark(reader.committed())];
    while let Some(record) = reader.next_timeout(Duration::ZERO).unwrap() {
        all.push(reader.bookmark(record.position()));
    }
    drop(reader);
    log.consumers().remove("reader").unwrap();
    all.iter().map(|it| Bookmark::from_bytes(&it.to_bytes()).unwrap()).collect()
}

/// A closed log of six records, whose consumer has committed three.
fn billed(dir: &Path) -> Vec<Bookmark> {
    let log = builder(dir).open().unwrap();
    append(&log, 1..=6);
    consume(&log.consumers(), NAME, 3);
    bookmarks(&log)
}

fn after(dir: &Path, bookmark: impl Into<Bookmark>) -> Result<Consumer> {
    builder(dir).consumer_after(NAME, bookmark)
}

/// The records that follow `bookmark`. They are read through the cursor, which must have moved.
#[track_caller]
fn backlog_after(dir: &Path, bookmark: impl Into<Bookmark>) -> Vec<u64> {
    let next_seq = after(dir, bookmark).unwrap().next_seq();
    assert_eq!(consumers(dir).open(NAME).unwrap().next_seq(), next_seq);
    backlog(dir, NAME)
}

/// Follows the advice of `Diverged`, and returns the bookmark of `last_common`.
#[track_caller]
fn undone(dir: &Path, bookmark: &Bookmark, expected: u64) -> Bookmark {
    let error = after(dir, bookmark).unwrap_err();
    let Error::Diverged { last_common, consumer: None, .. } = error else { panic!("{error}") };
    assert_eq!(last_common.get(), expected);
    let earlier = consumers(dir).bookmark_past(bookmark, &error).unwrap();
    assert_eq!(earlier.position().seq(), last_common);
    earlier
}

/// Follows the advice of `Lost`.
#[track_caller]
fn skipped(dir: &Path, bookmark: &Bookmark, [first, last]: [u64; 2]) -> Bookmark {
    let error = after(dir, bookmark).unwrap_err();
    let (first_seq, last_seq) = (Seq::new(first), Seq::new(last));
    let lost = ConsumerError::Lost { name: NAME.into(), first_seq, last_seq };
    assert_matches!(&error, Error::Consumer(it) if *it == lost);
    consumers(dir).bookmark_past(bookmark, &error).unwrap()
}

#[test]
fn the_next_record_follows_wherever_the_cursor_is_and_whatever_its_state() {
    let (_root, [dir]) = paths(["log"]);
    let marks = billed(&dir);
    for at in [5, 1, 6, 0, 3, 3] {
        let rest = Vec::from_iter(at as u64 + 1..=6);
        assert_eq!(backlog_after(&dir, &marks[at]), rest);
        consumers(&dir).reset(NAME, TailFrom::END).unwrap();
        assert_eq!(backlog_after(&dir, marks[at].position()), rest);
    }
    fs::write(dir.join("consumer-billing.cursor"), "garbage").unwrap();
    assert_eq!(backlog_after(&dir, &marks[4]), [5, 6]);
    fs::remove_file(dir.join("consumer-billing.cursor")).unwrap();
    assert_eq!(backlog_after(&dir, &marks[2]), [3, 4, 5, 6]);
    consumers(&dir).remove(NAME).unwrap();
    assert_eq!(backlog_after(&dir, &marks[1]), [2, 3, 4, 5, 6]);
    assert_eq!(free_all(&builder(&dir).open().unwrap()), 2, "it holds its records again");
}

#[test]
fn limits_are_set_by_the_options_and_otherwise_kept() {
    let (_root, [dir]) = paths(["log"]);
    let marks = billed(&dir);
    let options = ConsumerOptions::new().lag_bytes_max(Some(1 << 20)).start(TailFrom::END);
    assert_eq!(consumers(&dir).open_after(NAME, &marks[3], options).unwrap().next_seq().get(), 4);
    drop(after(&dir, &marks[1]).unwrap());
    assert_eq!(consumers(&dir).list().unwrap()[0].lag_bytes_max, Some(1 << 20));
}

#[test]
fn a_sink_is_lost_only_once_its_next_record_is_freed() {
    let (_root, [dir]) = paths(["log"]);
    let marks = billed(&dir);
    assert_eq!(free_all(&builder(&dir).open().unwrap()), 4);
    assert_eq!(backlog_after(&dir, &marks[3]), [4, 5, 6]);
    assert_eq!(backlog_after(&dir, marks[3].position()), [4, 5, 6]);
    for bookmark in [marks[1].clone(), marks[1].position().into()] {
        consumers(&dir).remove(NAME).unwrap();
        let later = skipped(&dir, &bookmark, [2, 3]);
        assert!(names(&dir).is_empty(), "an error creates no consumer");
        assert_eq!(backlog_after(&dir, later), [4, 5, 6]);
    }
}

#[test]
fn a_sink_undoes_exactly_what_a_cut_a_restore_a_failover_or_a_salvage_has_lost() {
    for event in ["cut", "restore", "failover", "salvage", "second salvage"] {
        let (_root, [dir, copy]) = paths(["log", "copy"]);
        if event == "second salvage" {
            append(&builder(&copy).open().unwrap(), 0..=0);
            fs::remove_file(copy.join("state")).unwrap();
            builder(&copy).salvage().unwrap().write_to(&dir).unwrap();
            builder(&dir).open().unwrap().truncate_after(Seq::NONE).unwrap();
            fs::remove_dir_all(&copy).unwrap();
        }
        let log = builder(&dir).open().unwrap();
        append(&log, 1..=3);
        match event {
            "restore" => drop(log.backup_to(&copy).unwrap()),
            "failover" => replicate(&log, &copy),
            _ => {}
        }
        append(&log, 4..=6);
        let marks = bookmarks(&log);
        log.close().unwrap();
        match event {
            "cut" => {
                support::copy_tree(&dir, &copy);
                builder(&copy).open().unwrap().truncate_after(Seq::new(3)).unwrap();
            }
            "failover" => drop(builder(&copy).replica().unwrap().promote(u64::MAX).unwrap()),
            "restore" => {}
            _ => {
                damage(&dir, label(4));
                builder(&dir).salvage().unwrap().up_to_first_loss().write_to(&copy).unwrap();
            }
        }
        undone(&copy, &marks[4], 3);
        append(&builder(&copy).open().unwrap(), 14..=15);
        // The cursor is on the new branch, and says nothing about the sink.
        consume(&consumers(&copy), NAME, 5);
        for mark in &marks[4..] {
            assert_eq!(backlog_after(&copy, undone(&copy, mark, 3)), [14, 15], "{event}");
        }
        assert_eq!(backlog_after(&copy, &marks[2]), [3, 14, 15], "{event}");
    }
}

#[test]
fn no_undo_is_advised_from_an_unknown_record() {
    let (_root, [dir, backup, other]) = paths(["log", "backup", "other"]);
    append(&builder(&dir).open().unwrap(), 1..=2);
    builder(&dir).backup_to(&backup).unwrap();
    for _ in 0..25 {
        builder(&dir).open().unwrap().append("later").unwrap();
    }
    let last = bookmarks(&builder(&dir).open().unwrap()).pop().unwrap();
    assert!(last.to_bytes().len() <= Bookmark::BYTES_MAX);
    assert_unmatched(after(&backup, &last));
    assert_unmatched(after(&backup, last.position()));
    assert_unmatched(after(&backup, &billed(&other)[1]));
    assert_eq!(
        backlog_after(&backup, consumers(&backup).bookmark_before(Seq::new(2)).unwrap()),
        [2]
    );
}

#[test]
fn no_undo_is_advised_of_records_that_cannot_be_delivered_again() {
    let (_root, [dir]) = paths(["log"]);
    let marks = billed(&dir);
    let log = builder(&dir).open().unwrap();
    log.truncate_after(Seq::new(2)).unwrap();
    append(&log, 13..=17);
    log.consumers().reset(NAME, Seq::new(5)).unwrap();
    assert_eq!(free_all(&log), 5);
    let error = log.tail_after(marks[6].position()).unwrap_err();
    assert_matches!(error, Error::Truncated { .. });
    log.close().unwrap();
    assert_eq!(backlog_after(&dir, skipped(&dir, &marks[6], [3, 4])), [15, 16, 17]);
}

#[test]
fn an_error_that_no_longer_holds_gives_no_bookmark() {
    let (_root, [dir]) = paths(["log"]);
    let marks = billed(&dir);
    let log = builder(&dir).open().unwrap();
    log.truncate_after(Seq::new(4)).unwrap();
    let error = log.consumer_after(NAME, &marks[6]).unwrap_err();
    log.truncate_after(Seq::new(2)).unwrap();
    append(&log, 13..=14);
    assert!(log.consumers().bookmark_past(&marks[6], &error).is_err());
    let other = log.consumers().bookmark_past(&marks[6], &Error::Closed);
    assert!(matches!(other, Err(Error::Closed)));
    undone(&dir, &marks[6], 2);
}

#[test]
fn after_salvages_a_sink_gets_exactly_its_surviving_records_or_an_error() {
    let (root, [sound]) = paths(["sound"]);
    let marks = billed(&sound);
    let rounds: [&[&[u64]]; 5] = [&[&[2]], &[&[6]], &[&[2, 3, 5]], &[&[5], &[3]], &[&[4], &[]]];
    for (case, salvages) in rounds.into_iter().enumerate() {
        let mut dir = root.path().join(case.to_string());
        support::copy_tree(&sound, &dir);
        for (round, lost) in salvages.iter().enumerate() {
            lost.iter().for_each(|number| damage(&dir, label(*number)));
            let copy = root.path().join(format!("{case}-{round}"));
            builder(&dir).salvage().unwrap().write_to(&copy).unwrap();
            dir = copy;
        }
        let lost = salvages.concat();
        for (at, bookmark) in (0..).zip(&marks) {
            let survivors = Vec::from_iter((at + 1..=6).filter(|it| !lost.contains(it)));
            for bookmark in [bookmark.clone(), bookmark.position().into()] {
                if at == 0 {
                    let later = skipped(&dir, &bookmark, [1, lost.len() as u64]);
                    assert_eq!(backlog_after(&dir, later), survivors, "{salvages:?}");
                } else if lost.contains(&at) {
                    assert_unmatched(after(&dir, bookmark));
                } else {
                    assert_eq!(backlog_after(&dir, bookmark), survivors, "{salvages:?}, {at}");
                }
            }
        }
    }
}

#[test]
fn a_renumbered_record_is_not_mistaken_for_an_identical_one() {
    let (_root, [dir, copy]) = paths(["log", "copy"]);
    let log = builder(&dir).open().unwrap();
    let mut batch = Batch::new();
    for number in [1, 1, 3] {
        batch.push(label(number)).unwrap();
    }
    log.append(&batch).unwrap();
    append(&log, 4..=5);
    let marks = bookmarks(&log);
    log.close().unwrap();
    damage(&dir, label(4));
    builder(&dir).salvage().unwrap().write_to(&copy).unwrap();
    // The first record now has the position of the second.
    assert_unmatched(after(&copy, &marks[1]));
    assert_unmatched(after(&copy, &marks[2]));
    assert_eq!(backlog_after(&copy, &marks[3]), [5]);
    let renumbered = bookmarks(&builder(&copy).open().unwrap());
    assert_eq!(backlog_after(&copy, &renumbered[1]), [1, 3, 5]);
}

#[test]
fn a_sink_of_a_salvaged_log_does_not_skip_what_a_backup_brings_back() {
    let (_root, [dir, backup, salvaged]) = paths(["log", "backup", "salvaged"]);
    let marks = billed(&dir);
    builder(&dir).backup_to(&backup).unwrap();
    damage(&dir, label(3));
    builder(&dir).salvage().unwrap().write_to(&salvaged).unwrap();
    let last = bookmarks(&builder(&salvaged).open().unwrap()).pop().unwrap();
    assert_eq!(last.position(), marks[6].position());
    assert_unmatched(after(&backup, last));
}

#[test]
fn a_sink_does_not_move_the_cursor_of_a_follower() {
    let (_root, [dir, replica]) = paths(["log", "replica"]);
    let marks = billed(&dir);
    let log = builder(&dir).open().unwrap();
    replicate(&log, &replica);
    let error = log.consumer_after("standby", &marks[2]).unwrap_err();
    assert_matches!(error, Error::Consumer(ConsumerError::Taken { .. }));
}

#[test]
fn a_sink_of_the_leader_does_not_run_on_a_replica() {
    let (_root, [dir, replica]) = paths(["log", "replica"]);
    let marks = billed(&dir);
    replicate(&builder(&dir).open().unwrap(), &replica);
    let error = after(&replica, &marks[2]).unwrap_err();
    assert_matches!(error, Error::Consumer(ConsumerError::OnLeader { .. }));
    assert!(names(&replica).is_empty());
    let here = ConsumerOptions::new().start(TailFrom::First);
    assert_eq!(consumers(&replica).open_after(NAME, &marks[2], here).unwrap().next_seq().get(), 3);
}
