//! Compaction frees disk space without a further write.

use std::path::Path;
use std::time::Duration;

use ringwal::kv::{DataWal, WriteBatch};
use ringwal::streams::Streams;
use ringwal::{BackendKind, Durability};
use support::poll_until;

const SEGMENT_BYTES: u64 = 64 << 10;
const VALUE: [u8; 16 << 10] = [7; 16 << 10];

fn segment_file_bytes(dir: &Path) -> u64 {
    let names = support::files(dir).into_iter().filter(|name| name.starts_with("wal-"));
    names.filter_map(|name| dir.join(name).metadata().ok()).map(|file| file.len()).sum()
}

fn open_streams(dir: &Path) -> Streams {
    Streams::builder(dir).segment_bytes(SEGMENT_BYTES).open().unwrap()
}

#[test]
fn reopened_streams_shrink_when_the_consumer_that_held_their_garbage_is_removed() {
    let dir = tempfile::tempdir().unwrap();
    let streams = open_streams(dir.path());
    drop(streams.consumers().open("audit").unwrap());
    let (kept, bulk) = (streams.stream("kept").unwrap(), streams.stream("bulk").unwrap());
    kept.append("order").unwrap();
    (0..12).for_each(|_| _ = bulk.append([7; 60_000]).unwrap());
    bulk.delete().unwrap();
    streams.close().unwrap();

    let streams = open_streams(dir.path());
    assert!(segment_file_bytes(dir.path()) > 10 * SEGMENT_BYTES);
    streams.consumers().remove("audit").unwrap();
    poll_until(|| segment_file_bytes(dir.path()) < 3 * SEGMENT_BYTES);
    assert_eq!(streams.stream("kept").unwrap().read(0).unwrap().data(), b"order");
}

#[test]
fn idle_streams_seal_the_active_segment_if_most_of_their_garbage_is_there() {
    let dir = tempfile::tempdir().unwrap();
    let builder = Streams::builder(dir.path()).segment_bytes(1 << 20);
    // Without preallocation, the first segment has the full size and is freed by itself.
    let builder = builder.preallocate(Some(ringwal::Blocks::Reserved));
    let streams = builder.first_segment_bytes(512 << 10).open().unwrap();
    let bulk = streams.stream("bulk").unwrap();
    let fills_most_of_the_second_segment = (0..200).any(|_| {
        bulk.append(VALUE).unwrap();
        streams.stats().unwrap().segments.get(1).is_some_and(|active| active.bytes > 850 << 10)
    });
    assert!(fills_most_of_the_second_segment);
    bulk.delete().unwrap();
    let unit = support::unit_bytes(BackendKind::Auto);
    poll_until(|| streams.stats().unwrap().log_bytes < SEGMENT_BYTES.max(3 * unit));
}

#[test]
fn a_reopened_store_shrinks_when_its_consumer_moves_on() {
    let dir = tempfile::tempdir().unwrap();
    let builder =
        DataWal::builder(dir.path()).durability(Durability::Written).segment_bytes(SEGMENT_BYTES);
    let store = builder.clone().compact_above_percent(None).open().unwrap();
    drop(store.consumers().open("audit").unwrap());
    (0..20).for_each(|_| store.put("key", VALUE).unwrap());
    store.close().unwrap();

    let store = builder.open().unwrap();
    let mut audit = store.consumers().open("audit").unwrap();
    let last = std::iter::from_fn(|| audit.next_timeout(Duration::ZERO).unwrap()).last();
    audit.commit(last.unwrap().position()).unwrap();
    poll_until(|| segment_file_bytes(dir.path()) < 3 * SEGMENT_BYTES);
    assert_eq!(store.get("key").unwrap().unwrap(), VALUE);
}

#[test]
fn a_store_shrinks_after_deletes_that_nobody_waits_for() {
    let dir = tempfile::tempdir().unwrap();
    let builder =
        DataWal::builder(dir.path()).durability(Durability::Written).segment_bytes(SEGMENT_BYTES);
    let store = builder.open().unwrap();
    let mut deletes = WriteBatch::new();
    for key in 0..40_u8 {
        store.put([key], VALUE).unwrap();
        deletes.delete([key]).unwrap();
    }
    drop(store.submit(&deletes).unwrap());
    poll_until(|| segment_file_bytes(dir.path()) < 3 * SEGMENT_BYTES);
}
