//! A full disk has a way out: in any order of deletes, across restarts and crashes, and although
//! another program takes the free space whenever the log is idle or closed.

use std::assert_matches;

use ringwal::kv::{DataWal, WriteBatch};
use ringwal::streams::{StreamBatch, Streams};
use ringwal::{Blocks, Error, Result, SimDisk, SimFault};
use support::rng::Rng;

use super::{BLOCK_BYTES, Store, disk};
use crate::seeds;

struct Service {
    disk: SimDisk,
    store: Store,
    options: Options,
    slots: Vec<u64>,
}

#[derive(Clone, Copy, Debug)]
struct Options {
    is_kv: bool,
    /// A store without background compaction, whose owner follows the manual.
    is_manual: bool,
    segment_bytes: u64,
    blocks: Option<Blocks>,
}

fn open(disk: &SimDisk, Options { is_kv, is_manual, segment_bytes, blocks }: Options) -> Store {
    if is_kv {
        let builder = DataWal::builder("sim").segment_bytes(segment_bytes);
        let builder = builder.compact_above_percent((!is_manual).then_some(50));
        Store::Kv(builder.preallocate(blocks).disk(disk).open().unwrap())
    } else {
        let builder = Streams::builder("sim").segment_bytes(segment_bytes).cache_bytes(0);
        Store::Streams(builder.preallocate(blocks).disk(disk).open().unwrap())
    }
}

impl Service {
    fn put(&mut self, count: u64, bytes: u64) -> Result<()> {
        let first = self.slots.last().map_or(0, |last| last + 1);
        let (slots, value) = (first..first + count, vec![7; bytes as usize]);
        match &self.store {
            Store::Kv(store) => {
                let mut batch = WriteBatch::new();
                for slot in slots.clone() {
                    batch.put(slot.to_le_bytes(), &value)?;
                }
                store.write(&batch)?;
            }
            Store::Streams(streams) => {
                let mut batch = StreamBatch::new();
                for slot in slots.clone() {
                    batch.append(slot, &value)?;
                }
                streams.write(&batch)?;
            }
        }
        self.slots.extend(slots);
        Ok(())
    }

    fn try_delete(&self, slots: &[u64]) -> Result<()> {
        match &self.store {
            Store::Kv(store) => {
                let mut batch = WriteBatch::new();
                for slot in slots {
                    batch.delete(slot.to_le_bytes())?;
                }
                store.write(&batch)
            }
            Store::Streams(streams) => {
                let mut batch = StreamBatch::new();
                for &slot in slots {
                    batch.delete(slot)?;
                }
                streams.write(&batch)
            }
        }
    }

    fn delete(&self, slots: &[u64]) -> Result<()> {
        match self.try_delete(slots) {
            Err(Error::NoSpace { .. }) if self.options.is_manual => {
                self.compact()?;
                self.try_delete(slots)
            }
            deleted => deleted,
        }
    }

    fn compact(&self) -> Result<()> {
        match &self.store {
            Store::Kv(store) => store.compact().map(drop),
            Store::Streams(streams) => streams.compact().map(drop),
        }
    }

    fn len(&self) -> usize {
        match &self.store {
            Store::Kv(store) => store.len().unwrap(),
            Store::Streams(streams) => streams.ids().unwrap().len(),
        }
    }

    /// Another program takes every free block.
    fn lose_free_space(&self) {
        self.store.settle();
        let bytes = |name: String| self.disk.content(&name).unwrap().len() as u64;
        let files = self.disk.names().into_iter().map(bytes);
        self.disk.set_capacity(Some(files.map(|bytes| bytes.next_multiple_of(BLOCK_BYTES)).sum()));
    }

    fn restart(&mut self, rng: &mut Rng) {
        match rng.below(3) {
            0 => self.store.close(),
            1 => {
                self.store.flush();
                self.store.settle();
                self.disk = self.disk.kill();
            }
            _ => {
                // The power fails during a compaction. The other program is down as well.
                self.store.flush();
                self.disk.fail_at(self.disk.calls() + rng.below(200), SimFault::PowerCut);
                let _interrupted = self.compact();
                self.disk = self.disk.crash();
                self.store = open(&self.disk, self.options);
                return;
            }
        }
        self.lose_free_space();
        self.store = open(&self.disk, self.options);
    }
}

/// Returns the calls that the disk has seen since the last restart.
fn fill_and_empty(seed: u64) -> Vec<String> {
    let mut rng = Rng::new(seed);
    let (is_kv, segment_bytes) =
        (!seed.is_multiple_of(3), rng.pick(&[4 << 10, 32 << 10, 600 << 10]));
    let blocks = [None, Some(Blocks::AsTheyCome)][(seed / 6 % 2) as usize];
    let options = Options { is_kv, is_manual: seed % 3 == 1, segment_bytes, blocks };
    let disk = disk(seed, Some(rng.between(8, 12) * segment_bytes + (400 << 10)));
    let mut service = Service { store: open(&disk, options), disk, options, slots: Vec::new() };
    // Batches that are well filled leave compaction no padding to gain.
    let bytes = segment_bytes / rng.pick(&[8, 50]);
    let refused = (0..100_000).find_map(|_| match rng.below(20) {
        0 if seed.is_multiple_of(4) => service.put(1, rng.between(1, 3 * segment_bytes)).err(),
        _ => service.put(rng.between(6, 12), bytes).err(),
    });
    assert_matches!(refused, Some(Error::NoSpace { .. }));
    service.lose_free_space();

    let order = rng.below(3);
    for _ in 0..60.min(service.slots.len() / 2) {
        let at = match order {
            0 => service.slots.len() - 1,
            1 => rng.below(service.slots.len() as u64) as usize,
            _ => 0,
        };
        let slot = service.slots.remove(at);
        service.delete(&[slot]).unwrap();
        match rng.below(12) {
            0 => service.restart(&mut rng),
            1 => service.lose_free_space(),
            _ => {}
        }
    }
    assert_eq!(service.len(), service.slots.len());
    service.disk.start_trace();
    for slots in std::mem::take(&mut service.slots).rchunks(50) {
        service.delete(slots).unwrap();
    }
    service.compact().unwrap();
    service.put(1, 100).unwrap();
    assert_eq!(service.len(), 1);
    service.disk.trace()
}

// Checks promise 33.
#[test]
fn a_full_log_can_be_emptied_in_any_order_although_its_disk_fills_while_it_is_closed() {
    seeds::assert_each_seed(12, |seed| assert!(!fill_and_empty(seed).is_empty()));
}

#[test]
fn a_seed_determines_every_call_to_the_disk() {
    for seed in 3..6 {
        assert_eq!(fill_and_empty(seed), fill_and_empty(seed));
    }
}

#[test]
fn a_refused_truncation_starts_a_compaction_that_gains_less_than_a_tenth_or_a_segment() {
    let options = Options { is_kv: false, is_manual: false, segment_bytes: 64 << 20, blocks: None };
    let disk = disk(7, None);
    let mut service = Service { store: open(&disk, options), disk, options, slots: Vec::new() };
    // Each open begins a segment, so the emergency segments stay small.
    for _ in 0..40 {
        service.put(100, 2500).unwrap();
        service.store.close();
        service.store = open(&service.disk, options);
    }
    service.lose_free_space();
    for slot in 3840..4000 {
        service.delete(&[slot]).unwrap();
    }
    assert_eq!(service.len(), 3840);
}
