//! The heap follows the live data: while a log is opened, after deletes, and after a burst.

use std::ops::Range;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use ringwal::kv::{DataReader, DataWal, WriteBatch};
use ringwal::streams::{StreamBatch, Streams, StreamsStats};
use ringwal::wal::dedup::DedupWindow;
use ringwal::wal::{WalConfig, WalHandle};
use ringwal::{Durability, Log};

use crate::{ALONE, HEAP_BYTES, PEAK_BYTES};

const KIB: usize = 1 << 10;
const COUNT: u64 = 20_000;
/// Small segments keep the buffers of recovery small.
const SEGMENT_BYTES: u64 = 128 << 10;

/// Measures the heap relative to its size at the start. Other tests wait meanwhile.
struct Heap {
    start: usize,
    _alone: MutexGuard<'static, ()>,
}

impl Heap {
    fn start() -> Heap {
        let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
        Heap { start: HEAP_BYTES.load(Ordering::Relaxed), _alone }
    }

    fn bytes(&self) -> usize {
        HEAP_BYTES.load(Ordering::Relaxed).saturating_sub(self.start)
    }

    fn peak<T>(&self, work: impl FnOnce() -> T) -> usize {
        PEAK_BYTES.store(0, Ordering::Relaxed);
        drop(work());
        PEAK_BYTES.load(Ordering::Relaxed).saturating_sub(self.start)
    }

    #[track_caller]
    fn assert_below(&self, kib: usize, what: &str) {
        assert!(self.bytes() < kib * KIB, "{what}: {} KiB", self.bytes() / KIB);
    }
}

#[track_caller]
fn assert_about(opening: usize, writing: usize) {
    assert!(opening <= writing * 5 / 4, "{opening} bytes to open, {writing} to write");
}

fn store(dir: &Path) -> DataWal {
    DataWal::builder(dir)
        .compact_above_percent(None)
        .durability(Durability::Written)
        .segment_bytes(SEGMENT_BYTES)
        .open()
        .unwrap()
}

fn streams(dir: &Path) -> Streams {
    let builder = Streams::builder(dir).segment_bytes(SEGMENT_BYTES).cache_bytes(0);
    builder.durability(Durability::Written).open().unwrap()
}

/// Calls `write` with batches to which `add` has added each number.
fn in_batches<B: Default>(numbers: Range<u64>, add: impl Fn(&mut B, u64), write: impl Fn(&B)) {
    for first in numbers.clone().step_by(500) {
        let mut batch = B::default();
        (first..numbers.end.min(first + 500)).for_each(|number| add(&mut batch, number));
        write(&batch);
    }
}

fn put(store: &DataWal, keys: Range<u64>) {
    let add = |batch: &mut WriteBatch, key: u64| _ = batch.put(key.to_le_bytes(), "").unwrap();
    in_batches(keys, add, |batch| store.write(batch).unwrap());
}

fn delete(store: &DataWal, keys: Range<u64>) {
    let add = |batch: &mut WriteBatch, key: u64| _ = batch.delete(key.to_le_bytes()).unwrap();
    in_batches(keys, add, |batch| store.write(batch).unwrap());
}

fn change(streams: &Streams, numbers: Range<u64>, add: impl Fn(&mut StreamBatch, u64)) {
    in_batches(numbers, add, |batch| streams.write(batch).unwrap());
}

fn append(batch: &mut StreamBatch, stream: u64) {
    batch.append(stream, "").unwrap();
}

#[test]
fn a_small_log_of_any_kind_is_small() {
    let (heap, dir) = (Heap::start(), tempfile::tempdir().unwrap());
    // Elsewhere the first batch buffer, of 1 MiB, comes from the heap.
    let kib = if cfg!(target_os = "linux") { 256 } else { 2048 };
    let log = Log::open(dir.path().join("log")).unwrap();
    log.append("record").unwrap();
    heap.assert_below(kib, "a log");
    drop(log);
    let store = DataWal::open(dir.path().join("store")).unwrap();
    store.put("key", "value").unwrap();
    heap.assert_below(kib, "a store");
    drop(store);
    let streams = Streams::open(dir.path().join("streams")).unwrap();
    streams.stream(7).unwrap().append("record").unwrap();
    heap.assert_below(kib, "streams");
    drop(streams);
    let config = WalConfig { dir: dir.path().join("events"), ..WalConfig::default() };
    let _events = WalHandle::open(config).unwrap();
    heap.assert_below(kib, "an event log");
}

#[test]
fn opening_many_streams_takes_about_as_much_as_writing_them() {
    let (heap, dir) = (Heap::start(), tempfile::tempdir().unwrap());
    let writing = heap.peak(|| change(&streams(dir.path()), 0..COUNT, append));
    assert_about(heap.peak(|| streams(dir.path())), writing);
    assert_about(heap.peak(|| StreamsStats::of(Log::builder(dir.path())).unwrap()), writing);
}

#[test]
fn opening_takes_no_memory_for_streams_that_were_deleted_or_truncated() {
    let (heap, dir) = (Heap::start(), tempfile::tempdir().unwrap());
    let open = streams(dir.path());
    // The consumer keeps compaction from freeing the history.
    drop(open.consumer("keeps").unwrap());
    change(&open, 0..COUNT, |batch, stream| {
        batch.append(stream, "").unwrap().delete(stream).unwrap();
    });
    change(&open, 0..2 * COUNT, |batch, number| {
        append(batch, number / 1000);
        if number % 1000 == 999 {
            batch.truncate_before(number / 1000, 999).unwrap();
        }
    });
    drop(open);
    let scanning = heap.peak(|| Log::builder(dir.path()).read_only().unwrap());
    let opening = heap.peak(|| StreamsStats::of(Log::builder(dir.path())).unwrap());
    assert_about(opening, scanning + 64 * KIB);
}

#[test]
fn the_memory_of_deleted_streams_returns_with_their_last_handle() {
    let (heap, dir) = (Heap::start(), tempfile::tempdir().unwrap());
    let open = Streams::builder(dir.path()).cache_bytes(0).open().unwrap();
    change(&open, 0..1, append);
    // Elsewhere batch buffers come from the heap, and the queue may keep a second one of 1 MiB.
    let buffer_kib = if cfg!(target_os = "linux") { 0 } else { 1024 };
    let small = heap.bytes() / KIB + 256 + buffer_kib;
    change(&open, 0..COUNT, append);
    let handles: Vec<_> = (0..COUNT / 2).map(|stream| open.find(stream).unwrap()).collect();
    change(&open, 0..COUNT, |batch, stream| _ = batch.delete(stream).unwrap());
    drop(handles.clone());
    assert_eq!(handles[7].append("again").unwrap(), 0);
    drop(handles);
    heap.assert_below(small, "after the deletes");
    assert_eq!(open.ids().unwrap(), [7.into()]);
}

#[test]
fn truncated_streams_keep_no_room_for_their_old_records() {
    const STREAMS: u64 = 1000;
    let (heap, dir) = (Heap::start(), tempfile::tempdir().unwrap());
    let open = Streams::builder(dir.path()).cache_bytes(0).open().unwrap();
    change(&open, 0..STREAMS, append);
    let small = heap.bytes() / KIB + 256;
    change(&open, 0..STREAMS * 32, |batch, number| append(batch, number / 32));
    change(&open, 0..STREAMS, |batch, stream| _ = batch.truncate_before(stream, 32).unwrap());
    heap.assert_below(small, "after the truncations");
}

#[test]
fn the_index_of_a_store_shrinks_with_deletes_also_while_it_is_opened() {
    let (heap, dir) = (Heap::start(), tempfile::tempdir().unwrap());
    let open = store(dir.path());
    put(&open, 0..COUNT);
    let (full, index_bytes) = (heap.bytes(), open.stats().index_bytes as usize);
    delete(&open, 1000..COUNT);
    heap.assert_below((full - index_bytes * 3 / 4) / KIB, "after the deletes");
    assert!(open.stats().index_bytes <= 113 * 1000, "{:?}", open.stats());
    drop(open);
    assert!(store(dir.path()).stats().index_bytes <= 113 * 1000);
}

#[test]
fn a_reader_lists_its_keys_only_when_it_is_iterated() {
    let (heap, dir) = (Heap::start(), tempfile::tempdir().unwrap());
    put(&store(dir.path()), 0..COUNT);
    let reader = DataReader::open(dir.path()).unwrap();
    assert_eq!(reader.len() as u64, COUNT);
    heap.assert_below(reader.stats().index_bytes as usize / KIB + 256, "a reader");
    assert_eq!(reader.iter().size_hint().1, Some(COUNT as usize));
}

#[cfg(feature = "sim")]
#[test]
fn a_store_returns_the_memory_of_a_burst_of_submitted_writes() {
    let (heap, disk) = (Heap::start(), ringwal::SimDisk::new(1));
    let builder = || {
        DataWal::builder("sim")
            .durability(Durability::Written)
            .segment_bytes(1 << 20)
            .reserve_segments(0)
    };
    // Nothing is acknowledged before the close, because no thread runs this log.
    let open = builder().disk(&disk).open().unwrap();
    for key in 0..COUNT {
        drop(open.submit(WriteBatch::new().delete(key.to_le_bytes()).unwrap()).unwrap());
    }
    open.close().unwrap();
    let with_store = heap.bytes();
    let reopened = builder().disk(&disk).open().unwrap();
    let fresh = heap.bytes() - with_store;
    drop((open, reopened));
    assert!(with_store - heap.bytes() < fresh + 768 * KIB);
}

#[cfg(feature = "datawal")]
#[test]
fn the_index_of_a_datawal_store_shrinks_with_deletes() {
    let (heap, dir) = (Heap::start(), tempfile::tempdir().unwrap());
    let mut open = ringwal::datawal::DataWal::open(dir.path()).unwrap();
    open.put(b"first", b"").unwrap();
    // The log keeps a few buffers, each of at least a unit.
    let unit = support::unit_bytes(ringwal::BackendKind::Auto) as usize;
    let small = (heap.bytes() + 4 * unit) / KIB + 48;
    (0..1000_u64).for_each(|key| open.put(&key.to_le_bytes(), b"").unwrap());
    (0..1000_u64).for_each(|key| open.delete(&key.to_le_bytes()).unwrap());
    heap.assert_below(small, "after the deletes");
}

#[test]
fn a_window_of_events_returns_the_memory_of_those_that_have_expired() {
    let heap = Heap::start();
    let window = DedupWindow::new(Duration::from_nanos(10), 1 << 20);
    let event = |number: u64| std::array::from_fn(|at| number.to_le_bytes()[at % 8]);
    assert!((0..COUNT).all(|number| window.remember(&event(number), 0)));
    assert!((0..COUNT / 16).all(|later| window.remember(&event(0), 100 * (later + 1))));
    heap.assert_below(96, "after the burst");
}
