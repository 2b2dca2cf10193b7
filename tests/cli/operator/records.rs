//! Records in and out: by number and time, decoded, exported and imported, and truncated.

use std::fs;
use std::path::Path;
use std::process::Command;

use ringwal::kv::DataWal;
use ringwal::wal::{WalConfig, WalHandle};

use super::exports::without_origin;
use super::{event_log, exported, json, raw_log, stdout, store};
use crate::command::{assert_exit, new_dir, run, run_with, stderr};

#[test]
fn an_exported_log_comes_back_with_its_numbers_and_times() {
    let (parent, dir) = new_dir();
    raw_log(&dir, 30);
    let lines = stdout(&run(&["export", "--from", "7"], &dir));
    assert_eq!(lines.lines().count(), 1 + 24);
    for none in [&["--to", "0"][..], &["--from", "10", "--to", "5"]] {
        assert_eq!(stdout(&run(&[&["dump"], none].concat(), &dir)), "", "{none:?}");
    }
    let file = parent.path().join("log.jsonl");
    fs::write(&file, &lines).unwrap();
    let new = parent.path().join("new");
    let done = Command::new(env!("CARGO_BIN_EXE_ringwal"))
        .args(["import", "--from", "jsonl"])
        .args([&file, &new])
        .output()
        .unwrap();
    assert_exit(&done, 0);
    let as_whole = without_origin(&lines).replace("\"first_seq\":1,", "\"first_seq\":7,");
    assert_eq!(without_origin(&stdout(&run(&["export"], &new))), as_whole);
    raw_log(&new, 1);
    assert_eq!(json(&run(&["stat", "--json"], &new))["last_seq"], 31);
}

#[test]
fn an_imported_log_is_of_the_same_kind_and_has_the_same_checkpoint() {
    type Make = fn(&Path, u64);
    let kinds: [(Make, &str); 3] = [(raw_log, "raw"), (event_log, "events"), (store, "kv")];
    for (make, kind) in kinds {
        let (parent, dir) = new_dir();
        make(&dir, 9);
        if kind != "kv" {
            let set = ["checkpoint", "--set", "7", "--payload", "snapshot-7"];
            assert_exit(&run(&set, &dir), 0);
        }
        let checkpoint = stdout(&run(&["checkpoint", "--json"], &dir));
        let new = |name: &str, lines: &str| {
            let args = ["import", name, "--from", "jsonl", "--allow-partial"];
            let done = in_dir(parent.path(), &args, lines.as_bytes());
            assert_exit(&done, 0);
            (parent.path().join(name), stderr(&done))
        };
        let lines = stdout(&run(&["export"], &dir));
        let (copy, _) = new("copy", &lines);
        assert_eq!(without_origin(&stdout(&run(&["export"], &copy))), without_origin(&lines));
        assert_eq!(stdout(&run(&["checkpoint", "--json"], &copy)), checkpoint);
        // The matching facade opens the copy.
        match kind {
            "raw" => raw_log(&copy, 1),
            "events" => {
                let config = WalConfig { dir: copy.clone(), ..WalConfig::default() };
                let (wal, events, _) = WalHandle::open(config).unwrap();
                assert_eq!(events.iter().map(|it| it.entity_id).collect::<Vec<_>>(), [8, 9]);
                wal.shutdown().unwrap();
            }
            _ => assert_eq!(DataWal::open(&copy).unwrap().len().unwrap(), 9),
        }

        // An empty import keeps the next sequence number. A checkpoint is dropped if its record is
        // missing.
        let (empty, said) = new("empty", &stdout(&run(&["export", "--until", "1h"], &dir)));
        let told = "missing:  records 8 to 9, after the checkpoint";
        assert_eq!(said.contains(told), kind != "kv", "{said}");
        let found = json(&run(&["stat", "--json"], &empty));
        assert_eq!((&found["kind"], &found["records"]), (&kind.into(), &0.into()));
        assert_eq!(found["last_seq"], 9);
        let (part, said) = new("part", &stdout(&run(&["export", "--to", "5"], &dir)));
        assert_eq!(said.contains("left out: the checkpoint"), kind != "kv", "{said}");
        assert!(said.contains("missing:  records 6 to 9"), "{said}");
        assert_eq!(json(&run(&["checkpoint", "--json"], &part))["seq"], serde_json::Value::Null);
    }
}

#[test]
fn after_a_bad_line_nothing_was_imported() {
    let (parent, _) = new_dir();
    for (lines, told) in [
        ("{\"seq\":1,\"text\":\"a\"}\n{\"seq\":3,\"text\":\"b\"}\n", "line 2 of standard input"),
        ("{\"text\":\"a\"}\n{\"text\":\n", "line 2 of standard input"),
        ("{\"seq\":0,\"text\":\"a\"}\n", "line 1 of standard input: field seq is 0: expected 1 to"),
        ("{\"next_seq\":1,\"kind\":\"kv\"}\n{\"text\":\"put\"}\n", "fit a key-value log"),
        ("{\"next_seq\":1,\"kind\":\"streams\"}\n{\"text\":\"a\"}\n", "fit a log of streams"),
        ("{\"next_seq\":1,\"kind\":\"events\"}\n{\"data_b64\":\"YQ==\"}\n", "fit an event log"),
        ("{\"stream\":7,\"step\":\"record\",\"index\":0,\"text\":\"a\"}\n", "those of export"),
        ("{\"key_b64\": \"YQ==\", \"value_b64\": \"Yg==\"}\n", "call its import_jsonl"),
    ] {
        let input = lines.as_bytes();
        // The source comes first, and is standard input.
        let args = ["import", "new", "--from", "jsonl"];
        let done = in_dir(parent.path(), &args, input);
        assert!(!done.status.success());
        assert!(stderr(&done).contains(told), "{}", stderr(&done));
        assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 0);
    }
}

/// Runs `import - new` in a directory.
fn in_dir(dir: &Path, args: &[&str], input: &[u8]) -> std::process::Output {
    let new = dir.join(args[1]);
    run_with(&[&[args[0], new.to_str().unwrap()], &args[2..]].concat(), "-".as_ref(), input)
}

#[test]
fn records_are_chosen_by_number_and_by_time() {
    let (_parent, dir) = new_dir();
    raw_log(&dir, 9);
    let seqs = |args: &[&str]| -> Vec<u64> {
        let args = [&["dump", "--format", "digest"], args].concat();
        let lines = stdout(&run(&args, &dir));
        lines.lines().map(|line| line.split(' ').next().unwrap().parse().unwrap()).collect()
    };
    assert_eq!(seqs(&["--from", "3", "--to", "5"]), [3, 4, 5]);
    assert_eq!(seqs(&["--to", "5", "--limit", "2"]), [1, 2]);
    assert_eq!(seqs(&["--since", "1h", "--from", "8"]), [8, 9]);
    assert_eq!(seqs(&["--until", "1h"]), [0; 0]);
    // The time of the fifth record, exactly.
    let nanos: u64 = exported(&dir, 5)["time_nanos"].as_str().unwrap().parse().unwrap();
    let time = jiff::Timestamp::from_nanosecond(nanos.into()).unwrap();
    let time = time.display_with_offset(jiff::tz::offset(1)).to_string();
    assert_eq!(seqs(&["--since", &time]), [5, 6, 7, 8, 9]);
    assert_eq!(seqs(&["--until", &time]), [1, 2, 3, 4]);
}

#[test]
fn records_are_shown_as_pairs_or_as_the_users_own_command_decodes_them() {
    let (_parent, dir) = new_dir();
    store(&dir, 2);
    let pair = "{\"seq\":1,\"op\":\"put\",\"key\":\"key1\",\"value\":\"value1\"}\n";
    assert!(stdout(&run(&["dump"], &dir)).starts_with(pair));
    let args = ["dump", "--limit", "1", "--decode", "wc -c; echo \"n=$RINGWAL_SEQ\""];
    let decoded = stdout(&run(&args, &dir));
    assert!(decoded.starts_with("record 1, 20") && decoded.ends_with("13\nn=1\n"), "{decoded}");
    let failed = run(&["dump", "--decode", "exit 3"], &dir);
    assert_exit(&failed, 1);
    assert!(stderr(&failed).contains("record 1: the command ended with"), "{}", stderr(&failed));
}

#[test]
fn truncation_is_tried_first_and_frees_only_what_a_checkpoint_covers() {
    let (_parent, dir) = new_dir();
    (0..3).for_each(|_| raw_log(&dir, 10));
    let refused = run(&["truncate", "--before", "11"], &dir);
    assert_exit(&refused, 2);
    assert!(stderr(&refused).contains("no checkpoint says"), "{}", stderr(&refused));
    assert!(stderr(&refused).contains("--beyond-checkpoint"), "{}", stderr(&refused));
    let refused = run(&["truncate", "--before", "32", "--beyond-checkpoint"], &dir);
    assert_exit(&refused, 2);
    assert!(stderr(&refused).contains("the last record is 30: name at most 31"));
    assert_exit(&run(&["checkpoint", "--set", "15", "--payload", "snapshot-15"], &dir), 0);
    let last = json(&run(&["checkpoint", "--json"], &dir));
    assert_eq!((&last["seq"], &last["payload"]), (&15.into(), &"snapshot-15".into()));
    assert_eq!(last["payload_b64"], "c25hcHNob3QtMTU=");
    for seq in ["0", "14", "16", "31"] {
        assert_exit(&run(&["checkpoint", "--set", seq], &dir), 2);
    }

    let first = || json(&run(&["stat", "--json"], &dir))["first_seq"].clone();
    let tried = run(&["truncate", "--before", "16"], &dir);
    assert_exit(&tried, 0);
    let told = "would free 1 segment";
    assert!(stdout(&tried).contains(told) && stdout(&tried).contains("starts at record 11"));
    let tried = json(&run(&["truncate", "--before", "16", "--json"], &dir));
    assert_eq!((&tried["done"], &tried["first_seq"]), (&false.into(), &11.into()));
    assert_eq!(first(), 1);
    let done = json(&run(&["truncate", "--before", "16", "--json", "--execute"], &dir));
    assert_eq!((&done["done"], &done["segments"]), (&true.into(), &tried["segments"]));
    assert_eq!(first(), 11);
}

#[test]
fn records_are_chosen_by_time_once_also_where_a_batch_was_cut() {
    let (_parent, dir) = new_dir();
    let log = ringwal::Log::open(&dir).unwrap();
    let batch = |records: [&str; 3]| {
        let mut batch = ringwal::Batch::new();
        for record in records {
            batch.push(record).unwrap();
        }
        log.append(&batch).unwrap();
    };
    batch(["a", "b", "c"]);
    log.truncate_after(ringwal::Seq::FIRST).unwrap();
    batch(["d", "e", "f"]);
    log.close().unwrap();
    assert_eq!(stdout(&run(&["dump", "--since", "1h"], &dir)), "a\nd\ne\nf\n");
}
