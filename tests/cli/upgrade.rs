//! Every command on the first release's logs, before and after their upgrade.

use std::path::Path;

use serde_json::{Value, json};
use support::releases::{copy_of, edit, segment};
use support::snapshot;

use crate::command::{assert_exit, run, run_with, stderr};

#[track_caller]
fn printed(args: &[&str], dir: &Path, code: i32) -> String {
    let output = run(args, dir);
    assert_exit(&output, code);
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[track_caller]
fn json(args: &[&str], dir: &Path, code: i32) -> Value {
    serde_json::from_str(&printed(&[args, &["--json"]].concat(), dir, code)).unwrap()
}

#[test]
fn the_reading_commands_work_before_and_after_the_upgrade_and_change_nothing() {
    let (parent, dir) = copy_of(1, "raw");
    for (version, records) in [(1, 18), (3, 19)] {
        let before = snapshot(&dir);
        let report = json(&["verify"], &dir, 0);
        assert_eq!(
            (&report["format_version"], &report["records"]),
            (&json!(version), &json!(records))
        );
        assert_eq!(json(&["stat"], &dir, 0)["records"], records);
        assert_eq!(json(&["checkpoint"], &dir, 0)["payload"], "snapshot-2");
        assert_eq!(json(&["inspect", "--stats"], &dir, 0)["record_bytes"]["count"], records);
        let batch = json(&["inspect", "--seq", "8"], &dir, 0);
        assert_eq!((&batch["counts"], &batch["batch"]["version"]), (&json!(true), &json!(1)));
        assert!(printed(&["inspect", "--seq", "8"], &dir, 0).contains("format 1 has no log tag"));
        assert!(printed(&["tail"], &dir, 0).contains("reopened 18"));
        let dump = |dir: &Path| printed(&["dump", "--format", "jsonl"], dir, 0);
        assert_eq!(dump(&dir).lines().count(), records);
        for command in ["backup", "salvage", "import"] {
            let copy = parent.path().join(format!("{command}-{version}"));
            let output = match command {
                "import" => run_with(
                    &[command, "--from", "jsonl", copy.to_str().unwrap()],
                    Path::new("-"),
                    printed(&["export"], &dir, 0).as_bytes(),
                ),
                "salvage" => run(&[command, "--to", copy.to_str().unwrap()], &dir),
                _ => run(&[command, copy.to_str().unwrap()], &dir),
            };
            assert_exit(&output, 0);
            assert_eq!(dump(&copy), dump(&dir), "{command}");
        }
        assert!(snapshot(&dir) == before);
        assert_exit(&run_with(&["append"], &dir, b"new\n"), 0);
    }
    edit(&segment(&dir, 7), |bytes| bytes[4096 + 75] ^= 4);
    let damage = json(&["inspect", "--damage"], &dir, 1);
    assert!(damage["places"][0]["likely"].as_str().unwrap().contains("bit 2 of byte 4171"));
    assert_eq!(damage["records_lost"], 1);
}

#[test]
fn the_writing_commands_upgrade_a_log() {
    let truncate = ["truncate", "--before", "7", "--beyond-checkpoint", "--execute"];
    for (args, records) in [
        (&["recover"][..], 18),
        (&["checkpoint", "--set", "9", "--payload", "nine"], 18),
        (&truncate, 12),
    ] {
        let (_parent, dir) = copy_of(1, "raw");
        assert!(printed(&["verify"], &dir, 0).contains("the first open for writing upgrades it"));
        assert_exit(&run(args, &dir), 0);
        let report = json(&["verify"], &dir, 0);
        assert_eq!((&report["format_version"], &report["records"]), (&json!(3), &json!(records)));
    }
}

#[test]
fn an_old_store_or_event_log_is_recognized_by_its_records() {
    let truncate = ["truncate", "--before", "11", "--beyond-checkpoint", "--execute"];
    for (name, kind, refused) in [
        (
            "kv",
            "a key-value log",
            &[&["append"][..], &truncate, &["checkpoint", "--set", "10"]][..],
        ),
        ("events", "an event log", &[&["append"]]),
    ] {
        let (parent, dir) = copy_of(1, name);
        let salvaged = parent.path().join("salvaged");
        assert_exit(&run(&["salvage", "--to", salvaged.to_str().unwrap()], &dir), 0);
        assert_eq!(json(&["verify"], &salvaged, 0)["kind"], name);
        // `recover` upgrades the log, but leaves its kind to the program that owns it.
        for _ in 0..2 {
            for args in refused {
                let output = run(args, &dir);
                assert_exit(&output, 2);
                assert!(stderr(&output).contains(kind), "{}", stderr(&output));
            }
            assert!(printed(&["export"], &dir, 0).contains(&format!("\"kind\":\"{name}\"")));
            assert!(printed(&["dump", "--format", name], &dir, 0).lines().count() >= 5);
            assert_exit(&run(&["recover"], &dir), 0);
        }
    }
}

#[test]
fn an_old_store_that_starts_with_damage_is_not_truncated() {
    let (_parent, dir) = copy_of(1, "kv");
    edit(&segment(&dir, 10), |bytes| bytes[70..74].copy_from_slice(b"????"));
    let output = run(&["truncate", "--before", "14", "--beyond-checkpoint", "--execute"], &dir);
    assert_exit(&output, 2);
    assert!(stderr(&output).contains("a key-value log"), "{}", stderr(&output));
}
