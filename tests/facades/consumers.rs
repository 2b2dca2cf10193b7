//! Consumers of the event log, the key-value store and streams.

use std::time::Duration;

use ringwal::kv::{DataWal, KvRecord};
use ringwal::streams::{Step, Streams};
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{BackendKind, ConsumerOptions, Consumers, Durability, Record, Retention};
use support::{disk_bytes, poll_until};

const WRITES: usize = 200;

fn segment_bytes() -> u64 {
    8 * support::unit_bytes(BackendKind::Std)
}

/// Overwrites one value many times beside a consumer that reads nothing, and one that is over its
/// limit. Then the first catches up, and the idle log shrinks. Returns the records that it read.
fn outlive_compaction(
    dir: &std::path::Path,
    consumers: &Consumers,
    segment_bytes: u64,
    write: impl Fn(u8),
) -> Vec<Record> {
    let mut slow = consumers.open("slow").unwrap();
    let limit = ConsumerOptions::new().lag_bytes_max(Some(segment_bytes));
    drop(consumers.open_with("dead", limit).unwrap());
    (0..WRITES).for_each(|n| write(n as u8));
    assert!(disk_bytes(dir) > 4000 * WRITES as u64);
    let records: Vec<_> =
        std::iter::from_fn(|| slow.next_timeout(Duration::ZERO).unwrap()).collect();
    slow.commit(records.last().unwrap().position()).unwrap();
    poll_until(|| disk_bytes(dir) <= 15 * segment_bytes);
    let has_failed = consumers.list().unwrap().into_iter().map(|info| info.error.is_some());
    assert!(has_failed.eq([true, false]));
    records
}

#[test]
fn compaction_of_a_store_frees_nothing_that_a_consumer_needs_and_blocks_no_writer() {
    let dir = tempfile::tempdir().unwrap();
    let bytes = 8 * support::cached_unit_bytes();
    let builder = DataWal::builder(dir.path()).backend(BackendKind::Std).segment_bytes(bytes);
    let store = builder.compact_above_percent(Some(50)).open().unwrap();
    let put = |n| store.at(Durability::Synced).put("key", [n; 4000]).unwrap();
    let records = outlive_compaction(dir.path(), &store.consumers(), bytes, put);
    let puts = records.iter().filter_map(|record| match KvRecord::parse(record.data()).unwrap() {
        KvRecord::Put { value, .. } => Some(value[0]),
        _ => None,
    });
    assert!(puts.eq(0..WRITES as u8));
}

#[test]
fn compaction_of_streams_frees_nothing_that_a_consumer_needs_and_blocks_no_writer() {
    let dir = tempfile::tempdir().unwrap();
    let builder = Streams::builder(dir.path()).backend(BackendKind::Std);
    let streams = builder.segment_bytes(segment_bytes()).open().unwrap();
    let stream = streams.stream("orders").unwrap();
    let replace = |n| {
        stream.truncate_before(stream.append([n; 4000]).unwrap()).unwrap();
        // A truncation returns before it is durable, and a consumer reads only durable records.
        streams.flush().unwrap();
    };
    let records = outlive_compaction(dir.path(), &streams.consumers(), segment_bytes(), replace);
    assert!(records.len() >= 2 * WRITES - 1 && records[0].seq().get() == 1);
    let appends = records.iter().filter_map(|record| match Step::of(record.data()).unwrap().1 {
        Step::Record { index, .. } => Some(index),
        _ => None,
    });
    assert!(appends.eq(0..WRITES as u64));
}

#[test]
fn a_store_that_is_compacted_again_or_into_another_directory_has_only_copies() {
    let parent = tempfile::tempdir().unwrap();
    let [old, new] = ["old", "new"].map(|name| parent.path().join(name));
    let store = DataWal::builder(&old).compact_above_percent(None).open().unwrap();
    let overwrite = |key, value| store.put(key, "old").and_then(|()| store.put(key, value));
    overwrite("a", "1").unwrap();
    store.compact().unwrap();
    overwrite("b", "2").unwrap();
    store.compact_to(&new).unwrap();
    store.compact().unwrap();
    store.close().unwrap();
    for dir in [old, new] {
        let records = ringwal::Log::builder(&dir).read_only().unwrap().map(Result::unwrap);
        let records: Vec<Record> = records.collect();
        let copies = [(b"a", b"1"), (b"b", b"2")].map(|(key, value)| KvRecord::Copy { key, value });
        let found: Vec<_> = records.iter().map(|it| KvRecord::parse(it.data()).unwrap()).collect();
        assert_eq!(found, copies, "{}", dir.display());
        assert_eq!(DataWal::open(&dir).unwrap().get("a").unwrap().unwrap(), b"1");
        #[cfg(feature = "datawal")]
        assert_eq!(
            ringwal::datawal::DataWal::open(&dir).unwrap().get(b"b").unwrap().unwrap(),
            b"2"
        );
    }
}

#[test]
fn retention_of_an_event_log_stops_at_its_consumer() {
    let dir = tempfile::tempdir().unwrap();
    let open = || {
        let config = WalConfig { dir: dir.path().to_path_buf(), ..WalConfig::default() };
        let retention = Retention::new().age(Duration::ZERO).beyond_checkpoint(true);
        WalHandle::builder(config).retention(retention).open().unwrap().0
    };
    for entity_id in 1..=3 {
        let wal = open();
        let mut consumer = wal.consumer("first-only").unwrap();
        wal.append(SignalEvent { entity_id, signal_type: 0, weight: 1.0, timestamp_nanos: 5 })
            .unwrap();
        let record = consumer.next().unwrap().unwrap();
        if entity_id == 1 {
            consumer.commit(record.position()).unwrap();
        }
    }
    let wal = open();
    let segments = ringwal::wal::segment::list_segments(wal.log_dir()).unwrap();
    assert!(segments.iter().map(|(first_seq, _)| *first_seq).eq([2, 3]));
}
