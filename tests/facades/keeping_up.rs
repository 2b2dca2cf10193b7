//! A tail, consumer or follower of the writer's process reads from memory while it keeps up.

use std::time::Duration;

use ringwal::io::SimDisk;
use ringwal::kv::DataWal;
use ringwal::streams::Streams;
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{
    Blocks, Builder, ConsumerOptions, Consumers, Durability, Log, Retention, Seq, Tail, TailFrom,
};
use support::executor::block_on;

fn segment_reads(disk: &SimDisk) -> u64 {
    let segments = disk.names().into_iter().filter(|name| name.ends_with(".seg"));
    segments.map(|name| disk.bytes_read(&name)).sum()
}

/// The first byte of each record that the tail has now.
fn drain(tail: &mut Tail) -> Vec<u8> {
    let records = std::iter::from_fn(|| tail.next_timeout(Duration::ZERO).unwrap());
    records.map(|record| record.data()[0]).collect()
}

/// A thread, a task and a copy each read the log after every `lag` durable writes.
fn assert_reads_no_segment(disk: &SimDisk, consumers: &Consumers, lag: u64, write: impl Fn(u64)) {
    let mut thread = consumers.open("thread").unwrap();
    let mut task = consumers.open("task").unwrap();
    let mut copy = consumers.feed("copy", ConsumerOptions::new(), None).unwrap();
    let mut catch_up = || {
        while let Some(batch) = thread.next_batch_timeout(Duration::ZERO).unwrap() {
            thread.commit(batch.last().unwrap().position()).unwrap();
            for record in batch {
                assert_eq!(block_on(task.next_async()).unwrap(), Some(record));
            }
        }
        support::repeat_while(|| copy.next(Duration::ZERO).unwrap().batches.is_some());
        assert_eq!(copy.position(), thread.committed());
        thread.committed().seq().get()
    };
    write(0);
    catch_up();
    let before = segment_reads(disk);
    for round in 0..3 {
        (1..=lag).for_each(|nth| write(round * lag + nth));
        assert!(catch_up() > (round + 1) * lag);
    }
    assert_eq!(segment_reads(disk), before);
}

#[test]
fn readers_of_a_raw_log_read_no_segment_for_small_or_large_batches() {
    let spool = Retention::new().bytes(256 << 20).beyond_checkpoint(true).refuse_when_full(true);
    let builder = Log::builder("sim");
    let growing = builder.clone().preallocate(Some(Blocks::AsTheyCome));
    for (builder, lag, bytes) in
        [(builder.clone().retention(spool), 5, 32_000), (growing, 50, 10), (builder, 1, 1_100_000)]
    {
        let disk = SimDisk::new(1);
        let log = builder.disk(&disk).open().unwrap();
        let append = |nth| _ = log.append(vec![nth as u8; bytes]).unwrap();
        assert_reads_no_segment(&disk, &log.consumers(), lag, append);
    }
}

#[test]
fn readers_of_a_store_of_streams_and_of_an_event_log_read_no_segment() {
    let disk = SimDisk::new(1);
    // At its default durability, a store writes to the page cache, and its readers use that.
    let store = DataWal::builder("sim").durability(Durability::Synced).disk(&disk).open().unwrap();
    let put = |nth: u64| store.put(nth.to_string(), "value").unwrap();
    assert_reads_no_segment(&disk, &store.consumers(), 5, put);

    let disk = SimDisk::new(2);
    let streams = Streams::builder("sim").disk(&disk).open().unwrap();
    let orders = streams.stream("orders").unwrap();
    assert_reads_no_segment(&disk, &streams.consumers(), 5, |_| _ = orders.append("one").unwrap());

    let disk = SimDisk::new(3);
    let config = WalConfig { dir: "sim".into(), ..WalConfig::default() };
    let (wal, ..) = WalHandle::builder(config).disk(&disk).open().unwrap();
    assert_reads_no_segment(&disk, &wal.consumers(), 5, |entity_id| {
        let event = SignalEvent { entity_id, signal_type: 0, weight: 1.0, timestamp_nanos: 5 };
        wal.append(event).unwrap();
    });
}

#[cfg(feature = "machine")]
#[test]
fn readers_of_a_state_machine_read_no_segment() {
    use ringwal::machine::{Durable, StateMachine};

    #[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
    struct Sum(u64);

    impl StateMachine for Sum {
        type Command = u64;
        type Reply = ();

        fn apply(&mut self, term: &u64) {
            self.0 += term;
        }
    }

    let disk = SimDisk::new(1);
    let sum = Durable::<Sum>::builder("sim").disk(&disk).open().unwrap();
    assert_reads_no_segment(&disk, &sum.consumers(), 5, |term| sum.execute(&term).unwrap());
}

/// A new log, and a tail that waits for its first record.
fn followed(disk: &SimDisk, builder: Builder) -> (Log, Tail) {
    let log = builder.disk(disk).open().unwrap();
    let mut tail = log.tail(TailFrom::First).unwrap();
    assert!(drain(&mut tail).is_empty());
    (log, tail)
}

#[test]
fn memory_yields_no_record_before_its_sync_and_a_plain_reader_checks_the_disk() {
    let disk = SimDisk::new(1);
    let (log, mut tail) = followed(&disk, Log::builder("sim"));
    log.append([1]).unwrap();
    log.at(Durability::Written).append([2]).unwrap();
    assert_eq!(drain(&mut tail), [1]);
    log.flush().unwrap();
    assert_eq!((drain(&mut tail), segment_reads(&disk)), (vec![2], 0));
    assert_eq!(log.reader().unwrap().count(), 2);
    assert!(segment_reads(&disk) > 0);
}

#[test]
fn memory_yields_the_records_that_replace_those_of_a_cut() {
    for kept in 0..3 {
        let (log, mut tail) = followed(&SimDisk::new(1), Log::builder("sim"));
        (1..=3).for_each(|nth| _ = log.append([nth]).unwrap());
        log.truncate_after(Seq::new(kept.into())).unwrap();
        (7..=9).for_each(|nth| _ = log.append([nth]).unwrap());
        assert_eq!(drain(&mut tail), (1..=kept).chain(7..=9).collect::<Vec<u8>>());
    }
}

#[test]
fn memory_yields_no_record_of_a_freed_segment() {
    let (log, mut tail) = followed(&SimDisk::new(1), Log::builder("sim"));
    log.append([1]).unwrap();
    log.rotate().unwrap();
    log.truncate_before(log.append([2]).unwrap()).unwrap();
    assert!(matches!(tail.next(), Some(Err(ringwal::Error::Truncated { .. }))));
}

#[test]
fn a_tail_that_lags_by_more_than_twice_the_queue_reads_the_disk_until_it_has_caught_up() {
    let disk = SimDisk::new(1);
    let builder = Log::builder("sim").batch_bytes(4096).queue_bytes(8192);
    let (log, mut tail) = followed(&disk, builder);
    let mut reads_disk = |lag| {
        let before = segment_reads(&disk);
        (0..lag).for_each(|nth| _ = log.append([nth; 3500]).unwrap());
        assert!(drain(&mut tail).into_iter().eq(0..lag));
        segment_reads(&disk) > before
    };
    assert_eq!([4, 5, 4].map(&mut reads_disk), [false, true, false]);
}

/// The advice of `docs/spools.md` for a high rate.
#[test]
fn a_consumer_of_a_fast_spool_reads_from_memory_at_the_default_level_but_not_at_queued() {
    let reads_disk = |level| {
        let disk = SimDisk::new(1);
        let spool = Retention::new().bytes(256 << 20).beyond_checkpoint(true);
        let builder = Log::builder("sim").retention(spool.refuse_when_full(true));
        // The writer is so fast that no background sync comes in time.
        let builder = builder.batch_bytes(4096).queue_bytes(8192).sync_after(None);
        let log = builder.disk(&disk).open().unwrap();
        let mut consumer = log.consumer("sink").unwrap();
        let mut consume = || {
            let next = || consumer.next_timeout(Duration::ZERO).unwrap();
            std::iter::from_fn(next).count()
        };
        let mut consumed = consume();
        for nth in 0..10 {
            log.at(level).append([nth; 3500]).unwrap();
            consumed += consume();
        }
        log.flush().unwrap();
        assert_eq!(consumed + consume(), 10);
        segment_reads(&disk) > 0
    };
    assert!(!reads_disk(Durability::default()));
    assert!(reads_disk(Durability::Queued));
}
