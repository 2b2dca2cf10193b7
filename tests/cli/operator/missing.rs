//! A log whose files were deleted by accident, or whose segments are damaged in several places.

use std::fs;

use serde_json::json;

use super::{json, raw_log, stdout};
use crate::command::{assert_exit, new_dir, ringwal, run, segments, stderr};

#[test]
fn records_of_a_deleted_segment_are_missing_with_their_numbers_for_every_tool() {
    for (index, first, last) in [(0, 1, 4), (1, 5, 8), (2, 9, 12)] {
        let (_parent, dir) = new_dir();
        (0..3).for_each(|_| raw_log(&dir, 4));
        fs::remove_file(&segments(&dir)[index]).unwrap();
        let within = (first + 1).to_string();
        for args in [&["tail"][..], &["export"], &["dump"]] {
            let done = run(&[args, &["--from", &within]].concat(), &dir);
            assert_exit(&done, 1);
            let told = stderr(&done);
            assert!(told.contains(&format!("records {first} to {last} ")), "{args:?}: {told}");
            assert!(told.contains("missing") && !told.contains("truncated"), "{args:?}: {told}");
        }
        let range = json!({ "first_seq": first, "last_seq": last });
        let stat = json(&run(&["stat", "--json"], &dir));
        assert_eq!(stat["missing"], json!([range]));
        let verified = json(&run(&["verify", "--json"], &dir));
        assert_eq!(stat["first_seq"], verified["first_seq"]);
        let damage = &verified["corruption"];
        assert_eq!((&damage["first_seq"], &damage["last_seq"]), (&first.into(), &last.into()));
        let read =
            verified["last_seq"].as_u64().unwrap() + 1 - verified["first_seq"].as_u64().unwrap();
        assert_eq!(verified["records"], read, "the range is that of the records: {verified}");
        let refused = run(&["inspect", "--seq", &within], &dir);
        assert_exit(&refused, 2);
        let told = format!("no batch has record {within}: it is lost ({first} to {last})");
        assert!(stderr(&refused).contains(&told), "{}", stderr(&refused));
    }
}

#[test]
fn a_log_without_any_segment_has_lost_all_of_its_records() {
    let (_parent, dir) = new_dir();
    raw_log(&dir, 4);
    segments(&dir).iter().for_each(|segment| fs::remove_file(segment).unwrap());
    for args in [&["tail"][..], &["export"], &["truncate", "--before", "2", "--beyond-checkpoint"]]
    {
        let done = run(args, &dir);
        assert_exit(&done, 1);
        assert!(stderr(&done).contains("records 1 to 4 "), "{args:?}: {}", stderr(&done));
    }
    assert!(stdout(&run(&["stat"], &dir)).contains("missing:    1 to 4,"));
    assert!(stdout(&run(&["verify"], &dir)).contains("records:  none that can be read"));
}

#[test]
fn a_trial_of_a_truncation_refuses_a_damaged_log_as_the_truncation_does() {
    let (_parent, dir) = new_dir();
    (0..3).for_each(|_| raw_log(&dir, 4));
    fs::remove_file(&segments(&dir)[1]).unwrap();
    let args = ["truncate", "--before", "5", "--beyond-checkpoint"];
    let tried = run(&args, &dir);
    assert_exit(&tried, 1);
    let done = run(&[&args[..], &["--execute"]].concat(), &dir);
    assert_exit(&done, 1);
    assert_eq!(stderr(&tried), stderr(&done));
    assert!(stdout(&run(&["stat"], &dir)).contains("to free:    nothing, as long as"));
}

#[test]
fn each_damaged_place_is_shown_where_it_is_also_at_the_start_of_a_segment() {
    let (_parent, dir) = new_dir();
    (0..3).for_each(|_| raw_log(&dir, 4));
    let unit = support::batch_offset(&dir, 2) as u64;
    let damage = |index: usize, batch: usize| {
        let segment = &segments(&dir)[index];
        let mut bytes = fs::read(segment).unwrap();
        bytes[batch * unit as usize + 73] ^= 1;
        fs::write(segment, bytes).unwrap();
    };
    damage(0, 1);
    damage(1, 0);
    let places = |dir| {
        let found = json(&run(&["inspect", "--damage", "--json"], dir));
        let place = |place: &serde_json::Value| {
            let path = place["path"].as_str().unwrap();
            let index = segments(dir).iter().position(|it| it.to_str() == Some(path)).unwrap();
            let number = |name: &str| place[name].as_u64().unwrap();
            assert!(place["likely"].as_str().unwrap().contains("one flipped bit"), "{place}");
            (index, number("offset"), number("expected_seq"))
        };
        found["places"].as_array().unwrap().iter().map(place).collect::<Vec<_>>()
    };
    assert_eq!(places(&dir), [(0, unit, 2), (1, 0, 5)]);
    // The last record of a segment and the first one of the next are lost as one range.
    damage(1, 3);
    damage(2, 0);
    assert_eq!(places(&dir), [(0, unit, 2), (1, 0, 5), (1, 3 * unit, 8), (2, 0, 9)]);
}

#[test]
fn without_its_state_file_a_log_is_damaged_for_those_who_need_it() {
    let (_parent, dir) = new_dir();
    raw_log(&dir, 4);
    fs::remove_file(dir.join("state")).unwrap();
    for args in [&["tail"][..], &["checkpoint"], &["export"], &["verify"]] {
        let done = run(args, &dir);
        assert_exit(&done, 1);
        let told = stderr(&done) + &stdout(&done);
        assert!(told.contains("the state file is missing or unreadable"), "{args:?}: {told}");
    }
    assert!(stdout(&run(&["stat"], &dir)).contains("checkpoint: unknown"));
    let shown = stdout(&run(&["inspect", "--damage"], &dir));
    assert!(shown.contains("lost:  no known records"), "{shown}");
}

#[test]
fn a_gap_after_the_checkpoint_is_reported_and_is_no_failure() {
    let (_parent, dir) = new_dir();
    (0..3).for_each(|_| raw_log(&dir, 4));
    assert_exit(&run(&["checkpoint", "--set", "2"], &dir), 0);
    let gap = || json(&run(&["verify", "--json"], &dir))["checkpoint_gap"].clone();
    assert!(gap().is_null());
    assert_exit(&run(&["truncate", "--before", "9", "--beyond-checkpoint", "--execute"], &dir), 0);
    assert_eq!(gap(), json!({ "first_seq": 3, "last_seq": 8 }));
    for command in ["verify", "recover"] {
        let done = run(&[command], &dir);
        assert_exit(&done, 0);
        let said = stdout(&done) + &stderr(&done);
        assert!(said.contains("gap:      records 3 to 8"), "{said}");
    }
}

#[test]
fn a_replica_and_an_import_of_a_truncated_log_have_no_gap() {
    let (_parent, dir) = new_dir();
    (0..3).for_each(|_| raw_log(&dir, 4));
    assert_exit(&run(&["checkpoint", "--set", "8"], &dir), 0);
    assert_exit(&run(&["truncate", "--before", "9", "--execute"], &dir), 0);

    let replica = dir.with_extension("replica");
    let mut follow = ringwal(&["follow", "--name", "standby", "--once"], &replica);
    follow.args(["--", env!("CARGO_BIN_EXE_ringwal"), "ship"]).arg(&dir);
    assert_exit(&follow.output().unwrap(), 0);
    assert_exit(&run(&["promote"], &replica), 0);

    let export = dir.with_extension("jsonl");
    let imported = dir.with_extension("imported");
    fs::write(&export, run(&["export"], &dir).stdout).unwrap();
    let mut import = ringwal(&["import", "--from", "jsonl"], &export);
    assert_exit(&import.arg(&imported).output().unwrap(), 0);

    for copy in [replica, imported] {
        let log = ringwal::Log::builder(copy).open_restoring(|_| Ok(())).unwrap();
        assert_eq!(log.first_seq().get(), 9);
    }
}

#[test]
fn a_command_that_creates_a_log_says_so_and_recover_does_not_call_it_clean() {
    let (parent, dir) = new_dir();
    raw_log(&dir, 1);
    let (typo, unmounted) = (parent.path().join("typo"), parent.path().join("mount"));
    fs::create_dir(&unmounted).unwrap();
    for (args, dir) in [
        (&["recover"][..], &typo),
        (&["recover"], &unmounted),
        (&["recover", "--shard", "1"], &dir),
    ] {
        assert_exit(&run(&[args, &["--must-exist"]].concat(), dir), 2);
        for is_new in [true, false] {
            let done = run(args, dir);
            assert_exit(&done, 0);
            let said = stderr(&done);
            assert_eq!((said.contains("new log"), said.contains("clean")), (is_new, !is_new));
        }
    }
    let (appended, replica) = (parent.path().join("appended"), parent.path().join("replica"));
    for is_new in [true, false] {
        let said = stderr(&run(&["append"], &appended));
        assert_eq!(said.contains("a new log"), is_new, "{said}");
        let mut follow = ringwal(&["follow", "--name", "standby", "--once"], &replica);
        follow.args(["--", env!("CARGO_BIN_EXE_ringwal"), "ship", "--shard", "0"]).arg(&dir);
        let said = stderr(&follow.output().unwrap());
        assert_eq!(said.contains("a new replica"), is_new, "{said}");
    }
}
