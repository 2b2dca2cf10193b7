//! `stat`: single and repeated reports, and the disk use of each stream.

mod outline;
#[cfg(target_os = "linux")]
mod watch;

use std::fs;

use ringwal::streams::Streams;
use ringwal::{BackendKind, Batch, Durability, Log};
use serde_json::Value;

use super::{json, raw_log, stdout};
use crate::command::{assert_exit, new_dir, ringwal, run, stderr};

#[test]
fn statistics_are_those_of_verification() {
    let (_parent, dir) = new_dir();
    raw_log(&dir, 20);
    raw_log(&dir, 5);
    let (stat, verified) =
        (json(&run(&["stat", "--json"], &dir)), json(&run(&["verify", "--json"], &dir)));
    for field in ["kind", "records", "first_seq", "last_seq"] {
        assert_eq!(stat[field], verified[field], "{field}");
    }
    assert_eq!(stat["segments"].as_array().unwrap().len() as u64, verified["segments"]);
    assert_eq!(stat["closed"], true);
}

#[test]
fn inspect_has_the_statistics_that_need_every_header() {
    let (_parent, dir) = new_dir();
    for durability in [Durability::Synced, Durability::Written] {
        let log = Log::builder(&dir).durability(durability).open().unwrap();
        for count in 1..=6 {
            let mut batch = Batch::new();
            (0..count).for_each(|size| _ = batch.push(vec![7; size * 300]).unwrap());
            log.append(&batch).unwrap();
            if count % 2 == 0 {
                log.flush().unwrap();
            }
        }
        log.close().unwrap();
    }
    let found = json(&run(&["inspect", "--stats", "--json"], &dir));
    let stats = Log::builder(&dir).stats().unwrap();
    let segments = stats.segments.iter().map(|it| {
        serde_json::json!({
            "first_seq": it.first_seq.get(),
            "records": it.records,
            "batches": it.batches,
            "record_bytes": it.record_bytes,
            "padding_bytes": it.padding_bytes,
        })
    });
    assert_eq!(found["segments"], Value::from_iter(segments));
    let verified = json(&run(&["verify", "--json"], &dir));
    assert_eq!(found["batch_records"]["count"], verified["batches"]);
    assert_eq!(found["padding_bytes"], verified["padding_bytes"]);
    assert_eq!(found["batch_bytes"]["sum"], stats.batch_bytes.sum());
    assert_eq!(found["record_bytes"]["sum"], 21_000);
    let shown = stdout(&run(&["inspect", "--stats"], &dir));
    assert!(shown.contains("bytes: records 20.51 KiB, headers 1.08 KiB, padding "), "{shown}");
}

#[test]
fn a_watched_log_shows_what_is_appended_until_the_reader_is_gone() {
    use std::io::{BufRead, BufReader};
    use std::process::Stdio;
    let (_parent, dir) = new_dir();
    raw_log(&dir, 2);
    let mut watch = ringwal(&["stat", "--json", "--watch=0.1"], &dir);
    let mut watch = watch.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    let mut batches_up_to = |last_seq: u64| {
        let mut reports = lines.by_ref().map(|it| serde_json::from_str::<Value>(&it.unwrap()));
        let report = reports.find(|it| it.as_ref().unwrap()["last_seq"] == last_seq);
        report.unwrap().unwrap()["batch_records"]["count"].as_u64().unwrap()
    };
    assert_eq!(batches_up_to(2), 0);
    // These begin a new segment, of which the watch must skip nothing.
    raw_log(&dir, 7);
    assert_eq!(batches_up_to(9), 7);
    drop(lines);
    assert!(watch.wait().unwrap().success(), "a closed pipe is no failure");
}

#[test]
fn records_to_which_no_header_leads_are_missing() {
    let (_parent, dir) = new_dir();
    raw_log(&dir, 9);
    raw_log(&dir, 3);
    assert_eq!(json(&run(&["stat", "--json"], &dir))["missing"], serde_json::json!([]));
    let first = fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().path());
    let first =
        first.filter(|path| path.extension().is_some_and(|end| end == "seg")).min().unwrap();
    let mut bytes = fs::read(&first).unwrap();
    bytes.truncate(support::batch_offset(&dir, 5));
    fs::write(&first, bytes).unwrap();
    let found = json(&run(&["stat", "--json"], &dir));
    assert_eq!(found["missing"], serde_json::json!([{ "first_seq": 5, "last_seq": 9 }]));
    let shown = stdout(&run(&["stat"], &dir));
    assert!(shown.contains("missing:    5 to 9") && shown.contains("ringwal verify"), "{shown}");
    fs::remove_file(first).unwrap();
    let found = json(&run(&["stat", "--json"], &dir));
    assert_eq!(found["missing"], serde_json::json!([{ "first_seq": 1, "last_seq": 9 }]));
}

#[test]
fn the_stream_that_holds_the_disk_comes_first_also_beside_its_writer() {
    let (_parent, dir) = new_dir();
    let streams = Streams::builder(&dir).backend(BackendKind::Std);
    let streams = streams.open().unwrap();
    let shown = run(&["stat", "--streams"], &dir);
    assert_exit(&shown, 0);
    assert!(stdout(&shown).starts_with("0 streams"), "{}", stdout(&shown));
    streams.stream(7).unwrap().append("record").unwrap();
    let large = streams.stream("large").unwrap();
    (0..5).for_each(|index| assert_eq!(large.append([7; 10_000]).unwrap(), index));
    large.truncate_before(2).unwrap();
    // Another process cannot see a truncation that is only queued.
    streams.flush().unwrap();
    for is_open in [true, false] {
        let found = json(&run(&["stat", "--streams", "--json"], &dir));
        let [first, second] = &found["streams"].as_array().unwrap()[..] else {
            panic!("two streams: {found}");
        };
        assert_eq!((&first["stream"], &second["stream"]), (&"large".into(), &7.into()));
        assert_eq!((&first["first_index"], &first["next_index"]), (&2.into(), &5.into()));
        let held = first["live_bytes"].as_u64().unwrap();
        assert!((30_000..31_000).contains(&held), "three of five records: {found}");
        let shown = stdout(&run(&["stat", "--streams"], &dir));
        assert!(shown.starts_with("2 streams") && shown.trim_end().ends_with(" 7"), "{shown}");
        if is_open {
            streams.close().unwrap();
        }
    }
    assert!(stdout(&run(&["verify"], &dir)).contains("2 streams"));
    let dumped = stdout(&run(&["dump"], &dir));
    assert!(dumped.contains(r#""stream":"large","step":"record","index":4"#), "{dumped}");

    let (_parent, raw) = new_dir();
    raw_log(&raw, 1);
    let refused = run(&["stat", "--streams"], &raw);
    assert_exit(&refused, 2);
    assert!(stderr(&refused).contains("is a raw log: it has no streams"), "{}", stderr(&refused));
}

#[test]
fn the_largest_size_and_the_mean_are_exact_and_no_percentile_is_larger() {
    let (_parent, dir) = new_dir();
    let log = ringwal::Log::open(&dir).unwrap();
    log.append([7; 70_001]).and_then(|_| log.close()).unwrap();
    let found = json(&run(&["inspect", "--stats", "--json"], &dir));
    let batch_bytes = Some(Log::builder(&dir).stats().unwrap().batch_bytes.max() as f64);
    for field in ["mean", "p50", "p99", "max"] {
        assert_eq!(found["record_bytes"][field].as_f64(), Some(70_001.0), "{field}");
        assert_eq!(found["batch_bytes"][field].as_f64(), batch_bytes, "{field}");
    }
}
