//! The index alone: numbers, pending records and what readers see.

use super::*;
use crate::RecordRef;

fn index() -> Index {
    Index::new([7; 32])
}

fn entry(index: &Index, key: &str, seq: u64, is_put: bool) -> IndexEntry {
    let place = RecordRef::new(Seq::new(seq), Seq::FIRST, seq * 100, 10);
    IndexEntry { hash: index.hash(key.as_bytes()), slot: Slot::of(place).unwrap(), is_put }
}

fn begin<'i>(index: &'i Index, entries: &[IndexEntry]) -> PendingWrite<&'i Index> {
    index.lock_shards(entries.iter().map(|entry| entry.hash)).begin(index, entries.to_vec())
}

fn seq_of(index: &Index, key: &str) -> Option<u64> {
    index.get(index.hash(key.as_bytes())).map(|slot| slot.seq())
}

#[test]
fn a_lower_number_that_is_published_later_changes_nothing() {
    let index = index();
    let (first, second) = (entry(&index, "k", 5, true), entry(&index, "k", 6, true));
    let (earlier, later) = (begin(&index, &[first]), begin(&index, &[second]));
    later.publish();
    assert_eq!(seq_of(&index, "k"), Some(6));
    earlier.publish();
    assert_eq!(seq_of(&index, "k"), Some(6));
    assert_eq!(index.sums.keys.load(Ordering::Relaxed), 1);
    assert_eq!(index.sums.records.load(Ordering::Relaxed), 2);
}

#[test]
fn a_put_that_is_published_after_a_later_delete_does_not_come_back() {
    let index = index();
    let put = begin(&index, &[entry(&index, "k", 5, true)]);
    let delete = begin(&index, &[entry(&index, "k", 6, false)]);
    delete.publish();
    put.publish();
    assert_eq!(seq_of(&index, "k"), None);
    assert_eq!(index.sums.live_bytes.load(Ordering::Relaxed), 0);
}

#[test]
fn the_newest_record_of_a_key_may_be_pending() {
    let index = index();
    let hash = index.hash(b"k");
    assert_eq!(index.lock_shards([hash]).newest(hash), Newest::Absent);
    let first = entry(&index, "k", 5, true);
    let put = begin(&index, &[first]);
    assert_eq!(index.lock_shards([hash]).newest(hash), Newest::Pending { is_put: true });
    put.publish();
    assert_eq!(index.lock_shards([hash]).newest(hash), Newest::Published(first.slot));
    let delete = begin(&index, &[entry(&index, "k", 6, false)]);
    assert_eq!(index.lock_shards([hash]).newest(hash), Newest::Pending { is_put: false });
    drop(delete); // it failed
    assert_eq!(index.lock_shards([hash]).newest(hash), Newest::Published(first.slot));
}

#[test]
fn a_pending_record_that_is_superseded_is_not_the_newest() {
    let index = index();
    let hash = index.hash(b"k");
    let (delete, put) = (entry(&index, "k", 5, false), entry(&index, "k", 6, true));
    let earlier = begin(&index, &[delete]);
    begin(&index, &[put]).publish();
    assert_eq!(index.lock_shards([hash]).newest(hash), Newest::Published(put.slot));
    earlier.publish();
    assert_eq!(index.lock_shards([hash]).newest(hash), Newest::Published(put.slot));
}

#[test]
fn a_copy_takes_the_place_of_its_original_alone() {
    let index = index();
    let original = entry(&index, "k", 5, true);
    begin(&index, &[original]).publish();
    let copy = entry(&index, "k", 9, true).slot;
    index.relocate(original.hash, 5, copy);
    assert_eq!(seq_of(&index, "k"), Some(9));
    begin(&index, &[entry(&index, "k", 10, true)]).publish();
    index.relocate(original.hash, 5, entry(&index, "k", 11, true).slot);
    assert_eq!(seq_of(&index, "k"), Some(10));
    begin(&index, &[entry(&index, "k", 12, false)]).publish();
    index.relocate(original.hash, 10, entry(&index, "k", 13, true).slot);
    assert_eq!(seq_of(&index, "k"), None);
}

#[test]
fn of_one_key_twice_in_a_batch_the_later_one_wins() {
    let index = index();
    let records = [entry(&index, "k", 5, true), entry(&index, "k", 6, false)];
    begin(&index, &records).publish();
    assert_eq!(seq_of(&index, "k"), None);
    let records = [entry(&index, "k", 7, false), entry(&index, "k", 8, true)];
    begin(&index, &records).publish();
    assert_eq!(seq_of(&index, "k"), Some(8));
    assert_eq!(index.sums.keys.load(Ordering::Relaxed), 1);
}

#[test]
fn slots_come_in_the_order_of_their_records() {
    let index = index();
    for seq in (1..500).rev() {
        begin(&index, &[entry(&index, &seq.to_string(), seq, true)]).publish();
    }
    let seqs: Vec<u64> = index.slots(|| (Seq::new(499), ())).0.iter().map(Slot::seq).collect();
    assert_eq!(seqs, (1..500).collect::<Vec<_>>());
    let bytes = index.bytes() / 499;
    assert!((37..=37 * 5).contains(&bytes), "{bytes} bytes for each key");
}

#[test]
fn a_write_of_many_records_is_published_in_order() {
    let count = crate::short_or_full(100_000, 1_000_000);
    let index = index();
    let earlier = begin(&index, &[entry(&index, "7", 1, true), entry(&index, "other", 2, true)]);
    let entries: Vec<_> =
        (0..count).map(|n| entry(&index, &(n % (count - 1)).to_string(), n + 3, true)).collect();
    begin(&index, &entries).publish();
    earlier.publish();
    let found = ["7", "0", "other"].map(|key| seq_of(&index, key));
    assert_eq!(found, [Some(10), Some(count + 2), Some(2)]);
    drop(begin(&index, &entries));
    assert!(
        index
            .lock_shards(entries.iter().map(|entry| entry.hash))
            .held
            .iter()
            .all(|(_, it)| it.is_empty())
    );
}

#[test]
fn any_number_of_pending_records_of_a_key_take_one_entry_until_the_last_is_published() {
    const RECORDS: u64 = 1000;
    let index = index();
    let hash = index.hash(b"k");
    let entries = || index.shards[hash.shard()].pending.lock().len();
    let write = |seq| (seq, begin(&index, &[entry(&index, "k", seq, true)]));
    let mut writes: Vec<_> = (1..=RECORDS).map(write).collect();
    writes.sort_by_key(|(seq, _)| (seq * 37 + 500) % RECORDS);
    let mut highest = 0;
    for (seq, write) in writes {
        assert_eq!(entries(), 1);
        write.publish();
        highest = highest.max(seq);
        assert_eq!(seq_of(&index, "k"), Some(highest));
        let newest = index.lock_shards([hash]).newest(hash);
        assert_eq!(newest == Newest::Pending { is_put: true }, highest < RECORDS);
    }
    assert_eq!(entries(), 0);
}

#[test]
fn writers_resume_before_the_first_slot_is_listed() {
    struct Resume<'i>(&'i Index);

    impl Drop for Resume<'_> {
        fn drop(&mut self) {
            assert!((0..SHARDS).all(|at| self.0.table(at).is_listing()));
            begin(self.0, &[entry(self.0, "old", 2, false), entry(self.0, "new", 3, true)])
                .publish();
        }
    }

    let index = index();
    let old = entry(&index, "old", 1, true);
    begin(&index, &[old]).publish();
    assert_eq!(index.slots(|| (Seq::FIRST, Resume(&index))).0, [old.slot]);
    assert!(!(0..SHARDS).any(|at| index.table(at).is_listing()));
}

#[test]
fn a_listing_has_each_key_once_although_keys_change_between_its_pages() {
    const KEYS: u64 = 600;
    let (index, mut table, mut slots) = (index(), ShardTable::default(), Vec::new());
    let set = |table: &mut ShardTable, key: u64, seq, is_put: bool| {
        let entry = entry(&index, &key.to_string(), seq, is_put);
        table.set(entry.hash, is_put.then_some(entry.slot));
    };
    // Key `n` has record `n`, and compaction has appended a copy of it as record `KEYS + n`.
    (1..=KEYS).for_each(|key| set(&mut table, key, key, true));
    table.begin_listing(2 * KEYS);
    let mut later = 2 * KEYS + 1..;
    for page in 0..KEYS {
        let before = slots.len();
        if table.list_page(&mut slots) {
            assert!(page > 10, "it took only {page} pages");
            break;
        }
        assert!(slots.len() - before < 100);
        if page == 0 {
            (1..=KEYS).step_by(3).for_each(|key| set(&mut table, key, KEYS + key, true));
        }
        // Overwrites, deletes and new keys, which also split pages.
        for seq in later.by_ref().take(40) {
            set(&mut table, seq * 7 % (2 * KEYS + 1), seq, seq % 4 != 0);
        }
    }
    let mut keys: Vec<u64> = slots.iter().map(|slot| (slot.seq() - 1) % KEYS + 1).collect();
    keys.sort_unstable();
    assert!(slots.iter().all(|slot| slot.seq() <= 2 * KEYS));
    assert_eq!(keys, Vec::from_iter(1..=KEYS));
}
