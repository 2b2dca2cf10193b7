//! Garbage that a consumer holds, or that was there before the open.
//!
//! On a simulated disk, a log is compacted only when a writer is throttled, so a segment that is
//! freed shows that.

use std::time::Duration;

use ringwal::{Consumers, Seq};

use super::*;

const VALUE_BYTES: u64 = 3000;
const SLOTS: u64 = 30;

impl World {
    fn consumers(&self) -> Consumers {
        match &self.store {
            Store::Kv(store) => store.consumers(),
            Store::Streams(streams) => streams.consumers(),
        }
    }

    fn first_seq(&self) -> Seq {
        Seq::new(self.consumers().state().unwrap().first_seq)
    }

    /// Makes this many writes, each of which takes a block.
    fn overwrite(&mut self, slots: u64, writes: u64) {
        for nth in 0..writes {
            self.set(nth % slots, Some(VALUE_BYTES)).unwrap();
            self.store.flush();
        }
    }

    /// The first writes are not throttled, but those that keep adding garbage are.
    fn assert_throttled_only_for_new_garbage(&mut self) {
        let first_seq = self.first_seq();
        self.overwrite(1, 2 * SEGMENT_BYTES / BLOCK_BYTES);
        assert_eq!(self.first_seq(), first_seq);
        self.overwrite(1, 2 * SLOTS + 4 * SEGMENT_BYTES / BLOCK_BYTES);
        self.assert_bounded();
        self.assert_intact();
    }
}

#[test]
fn a_store_that_opens_far_above_its_bound_is_throttled_only_for_new_garbage() {
    let disk = disk(7, None);
    let builder = DataWal::builder("sim").segment_bytes(SEGMENT_BYTES).compact_above_percent(None);
    let store = Store::Kv(builder.disk(&disk).open().unwrap());
    let mut world = World { is_kv: true, disk, store, values: BTreeMap::new(), writes: 0 };
    world.overwrite(SLOTS, 10 * SLOTS);
    assert!(world.log_bytes() > 10 * world.live_bytes());
    world.reopen();
    world.assert_throttled_only_for_new_garbage();
}

#[test]
fn nothing_is_copied_out_of_held_segments_and_their_release_throttles_no_write() {
    for is_kv in [true, false] {
        let mut world = World::new(disk(7, None), is_kv);
        let mut audit = world.consumers().open("audit").unwrap();
        world.overwrite(SLOTS, SLOTS);
        world.overwrite(1, 9 * SLOTS);
        let records: Vec<_> =
            std::iter::from_fn(|| audit.next_timeout(Duration::ZERO).unwrap()).collect();
        let values = records.iter().filter(|it| it.data().len() as u64 >= VALUE_BYTES).count();
        assert_eq!(values as u64, world.writes, "store: {is_kv}");

        drop(audit);
        world.consumers().remove("audit").unwrap();
        world.assert_throttled_only_for_new_garbage();
    }
}

#[test]
fn a_consumer_that_always_lags_does_not_lift_the_bound() {
    for is_kv in [true, false] {
        let mut world = World::new(disk(7, None), is_kv);
        let mut audit = world.consumers().open("audit").unwrap();
        let mut unconfirmed = None;
        let lag_bytes = 3 * SEGMENT_BYTES;
        for _ in 0..30 {
            world.overwrite(2, lag_bytes / BLOCK_BYTES);
            let last = std::iter::from_fn(|| audit.next_timeout(Duration::ZERO).unwrap()).last();
            if let Some(position) = unconfirmed.replace(last.unwrap().position()) {
                audit.commit(position).unwrap();
            }
            let bytes = world.log_bytes();
            assert!(bytes <= 4 * lag_bytes + 4 * SEGMENT_BYTES, "store: {is_kv}, {bytes} bytes");
        }
        world.assert_intact();
    }
}
