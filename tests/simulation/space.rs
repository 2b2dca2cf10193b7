//! Disk use follows live data: kv and streams with automatic compaction on a small simulated disk.
//!
//! Both logs store one value per slot: a key, or a stream that keeps only its last record. On a
//! simulated disk compaction runs only when a writer has to wait for it, which is the worst case.

mod backlog;
mod full_disk;

use std::assert_matches;
use std::collections::BTreeMap;

use ringwal::kv::{DataWal, WriteBatch};
use ringwal::streams::{StreamBatch, Streams};
use ringwal::{Error, Result, SimDisk};
use support::executor::run_stepped;
use support::rng::Rng;

use crate::seeds;

const SEGMENT_BYTES: u64 = 32 << 10;
const BLOCK_BYTES: u64 = 4096;
/// The part of the documented headroom that does not depend on sizes: mostly the `state` file.
const FIXED_BYTES: u64 = 100 << 10;

enum Store {
    Kv(DataWal),
    Streams(Streams),
}

impl Store {
    fn close(&self) {
        match self {
            Store::Kv(store) => store.close().unwrap(),
            Store::Streams(streams) => streams.close().unwrap(),
        }
    }

    fn flush(&self) {
        match self {
            Store::Kv(store) => store.fsync().unwrap(),
            Store::Streams(streams) => streams.flush().unwrap(),
        }
    }

    /// Runs the log until it has nothing left to do.
    fn settle(&self) {
        support::repeat_while(|| match self {
            Store::Kv(store) => store.step(),
            Store::Streams(streams) => streams.step(),
        });
    }
}

/// A log, and the values that it must hold.
struct World {
    is_kv: bool,
    disk: SimDisk,
    store: Store,
    values: BTreeMap<u64, Vec<u8>>,
    writes: u64,
}

fn disk(seed: u64, capacity: Option<u64>) -> SimDisk {
    let disk = SimDisk::new(seed);
    disk.set_unit(BLOCK_BYTES);
    disk.set_capacity(capacity);
    disk
}

fn open(disk: &SimDisk, is_kv: bool) -> Store {
    if is_kv {
        let builder = DataWal::builder("sim").segment_bytes(SEGMENT_BYTES);
        Store::Kv(builder.disk(disk).open().unwrap())
    } else {
        let builder = Streams::builder("sim").segment_bytes(SEGMENT_BYTES).cache_bytes(0);
        Store::Streams(builder.disk(disk).open().unwrap())
    }
}

impl World {
    fn new(disk: SimDisk, is_kv: bool) -> World {
        World { is_kv, store: open(&disk, is_kv), disk, values: BTreeMap::new(), writes: 0 }
    }

    /// Writes a value of `bytes`, or deletes the slot. Alternates between the forms of a write.
    fn set(&mut self, slot: u64, bytes: Option<u64>) -> Result<()> {
        self.writes += 1;
        let value = bytes.map(|bytes| vec![self.writes as u8; bytes as usize]);
        match &self.store {
            Store::Kv(store) => {
                let mut batch = WriteBatch::new();
                match &value {
                    Some(value) => batch.put(slot.to_le_bytes(), value)?,
                    None => batch.delete(slot.to_le_bytes())?,
                };
                match self.writes % 3 {
                    0 => store.write(&batch)?,
                    1 => run_stepped(|| store.step(), store.write_async(&batch))?,
                    _ => drop(store.submit(&batch)?),
                }
            }
            Store::Streams(streams) => {
                let mut batch = StreamBatch::new();
                match &value {
                    Some(value) => batch.truncate_after(slot, None)?.append(slot, value)?,
                    None => batch.delete(slot)?,
                };
                match self.writes % 3 {
                    0 => streams.write(&batch)?,
                    1 => drop(run_stepped(|| streams.step(), streams.submit_async(&batch))?),
                    _ => drop(streams.submit(&batch)?),
                }
            }
        }
        match value {
            Some(value) => self.values.insert(slot, value),
            None => self.values.remove(&slot),
        };
        Ok(())
    }

    fn reopen(&mut self) {
        self.store.close();
        self.store = open(&self.disk, self.is_kv);
    }

    fn live_bytes(&self) -> u64 {
        self.values.values().map(|value| value.len() as u64 + 20).sum()
    }

    /// The blocks of all segments, in bytes.
    fn log_bytes(&self) -> u64 {
        let names = self.disk.names().into_iter().filter(|name| name.starts_with("wal-"));
        let bytes = names.map(|name| self.disk.content(&name).unwrap().len() as u64);
        bytes.map(|bytes| bytes.next_multiple_of(BLOCK_BYTES)).sum()
    }

    fn assert_bounded(&self) {
        // After an inline commit, the last segment may still be waiting to be trimmed.
        self.store.settle();
        let (bytes, live) = (self.log_bytes(), self.live_bytes());
        assert!(bytes <= live * 17 / 8 + 4 * SEGMENT_BYTES, "{bytes} bytes for {live} live ones");
    }

    fn assert_intact(&self) {
        let found: BTreeMap<u64, Vec<u8>> = match &self.store {
            Store::Kv(store) => {
                let pair = |(key, value): (Vec<u8>, _)| {
                    (u64::from_le_bytes(key.try_into().unwrap()), value)
                };
                store.items().unwrap().into_iter().map(pair).collect()
            }
            Store::Streams(streams) => {
                let pair = |id: ringwal::streams::StreamId| {
                    let value = streams.find(&id).unwrap().read(0).unwrap().into_data();
                    (id.to_string().parse().unwrap(), value)
                };
                streams.ids().unwrap().into_iter().map(pair).collect()
            }
        };
        assert!(found == self.values, "the log has other values than were written");
    }

    /// Overwrites and deletes a few slots, with an occasional reopen. No write may be refused.
    fn churn(&mut self, rng: &mut Rng, steps: u64) {
        let bytes_max = rng.pick(&[10, 3000, 8000]);
        let reopen_percent = rng.pick(&[0, 1, 20]);
        for _ in 0..steps {
            let bytes = rng.percent(80).then(|| rng.between(1, bytes_max));
            self.set(rng.below(2), bytes).unwrap();
            self.assert_bounded();
            if rng.percent(reopen_percent) {
                self.reopen();
            }
        }
    }

    /// Adds values until a write is refused.
    fn fill(&mut self, rng: &mut Rng) {
        let refused =
            (1000..100_000).find_map(|slot| self.set(slot, Some(rng.between(1, 6000))).err());
        assert_matches!(refused, Some(Error::NoSpace { .. }));
    }
}

#[test]
fn the_log_stays_within_its_bound_and_writes_resume_after_a_full_disk() {
    seeds::assert_each_seed(8, |seed| {
        let mut rng = Rng::new(seed);
        let live = rng.pick(&[0, 100 << 10, 400 << 10]);
        // Either the documented headroom, or enough for the bound to apply first.
        let capacity = (live + 16_000) * rng.pick(&[6, 15]) / 5 + 5 * SEGMENT_BYTES;
        let mut world = World::new(disk(seed, Some(capacity + FIXED_BYTES)), seed % 2 == 0);
        for slot in support::rounds().skip(2) {
            if world.live_bytes() + 6000 > live {
                break;
            }
            world.set(slot, Some(rng.between(1, 6000))).unwrap();
        }
        world.churn(&mut rng, 150);
        world.fill(&mut rng);
        assert!(world.live_bytes() > live, "refused with {} live bytes", world.live_bytes());
        if rng.percent(50) {
            world.reopen();
        }
        let mut slots: Vec<u64> = world.values.keys().copied().collect();
        if rng.percent(50) {
            slots.reverse();
        }
        for slot in slots {
            if world.live_bytes() > live / 2 {
                world.set(slot, None).unwrap();
            }
        }
        world.churn(&mut rng, 50);
        world.reopen();
        world.assert_intact();
    });
}

#[test]
fn short_segments_left_by_reopening_are_merged() {
    for is_kv in [true, false] {
        let mut world = World::new(disk(7, None), is_kv);
        for slot in 0..80 {
            world.set(slot, Some(10)).unwrap();
            world.reopen();
            world.assert_bounded();
        }
        match &world.store {
            Store::Kv(store) => drop(store.compact().unwrap()),
            Store::Streams(streams) => drop(streams.compact().unwrap()),
        }
        assert!(world.disk.names().iter().filter(|name| name.starts_with("wal-")).count() <= 2);
        world.assert_intact();
    }
}

#[test]
fn metadata_and_truncations_alone_do_not_fill_the_disk() {
    // The smaller disk holds the emergency segments and one more.
    for segments in [4, 100] {
        let world = World::new(disk(7, Some(segments * SEGMENT_BYTES + FIXED_BYTES)), false);
        let Store::Streams(streams) = &world.store else { unreachable!() };
        let stream = streams.stream(1).unwrap();
        for index in 0..200 {
            match index < 100 {
                true => drop(stream.set_meta("position").unwrap()),
                false => stream.truncate_before(index).unwrap(),
            }
            streams.flush().unwrap();
            world.assert_bounded();
        }
    }
}

#[test]
fn compaction_does_not_chase_the_padding_of_its_own_copies() {
    // One such value fills less than half of a segment, and two do not fit.
    let builder = DataWal::builder("sim").segment_bytes(4096).compact_above_percent(Some(10));
    let store = builder.disk(&disk(7, None)).open().unwrap();
    for key in 0..100_u8 {
        store.put([key], [7; 2010]).unwrap();
    }
    let written = store.metrics().records;
    assert!(written < 1000, "{written} records for 100 puts");
}

#[test]
fn compaction_starts_when_a_spare_segment_is_refused_before_any_write_is() {
    let disk = disk(7, Some(24 * SEGMENT_BYTES));
    let builder = DataWal::builder("sim").segment_bytes(SEGMENT_BYTES);
    let store = builder.compact_above_percent(Some(90)).disk(&disk).open().unwrap();
    for key in 0..300_u32 {
        let mut batch = WriteBatch::new();
        batch.put(key.min(100).to_le_bytes(), [7; 4000]).unwrap();
        // This form does not retry, so it would report a refusal for space.
        let deadline = support::Deadline::start();
        while let Err(error) = store.try_submit(&batch) {
            deadline.check();
            assert_matches!(error, Error::QueueFull);
            store.step();
        }
        store.fsync().unwrap();
        support::repeat_while(|| store.step());
    }
    assert!(store.metrics().spares_refused > 0);
}
