//! `consumers --reset --since`.

use std::fs;
use std::path::Path;

use ringwal::{Log, Seq};

use super::{imported, nine_records, printed, run_line, time_of};
use crate::command::{assert_exit, memory_dir, segments, stderr};
use crate::operator::{event_log, json};

/// Resets `billing`, and returns its next record and the command's messages.
#[track_caller]
fn reset(since: &str, dir: &Path) -> (u64, String) {
    let output = run_line(&format!("consumers --reset billing --since {since} --json"), dir);
    assert_exit(&output, 0);
    (json(&output)["consumers"][0]["committed_seq"].as_u64().unwrap() + 1, stderr(&output))
}

fn cursor(dir: &Path) -> Vec<u8> {
    fs::read(dir.join("consumer-billing.cursor")).unwrap()
}

#[test]
fn a_consumer_moves_back_to_a_time_while_the_log_is_open() {
    let dir = memory_dir();
    let dir = dir.path();
    nine_records(dir);
    let log = Log::open(dir).unwrap();
    printed("consumers --set billing", dir);
    for seq in [9, 1, 4, 8] {
        printed("consumers --reset billing --from end", dir);
        assert_eq!(reset(&time_of(dir, seq), dir), (seq, String::new()));
    }
    assert_eq!(printed("tail --consumer billing --commit-on-read", dir), "<8>\n<9>\n");
    let _running = log.consumer("billing").unwrap();
    assert_exit(&run_line("consumers --reset billing --since 1h", dir), 1);
}

#[test]
fn a_time_outside_the_log_leads_to_its_nearer_end_with_a_notice() {
    let dir = memory_dir();
    let dir = dir.path();
    nine_records(dir);
    let second = time_of(dir, 2);
    printed("consumers --set billing", dir);
    assert_eq!(reset("1d", dir), (1, String::new()));

    printed("consumers --reset billing --from end", dir);
    let (next, said) = reset("2200-01-01", dir);
    assert!(next == 10 && said.contains("continues at the end of the log"), "{next}: {said}");

    for first in [4, 10] {
        printed("consumers --reset billing --from end", dir);
        Log::open(dir).unwrap().truncate_before(Seq::new(first)).unwrap();
        let (next, said) = reset(&second, dir);
        assert!(next == first && said.contains("may have been freed"), "{next}: {said}");
    }
}

#[test]
fn a_consumer_gets_every_record_of_that_time_if_times_are_out_of_order() {
    let dir = memory_dir();
    imported(dir.path(), &[2, 1, 7, 3, 5, 4], 1);
    printed("consumers --set billing --from end", dir.path());
    assert_eq!(reset("@5", dir.path()).0, 3);
    assert_eq!(printed("tail --consumer billing --commit-on-read", dir.path()), "7\n3\n5\n4\n");
}

#[test]
fn the_consumer_of_an_event_log_moves_to_a_time() {
    let dir = memory_dir();
    event_log(dir.path(), 5);
    printed("consumers --set billing --from end", dir.path());
    assert_eq!(reset(&time_of(&dir.path().join("wal"), 3), dir.path()).0, 3);
}

#[test]
fn a_refused_reset_leaves_the_consumer_where_it_is() {
    let dir = memory_dir();
    let dir = dir.path();
    nine_records(dir);
    printed("consumers --set billing --from 8", dir);
    let fifth = time_of(dir, 5);
    let before = cursor(dir);
    for options in [
        "--since 1h",
        "--set billing --since 1h",
        "--remove billing --since 1h",
        "--reset billing --since 1h --from first",
        "--reset billing --since soon",
        "--reset typo --since 1h",
    ] {
        assert_exit(&run_line(&format!("consumers {options}"), dir), 2);
    }
    assert!(cursor(dir) == before);

    fs::remove_file(&segments(dir)[1]).unwrap();
    assert_exit(&run_line(&format!("consumers --reset billing --since {fifth}"), dir), 1);
    assert!(printed("consumers", dir).contains("record 8,"));
}

#[test]
fn a_consumer_that_is_behind_the_time_keeps_its_place_unless_it_cannot_resume() {
    let dir = memory_dir();
    let dir = dir.path();
    nine_records(dir);
    printed("consumers --set billing --from 2 --lag-bytes-max 0", dir);
    let before = cursor(dir);
    let eighth = time_of(dir, 8);
    for (since, from) in [(eighth.as_str(), 8), ("2200-01-01", 10)] {
        let (next, said) = reset(since, dir);
        assert!(next == 2 && said.contains(&format!("--reset billing --from {from})")), "{said}");
        assert!(!said.contains("end of the log"), "{said}");
        assert!(cursor(dir) == before);
    }
    Log::open(dir).unwrap().truncate_before(Seq::new(4)).unwrap();
    assert_eq!(reset(&eighth, dir), (8, String::new()));
    fs::write(dir.join("consumer-billing.cursor"), "").unwrap();
    assert_eq!(reset(&time_of(dir, 9), dir), (9, String::new()));
}
