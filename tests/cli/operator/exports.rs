//! The export format: completeness, versions, and what a copy leaves out.

use std::fs;
use std::path::Path;
use std::process::Output;

use ringwal::replication::ShardId;
use ringwal::streams::Streams;
use ringwal::{Log, Seq};

use super::{event_log, raw_log, stdout, store};
use crate::command::{assert_exit, damage_the_middle, new_dir, run, run_with, stderr};

const VERSION_1: &str = include_str!("golden/export_v1.jsonl");
const VERSION_2: &str = include_str!("golden/export_v2.jsonl");
const VERSION_2_1: &str = include_str!("golden/export_v2_1.jsonl");
const VERSION_2_2: &str = include_str!("golden/export_v2_2.jsonl");

pub(super) fn import(new: &Path, options: &[&str], input: impl AsRef<[u8]>) -> Output {
    let args = [&["import", new.to_str().unwrap(), "--from", "jsonl"], options].concat();
    run_with(&args, "-".as_ref(), input.as_ref())
}

#[track_caller]
fn assert_refused(options: &[&str], input: impl AsRef<[u8]>, reason: &str) {
    let (parent, new) = new_dir();
    let done = import(&new, options, input);
    assert_exit(&done, 1);
    assert!(stderr(&done).contains(reason), "{}", stderr(&done));
    assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 0);
}

/// An export without the two fields in which each import differs from its source.
pub(crate) fn without_origin(export: &str) -> String {
    let (header, records) = export.split_once('\n').unwrap();
    let mut header: serde_json::Value = serde_json::from_str(header).unwrap();
    for field in ["log_id_b64", "history_b64"] {
        assert!(header[field].take().is_string(), "{field}");
    }
    format!("{header}\n{records}")
}

pub(super) fn streams(dir: &Path, records: u64) {
    let streams = Streams::open(dir).unwrap();
    (0..records).for_each(|_| _ = streams.stream(7).unwrap().append("data").unwrap());
    streams.close().unwrap();
}

#[test]
fn a_range_of_a_store_is_exported_with_a_warning() {
    let (_parent, dir) = new_dir();
    store(&dir, 3);
    for (options, warns) in [(&["export", "--from", "2"][..], true), (&["export"], false)] {
        assert_eq!(stderr(&run(options, &dir)).contains("may lack keys"), warns);
    }
}

#[test]
fn any_part_of_a_store_of_streams_or_of_a_state_machine_is_imported_with_that_warning() {
    type Make = fn(&Path, u64);
    let machine: Make = |dir, _| super::machines::machine_log(dir);
    let kinds: [(Make, bool); 4] =
        [(raw_log, false), (store, true), (streams, true), (machine, true)];
    for (make, warns) in kinds {
        let (_parent, dir) = new_dir();
        make(&dir, 3);
        let export = stdout(&run(&["export"], &dir));
        let lines: Vec<_> = export.split_inclusive('\n').collect();
        let without_end = lines[..lines.len() - 1].concat();
        let without_start = [&lines[..1], &lines[2..]].concat().concat();
        let torn = export[..export.len() - 2].to_owned();
        for input in [&without_end, &without_start, &torn, &export] {
            let (_parent, new) = new_dir();
            let said = stderr(&import(&new, &["--up-to-damage"], input));
            assert_eq!(said.contains("may lack keys"), warns && *input != export, "{said}");
        }
    }
}

#[test]
fn a_range_of_a_store_of_streams_or_of_a_state_machine_imports_only_on_request() {
    type Make = fn(&Path, u64);
    let machine: Make = |dir, _| super::machines::machine_log(dir);
    let kinds: [(Make, bool); 5] =
        [(raw_log, false), (event_log, false), (store, true), (streams, true), (machine, true)];
    for (make, is_refused) in kinds {
        let (_parent, dir) = new_dir();
        make(&dir, 4);
        let found = super::json(&run(&["verify", "--json"], &dir));
        let first_seq = found["first_seq"].as_u64().unwrap();
        let [first, second] = [first_seq, first_seq + 1].map(|seq| seq.to_string());
        let export = |range: &[&str]| run(&[&["export"], range].concat(), &dir).stdout;
        let parts =
            [["--from", &second], ["--to", &first], ["--limit", "1"], ["--until", "2000-01-01"]];
        for range in parts {
            let (_parent, new) = new_dir();
            if is_refused {
                assert_refused(&[], export(&range), "--allow-partial");
                let said = stderr(&import(&new, &["--allow-partial"], export(&range)));
                assert!(said.contains("may lack keys") && new.exists(), "{range:?}: {said}");
            } else {
                assert_exit(&import(&new, &[], export(&range)), 0);
            }
        }
        // These have every record.
        for whole in [export(&["--from", &first]), [export(&parts[1]), export(&parts[0])].concat()]
        {
            let (_parent, new) = new_dir();
            assert_exit(&import(&new, &[], whole), 0);
        }
    }
}

#[test]
fn an_export_of_any_kind_that_is_cut_short_does_not_import() {
    let kinds: [fn(&Path, u64); 4] = [raw_log, event_log, store, streams];
    for make in kinds {
        let (_parent, dir) = new_dir();
        make(&dir, 3);
        let export = stdout(&run(&["export"], &dir));
        let lines: Vec<_> = export.split_inclusive('\n').collect();
        assert_eq!(lines.len(), 4, "a header and one line per record");
        assert_refused(&[], lines[0], "incomplete");
        assert_refused(&[], lines[..3].concat(), "incomplete");
        assert_refused(&[], &export[..export.len() - 2], "incomplete");
        let shortened = [lines[0], lines[2], lines[3]].concat();
        assert_refused(&["--allow-partial"], shortened, "3 records");
        assert_refused(&[], lines[2..].concat(), "3 records");
        assert_refused(&[], lines[..2].concat() + &export, "incomplete");
    }
    assert_refused(&[], "", "is empty");
    assert_refused(&[], "\n", "is empty");
}

#[test]
fn the_export_of_a_damaged_log_imports_only_on_request() {
    let (parent, dir) = new_dir();
    raw_log(&dir, 9);
    let intact = damage_the_middle(&dir) as usize;
    let export = stdout(&run(&["export"], &dir));
    assert_refused(&[], &export, "--up-to-damage");
    let new = parent.path().join("new");
    let done = import(&new, &["--up-to-damage"], export + "{\"seq\":");
    assert_exit(&done, 0);
    assert!(stderr(&done).contains("incomplete"), "{}", stderr(&done));
    assert_eq!(stdout(&run(&["dump"], &new)).lines().count(), intact);
}

#[test]
fn all_versions_import_and_the_current_one_exports_byte_for_byte() {
    let versions = [
        (VERSION_1, 0, ""),
        (VERSION_2, 7, "term 7"),
        (VERSION_2_1, 7, "term 7"),
        (VERSION_2_2, 7, "term 7"),
    ];
    for (golden, shard, vote) in versions {
        let (_parent, new) = new_dir();
        let done = import(&new, &[], golden);
        assert_exit(&done, 0);
        let (said, has_consumers) = (stderr(&done), golden.contains("minor_version"));
        assert_eq!(said.contains("left out: any consumers"), !has_consumers, "{said}");
        assert_eq!(said.contains("consumers of shard 7: billing"), has_consumers, "{said}");
        assert_eq!(said.contains("marked"), !has_consumers, "{said}");
        assert!(!said.contains("left out: fields"), "{said}");
        let export = stdout(&run(&["export", "--shard", &shard.to_string()], &new));
        if golden == VERSION_2_2 {
            assert_eq!(without_origin(&export), without_origin(golden));
            let history = Log::builder(&new).shard(ShardId::new(shard)).consumers().history();
            assert_eq!(history.unwrap().epochs().len(), 2);
        }
        let log = Log::builder(&new).shard(ShardId::new(shard)).open().unwrap();
        assert_eq!(support::contents(&log), [&b"one"[..], b"two", b""]);
        assert_eq!(log.last_checkpoint().unwrap().seq, Seq::new(5));
        assert_eq!(log.vote(), vote.as_bytes());
    }
    let newer = VERSION_2.replace("\"format_version\":2", "\"format_version\":3");
    assert_refused(&[], newer, "newer");
    let later = VERSION_2_2.replace("\"minor_version\":2", "\"minor_version\":3,\"new\":0");
    let (_parent, new) = new_dir();
    assert_exit(&import(&new, &[], later), 0);
}

#[test]
fn an_export_of_version_1_that_is_cut_short_imports_only_on_request() {
    let lines: Vec<_> = VERSION_1.split_inclusive('\n').collect();
    for records in 0..lines.len() - 1 {
        let cut = lines[..=records].concat();
        assert_refused(&[], &cut, "--up-to-damage");
        let (_parent, new) = new_dir();
        assert_exit(&import(&new, &["--up-to-damage"], &cut), 0);
        assert_eq!(stdout(&run(&["dump"], &new)).lines().count(), records);
    }
    // These logs had no record that they needed.
    let freed = r#"{"next_seq":6,"checkpoint":{"seq":5,"time_nanos":1}}"#;
    for whole in [r#"{"next_seq":1}"#, freed] {
        let (_parent, new) = new_dir();
        assert_exit(&import(&new, &[], whole), 0);
    }
}

#[test]
fn exports_of_adjacent_ranges_import_as_one_log() {
    let (parent, dir) = new_dir();
    raw_log(&dir, 4);
    let ranges = [["--to", "2"], ["--to", "0"], ["--from", "3"]];
    let parts = ranges.map(|[flag, seq]| stdout(&run(&["export", flag, seq], &dir)));
    let new = parent.path().join("new");
    assert_exit(&import(&new, &[], parts.concat()), 0);
    let marked = stdout(&run(&["export"], &dir)).replace("\"marked\":false", "\"marked\":true");
    assert_eq!(without_origin(&stdout(&run(&["export"], &new))), without_origin(&marked));
}

#[test]
fn lines_import_as_editors_save_them() {
    let (_parent, new) = new_dir();
    let saved = format!("\u{feff}{}", VERSION_1.replace('\n', "\r\n \r\n"));
    let done = import(&new, &[], saved + "\u{feff}{\"text\":\"four\",\"user\":7}");
    assert_exit(&done, 0);
    assert!(stderr(&done).contains("\"user\""), "{}", stderr(&done));
    assert_eq!(stdout(&run(&["dump"], &new)), "one\ntwo\n\nfour\n");
    assert_refused(&[], b"\xff\xfe{\0}\0\n\0", "UTF-16");
    assert_refused(&[], "[\n{\"text\":\"one\"}\n]\n", "one JSON object per line");
}

#[test]
fn a_line_is_limited_in_length_and_in_values() {
    let limit = ["--line-bytes-max", "1KiB"];
    assert_refused(&limit, " ".repeat(2000), "longer than 1024 bytes");
    let values = format!("{{\"text\":\"a\",\"x\":[{}0]}}", "0,".repeat(70_000));
    assert_refused(&[], values, "more than 65536 values");
}

#[test]
fn every_copy_names_the_shards_and_files_that_it_leaves_out() {
    let (parent, dir) = new_dir();
    event_log(&dir, 2);
    let other = Log::builder(dir.join("wal")).shard(ShardId::new(7)).open().unwrap();
    other.close().unwrap();
    fs::write(dir.join("snapshot.bin"), "").unwrap();
    fs::write(dir.join("wal/notes.txt"), "").unwrap();
    let [backup, saved] = ["backup", "saved"].map(|name| parent.path().join(name));
    let backup = ["backup", backup.to_str().unwrap()];
    let export = ["export", "--shard", "0"];
    let salvage = ["salvage", "--shard", "0", "--to", saved.to_str().unwrap()];
    for args in [&backup[..], &salvage, &export] {
        let done = run(args, &dir);
        assert_exit(&done, 0);
        let said = stderr(&done);
        // A backup copies the shard, and reports that.
        assert_eq!(said.contains("shard:    7"), args == backup, "{args:?}: {said}");
        let is_named = ["snapshot.bin", "notes.txt"].iter().all(|it| said.contains(it));
        assert!(is_named && !said.contains("lock"), "{args:?}: {said}");
    }
}
