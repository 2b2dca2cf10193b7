//! Disk use follows live data while the background compactor runs.

use std::assert_matches;
use std::path::Path;

use ringwal::kv::{DataWal, WriteBatch};
use ringwal::{BackendKind, Durability, Error};
use support::executor::block_on;

use super::{damage, key};

fn segment_bytes() -> u64 {
    (4 * support::cached_unit_bytes()).max(64 << 10)
}

fn open(dir: &Path) -> DataWal {
    let builder = DataWal::builder(dir)
        .durability(Durability::Written)
        .backend(BackendKind::Std)
        .segment_bytes(segment_bytes());
    builder.compact_above_percent(Some(50)).open().unwrap()
}

fn assert_bounded(store: &DataWal) {
    let stats = store.stats();
    let bound = stats.live_bytes * 17 / 8 + 4 * segment_bytes();
    assert!(stats.log_bytes - stats.held_bytes <= bound, "{stats:?}");
}

#[test]
fn the_padding_of_small_puts_and_deletes_counts_as_garbage() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    for _ in 0..100 {
        store.at(Durability::Synced).put("k", "v").unwrap();
        store.at(Durability::Synced).delete("k").unwrap();
        assert_bounded(&store);
    }
}

#[test]
fn compact_frees_the_padding_of_small_segments_once() {
    let unit = support::cached_unit_bytes();
    for units in [2, 4, 8] {
        let dir = tempfile::tempdir().unwrap();
        let builder =
            DataWal::builder(dir.path()).compact_above_percent(None).backend(BackendKind::Std);
        let store = builder.segment_bytes(units * unit).open().unwrap();
        (0..16).for_each(|n| store.at(Durability::Synced).put(key(n), "value").unwrap());
        store.compact().unwrap();
        assert!(store.stats().log_bytes <= 4 * unit, "{units}: {:?}", store.stats());
        assert_eq!(store.compact().unwrap().copied.records, 0, "{units}");
        assert_eq!(store.stats().keys, 16);
    }
}

#[test]
fn every_form_of_write_is_held_to_the_space_bound() {
    let each = support::short_or_full(60, 100);
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let mut batch = WriteBatch::new();
    for n in 0..2000 {
        batch.put(key(n), [7; 100]).unwrap();
        if batch.len() == 100 {
            store.write(&std::mem::take(&mut batch)).unwrap();
        }
    }
    batch.put("hot", [7; 8000]).unwrap();
    for n in 0..4 * each {
        match n / each {
            0 => store.write(&batch).unwrap(),
            1 => block_on(store.write_async(&batch)).unwrap(),
            2 => drop(store.submit(&batch).unwrap()),
            _ => {
                let deadline = support::Deadline::start();
                while let Err(error) = store.try_submit(&batch) {
                    deadline.check();
                    assert_matches!(error, Error::QueueFull);
                    std::thread::yield_now();
                }
            }
        }
        assert_bounded(&store);
    }
}

#[test]
fn a_lone_writer_that_syncs_each_put_is_held_to_the_bound_even_if_it_keeps_reopening() {
    // Each put takes a block, so these write the live bytes twice.
    let puts = 16 * segment_bytes() / support::cached_unit_bytes().max(4096);
    for puts_per_open in [puts, 5] {
        let dir = tempfile::tempdir().unwrap();
        let mut store = open(dir.path());
        for n in 0..16 {
            store.put(key(n), vec![7; segment_bytes() as usize * 15 / 32]).unwrap();
        }
        for nth in 1..=puts {
            store.at(Durability::Synced).put("hot", "value").unwrap();
            assert_bounded(&store);
            if nth % puts_per_open == 0 {
                store.close().unwrap();
                store = open(dir.path());
            }
        }
    }
}

#[test]
fn a_snapshot_does_not_block_writers() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    store.put("k", "old").unwrap();
    let snapshot = store.snapshot().unwrap();
    // Ten segments, of which at most four may be waiting for the compactor.
    for _ in 0..10 * segment_bytes() / 4000 {
        store.put("k", [7; 4000]).unwrap();
    }
    assert!(store.stats().held_bytes > 4 * segment_bytes());
    assert_eq!(snapshot.items().unwrap(), [(b"k".to_vec(), b"old".to_vec())]);
}

#[test]
fn damage_that_stops_compaction_names_the_key_and_does_not_block_writers() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    store.put("bad\x1b", "needle in the file").unwrap();
    store.fsync().unwrap();
    damage(dir.path(), b"needle", b"nEEdle");
    for _ in 0..100 {
        store.put("good", [7; 8000]).unwrap();
    }
    let message = store.compaction_failure().unwrap().to_string();
    assert!(message.contains(r#"key "bad\x1b""#), "{message}");
}
