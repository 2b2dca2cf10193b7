//! A salvage moves each consumer with its records.

use std::assert_matches;
use std::fs;
use std::path::Path;

use ringwal::{ConsumerError, ConsumerOptions, Error, Seq};

use super::{
    append, assert_unmatched, backlog, builder, consume, consumers, damage, label, last_common,
    paths,
};

const LAST: u64 = 6;

/// Writes a log with a consumer `at-N` at each position N.
fn consumed_log(dir: &Path) {
    let log = builder(dir).open().unwrap();
    append(&log, 1..=LAST);
    (0..=LAST).for_each(|at| consume(&log.consumers(), &format!("at-{at}"), at as usize));
    log.close().unwrap();
}

#[test]
fn wherever_the_damage_is_a_consumer_gets_exactly_its_surviving_records() {
    let (root, [sound]) = paths(["sound"]);
    consumed_log(&sound);
    let losses: [&[u64]; 6] = [&[], &[1], &[3], &[6], &[2, 3, 5], &[1, 2, 3, 4, 5, 6]];
    for (case, lost) in losses.into_iter().enumerate() {
        for missing in [None, Some("history"), Some("state")] {
            let dir = root.path().join(format!("{case}-{}", missing.unwrap_or("none")));
            let copy = dir.with_extension("copy");
            support::copy_tree(&sound, &dir);
            lost.iter().for_each(|number| damage(&dir, label(*number)));
            missing.iter().for_each(|name| fs::remove_file(dir.join(name)).unwrap());
            builder(&dir).salvage().unwrap().write_to(&copy).unwrap();
            append(&builder(&copy).open().unwrap(), 7..=7);
            for at in 0..=LAST {
                let name = format!("at-{at}");
                let survivors = Vec::from_iter((at + 1..=7).filter(|it| !lost.contains(it)));
                // Without `state`, a lost record at either end looks like one that was freed or
                // never written. The error then leads to the same records.
                let next = match consumers(&copy).open(&name).map(drop) {
                    Err(error) if missing != Some("state") => panic!("{error}"),
                    Err(Error::Diverged { last_common, .. }) => Some(last_common.next()),
                    Err(Error::Consumer(ConsumerError::Lost { last_seq, .. })) => {
                        Some(last_seq.next())
                    }
                    opened => opened.map(|()| None).unwrap(),
                };
                if let Some(next) = next {
                    consumers(&copy).reset(&name, next).unwrap();
                }
                assert_eq!(backlog(&copy, &name), survivors, "{name}, {lost:?}, {missing:?}");
            }
        }
    }
}

#[test]
fn a_consumer_past_the_end_of_a_salvage_up_to_the_damage_has_diverged() {
    let (_root, [dir, copy, backup]) = paths(["log", "copy", "backup"]);
    consumed_log(&dir);
    damage(&dir, label(4));
    builder(&dir).salvage().unwrap().up_to_first_loss().write_to(&copy).unwrap();
    builder(&copy).backup_to(&backup).unwrap();
    for log in [&copy, &backup] {
        append(&builder(log).open().unwrap(), 14..=17);
        assert_eq!(backlog(log, "at-2"), [3, 14, 15, 16, 17]);
        assert_eq!(backlog(log, "at-3"), [14, 15, 16, 17]);
        for name in ["at-4", "at-5", "at-6"] {
            assert_eq!(last_common(log, name), 3, "{name}");
        }
    }
}

#[test]
fn a_consumer_that_was_lost_or_had_diverged_keeps_its_error() {
    let (_root, [dir, copy]) = paths(["log", "copy"]);
    let log = builder(&dir).open().unwrap();
    let limit = ConsumerOptions::new().lag_bytes_max(Some(0));
    drop(log.consumers().open_with("lost", limit).unwrap());
    append(&log, 1..=5);
    log.truncate_before(Seq::new(2)).unwrap();
    consume(&log.consumers(), "cut", 4);
    log.truncate_after(Seq::new(3)).unwrap();
    append(&log, 14..=17);
    log.close().unwrap();
    damage(&dir, label(16));
    let found = builder(&dir).salvage().unwrap();
    found.write_to(&copy).unwrap();

    let error = consumers(&copy).open("lost").unwrap_err();
    assert_matches!(error, Error::Consumer(ConsumerError::Lost { .. }));
    assert_eq!(found.new_seq(Seq::new(3)), Seq::new(4));
    // An undo after record 4 would leave what the consumer did for the record 4 that was cut.
    assert_unmatched(consumers(&copy).open("cut"));
}

#[test]
fn a_cut_in_a_salvage_takes_from_a_consumer_only_the_records_that_it_removes() {
    let (_root, [dir, copy]) = paths(["log", "copy"]);
    consumed_log(&dir);
    builder(&dir).salvage().unwrap().write_to(&copy).unwrap();
    builder(&copy).open().unwrap().truncate_after(Seq::new(4)).unwrap();
    assert_eq!(last_common(&copy, "at-6"), 4);
}

#[test]
fn a_consumer_that_has_diverged_skips_nothing_in_the_salvage_of_a_log_without_state() {
    let (_root, [dir, first, second]) = paths(["log", "first", "second"]);
    consumed_log(&dir);
    builder(&dir).open().unwrap().truncate_after(Seq::new(2)).unwrap();
    append(&builder(&dir).open().unwrap(), 13..=14);
    for (from, to, lost) in
        [(&dir, &first, &["state"][..]), (&first, &second, &["state", "history"])]
    {
        lost.iter().for_each(|name| fs::remove_file(from.join(name)).unwrap());
        builder(from).salvage().unwrap().write_to(to).unwrap();
        assert_eq!(last_common(to, "at-6"), 2);
        append(&builder(to).open().unwrap(), 15..=15);
    }
}

#[test]
fn a_salvage_does_not_accept_the_cursor_of_another_log() {
    let (_root, [dir, other, copy]) = paths(["log", "other", "copy"]);
    consumed_log(&dir);
    let log = builder(&other).open().unwrap();
    append(&log, 11..=13);
    super::free_all(&log);
    // The cursor begins after a freed record, so it knows only a number.
    consume(&log.consumers(), "stray", 0);
    log.close().unwrap();
    fs::copy(other.join("consumer-stray.cursor"), dir.join("consumer-stray.cursor")).unwrap();
    builder(&dir).salvage().unwrap().write_to(&copy).unwrap();
    super::assert_unmatched(consumers(&copy).open("stray"));
}

#[test]
fn a_salvage_up_to_the_damage_moves_no_consumer_past_intact_records() {
    // The checkpoint covers the damage, or no record precedes it. The new log begins at `first`.
    for (damaged, checkpoint, first) in [(4, 5, 5), (1, 0, 7)] {
        let (_root, [dir, copy]) = paths(["log", "copy"]);
        consumed_log(&dir);
        if checkpoint > 0 {
            builder(&dir).open().unwrap().checkpoint(Seq::new(checkpoint), "").unwrap();
        }
        damage(&dir, label(damaged));
        builder(&dir).salvage().unwrap().up_to_first_loss().write_to(&copy).unwrap();
        for at in 0..=LAST {
            let name = format!("at-{at}");
            if at + 1 >= first {
                assert_eq!(backlog(&copy, &name), Vec::from_iter(at + 1..=LAST));
                continue;
            }
            let Err(Error::Consumer(error)) = consumers(&copy).open(&name) else { panic!("{at}") };
            let (first_seq, last_seq) = (Seq::new(at + 1), Seq::new(first - 1));
            assert_eq!(error, ConsumerError::Lost { name, first_seq, last_seq });
        }
    }
}
