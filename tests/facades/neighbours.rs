//! The iterators of stores and streams read neighbouring records together.

use ringwal::kv::DataWal;
use ringwal::streams::{StreamBatch, Streams};
use ringwal::{Durability, Error, Result, SimDisk, SimFault};

const RECORDS: u64 = 2000;

fn data(nth: u64) -> Vec<u8> {
    nth.to_le_bytes().repeat(12)
}

fn fill_store(store: &DataWal) {
    for nth in 0..RECORDS {
        store.put(format!("{nth:08}"), data(nth)).unwrap();
    }
    store.fsync().unwrap();
}

/// Deals the records out to this many streams.
fn filled_streams(disk: &SimDisk, count: u64) -> Streams {
    let streams = Streams::builder("sim").segment_bytes(1 << 20).disk(disk).open().unwrap();
    let mut batch = StreamBatch::new();
    for nth in 0..RECORDS {
        batch.append(nth % count, data(nth)).unwrap();
    }
    streams.write(&batch).unwrap();
    streams
}

fn reopened_streams(disk: &SimDisk, count: u64) -> Streams {
    filled_streams(disk, count).close().unwrap();
    Streams::builder("sim").segment_bytes(1 << 20).disk(disk).open().unwrap()
}

type Values = Box<dyn Iterator<Item = Result<Vec<u8>>>>;

fn entries(streams: &Streams) -> Values {
    Box::new(streams.find(0).unwrap().entries(..).unwrap().map(|it| Ok(it?.into_data())))
}

/// Runs `test` with the values of a store and of a stream, a write to that log, and its close.
fn with_each(test: impl Fn(&SimDisk, Values, &dyn Fn() -> Result<()>, &dyn Fn() -> Result<()>)) {
    let disk = SimDisk::new(1);
    let store = DataWal::builder("sim")
        .durability(Durability::Written)
        .segment_bytes(1 << 20)
        .disk(&disk)
        .open()
        .unwrap();
    fill_store(&store);
    let values = Box::new(store.iter().unwrap().map(|it| Ok(it?.1)));
    test(&disk, values, &|| store.put("key", "value"), &|| store.close());

    let disk = SimDisk::new(1);
    let streams = reopened_streams(&disk, 1);
    let append = || streams.stream(0)?.append("entry").map(drop);
    test(&disk, entries(&streams), &append, &|| streams.close());
}

/// The bytes read for each value, which must be record 0, `step`, twice `step` and so on.
fn reads_of(disk: &SimDisk, mut values: Values, step: usize) -> Vec<u64> {
    let names = disk.names();
    let bytes_read = || names.iter().map(|name| disk.bytes_read(name)).sum::<u64>();
    let mut reads = Vec::new();
    for nth in (0..RECORDS).step_by(step) {
        let before = bytes_read();
        let value = values.next().unwrap().unwrap();
        assert_eq!(value, data(nth));
        assert!(value.capacity() < 300, "a value keeps the buffer alive");
        reads.push(bytes_read() - before);
    }
    assert!(values.next().is_none());
    reads
}

#[test]
fn the_reads_are_few_start_small_and_stay_within_64_kib() {
    with_each(|disk, values, _, _| {
        let calls = disk.calls();
        let reads = reads_of(disk, values, 1);
        assert!(disk.calls() - calls < 20, "{} calls", disk.calls() - calls);
        assert!(reads[0] <= 4 << 10 && reads.iter().all(|&bytes| bytes <= 64 << 10));
        assert!(reads.iter().sum::<u64>() <= RECORDS * 200);
    });
}

#[test]
fn records_that_lie_far_apart_are_read_alone() {
    let disk = SimDisk::new(1);
    let streams = reopened_streams(&disk, 100);
    assert!(reads_of(&disk, entries(&streams), 100).iter().all(|bytes| (96..200).contains(bytes)));
}

#[test]
fn recent_entries_are_not_read_from_the_disk() {
    let disk = SimDisk::new(1);
    let streams = filled_streams(&disk, 1);
    assert!(streams.find(0).unwrap().entries(..).unwrap().are_recent());
    assert_eq!(reads_of(&disk, entries(&streams), 1).iter().sum::<u64>(), 0);
}

#[test]
fn a_bad_joint_read_fails_no_record() {
    for fault in [SimFault::Errno(libc::EIO), SimFault::RottenRead, SimFault::MisdirectedRead] {
        with_each(|disk, values, _, _| {
            disk.fail_at(3, fault);
            reads_of(disk, values, 1);
            assert_eq!(disk.struck().len(), 1);
        });
    }
}

#[test]
fn an_iterator_of_a_closed_or_failed_log_fails_at_its_next_record() {
    with_each(|_, mut values, _, close| {
        values.next().unwrap().unwrap();
        close().unwrap();
        assert!(matches!(values.next(), Some(Err(Error::Closed))));
    });
    with_each(|disk, mut values, write, _| {
        values.next().unwrap().unwrap();
        disk.fail_from(0, SimFault::Errno(libc::EIO));
        write().unwrap_err();
        assert!(matches!(values.next(), Some(Err(Error::Poisoned(_)))));
    });
}

#[test]
fn a_read_only_store_makes_few_reads() {
    let reads = || {
        let counters = std::fs::read_to_string("/proc/thread-self/io").ok()?;
        counters.lines().find_map(|line| line.strip_prefix("syscr: ")?.parse::<u64>().ok())
    };
    let dir = tempfile::tempdir().unwrap();
    // With emergency segments, each put would take a block on a copy-on-write file system.
    fill_store(
        &DataWal::builder(dir.path())
            .durability(Durability::Written)
            .reserve_segments(0)
            .sync_after(None)
            .open()
            .unwrap(),
    );
    let store = DataWal::open_read_only(dir.path()).unwrap();
    let Some(before) = reads() else {
        return support::skipped!("a_read_only_store_makes_few_reads: nothing counts reads");
    };
    assert!(store.iter().map(|it| it.unwrap().1).eq((0..RECORDS).map(data)));
    assert!(store.items().unwrap().into_iter().map(|it| it.1).eq((0..RECORDS).map(data)));
    assert_eq!(store.keys().unwrap().len() as u64, RECORDS);
    assert!(reads().unwrap() - before < RECORDS / 10);
}
