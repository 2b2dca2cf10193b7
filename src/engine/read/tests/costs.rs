//! Counts what lookups read, in segments of several shapes. No index helps them.

use std::time::{Duration, SystemTime};

use super::world::{name_of, read_only};
use crate::Durability::{self, Synced, Written};
use crate::format::encode_stand_alone;
use crate::io::{Access, SimDisk, Storage};
use crate::{Batch, Builder, Log, Seq};

const KIB: u64 = 1 << 10;
const SEGMENT_BYTES: u64 = 8 << 20;

/// The number and the size of the records in the nth batch.
type BatchShape = fn(u64) -> (u64, usize);

/// How a log is written, and the most that a lookup may read in it.
struct Load {
    name: &'static str,
    /// `None` for an import, which has no padding.
    level: Option<Durability>,
    batches: u64,
    batch: BatchShape,
    reads_max: u64,
    bytes_max: u64,
}

const fn load(
    name: &'static str,
    level: Option<Durability>,
    (batches, batch): (u64, BatchShape),
    (reads_max, kib_max): (u64, u64),
) -> Load {
    Load { name, level, batches, batch, reads_max, bytes_max: kib_max * KIB }
}

const LOADS: [Load; 8] = [
    load("lone", Some(Synced), (1000, |_| (1, 200)), (3, 20)),
    load("groups", Some(Synced), (500, |_| (32, 200)), (3, 20)),
    load("large", Some(Synced), (20, |_| (30, 10_000)), (6, 320)),
    load("dense", Some(Written), (5000, |nth| (1, 50 + nth as usize * 7919 % 900)), (5, 40)),
    load(
        "dense and skewed",
        Some(Written),
        (4000, |nth| (1, if nth < 3500 { 0 } else { 5000 })),
        (16, 120),
    ),
    load("packed", None, (5000, |nth| (1 + nth % 3, 300)), (5, 40)),
    load(
        "large first",
        Some(Synced),
        (900, |nth| if nth < 3 { (1000, 1000) } else { (1, 9) }),
        (16, 1200),
    ),
    load(
        "large between",
        Some(Synced),
        (900, |nth| (1, if nth % 250 == 99 { 1 << 20 } else { 9 })),
        (80, 2500),
    ),
];

fn builder() -> Builder {
    let builder = Log::builder("sim").segment_bytes(SEGMENT_BYTES);
    builder.first_segment_bytes(SEGMENT_BYTES).sync_after(None).index_bytes(0).fast_open(true)
}

/// An open log of `load`, which has one segment unless it is an import.
fn written(load: &Load) -> (SimDisk, Log) {
    let disk = SimDisk::new(1);
    disk.set_unit(4096);
    let records = |nth| {
        let (count, bytes) = (load.batch)(nth);
        vec![vec![0; bytes]; count as usize]
    };
    let Some(level) = load.level else {
        let mut rebuild = builder().disk(&disk).rebuild(Seq::FIRST).unwrap();
        for nth in 0..load.batches {
            rebuild.push(nth, records(nth)).unwrap();
        }
        rebuild.finish().unwrap();
        return (disk.clone(), builder().disk(&disk).open().unwrap());
    };
    let log = builder().durability(level).disk(&disk).open().unwrap();
    for nth in 0..load.batches {
        let mut batch = Batch::new();
        for record in records(nth) {
            batch.push(record).unwrap();
        }
        log.append(&batch).unwrap();
    }
    log.flush().unwrap();
    assert_eq!(log.segments().len(), 1, "{}", load.name);
    (disk, log)
}

/// The calls that `action` makes, and the bytes that it reads from segments.
fn cost(disk: &SimDisk, action: impl FnOnce()) -> (u64, u64) {
    let names = disk.names().into_iter().filter(|it| it.ends_with(".seg")).collect::<Vec<_>>();
    let bytes = || names.iter().map(|it| disk.bytes_read(it)).sum::<u64>();
    let before = (disk.calls(), bytes());
    action();
    (disk.calls() - before.0, bytes() - before.1)
}

/// Checks the cost of lookups all over the first `last` records.
fn assert_cheap(load: &Load, disk: &SimDisk, log: &Log, last: Seq, when: &str) {
    log.get(Seq::FIRST).unwrap();
    let mut worst = (0, 0);
    for seq in (0..=40).map(|nth| Seq::new(1 + (last.get() - 1) * nth / 40)) {
        let page = || assert_eq!(log.reader_from(seq).unwrap().next().unwrap().unwrap().seq(), seq);
        let tail = || assert_eq!(log.tail(seq).unwrap().next().unwrap().unwrap().seq(), seq);
        let back = || {
            let mut reader = log.reader().unwrap();
            reader.seek_back(seq);
            assert_eq!(reader.next_back().unwrap().unwrap().seq(), seq);
        };
        // A tail from the start of a segment reads whole windows.
        let of_tail = if seq == Seq::FIRST { (0, 0) } else { cost(disk, tail) };
        for (calls, bytes) in [cost(disk, page), cost(disk, back), of_tail] {
            worst = (worst.0.max(calls), worst.1.max(bytes));
        }
    }
    // Up to three calls ask for the length of the file.
    let is_cheap = worst.0 <= load.reads_max + 3 && worst.1 <= load.bytes_max;
    assert!(is_cheap, "{}, {when}: {worst:?} calls and bytes", load.name);
}

#[test]
fn a_lookup_by_number_reads_little_in_every_kind_of_segment() {
    for load in &LOADS {
        let (disk, log) = written(load);
        let last = log.durable_seq();
        assert_cheap(load, &disk, &log, last, "active");
        let last = Seq::new(last.get() * 9 / 10);
        log.truncate_after(last).unwrap();
        log.append("later").unwrap();
        log.close().unwrap();
        assert_cheap(load, &disk, &builder().disk(&disk).open().unwrap(), last, "cut and skipped");
    }
}

#[test]
fn a_search_does_not_read_the_blank_rest_of_a_file() {
    let (disk, log) =
        written(&load("short", Some(Synced), (100, |nth| (1 + nth % 7, 200)), (0, 0)));
    for seq in (2..log.durable_seq().get() - 9).step_by(37).map(Seq::new) {
        // A tail of another process does not know where the batches end.
        let mut tail = builder().disk(&disk).tail(seq).unwrap();
        let first = || assert_eq!(tail.next_timeout(Duration::ZERO).unwrap().unwrap().seq(), seq);
        let (_, bytes) = cost(&disk, first);
        assert!(bytes <= 300 * KIB, "{bytes} bytes for record {seq}");
    }
}

#[test]
fn a_lookup_by_time_searches_one_segment() {
    let disk = SimDisk::new(1);
    disk.set_unit(4096);
    let open = || builder().segment_bytes(1 << 20).first_segment_bytes(1 << 20).disk(&disk).open();
    for _ in 0..3 {
        let log = open().unwrap();
        for _ in 0..1000 {
            log.append("record").unwrap();
        }
        log.close().unwrap();
    }
    let log = open().unwrap();
    for seq in (1..=3000).step_by(271).map(Seq::new) {
        let time =
            SystemTime::UNIX_EPOCH + Duration::from_nanos(log.get(seq).unwrap().time_nanos());
        let (_, bytes) = cost(&disk, || assert!(log.seq_at_time(time).unwrap() <= seq));
        assert!(bytes <= 200 * KIB, "{bytes} bytes for record {seq}");
    }
}

#[test]
fn going_back_reads_each_byte_at_most_twice_and_the_newest_records_take_few() {
    let stand_alone = SimDisk::new(1);
    let batch = |seq| encode_stand_alone([[1; 1000].as_slice()], seq, 0, 0).unwrap();
    let file = stand_alone.open(&name_of(Seq::FIRST), Access::Create).unwrap();
    file.write_at(&(1..3000).flat_map(batch).collect::<Vec<u8>>(), 0).unwrap();
    let closed = |load: &Load| {
        let (disk, log) = written(load);
        let (_, bytes) = cost(&disk, || drop(log.reader().unwrap().next_back().unwrap().unwrap()));
        assert!(bytes <= load.bytes_max, "{}: {bytes} bytes", load.name);
        log.close().unwrap();
        (load.name, disk)
    };
    for (name, disk) in LOADS.iter().map(closed).chain([("stand-alone", stand_alone)]) {
        let reader = read_only(builder(), disk.clone());
        let records = reader.end_seq().get() as usize;
        let (_, bytes) = cost(&disk, || assert_eq!(reader.rev().flatten().count(), records));
        let segments = disk.list().unwrap().into_iter().filter(|name| name.ends_with(".seg"));
        let file_bytes: u64 = segments.map(|name| disk.content(&name).unwrap().len() as u64).sum();
        assert!(bytes <= 2 * file_bytes, "{name}: {bytes} of {file_bytes} bytes");
    }
}
