//! Readers without a lock while their log is replaced.

use std::fs;
use std::path::Path;

use ringwal::{BackendKind, Log, Reader, RecoveryPolicy};

use crate::command::memory_dir;

const SEGMENTS: usize = 4;

/// Adds segments of one record.
fn append(dir: &Path, record: &str, segments: usize) {
    for _ in 0..segments {
        let log = Log::builder(dir).backend(BackendKind::Std).segment_bytes(64 << 10);
        log.open().unwrap().append(record).unwrap();
    }
}

/// Opens a reader of the log in a directory.
type Open = fn(&Path) -> Reader;

const READERS: [(&str, Open); 6] = [
    ("read_only", |dir| Log::builder(dir).read_only().unwrap()),
    ("a fast open", |dir| Log::builder(dir).fast_open(true).read_only().unwrap()),
    ("a snapshot", |dir| Log::builder(dir).read_only_replaying(|_, _| Ok(())).unwrap()),
    ("a closed log", |dir| {
        let log = Log::builder(dir).backend(BackendKind::Std).open().unwrap();
        let reader = log.reader().unwrap();
        log.close().unwrap();
        reader
    }),
    ("a lost state", |dir| {
        fs::remove_file(dir.join("state")).unwrap();
        Log::builder(dir).recovery(RecoveryPolicy::TolerateTail).read_only().unwrap()
    }),
    ("a damaged state", |dir| {
        fs::write(dir.join("state"), [7; 8192]).unwrap();
        Log::builder(dir).recovery(RecoveryPolicy::TolerateTail).read_only().unwrap()
    }),
];

#[test]
fn every_reader_stays_on_one_log_or_fails() {
    let root = memory_dir();
    let [before, other] = ["before", "other"].map(|name| root.path().join(name));
    append(&before, "old", 1);
    // It has the log's id, and segments of the same names and sizes.
    Log::builder(&before).backup_to(&other).unwrap();
    append(&before, "old", SEGMENTS - 1);
    append(&other, "new", SEGMENTS - 1);
    for (name, open) in READERS {
        for is_backwards in [false, true] {
            let dir = root.path().join(format!("{name} {is_backwards}"));
            support::copy_tree(&before, &dir);
            let reader = open(&dir);
            let mut reader: Box<dyn Iterator<Item = _>> =
                if is_backwards { Box::new(reader.rev()) } else { Box::new(reader) };
            let first = reader.next();
            Log::restore(&other, &dir).unwrap();
            let read = Vec::from_iter(first.into_iter().chain(reader));
            assert!(read.iter().flatten().all(|record| record.data() == b"old"), "{name}");
            assert!(read.len() == SEGMENTS || read.last().unwrap().is_err(), "{name}");
        }
    }
}

#[test]
fn a_scan_that_a_restore_interrupts_reports_no_mixed_log() {
    let root = memory_dir();
    let [dir, other] = ["log", "other"].map(|name| root.path().join(name));
    append(&dir, "old", 1);
    Log::builder(&dir).backup_to(&other).unwrap();
    append(&dir, "old", SEGMENTS - 1);
    append(&other, "new", SEGMENTS - 1);
    let mut restored = None;
    let verified = Log::builder(&dir).verify_telling(|_| {
        restored.get_or_insert_with(|| Log::restore(&other, &dir).unwrap());
    });
    assert!(verified.unwrap_err().to_string().contains("replaced"));
}

#[test]
fn a_reader_continues_if_the_writer_replaces_a_linked_state_with_a_copy() {
    let root = memory_dir();
    let dir = root.path().join("log");
    append(&dir, "old", SEGMENTS);
    fs::hard_link(dir.join("state"), root.path().join("state")).unwrap();
    let reader = Log::builder(&dir).read_only().unwrap();
    append(&dir, "later", 1);
    assert_eq!(reader.map(Result::unwrap).count(), SEGMENTS);
}
