//! Writes logs with random histories, for the tests of lookups.

use std::sync::Arc;
use std::time::Duration;

use support::rng::Rng;

use crate::clock::SimClock;
use crate::engine::manifest::identity::Mode;
use crate::engine::recovery::Skip;
use crate::format::{HEADER_SIZE, RECORD_HEAD_SIZE, encode_stand_alone};
use crate::io::{Access, SimDisk, Storage};
use crate::segment::name::segment_filename;
use crate::shard::ShardId;
use crate::{Batch, Builder, Durability, Log, Reader, Record, Seq};

pub(super) fn read_only(builder: Builder, storage: impl Storage + 'static) -> Reader {
    let builder = builder.fast_open(true).skipping(Skip::Everything);
    builder.read_only_on(Arc::new(storage), Mode::ReadOnly, &mut || (), &mut |_| Ok(())).unwrap()
}

pub(super) fn name_of(segment: Seq) -> String {
    segment_filename(ShardId::SINGLE, segment.get())
}

pub(super) struct World {
    pub(super) rng: Rng,
    pub(super) disk: SimDisk,
    pub(super) log: Log,
    /// Whether records may contain copies of the log's batches.
    pub(super) has_copies: bool,
    /// The segments before this record cannot be searched.
    pub(super) searchable_from: Seq,
    builder: Builder,
    unit: u64,
    clock: SimClock,
}

impl World {
    /// A log that is new, imported with times in any order, or made of stand-alone batches.
    pub(super) fn new(seed: u64) -> World {
        let (mut rng, disk) = (Rng::new(seed), SimDisk::new(seed));
        let clock = SimClock { boot: Some(1), ..SimClock::default() };
        clock.set();
        let unit = rng.pick(&[512, 4096]);
        disk.set_unit(unit);
        let bytes = rng.pick(&[64 << 10, 512 << 10]);
        let builder = Log::builder("sim").segment_bytes(bytes).first_segment_bytes(bytes);
        let builder = builder.sync_after(None).index_bytes(rng.pick(&[0, 2000, 1 << 20]));
        let mut searchable_from = Seq::FIRST;
        match seed % 4 {
            1 => {
                let mut rebuild = builder.clone().disk(&disk).rebuild(Seq::FIRST).unwrap();
                for _ in 0..100 {
                    rebuild.push(rng.below(1 << 61), random_records(&mut rng)).unwrap();
                }
                rebuild.finish().unwrap();
            }
            2 => {
                let mut bytes = Vec::new();
                for _ in 0..40 {
                    let (records, first) = (random_records(&mut rng), searchable_from.get());
                    searchable_from = Seq::new(first + records.len() as u64);
                    let records = records.iter().map(Vec::as_slice);
                    bytes
                        .extend(encode_stand_alone(records, first, rng.below(1 << 61), 0).unwrap());
                }
                disk.open(&name_of(Seq::FIRST), Access::Create)
                    .unwrap()
                    .write_at(&bytes, 0)
                    .unwrap();
            }
            _ => {}
        }
        let log = open(&builder, &mut rng, &disk);
        let has_copies = rng.percent(40);
        World { rng, disk, log, has_copies, searchable_from, builder, unit, clock }
    }

    pub(super) fn builder(&self) -> Builder {
        self.builder.clone()
    }

    /// The result of a plain scan.
    pub(super) fn records(&self) -> Vec<Record> {
        self.log.reader().unwrap().map(Result::unwrap).collect()
    }

    /// Appends some batches, and then changes the log or the clock.
    pub(super) fn step(&mut self) {
        let World { rng, log, clock, .. } = self;
        for _ in 0..rng.pick(&[1, 10, 60]) {
            let mut batch = Batch::new();
            for record in random_records(rng) {
                batch.push(record).unwrap();
            }
            log.append(&batch).unwrap();
            if rng.percent(20) {
                log.flush().unwrap();
            }
        }
        let (first, last) = (log.first_seq().get(), log.flush().unwrap().get());
        match rng.below(8) {
            0 => log.truncate_after(Seq::new(rng.between(first.midpoint(last), last))).unwrap(),
            1 => drop(
                log.truncate_before(Seq::new(rng.between(first, first.midpoint(last)))).unwrap(),
            ),
            2 | 3 => {
                clock.uptime += Duration::from_secs(rng.below(100));
                clock.wall_seconds += rng.pick(&[-3600, -2, 2, 3600]);
                clock.set();
            }
            4 | 5 => {
                log.close().unwrap();
                // Log time does not record a step of 700 ms, so times fall between two epochs. No
                // steps add up to exactly a second, which is its tolerance: each reading of the
                // clocks could then fall on either side, and change a record's time.
                clock.wall_millis -= rng.pick(&[0, 700, 3_600_000]);
                clock.boot = clock.boot.map(|boot| boot + rng.below(2));
                clock.set();
                *log = open(&self.builder, rng, &self.disk);
            }
            _ if self.has_copies => self.append_copy(),
            _ => {}
        }
    }

    /// Appends the start of the last segment as a record, in which its batches are aligned.
    fn append_copy(&mut self) {
        let segment = self.log.segments().last().unwrap().first_seq;
        let mut copy = self.disk.content(&name_of(segment)).unwrap();
        copy.truncate(self.rng.pick(&[4 << 10, 40 << 10]));
        let padding = vec![0; self.unit as usize - HEADER_SIZE - RECORD_HEAD_SIZE];
        self.log.append([padding, copy].concat()).unwrap();
        self.log.flush().unwrap();
    }
}

impl Drop for World {
    fn drop(&mut self) {
        SimClock::default().set();
    }
}

fn open(builder: &Builder, rng: &mut Rng, disk: &SimDisk) -> Log {
    let level = rng.pick(&[Durability::Synced, Durability::Written]);
    builder.clone().durability(level).fast_open(rng.percent(50)).disk(disk).open().unwrap()
}

/// Mostly lone records, and now and then a batch that no probe reads across.
fn random_records(rng: &mut Rng) -> Vec<Vec<u8>> {
    let (count, bytes_max) = match rng.below(100) {
        0 => (1, 200_000),
        1..20 => (rng.between(2, 20), 600),
        _ => (1, 300),
    };
    let mut record = |_| {
        let (words, word) = (rng.below(bytes_max / 8), rng.next_u64());
        if rng.percent(10) {
            vec![0; words as usize * 8 + 3]
        } else {
            word.to_le_bytes().repeat(words as usize)
        }
    };
    (0..count).map(&mut record).collect()
}
