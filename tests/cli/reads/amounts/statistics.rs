//! Counts the reads of `stat`, and of the statistics that need every header.

use std::path::Path;

use ringwal::{BackendKind, Durability, Log, Seq};
use support::subprocess;

use super::{LOG_BYTES, RECORD_BYTES, RECORDS, bytes_read, can_count, counter, large_log};
use crate::command::{memory_dir, segments};

/// Two segments hold a large log.
const SEGMENT_BYTES: u64 = 16 << 20;

/// Asserts that `stat` has left out all but a few of the batches in `dir`.
#[track_caller]
fn assert_reads_little(dir: &Path, context: &str) {
    let (calls, bytes) = (counter("syscr:", "stat", dir), bytes_read("stat", dir));
    let calls_max = 200 + 5 * segments(dir).len() as u64;
    assert!(calls < calls_max && bytes < LOG_BYTES / 8, "{context}: {calls} reads, {bytes} bytes");
}

/// The number of reads that this thread has made, and their bytes.
fn own_reads() -> [u64; 2] {
    let counters = std::fs::read_to_string("/proc/thread-self/io").unwrap();
    let count = |label| counters.lines().find_map(|it| it.strip_prefix(label)?.trim().parse().ok());
    ["syscr:", "rchar:"].map(|label| count(label).unwrap())
}

#[test]
fn stat_reads_a_few_batches_of_each_segment() {
    const TEST: &str = "stat_reads_a_few_batches_of_each_segment";
    if !can_count(TEST) {
        return;
    }
    // `stat` reads about each descriptor of the writer, so those of other tests would count.
    let Some(parent) = subprocess::own_dir() else {
        return subprocess::run(TEST, &memory_dir(), None, &[]);
    };
    for durability in [Durability::Synced, Durability::Written] {
        let dir = parent.join(format!("{durability:?}"));
        let builder = Log::builder(&dir).backend(BackendKind::Std).durability(durability);
        // The watermark in `state` stays behind, so it is no guide to the end.
        let builder = builder.note_after(None).first_segment_bytes(SEGMENT_BYTES);
        let log = builder.open().unwrap();
        for count in 0..RECORDS as usize {
            log.append(vec![b'x'; RECORD_BYTES / 2 + count * 37 % RECORD_BYTES]).unwrap();
        }
        log.flush().unwrap();
        log.append("shows what is durable").unwrap();
        assert_reads_little(&dir, &format!("{durability:?}, open"));
        log.close().unwrap();
        assert_reads_little(&dir, &format!("{durability:?}, closed"));
    }

    let dir = parent.join("imported");
    let mut log = Log::builder(&dir).rebuild(Seq::FIRST).unwrap();
    for time_nanos in 1..=RECORDS {
        log.push(time_nanos, [[b'x'; RECORD_BYTES]]).unwrap();
    }
    log.finish().unwrap();
    assert_reads_little(&dir, "imported");
}

#[test]
fn the_walk_of_all_headers_reads_through_small_batches_and_skips_large_ones() {
    if !can_count("the_walk_of_all_headers_reads_through_small_batches") {
        return;
    }
    let walk = |dir: &Path, batches: u64| {
        let before = own_reads();
        assert_eq!(Log::builder(dir).stats().unwrap().batch_records.count(), batches);
        let after = own_reads();
        (after[0] - before[0], after[1] - before[1])
    };
    let parent = memory_dir();
    for durability in [Durability::Synced, Durability::Written] {
        let dir = parent.path().join(format!("{durability:?}"));
        large_log(&dir, durability, SEGMENT_BYTES);
        let (calls, _) = walk(&dir, RECORDS);
        assert!(calls < RECORDS / 10, "{durability:?}: {calls} reads");
    }

    let dir = parent.path().join("large");
    let log = Log::open(&dir).unwrap();
    for _ in 0..8 {
        log.append(vec![b'x'; 1 << 20]).unwrap();
    }
    log.close().unwrap();
    let (_, bytes) = walk(&dir, 8);
    assert!(bytes < 1 << 20, "{bytes} bytes");
}
