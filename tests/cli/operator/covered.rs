//! Damage to records that the last checkpoint covers.

use std::path::Path;

use ringwal::{Batch, Log, Seq};
use serde_json::json;

use super::{flip_bit_in, json, stdout};
use crate::command::{assert_exit, new_dir, run, stderr};

/// Creates a log of the records 1 to 20 with a checkpoint at 14, and damages some of them.
fn damaged_log(dir: &Path, (per_batch, per_segment): (u64, u64), damaged: &[u64]) {
    let log = Log::open(dir).unwrap();
    let mut batch = Batch::new();
    for seq in 1..=20 {
        batch.push(format!("record {seq:02}")).unwrap();
        if seq % per_batch == 0 {
            log.append(&std::mem::take(&mut batch)).unwrap();
        }
        if seq % per_segment == 0 {
            log.rotate().unwrap();
        }
    }
    log.checkpoint(Seq::new(14), "snapshot").unwrap();
    log.save_vote("term 7").unwrap();
    log.close().unwrap();
    damaged.iter().for_each(|seq| flip_bit_in(dir, format!("record {seq:02}").as_bytes(), 0));
}

/// Checks that the log opens with exactly these records, its checkpoint and its vote.
#[track_caller]
fn assert_log(dir: &Path, first: u64, last: u64) {
    let log = Log::open(dir).unwrap();
    let expected: Vec<_> = (first..=last).map(|n| format!("record {n:02}").into_bytes()).collect();
    assert_eq!(support::contents(&log), expected);
    let checkpoint = log.last_checkpoint().unwrap();
    assert_eq!((checkpoint.seq.get(), &checkpoint.payload[..]), (14, &b"snapshot"[..]));
    assert_eq!(log.vote(), b"term 7");
    assert_eq!(log.append("next").unwrap().get(), last + 1);
}

#[test]
fn a_salvage_loses_nothing_to_damage_that_the_checkpoint_covers() {
    for shape in [(1, 99), (20, 99), (2, 10)] {
        let (parent, dir) = new_dir();
        damaged_log(&dir, shape, &[5]);
        let new = parent.path().join("new");
        let args = ["salvage", "--json", "--max-loss", "0", "--to", new.to_str().unwrap()];
        let done = run(&[&args[..], &["--up-to-damage"]].concat(), &dir);
        assert_exit(&done, 0);
        let report = json(&done);
        assert_eq!((&report["records_lost"], &report["lost"]), (&0.into(), &json!([])));
        assert_eq!(report["covered"][0]["last_seq"], 5);
        assert_log(&new, 6, 20);
        let all = run(&["salvage", "--dry-run", "--json"], &dir);
        assert_exit(&all, 0);
        assert_eq!(json(&all)["records_saved"], 19);
    }
}

/// Creates a log whose records 6 to 10 are missing, with consumers and their next records.
fn consumed_log(dir: &Path, consumers: &[(&str, &str)]) {
    damaged_log(dir, (1, 5), &[]);
    for (name, next) in consumers {
        assert_exit(&run(&["consumers", "--set", name, "--from", next], dir), 0);
    }
    std::fs::remove_file(dir.join("wal-00000000000000000006.seg")).unwrap();
}

#[test]
fn covered_records_are_lost_exactly_where_a_truncation_would_keep_them_for_a_consumer() {
    for (next, lost, lost_up_to_damage) in [("1", 5, 10), ("8", 3, 3), ("10", 1, 1), ("12", 0, 0)] {
        let (parent, dir) = new_dir();
        consumed_log(&dir, &[("billing", next), ("audit", "21")]);
        let is_lost = lost > 0;
        assert_exit(&run(&["truncate", "--before", "11"], &dir), i32::from(is_lost));
        for (options, lost) in [(&[][..], lost), (&["--up-to-damage"], lost_up_to_damage)] {
            let done = run(&[&["salvage", "--dry-run", "--json"], options].concat(), &dir);
            assert_exit(&done, i32::from(is_lost));
            let report = json(&done);
            assert_eq!(report["records_lost"], lost, "{report}");
            assert_eq!(report["lost"][0]["first_seq"].as_u64(), is_lost.then(|| 11 - lost));
            assert_eq!(stderr(&done).contains("needs them: billing\n"), is_lost);
        }
        assert_eq!(json(&run(&["inspect", "--damage", "--json"], &dir))["records_lost"], lost);

        let new = parent.path().join("new");
        let strict = ["salvage", "--max-loss", "0", "--to", new.to_str().unwrap()];
        let done = run(&strict, &dir);
        assert_eq!(stdout(&done).contains("needs them: billing\n"), is_lost, "{}", stdout(&done));
        assert_eq!(new.exists(), !is_lost);
        if is_lost {
            assert_exit(&run(&["consumers", "--remove", "billing"], &dir), 0);
            assert_exit(&run(&strict, &dir), 0);
        }
    }
}

#[test]
fn on_a_replica_the_consumers_of_its_leader_need_covered_records_too() {
    let (parent, dir) = new_dir();
    let replica = parent.path().join("replica");
    damaged_log(&dir, (1, 5), &[]);
    assert_exit(&run(&["consumers", "--set", "billing", "--from", "3"], &dir), 0);
    let mut follow = crate::command::ringwal(&["follow", "--name", "db2", "--once"], &replica);
    follow.args(["--", env!("CARGO_BIN_EXE_ringwal"), "ship"]).arg(&dir);
    assert_exit(&follow.output().unwrap(), 0);
    flip_bit_in(&replica, b"record 07", 0);

    let done = run(&["salvage", "--dry-run"], &replica);
    assert_exit(&done, 1);
    assert!(stdout(&done).contains("needs them: billing\n"), "{}", stdout(&done));
}

#[test]
fn a_damaged_consumer_needs_covered_records_and_one_over_its_limit_does_not() {
    let (_parent, dir) = new_dir();
    consumed_log(&dir, &[("billing", "1"), ("audit", "21"), ("idle", "1")]);
    assert_exit(&run(&["consumers", "--set", "idle", "--lag-bytes-max", "1"], &dir), 0);
    std::fs::write(dir.join("consumer-audit.cursor"), "garbage").unwrap();
    let report = stdout(&run(&["salvage", "--dry-run"], &dir));
    assert!(report.contains("needs them: audit, billing\n"), "{report}");
}

#[test]
fn a_salvage_up_to_the_damage_keeps_the_checkpoint_at_its_record() {
    // In the last case the batch of 17 to 20 is atomic.
    for (per_batch, damaged, first, last) in
        [(1, [5, 18], 6, 17), (1, [14, 15], 15, 14), (4, [5, 18], 6, 16)]
    {
        let (parent, dir) = new_dir();
        damaged_log(&dir, (per_batch, 99), &damaged);
        let new = parent.path().join("new");
        let args = ["salvage", "--up-to-damage", "--json", "--to", new.to_str().unwrap()];
        let done = run(&args, &dir);
        assert_exit(&done, 1);
        assert_eq!(json(&done)["records_lost"], 20 - last);
        assert_log(&new, first, last);
    }
}

#[test]
fn a_truncation_removes_damage_that_the_checkpoint_covers() {
    for (shape, first) in [((1, 10), 11), ((1, 99), 15), ((4, 99), 15), ((20, 20), 15)] {
        let (_parent, dir) = new_dir();
        damaged_log(&dir, shape, &[5]);
        let before = support::snapshot(&dir);
        let tried = run(&["truncate", "--before", "15", "--json"], &dir);
        assert_exit(&tried, 0);
        assert_eq!(support::snapshot(&dir), before);
        let done = run(&["truncate", "--before", "15", "--json", "--execute"], &dir);
        assert_exit(&done, 0);
        assert_eq!(json(&done)["first_seq"], first);
        assert_eq!(json(&tried)["bytes"], json(&done)["bytes"]);
        assert_log(&dir, first, 20);
    }
}

#[test]
fn a_truncation_says_that_covered_damage_remains_and_refuses_any_other() {
    let (_parent, dir) = new_dir();
    damaged_log(&dir, (1, 10), &[12]);
    let done = run(&["truncate", "--before", "11", "--execute"], &dir);
    assert_exit(&done, 0);
    assert!(stdout(&done).contains("freed 1 segment"), "{}", stdout(&done));
    assert!(stderr(&done).contains("--before 15 --execute"), "{}", stderr(&done));

    flip_bit_in(&dir, b"record 15", 0);
    // Without `history` and the lock file, which come first.
    let before = support::snapshot(&dir).split_off(2);
    assert_exit(&run(&["truncate", "--before", "15", "--execute"], &dir), 1);
    assert_eq!(support::snapshot(&dir).split_off(2), before);
    let all = ["truncate", "--before", "21", "--execute", "--beyond-checkpoint"];
    assert_exit(&run(&all, &dir), 0);
    assert_log(&dir, 21, 20);
}

#[test]
fn tools_that_stop_at_covered_damage_name_the_truncation_that_removes_it() {
    let (parent, dir) = new_dir();
    damaged_log(&dir, (1, 99), &[5]);
    let new = parent.path().join("new");
    let backup = ["backup", new.to_str().unwrap()];
    for args in
        [&backup[..], &["export"], &["recover"], &["verify"], &["checkpoint", "--set", "15"]]
    {
        let done = run(args, &dir);
        assert_exit(&done, 1);
        assert!(stderr(&done).contains("--before 15 --execute"), "{args:?}: {}", stderr(&done));
    }
}
