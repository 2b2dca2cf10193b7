//! Salvage of large batches, such as those that compaction writes.

use std::path::Path;

use ringwal::kv::DataWal;
use ringwal::streams::Streams;
use serde_json::{Value, json};

use super::{assert_exit, flip_bit_in, json, stderr, stdout};
use crate::command::{new_dir, run};

const KEYS: usize = 300;

fn compacted_store(dir: &Path) -> DataWal {
    let store = DataWal::open(dir).unwrap();
    let mut batch = ringwal::kv::WriteBatch::new();
    (0..KEYS).for_each(|n| _ = batch.put(format!("key{n:03}"), format!("value{n:03}")).unwrap());
    (0..2).for_each(|_| store.write(&batch).unwrap());
    let compacted = dir.with_extension("compacted");
    store.compact_to(&compacted).unwrap();
    store.close().unwrap();
    std::fs::remove_dir_all(dir).unwrap();
    std::fs::rename(compacted, dir).unwrap();
    DataWal::open(dir).unwrap()
}

fn salvage(dir: &Path) -> (Value, std::path::PathBuf) {
    let new = dir.with_extension("new");
    (json(&run(&["salvage", "--json", "--to", new.to_str().unwrap()], dir)), new)
}

#[test]
fn one_flipped_bit_costs_at_most_one_key_and_the_report_names_it() {
    let (_parent, intact) = new_dir();
    compacted_store(&intact).close().unwrap();
    // Relative to the key: its value, itself, the CRC, the length, and fields of the batch header.
    let first = b"key000";
    for (key, at, lost) in [
        (b"key123", 8, 1),
        (b"key123", 4, 1),
        (b"key123", -5, 0),
        (b"key123", -11, 0),
        (first, -75, 0),
        (first, -67, 0),
        (first, -35, 0),
        (first, -12, 0),
    ] {
        let (_parent, dir) = new_dir();
        support::copy_tree(&intact, &dir);
        flip_bit_in(&dir, key, at);
        let (report, new) = salvage(&dir);
        assert_eq!(report["records_lost"], lost, "{at}: {report}");
        assert_eq!(DataWal::open(&new).unwrap().len().unwrap(), KEYS - lost, "{at}");
        if lost > 0 {
            let named = &report["keys"][0];
            assert_eq!((&named["key"], &named["effect"]), (&"key123".into(), &"gone".into()));
        }
    }
}

#[test]
fn the_report_says_what_happened_to_each_key() {
    let (_parent, dir) = new_dir();
    let store = compacted_store(&dir);
    store.put("key001", "newer").unwrap();
    store.fsync().unwrap();
    store.delete("key002").unwrap();
    store.put("key003", "replacement").unwrap();
    store.close().unwrap();
    for damaged in [&b"value003"[..], b"value004", b"newer", b"D\x05\0key002"] {
        flip_bit_in(&dir, damaged, 0);
    }
    let (report, new) = salvage(&dir);
    let keys = report["keys"].as_array().unwrap().iter();
    let effects: Vec<_> = keys.map(|it| json!([it["key"], it["effect"]])).collect();
    let expected = json!([
        ["key001", "reverted"],
        ["key002", "resurrected"],
        ["key003", "unchanged"],
        ["key004", "gone"]
    ]);
    assert_eq!(json!(effects), expected);
    let saved = DataWal::open(&new).unwrap();
    let values = [1, 2, 3, 4].map(|n| saved.get(format!("key00{n}")).unwrap());
    let expected = [Some("value001"), Some("value002"), Some("replacement"), None];
    assert_eq!(values, expected.map(|value| value.map(Vec::from)));
    let text = stdout(&run(&["salvage", "--dry-run"], &dir));
    assert!(text.contains("1 gone, 1 reverted to an older value, 1 back after a delete"), "{text}");
}

#[test]
fn the_report_admits_that_keys_may_be_gone_if_it_cannot_name_them() {
    let (_parent, dir) = new_dir();
    compacted_store(&dir).close().unwrap();
    let segment = crate::command::segments(&dir).remove(0);
    let mut bytes = std::fs::read(&segment).unwrap();
    bytes[512..1024].fill(0);
    std::fs::write(&segment, bytes).unwrap();
    let text = stdout(&run(&["salvage", "--dry-run"], &dir));
    assert!(text.contains("300 lost records cannot be identified"), "{text}");
    assert!(text.contains("may be gone"), "{text}");
}

#[test]
fn one_flipped_bit_affects_one_stream_and_the_report_names_the_record() {
    let (_parent, dir) = new_dir();
    let streams = Streams::open(&dir).unwrap();
    let mut batch = ringwal::streams::StreamBatch::new();
    for n in 0..30u64 {
        batch.append(n % 3, format!("entry {n:02}")).unwrap();
    }
    streams.write(&batch).unwrap();
    streams.close().unwrap();
    // The last record of stream 1, whose loss leaves no gap.
    flip_bit_in(&dir, b"entry 28", 0);
    let (report, new) = salvage(&dir);
    assert_eq!(report["records_lost"], 1);
    let named = json!([{"seq": 29, "stream": 1, "step": "record", "index": 9}]);
    assert_eq!(report["stream_steps_lost"], named);
    let saved = Streams::open(&new).unwrap();
    assert_eq!([0, 1, 2].map(|id| saved.stream(id).unwrap().range().unwrap().end), [10, 9, 10]);
}

#[test]
fn filling_the_gaps_of_a_stream_keeps_all_its_intact_records_at_their_indexes() {
    let (_parent, dir) = new_dir();
    let streams = Streams::open(&dir).unwrap();
    let mut batch = ringwal::streams::StreamBatch::new();
    (0..10).for_each(|n| _ = batch.append("orders", format!("entry {n}")).unwrap());
    streams.write(&batch).unwrap();
    streams.close().unwrap();
    [b"entry 1", b"entry 4"].iter().for_each(|entry| flip_bit_in(&dir, *entry, 0));
    assert!(stdout(&run(&["salvage", "--dry-run"], &dir)).contains("--fill-gaps"));
    let new = dir.with_extension("new");
    let report =
        json(&run(&["salvage", "--fill-gaps", "--json", "--to", new.to_str().unwrap()], &dir));
    assert_eq!((&report["records_lost"], &report["next_seq"]), (&2.into(), &13.into()));
    let filled = json!({"stream": "orders", "first_index": 4, "next_index": 5});
    assert_eq!(report["streams_filled"][1], filled);
    let orders = Streams::open(&new).unwrap().stream("orders").unwrap();
    assert_eq!(orders.range().unwrap(), 0..10);
    assert_eq!(orders.read(4).unwrap().data(), b"");
    assert_eq!(orders.read(9).unwrap().data(), b"entry 9");
}

#[test]
fn no_repair_gives_up_the_copies_of_a_store_and_each_names_the_salvage() {
    let (_parent, dir) = new_dir();
    let store = DataWal::open(&dir).unwrap();
    let mut batch = ringwal::kv::WriteBatch::new();
    (0..KEYS).chain([0]).for_each(|n| _ = batch.put(format!("key{n:03}"), "value").unwrap());
    store.write(&batch).unwrap();
    store.compact().unwrap();
    store.close().unwrap();
    flip_bit_in(&dir, b"key123", 7);
    let end = (2 * KEYS + 2).to_string();
    for (args, code) in [
        (&["recover", "--recovery", "tolerate-tail"][..], 1),
        (&["truncate", "--before", &end, "--beyond-checkpoint", "--execute"], 2),
    ] {
        let refused = run(args, &dir);
        assert_exit(&refused, code);
        assert!(stderr(&refused).contains("salvage"), "{}", stderr(&refused));
    }
    assert_eq!(DataWal::open(salvage(&dir).1).unwrap().len().unwrap(), KEYS - 1);
}

/// The manual allows 64 MiB and four times the largest batch. The record is just large enough that
/// the buffer for its line doubles once more.
#[test]
#[cfg(target_os = "linux")]
fn an_export_of_large_records_is_read_within_the_documented_memory() {
    const RECORD_MIB: u64 = 49;
    if support::short_or_full(true, false) {
        let test = "an_export_of_large_records_is_read_within_the_documented_memory";
        return support::skipped!(
            "{test}: it is slow without optimization; set RINGWAL_FULL_TESTS"
        );
    }
    let parent = crate::command::memory_dir();
    // An unoptimized program has a larger image than the one that users run.
    let image_mib = std::fs::metadata(env!("CARGO_BIN_EXE_ringwal")).unwrap().len() >> 20;
    let limit_kib = (64 + 4 * RECORD_MIB + image_mib) << 10;
    let script = format!(
        r#""$0" append log --generate 2 --size {RECORD_MIB}MiB --window 1
        "$0" export log >export; rm log/wal-*; ulimit -v {limit_kib}
        "$0" repair log --from export; "$0" import --from jsonl export new"#
    );
    let mut shell = std::process::Command::new("sh");
    shell.args(["-ec", &script, env!("CARGO_BIN_EXE_ringwal")]).current_dir(&parent);
    assert_exit(&shell.output().unwrap(), 0);
    for name in ["log", "new"] {
        assert_eq!(json(&run(&["verify", "--json"], &parent.path().join(name)))["records"], 2);
    }
}
