//! The cost of a small open log, on disk and for its readers.

use std::fs;

use ringwal::datawal::{RecordLog, RecordLogReader};

use super::{log_in, on_backends};

/// As much as one segment of a key-value log has prepared.
const SMALL_BYTES: u64 = 32 << 20;

#[test]
fn a_small_log_is_small_on_disk_while_it_is_open_and_so_is_what_a_scan_reads() {
    on_backends(
        "a_small_log_is_small_on_disk_while_it_is_open_and_so_is_what_a_scan_reads",
        |dir, kind| {
            let mut log = log_in(dir, kind);
            for _ in 0..3 {
                log.append(&[7; 100_000]).unwrap();
                log.fsync().unwrap();
            }
            // Opening a reader reads the segments to their ends, prepared or not.
            let reader = RecordLogReader::open(dir).unwrap();
            assert_eq!(reader.scan_iter().unwrap().count(), 3);
            let bytes = |entry: fs::DirEntry| entry.metadata().map_or(0, |found| found.len());
            let bytes: u64 = fs::read_dir(dir).unwrap().map(|entry| bytes(entry.unwrap())).sum();
            assert!(bytes < SMALL_BYTES, "{bytes}");
        },
    );
}

#[test]
fn damage_that_opening_found_is_reported_by_each_scan_whatever_is_lost() {
    let parent = tempfile::tempdir().unwrap();
    let (live, copy) = (parent.path().join("live"), parent.path().join("copy"));
    let mut log = RecordLog::open(&live).unwrap();
    for _ in 0..8 {
        for _ in 0..10 {
            log.append(&[7; 100_000]).unwrap();
        }
        log.fsync().unwrap();
    }
    // What a killed writer leaves: the last segment has zeros behind its records.
    fs::create_dir(&copy).unwrap();
    for entry in fs::read_dir(&live).unwrap().flatten() {
        fs::copy(entry.path(), copy.join(entry.file_name())).unwrap();
    }
    let whole = RecordLogReader::open(&copy).unwrap();
    assert_eq!(whole.scan_iter().unwrap().count(), 80);
    let is_segment = |path: &std::path::PathBuf| path.extension().is_some_and(|end| end == "seg");
    let segments = fs::read_dir(&copy).unwrap().map(|entry| entry.unwrap().path());
    let largest = segments.filter(is_segment).max_by_key(|path| fs::metadata(path).unwrap().len());
    let largest = largest.unwrap();
    let mut bytes = fs::read(&largest).unwrap();
    bytes[200_000..1_700_000].fill(0);
    fs::write(&largest, bytes).unwrap();
    let reader = RecordLogReader::open(&copy).unwrap();
    for _ in 0..2 {
        let items: Vec<_> = reader.scan_iter().unwrap().collect();
        let error = items.last().unwrap().as_ref().map(|_| ()).unwrap_err();
        assert!(format!("{error:#}").contains("damaged"), "{error:#}");
    }
}
