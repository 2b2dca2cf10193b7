//! The steps of a compaction, with a writer between them.

use super::*;

use std::sync::atomic::Ordering;

use crate::compaction::COPIES_BYTES;
use crate::kv::DataWal;
use crate::kv::handle::tests::store;
use crate::kv::index::IndexEntry;
use crate::kv::record;
use crate::{Durability, RecordRef};

/// Adds the record of a key, as compaction reads it before it locks the shard.
fn add(copies: &mut Copies<'_, Store>, store: &Store, key: &str) {
    let hash = store.index.hash(key.as_bytes());
    let slot = store.index.get(hash).unwrap();
    let data = store.log.read(slot.place()).unwrap().into_data();
    copies.add(slot, (Original { hash, slot }, data)).unwrap();
}

fn group_of<'a>(store: &'a Store, key: &str) -> Copies<'a, Store> {
    let mut copies = Copies::new(store, &store.log, &store.space);
    add(&mut copies, store, key);
    copies
}

fn place_of(store: &Store, key: &str) -> Option<RecordRef> {
    store.index.get(store.index.hash(key.as_bytes())).map(|slot| slot.place())
}

#[test]
fn a_record_that_is_superseded_after_the_first_check_is_not_copied() {
    let dir = tempfile::tempdir().unwrap();
    let wal = store(dir.path());
    let store = wal.store();
    for is_put in [true, false] {
        wal.put("k", "old").unwrap();
        let mut copies = group_of(store, "k");
        if is_put {
            wal.put("k", "new").unwrap();
        } else {
            wal.delete("k").unwrap();
        }
        let (place, last) = (place_of(store, "k"), store.log.appended_seq());
        copies.finish().unwrap();
        assert_eq!((copies.records, store.log.appended_seq()), (0, last));
        assert_eq!(place_of(store, "k"), place);
    }
}

#[test]
fn a_record_of_a_key_with_a_pending_write_is_not_copied() {
    let dir = tempfile::tempdir().unwrap();
    let wal = store(dir.path());
    let store = wal.store();
    wal.put("k", "old").unwrap();
    let mut copies = group_of(store, "k");
    let hash = store.index.hash(b"k");
    let bytes = record::encode(b"k", Some(b"new")).unwrap();
    let shard = store.index.lock_shards([hash]);
    let commit = store.log.at(Durability::Written).submit(&bytes).unwrap();
    let slot = store.log.slot_of(commit.record_ref()).unwrap();
    let pending = shard.begin(&*store.index, vec![IndexEntry { hash, slot, is_put: true }]);

    copies.copy().unwrap();
    assert_eq!(copies.records, 0);
    commit.wait().unwrap();
    pending.publish();
    assert_eq!(wal.get("k").unwrap().unwrap(), b"new");
}

#[test]
fn a_copy_does_not_replace_a_put_that_came_before_it_was_written() {
    let dir = tempfile::tempdir().unwrap();
    let wal = store(dir.path());
    let store = wal.store();
    wal.put("k", "old").unwrap();
    let mut copies = group_of(store, "k");
    copies.copy().unwrap();
    assert_eq!(copies.records, 1);
    wal.put("k", "new").unwrap();
    copies.finish().unwrap();
    assert_eq!(wal.get("k").unwrap().unwrap(), b"new");
    assert_eq!(store.index.sums.records.load(Ordering::Relaxed), 3);
    wal.close().unwrap();
    let again = self::store(dir.path());
    assert_eq!(again.get("k").unwrap().unwrap(), b"new");
}

#[test]
fn copies_wait_for_the_disk_before_they_are_far_ahead_of_it() {
    let dir = tempfile::tempdir().unwrap();
    let wal = DataWal::builder(dir.path())
        .durability(crate::Durability::Written)
        .first_segment_bytes(8 << 20)
        .sync_after(None);
    let wal = wal.open().unwrap();
    let store = wal.store();
    wal.put("k", vec![7; COPIES_BYTES as usize / 2]).unwrap();
    let copy_twice = || {
        let mut copies = Copies::new(store, &store.log, &store.space);
        for is_far_ahead in [false, true] {
            add(&mut copies, store, "k");
            copies.copy()?;
            assert_eq!(store.log.durable_seq() == store.log.appended_seq(), is_far_ahead);
        }
        Ok(Compacted::default())
    };
    store.space.compaction(Caller::Program, copy_twice).unwrap();
}
