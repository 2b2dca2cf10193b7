//! The operator's commands, on each kind of log, on damaged and running logs, and on other
//! directories.

#[cfg(target_os = "linux")]
mod access_lists;
mod by_stream;
#[cfg(target_os = "linux")]
mod cached;
#[cfg(feature = "sim")]
mod clocks;
mod compacted;
mod covered;
mod delivered;
#[cfg(unix)]
mod entries;
mod examples;
pub(crate) mod exports;
#[cfg(unix)]
mod imported;
mod large_batches;
#[cfg(unix)]
mod lineage;
pub(crate) mod machines;
mod missing;
#[cfg(all(target_os = "linux", target_pointer_width = "64"))]
mod paced;
#[cfg(unix)]
mod permissions;
#[cfg(unix)]
pub(crate) mod procedures;
mod records;
#[cfg(unix)]
mod repairing;
mod salvaging;
#[cfg(unix)]
mod spools;
mod statistics;
mod unordered;
#[cfg(target_os = "linux")]
mod unreadable;

use std::fs;
use std::path::Path;
use std::process::Output;

use crate::command::{Writer, assert_exit, damage_the_middle, new_dir, run, segments, stderr};
use ringwal::kv::DataWal;
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{BackendKind, Durability};
use serde_json::Value;
use support::snapshot;

pub(crate) fn stdout(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).unwrap()
}

#[track_caller]
pub(crate) fn json(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{}", stderr(output)))
}

/// A record as `export` prints it.
pub(crate) fn exported(dir: &Path, seq: u64) -> Value {
    let lines = stdout(&run(&["export", "--from", &seq.to_string(), "--limit", "1"], dir));
    serde_json::from_str(lines.lines().nth(1).unwrap()).unwrap()
}

/// Creates a log with one batch per record.
pub(crate) fn raw_log(dir: &Path, records: u64) {
    let count = records.to_string();
    let first = format!("--first-segment-bytes={}", support::first_segment_bytes());
    let args = ["append", "--generate", &count, "--window", "1", "--backend", "std", &first];
    assert_exit(&run(&args, dir), 0);
}

pub(crate) fn event_log(dir: &Path, events: u64) {
    let config = WalConfig { dir: dir.to_path_buf(), ..WalConfig::default() };
    let (wal, _, _) = WalHandle::builder(config).backend(BackendKind::Std).open().unwrap();
    for entity_id in 1..=events {
        let event = SignalEvent { entity_id, signal_type: 1, weight: 1.0, timestamp_nanos: 1 };
        assert_eq!(wal.append(event).unwrap(), entity_id);
    }
    wal.shutdown().unwrap();
}

/// A store with the keys `key1`, `key2` and so on.
pub(crate) fn store(dir: &Path, keys: u64) {
    let store = DataWal::builder(dir).backend(BackendKind::Std).durability(Durability::Synced);
    let store = store.open().unwrap();
    (1..=keys).for_each(|n| store.put(format!("key{n}"), format!("value{n}")).unwrap());
    store.close().unwrap();
}

/// Flips a bit `distance` bytes from the first occurrence of `needle` in the log's segments.
pub(crate) fn flip_bit_in(dir: &Path, needle: &[u8], distance: isize) {
    for segment in segments(dir) {
        let mut bytes = fs::read(&segment).unwrap();
        if let Some(at) = bytes.windows(needle.len()).position(|bytes| bytes == needle) {
            bytes[at.strict_add_signed(distance)] ^= 1;
            return fs::write(segment, bytes).unwrap();
        }
    }
    panic!("no segment contains {needle:?}");
}

/// Commands that only read.
const READING: [&[&str]; 12] = [
    &["stat"],
    &["stat", "--json"],
    &["inspect", "--seq", "1"],
    &["inspect", "--damage"],
    &["inspect", "--stats"],
    &["salvage", "--dry-run"],
    &["export"],
    &["tail"],
    &["dump", "--since", "1h"],
    &["dump", "--limit", "1", "--decode", "cat"],
    &["checkpoint"],
    &["truncate", "--before", "1"],
];

#[test]
fn what_only_reads_changes_no_log_of_any_kind() {
    type Make = fn(&Path, u64);
    let kinds: [(Make, &str); 3] = [(raw_log, ""), (event_log, "wal"), (store, "")];
    for (make, inner) in kinds {
        for is_damaged in [false, true] {
            let (_parent, dir) = new_dir();
            make(&dir, 8);
            let log = dir.join(inner);
            if is_damaged {
                damage_the_middle(&log);
            }
            let before = snapshot(&log);
            for args in READING {
                let done = run(args, &dir);
                let is_of_store = args[0] == "truncate" && stderr(&done).contains("key-value log");
                let reads_all =
                    !["stat", "checkpoint"].contains(&args[0]) && !args.contains(&"--seq");
                let code = if is_of_store { 2 } else { i32::from(is_damaged && reads_all) };
                assert_exit(&done, code);
                assert_eq!(snapshot(&log), before, "{args:?}");
            }
        }
    }
}

#[test]
fn what_is_no_log_is_a_wrong_request_for_every_tool() {
    let (parent, _) = new_dir();
    let [empty, foreign] = ["empty", "foreign"].map(|name| parent.path().join(name));
    let (missing, file) = (parent.path().join("missing"), foreign.join("notes.txt"));
    [&empty, &foreign].into_iter().for_each(|dir| fs::create_dir(dir).unwrap());
    fs::write(&file, "no log").unwrap();
    let new = parent.path().join("new");
    let salvage: [&str; 3] = ["salvage", "--to", new.to_str().unwrap()];
    let set: &[&str] = &["checkpoint", "--set", "1"];
    let execute: &[&str] = &["truncate", "--before", "1", "--execute"];
    for args in READING.into_iter().chain([&salvage[..], set, execute]) {
        for dir in [&empty, &missing, &foreign, &file] {
            let done = run(args, dir);
            assert_exit(&done, 2);
            assert!(stderr(&done).contains("is not a log"), "{args:?}: {}", stderr(&done));
            assert!(done.stdout.is_empty(), "{args:?}");
        }
    }
    assert!(!new.exists() && !missing.exists());
    assert_eq!(fs::read_dir(&empty).unwrap().count(), 0);
    assert_eq!(fs::read(&file).unwrap(), b"no log");
}

#[test]
fn beside_a_live_writer_tools_read_and_do_not_write() {
    let (parent, dir) = new_dir();
    let mut writer = Writer::start(&["append", "--acks", "--backend", "std"], &dir);
    writer.send(b"one\ntwo\nthree\n");
    writer.read_acks(3);
    let found = json(&run(&["stat", "--json"], &dir));
    assert_eq!((&found["records"], &found["closed"]), (&3.into(), &false.into()));
    if cfg!(target_os = "linux") {
        assert_eq!(found["writer_pid"], writer.child.id());
    }
    for args in READING {
        assert_exit(&run(args, &dir), 0);
    }
    let saved = parent.path().join("saved");
    assert_exit(&run(&["salvage", "--to", saved.to_str().unwrap()], &dir), 0);
    assert_eq!(stdout(&run(&["dump"], &saved)), "one\ntwo\nthree\n");
    for args in [&["checkpoint", "--set", "1"][..], &["truncate", "--before", "1", "--execute"]] {
        let refused = run(args, &dir);
        assert_exit(&refused, 1);
        let named = format!("in use by process {}", writer.child.id());
        assert!(stderr(&refused).contains(&named), "{}", stderr(&refused));
    }
    writer.send(b"four\n");
    writer.read_acks(1);
    assert!(writer.end().success());
}
