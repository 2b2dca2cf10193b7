//! What a page of records reads, and what it keeps alive.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::Durability::{Synced, Written};
use crate::engine::manifest::identity::Mode;
use crate::io::hooked::Hooked;
use crate::io::{Access, SimDisk, Storage};
use crate::{Batch, Builder, Durability, Error, Log, Reader, Record, Seq};

const UNIT: u64 = 4096;

/// The level of a log, the records in a batch, and the batches between two syncs.
type Shape = (Durability, u64, u64);

const SHAPES: [Shape; 5] =
    [(Synced, 1, 1), (Synced, 30, 1), (Synced, 400, 1), (Written, 1, 1), (Written, 3, 50)];

fn builder() -> Builder {
    Log::builder("sim").segment_bytes(1 << 20).first_segment_bytes(1 << 20).sync_after(None)
}

fn data(seq: u64) -> Vec<u8> {
    seq.to_le_bytes().repeat(12)
}

/// A closed log of two segments with about 400 KiB each, and the records in each.
fn written((level, records, batches): Shape) -> (SimDisk, u64) {
    let disk = SimDisk::new(1);
    disk.set_unit(UNIT);
    let log = builder().durability(level).disk(&disk).open().unwrap();
    let syncs = 100.min(3000 / (records * batches));
    for _ in 0..2 {
        log.rotate().unwrap();
        for nth in 1..=syncs * batches {
            let mut batch = Batch::new();
            for seq in (log.appended_seq().get() + 1..).take(records as usize) {
                batch.push(data(seq)).unwrap();
            }
            log.append(&batch).unwrap();
            if nth % batches == 0 {
                log.flush().unwrap();
            }
        }
    }
    log.close().unwrap();
    (disk, syncs * batches * records)
}

fn read_only(builder: Builder, storage: impl Storage + 'static) -> Reader {
    builder.read_only_on(Arc::new(storage), Mode::ReadOnly, &mut || (), &mut |_| Ok(())).unwrap()
}

fn bytes_read(disk: &SimDisk) -> u64 {
    disk.names().iter().filter(|it| it.ends_with(".seg")).map(|it| disk.bytes_read(it)).sum()
}

#[track_caller]
fn page(reader: &mut Reader, len: u64) -> Vec<Record> {
    let first = reader.next_seq().get();
    let page: Vec<_> = reader.take(len as usize).map(Result::unwrap).collect();
    assert!(page.iter().map(|it| it.data().to_vec()).eq((first..first + len).map(data)));
    page
}

fn kept_bytes(page: &[Record]) -> u64 {
    let buffers: BTreeMap<_, _> = page.iter().map(|it| it.data.buffer()).collect();
    buffers.values().sum::<usize>() as u64
}

#[test]
fn a_page_keeps_little_alive_and_reads_little() {
    for shape @ (_, records, _) in SHAPES {
        let (disk, half) = written(shape);
        // Ten records may lie in two large batches.
        let bytes_max = (64 << 10) + 2 * records * 104;
        for (is_fast, index_bytes) in [(false, 1 << 20), (true, 1 << 20), (true, 0)] {
            let builder = || builder().fast_open(is_fast).index_bytes(index_bytes);
            let log = builder().disk(&disk).open().unwrap();
            let mut other = read_only(builder(), disk.clone());
            // The first page crosses into the second segment, and the last one ends the log.
            for first in [half - 4, half * 3 / 4, half * 2 / 7, 1, 2 * half - 9].map(Seq::new) {
                for is_second in [false, true] {
                    other.seek(first);
                    for reader in [&mut log.reader_from(first).unwrap(), &mut other] {
                        let context = format!("{shape:?}, {is_fast}, {index_bytes}, at {first}");
                        let before = bytes_read(&disk);
                        let kept = kept_bytes(&page(reader, 10));
                        assert!(kept <= bytes_max, "{kept} bytes kept: {context}");
                        let read = bytes_read(&disk) - before;
                        let of_search = if is_second && index_bytes > 0 { 0 } else { 16 << 10 };
                        assert!(read <= bytes_max + of_search, "{read} bytes read: {context}");
                    }
                }
            }
            assert!(log.shared().sparse_index.details_bytes() <= index_bytes);
        }
    }
}

#[test]
fn a_long_page_reads_each_byte_once_in_few_calls() {
    for shape in SHAPES {
        let (disk, half) = written(shape);
        let log = builder().disk(&disk).open().unwrap();
        let cost = |mut reader| {
            let (calls, bytes) = (disk.calls(), bytes_read(&disk));
            page(&mut reader, 2 * half);
            (disk.calls() - calls, bytes_read(&disk) - bytes)
        };
        let (scan_calls, scan_bytes) = cost(log.reader().unwrap());
        let (calls, bytes) = cost(log.reader_from(Seq::FIRST).unwrap());
        assert!(calls <= scan_calls + 7, "{shape:?}: {calls} calls");
        assert!(bytes <= scan_bytes, "{shape:?}: {bytes} bytes");
    }
}

#[test]
fn fetching_each_new_record_reads_little_of_the_unwritten_blocks() {
    for level in [Synced, Written] {
        let disk = SimDisk::new(1);
        disk.set_unit(UNIT);
        let log = builder().durability(level).disk(&disk).open().unwrap();
        for seq in 1..=100 {
            let seq = log.append(data(seq)).unwrap();
            let before = bytes_read(&disk);
            let page = page(&mut log.at(level).reader_from(seq).unwrap(), 1);
            // The search may also read the segment's first header.
            let read = bytes_read(&disk) - before;
            assert!(read <= (8 << 10) + 64 && kept_bytes(&page) <= 8 << 10, "{read} bytes");
        }
    }
}

#[test]
fn a_bad_sector_fails_no_earlier_record_of_a_page() {
    for level in [Synced, Written] {
        let (disk, _) = written((level, 1, 1));
        // A fast open reads only this segment, which ends before the bad sector.
        builder().disk(&disk).open().unwrap().append("last").unwrap();
        let mut storage = Hooked::new(disk, |_| ());
        storage.unreadable = 50 * UNIT..50 * UNIT + 512;
        let builder = builder().fast_open(true).skipping(crate::engine::recovery::Skip::Everything);
        let mut reader = read_only(builder, storage);
        for first in [1, 40, 50] {
            reader.seek(Seq::new(first));
            page(&mut reader, 51 - first);
            assert!(matches!(reader.next(), Some(Err(Error::Io { .. }))));
        }
    }
}

#[test]
fn after_a_failed_read_a_page_reads_zeros_in_whole_blocks() {
    for level in [Synced, Written] {
        let (disk, _) = written((level, 1, 1));
        builder().disk(&disk).open().unwrap().append("last").unwrap();
        let name = disk.names().into_iter().filter(|it| it.ends_with(".seg")).min().unwrap();
        let file = disk.open(&name, Access::Write).unwrap();
        file.write_at(&[0; 10 * UNIT as usize], 40 * UNIT).unwrap();
        let mut storage = Hooked::new(disk.clone(), |_| ());
        // Only the read-ahead reaches this sector.
        storage.unreadable = 60 * UNIT..60 * UNIT + 512;
        let builder = builder().fast_open(true).skipping(crate::engine::recovery::Skip::Everything);
        let mut reader = read_only(builder, storage);
        reader.seek(Seq::FIRST);
        page(&mut reader, 40);
        let before = disk.calls();
        assert!(matches!(reader.next(), Some(Err(Error::Corrupt(_)))));
        assert!(disk.calls() - before < 200, "{} calls", disk.calls() - before);
    }
}
