//! `stat` skips most batch headers, and must still agree with the walk of all of them.

use std::fs;
use std::path::Path;

use ringwal::{BackendKind, Builder, Durability, Log, Seq};
use serde_json::{Value, json};

use crate::command::{memory_dir, run, segments};
use crate::operator::json as json_of;

#[track_caller]
fn assert_agrees(dir: &Path, context: &str) {
    let found = json_of(&run(&["stat", "--json"], dir));
    let walked = Log::builder(dir).stats().unwrap();
    let segments = walked.segments.iter().map(|it| {
        json!({
            "path": it.path,
            "first_seq": it.first_seq.get(),
            "last_seq": it.last_seq.get(),
            "records": it.records,
            "bytes": it.bytes,
            "file_bytes": it.file_bytes,
            "first_time_nanos": it.first_time_nanos.to_string(),
            "last_time_nanos": it.last_time_nanos.to_string(),
        })
    });
    assert_eq!(found["segments"], Value::from_iter(segments), "{context}");
    let missing = walked.missing().into_iter();
    let missing =
        missing.map(|it| json!({ "first_seq": it.start().get(), "last_seq": it.end().get() }));
    assert_eq!(found["missing"], Value::from_iter(missing), "{context}");
    assert_eq!(found["last_seq"], walked.last_seq.get(), "{context}");
}

/// Only the test changes the files of this log, which has no timers.
fn builder(dir: &Path, durability: Durability) -> Builder {
    let builder = Log::builder(dir).backend(BackendKind::Std).durability(durability);
    builder.first_segment_bytes(4 << 20).segment_bytes(4 << 20).note_after(None).sync_after(None)
}

/// Appends records of very different sizes, with a sync after some of them.
fn append(log: &Log, records: usize) {
    for count in 1..=records {
        let bytes = if count % 23 == 0 { 300_000 } else { count * 7919 % 9000 };
        log.append(vec![b'x'; bytes]).unwrap();
        if count % 7 == 0 {
            log.flush().unwrap();
        }
    }
    log.flush().unwrap();
}

#[test]
fn the_segments_agree_after_rotations_truncations_cuts_and_losses() {
    for durability in [Durability::Synced, Durability::Written] {
        let parent = memory_dir();
        let dir = parent.path().join("log");
        let check = |step: &str| assert_agrees(&dir, &format!("{durability:?}, {step}"));
        let log = builder(&dir, durability).open().unwrap();
        for records in [70, 1, 2, 46] {
            append(&log, records);
            log.rotate().unwrap();
        }
        append(&log, 30);
        log.close().unwrap();
        check("closed");

        let log = builder(&dir, durability).open().unwrap();
        log.truncate_before(Seq::new(72)).unwrap();
        log.truncate_after(Seq::new(100)).unwrap();
        append(&log, 50);
        // Nothing changes a copy of the open log's files during the comparison.
        let open = parent.path().join("open");
        fs::create_dir(&open).unwrap();
        for path in segments(&dir).into_iter().chain([dir.join("state")]) {
            fs::copy(&path, open.join(path.file_name().unwrap())).unwrap();
        }
        assert_agrees(&open, &format!("{durability:?}, open"));
        log.close().unwrap();
        check("cut");

        let files = segments(&dir);
        for path in files.iter().rev() {
            let file = fs::File::options().write(true).open(path).unwrap();
            file.set_len(file.metadata().unwrap().len() / 2 + 100).unwrap();
            check("shortened");
        }
        fs::remove_file(&files[1]).unwrap();
        check("deleted");
    }
}

#[test]
fn the_log_ends_at_a_hole_that_a_crash_has_left_among_batches_that_are_not_durable() {
    let parent = memory_dir();
    let [dir, crashed] = ["log", "crashed"].map(|name| parent.path().join(name));
    let log = builder(&dir, Durability::Written).open().unwrap();
    append(&log, 20);
    for _ in 0..200 {
        log.append([b'x'; 1000]).unwrap();
    }
    let lost = log.get(Seq::new(30)).unwrap().record_ref().offset() as usize;
    let segment = segments(&dir).remove(0);
    let mut bytes = fs::read(&segment).unwrap();
    bytes[lost - ringwal::format::HEADER_SIZE..lost].fill(0);
    fs::create_dir(&crashed).unwrap();
    fs::write(crashed.join(segment.file_name().unwrap()), bytes).unwrap();
    fs::copy(dir.join("state"), crashed.join("state")).unwrap();

    assert_eq!(json_of(&run(&["stat", "--json"], &crashed))["last_seq"], 29);
    assert_agrees(&crashed, "crashed");
}

#[test]
#[cfg(all(target_os = "linux", target_env = "gnu"))]
fn an_unreadable_block_without_a_header_stops_neither_the_search_nor_the_walk() {
    use support::faults::{Case, Fault, Faults};

    let test = "an_unreadable_block_without_a_header_stops_neither";
    let Some(it) = Faults::new(test, env!("CARGO_BIN_EXE_ringwal")) else { return };
    let dir = it.original("log");
    let mut log = Log::builder(&dir).segment_bytes(90_000).rebuild(Seq::FIRST).unwrap();
    for time_nanos in 1..=20 {
        log.push(time_nanos, [[b'x'; 20_000]]).unwrap();
    }
    log.finish().unwrap();
    // The search for the end of the first segment then fails, so all its headers are walked.
    let files = segments(&dir);
    fs::remove_file(&files[1]).unwrap();
    let records = |fault: Fault<'_>| {
        let found = it.run(Case::new("stat log"), fault);
        assert_eq!(found.code, Some(0), "{fault:?}: {}", found.said);
        let is_count = |line: &&str| line.starts_with("records:") || line.starts_with("missing:");
        Vec::from_iter(found.printed.lines().filter(is_count).map(str::to_owned))
    };
    let sound = records(Fault::None);
    assert_eq!(sound.len(), 2);
    for path in [&files[0], &files[2]] {
        let file = &format!("log/{}", path.file_name().unwrap().display());
        for offset in [8 << 10, 28 << 10, 68 << 10] {
            assert_eq!(records(Fault::Block { file, offset }), sound, "{file} at {offset}");
        }
    }
}
