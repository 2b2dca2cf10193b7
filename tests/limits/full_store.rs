//! A store that is full to the last block of its disk.

use std::assert_matches;
use std::path::Path;

use ringwal::kv::{DataWal, WriteBatch};
use ringwal::streams::Streams;
use ringwal::{BackendKind, Durability, Error};

use crate::{EXT4, fill, preallocates, run_case};

const SEGMENT_BYTES: u64 = 256 << 10;
const VALUE_BYTES: usize = 10_000;

#[test]
fn on_a_full_ext4_a_store_of_live_data_takes_deletes_and_compacts() {
    let test = "on_a_full_ext4_a_store_of_live_data_takes_deletes_and_compacts";
    run_case(test, full_store, Some(EXT4));
}

fn full_store(dir: &Path, backend: BackendKind) {
    if !preallocates(dir) {
        return;
    }
    let open = || {
        DataWal::builder(dir)
            .compact_above_percent(None)
            .durability(Durability::Written)
            .backend(backend)
            .segment_bytes(SEGMENT_BYTES)
            .open()
    };
    let store = open().unwrap();
    let value = |n: usize| vec![n as u8; VALUE_BYTES];
    let mut keys = 0;
    let error = loop {
        assert!(keys < 100_000, "the disk never fills");
        match store.put(format!("key {keys}"), value(keys)) {
            Ok(()) => keys += 1,
            Err(error) => break error,
        }
    };
    assert_matches!(error, Error::NoSpace { .. });
    assert_eq!(store.stats().reserve_segments, 2);
    assert!(matches!(store.put("one more", value(0)), Err(Error::NoSpace { .. })));
    for n in 0..20 {
        assert!(store.delete(format!("key {n}")).unwrap());
    }
    let mut rest = WriteBatch::new();
    for n in 20..keys / 2 {
        rest.delete(format!("key {n}")).unwrap();
    }
    store.write(&rest).unwrap();
    let done = store.compact().unwrap();
    assert!(done.freed_segments > 0, "{done:?}");
    // ext4 gives blocks back when the removal is committed.
    std::fs::File::open(dir).unwrap().sync_all().unwrap();
    for n in 0..keys / 4 {
        store.put(format!("key {n}"), value(n)).unwrap();
    }
    store.close().unwrap();
    let store = open().unwrap();
    for n in 0..keys {
        let is_there = n < keys / 4 || n >= keys / 2;
        let found = store.get(format!("key {n}")).unwrap();
        assert_eq!(found, is_there.then(|| value(n)), "key {n}");
    }
}

#[test]
fn on_an_ext4_that_fills_during_restarts_the_newest_keys_can_be_deleted() {
    let test = "on_an_ext4_that_fills_during_restarts_the_newest_keys_can_be_deleted";
    run_case(test, filled_while_closed, Some(EXT4));
}

fn filled_while_closed(dir: &Path, backend: BackendKind) {
    let open = || {
        DataWal::builder(dir)
            .compact_above_percent(None)
            .durability(Durability::Written)
            .backend(backend)
            .segment_bytes(SEGMENT_BYTES)
            .open()
    };
    let (mut store, mut keys) = (open().unwrap(), 0..0_u32);
    for _ in 0..12 {
        let mut batch = WriteBatch::new();
        for key in keys.end..keys.end + 2000 {
            batch.put(key.to_le_bytes(), [7; 100]).unwrap();
        }
        store.write(&batch).unwrap();
        keys.end += 2000;
    }
    let mut compactions = 0;
    for _ in 0..2 {
        store.close().unwrap();
        // An operator's repair leaves the emergency segments alone.
        ringwal::Log::builder(dir).kind(None).open().unwrap().close().unwrap();
        std::fs::rename(fill(dir), dir.with_file_name(format!("filler-{}", keys.end))).unwrap();
        store = open().unwrap();
        for key in keys.by_ref().rev().take(100) {
            if let Err(error) = store.delete(key.to_le_bytes()) {
                assert_matches!(error, Error::NoSpace { .. });
                compactions += store.compact().unwrap().freed_segments.min(1);
                assert!(store.delete(key.to_le_bytes()).unwrap());
            }
            // So each delete takes a block.
            store.fsync().unwrap();
        }
    }
    assert!(compactions >= 2);
    assert_eq!(store.len().unwrap(), keys.len());
}

#[test]
fn on_a_full_ext4_the_extents_of_copies_do_not_use_up_the_emergency_segments() {
    let test = "on_a_full_ext4_the_extents_of_copies_do_not_use_up_the_emergency_segments";
    run_case(test, fragmented, Some("mkfs.ext4 -q -b 4096 \"$IMAGE\" 12M"));
}

fn fragmented(dir: &Path, backend: BackendKind) {
    if !preallocates(dir) {
        return;
    }
    let builder = Streams::builder(dir).backend(backend).segment_bytes(64 << 10);
    let streams = builder.durability(Durability::Written).open().unwrap();
    let append = |&id: &u64| streams.stream(id).unwrap().append([7; VALUE_BYTES]).is_ok();
    let count = (0..10_000).take_while(append).count() as u64;
    for id in (0..count).rev().take(45) {
        streams.stream(id).unwrap().delete().unwrap();
        streams.flush().unwrap();
    }
}

#[test]
fn on_a_small_ext4_compaction_keeps_writes_from_being_refused() {
    run_case("on_a_small_ext4_compaction_keeps_writes_from_being_refused", churn, Some(EXT4));
}

/// More than half of the disk is live, so it fills before half of the log is dead.
fn churn(dir: &Path, backend: BackendKind) {
    if !preallocates(dir) {
        return;
    }
    const RECORD: &[u8] = &[7; 50_000];
    let builder = DataWal::builder(dir)
        .durability(Durability::Written)
        .backend(backend)
        .segment_bytes(SEGMENT_BYTES);
    let store = builder.compact_above_percent(Some(50)).open().unwrap();
    for n in 0..400 {
        store.put(format!("key {}", n.min(200)), RECORD).unwrap();
    }
    drop(store);
    std::fs::remove_dir_all(dir).unwrap();
    std::fs::File::open(dir.parent().unwrap()).unwrap().sync_all().unwrap();

    let builder = Streams::builder(dir).backend(backend).segment_bytes(SEGMENT_BYTES);
    let streams = builder.durability(Durability::Written).open().unwrap();
    let (idle, queue) = (streams.stream("idle").unwrap(), streams.stream("queue").unwrap());
    for _ in 0..200 {
        idle.append(RECORD).unwrap();
    }
    for _ in 0..200 {
        queue.truncate_before(queue.append(RECORD).unwrap()).unwrap();
    }
}
