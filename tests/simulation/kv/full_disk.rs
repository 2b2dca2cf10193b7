//! Stores that are full to the last block of the disk.

use std::assert_matches;
use std::collections::BTreeMap;

use ringwal::kv::{DataWal, WriteBatch};
use ringwal::{Durability, Error, SimDisk};

use super::{Map, contents};

const CAPACITY_BYTES: u64 = 1 << 20;

fn open(disk: &SimDisk, segment_bytes: u64, count: usize) -> DataWal {
    let builder = DataWal::builder("sim").segment_bytes(segment_bytes).reserve_segments(count);
    builder.disk(disk.holding_compaction()).open().unwrap()
}

fn key(n: usize) -> Vec<u8> {
    format!("key {n:06}").into_bytes()
}

/// Puts new keys until the disk is full, and returns the contents of the store.
fn fill(store: &DataWal, value_bytes: usize) -> Map {
    let mut map = BTreeMap::new();
    // Space that is too small for a large value takes small ones.
    for bytes in [value_bytes, 1] {
        for _ in support::rounds() {
            let (key, value) = (key(map.len()), vec![map.len() as u8; bytes]);
            match store.put(&key, &value) {
                Ok(()) => drop(map.insert(key, value)),
                Err(Error::NoSpace { .. }) => break,
                Err(error) => panic!("{error}"),
            }
        }
    }
    map
}

/// Deletes a key, compacting first if the disk is too full for that.
fn delete(store: &DataWal, key: &[u8], map: &mut Map) {
    let deleted = match store.delete(key) {
        Err(Error::NoSpace { .. }) => {
            store.compact().unwrap();
            store.delete(key).unwrap()
        }
        deleted => deleted.unwrap(),
    };
    assert_eq!(deleted, map.remove(key).is_some());
}

#[test]
fn a_store_full_of_live_data_takes_deletes_and_compacts_and_then_takes_puts() {
    for (segment_bytes, value_bytes) in [(4096, 700), (16 << 10, 3000), (64 << 10, 100)] {
        let disk = SimDisk::new(7);
        disk.set_capacity(Some(CAPACITY_BYTES));
        let store = open(&disk, segment_bytes, 2);
        let mut map = fill(&store, value_bytes);
        let case = format!("{segment_bytes}, {} keys, {:?}", map.len(), store.stats());
        assert_eq!(store.stats().reserve_segments, 2, "{case}");
        assert!(matches!(store.put("new", "value"), Err(Error::NoSpace { .. })), "{case}");
        assert!(store.delete(key(0)).unwrap(), "{case}");
        map.remove(&key(0));
        assert!(
            matches!(store.put("new", "v"), Err(Error::NoSpace { .. })),
            "after a delete: {case}"
        );
        // Every other key, so that there is something to copy in all segments.
        for n in (0..map.len()).step_by(2).skip(1) {
            delete(&store, &key(n), &mut map);
        }
        let done = store.compact().unwrap();
        assert!(done.freed_segments > 0 || store.stats().dead_bytes == 0, "{case}");
        assert_eq!(store.stats().dead_bytes, 0, "{case}");
        for n in 0..5 {
            let (key, value) = (format!("new {n}").into_bytes(), vec![n; value_bytes]);
            store.at(Durability::Synced).put(&key, &value).unwrap();
            map.insert(key, value);
        }
        assert_eq!(store.stats().reserve_segments, 2, "it is whole again: {case}");
        assert_eq!(contents(&store), map, "{case}");
        let disk = disk.crash();
        drop(store);
        assert_eq!(contents(&open(&disk, segment_bytes, 2)), map, "{case}");
    }
}

#[test]
fn segments_that_wait_for_their_removal_do_not_stop_a_compaction_with_little_space() {
    for free_blocks in [3, 5, 8] {
        let disk = SimDisk::new(7);
        let store = open(&disk, 4096, 0);
        for n in 0..200 {
            let mut batch = WriteBatch::new();
            batch.put(key(n), [7; 3000]).unwrap().put("dead", "soon").unwrap();
            store.write(&batch).unwrap();
        }
        store.fsync().unwrap();
        let map = contents(&store);
        disk.set_capacity(Some(disk.used_bytes() + free_blocks * 4096));
        store.compact().unwrap();
        assert_eq!((store.stats().dead_bytes, contents(&store)), (0, map), "{free_blocks}");
    }
}

#[test]
fn deletes_cannot_take_what_is_held_back_for_compaction() {
    let disk = SimDisk::new(7);
    disk.set_capacity(Some(CAPACITY_BYTES));
    let store = open(&disk, 4096, 2);
    let mut map = fill(&store, 700);
    for n in support::rounds().map(|n| n as usize) {
        match store.delete(key(n)) {
            Ok(_) => drop(map.remove(&key(n))),
            Err(error) => {
                assert_matches!(error, Error::NoSpace { .. });
                break;
            }
        }
    }
    assert_eq!(store.stats().reserve_segments, 1);
    assert!(store.compact().unwrap().freed_segments > 0);
    store.put("new", "value").unwrap();
    map.insert(b"new".to_vec(), b"value".to_vec());
    assert_eq!(contents(&store), map);
}

#[test]
fn a_value_longer_than_a_segment_makes_no_emergency_segment_that_the_disk_has_no_room_for() {
    let disk = SimDisk::new(7);
    disk.set_capacity(Some(CAPACITY_BYTES));
    let store = open(&disk, 4096, 2);
    store.put("large", vec![7; 350 << 10]).unwrap();
    store.close().unwrap();
    drop(store);
    let store = open(&disk, 4096, 2);
    store.put("k", "v").unwrap();
    assert_eq!(store.stats().reserve_segments, 2);

    let disk = SimDisk::new(7);
    disk.set_capacity(Some(CAPACITY_BYTES));
    let store = open(&disk, 4096, 2);
    store.put("large", vec![7; 100 << 10]).unwrap();
    let mut map = fill(&store, 700);
    map.insert(b"large".to_vec(), vec![7; 100 << 10]);
    drop(store);
    let disk = disk.crash();
    let store = open(&disk, 4096, 2);
    delete(&store, &key(0), &mut map);
    assert_eq!(contents(&store), map);
}

#[test]
fn a_full_store_that_is_opened_again_still_takes_deletes_and_compacts() {
    let disk = SimDisk::new(7);
    disk.set_capacity(Some(CAPACITY_BYTES));
    let mut map = fill(&open(&disk, 16 << 10, 2), 3000);
    let mut disk = disk.crash();
    for n in 0..4 {
        let store = open(&disk, 16 << 10, 2);
        assert_eq!(contents(&store), map);
        delete(&store, &key(n), &mut map);
        store.close().unwrap();
        drop(store);
        disk = disk.kill();
    }
    let store = open(&disk, 16 << 10, 2);
    store.compact().unwrap();
    store.put("new", "value").unwrap();
}

#[test]
fn a_full_store_can_be_emptied_with_long_keys_or_a_larger_segment_size() {
    for (key_bytes, reopened_segment_bytes) in [(60_000, 16 << 10), (10, 32 << 20)] {
        let disk = SimDisk::new(7);
        disk.set_unit(4096);
        disk.set_capacity(Some(CAPACITY_BYTES));
        let store = open(&disk, 16 << 10, 2);
        let key = |n: usize| format!("{n:0key_bytes$}").into_bytes();
        let fits = |n: &usize| store.put(key(*n), [7; 3000]).is_ok();
        let mut map: Map = (0..1000).take_while(fits).map(|n| (key(n), vec![7; 3000])).collect();
        store.close().unwrap();
        let store = open(&disk, reopened_segment_bytes, 2);
        for n in (0..map.len()).rev().take(40) {
            delete(&store, &key(n), &mut map);
        }
        assert_eq!(contents(&store), map);
    }
}

#[test]
fn a_small_disk_is_used_although_a_full_segment_does_not_fit() {
    let disk = SimDisk::new(7);
    disk.set_capacity(Some(8 << 20));
    let store = open(&disk, 32 << 20, 2);
    let puts = (0..100).take_while(|&n| store.put(key(n), [7; 100_000]).is_ok()).count();
    assert!(puts > 45, "{puts}");
}

#[test]
fn without_emergency_segments_a_full_store_refuses_deletes() {
    let disk = SimDisk::new(7);
    disk.set_capacity(Some(CAPACITY_BYTES));
    let store = open(&disk, 4096, 0);
    fill(&store, 700);
    assert!(matches!(store.delete(key(0)), Err(Error::NoSpace { .. })));
    assert_eq!(store.stats().reserve_bytes, 0);
}

#[test]
fn compactions_that_copy_nearly_everything_do_not_eat_up_the_emergency_segments() {
    const BATCH_KEYS: usize = 135;
    let disk = SimDisk::new(1);
    disk.set_unit(4096);
    // The file `history` has 32 KiB.
    disk.set_capacity(Some((2 << 20) + (32 << 10)));
    let store = DataWal::builder("sim")
        .segment_bytes(64 << 10)
        .disk(disk.holding_compaction())
        .open()
        .unwrap();
    for first in support::rounds().map(|round| round as usize * BATCH_KEYS) {
        let mut batch = WriteBatch::new();
        for key in first..first + BATCH_KEYS {
            batch.put(format!("{key:05}"), [0; 100]).unwrap();
        }
        if store.write(&batch).is_err() {
            break;
        }
    }
    for key in (0..500).map(|key| format!("{key:05}")) {
        // A synced delete takes a block, so the emergency segments run out again and again.
        if store.at(Durability::Synced).delete(&key).is_err() {
            store.compact().unwrap();
            assert!(store.delete(&key).unwrap());
        }
    }
}

/// Follows "Plan disk space" in the manual.
#[test]
fn a_mass_delete_fits_on_the_smallest_disk_once_its_view_is_dropped() {
    const SEGMENT_BYTES: u64 = 256 << 10;
    let disk = SimDisk::new(1);
    disk.set_unit(4096);
    let builder = DataWal::builder("sim").compact_above_percent(Some(50));
    let store = builder.segment_bytes(SEGMENT_BYTES).disk(&disk).open().unwrap();
    for n in 0..500 {
        // The sorted keys come from all segments in turn, so compaction has to copy.
        store.put(key(n * 37 % 500), [7; 16_000]).unwrap();
    }
    let live_bytes = store.stats().live_bytes;
    disk.set_capacity(Some(live_bytes * 6 / 5 + 5 * SEGMENT_BYTES + (100 << 10)));

    let view = store.snapshot().unwrap();
    let keys = view.keys().unwrap();
    drop(view);
    for key in keys {
        assert!(store.delete(key).unwrap());
    }
    for n in 0..400 {
        store.put(key(n), [8; 16_000]).unwrap();
    }
    assert_eq!(store.len().unwrap(), 400);
}
