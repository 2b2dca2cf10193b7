//! A read returns a record or metadata only once it has the durability of the reading handle.

use std::assert_matches;
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use ringwal::Durability::{self, Queued, Synced, Written};
use ringwal::streams::{Entry, Stream, StreamBatch, Streams};
use ringwal::{Error, Result, SimDisk, SimFault};

type Read = fn(&Stream, u64) -> Result<Entry>;
type Change = fn(&mut StreamBatch) -> Result<&mut StreamBatch>;

const READS: [Read; 3] = [
    Stream::read,
    |stream, index| stream.entries(index..)?.next().unwrap(),
    |stream, index| stream.entries_strict(index..)?.next().unwrap(),
];

fn open(disk: &SimDisk, level: Durability) -> Streams {
    Streams::builder("sim").durability(level).segment_bytes(16 << 10).disk(disk).open().unwrap()
}

fn jobs(streams: &Streams, level: Durability) -> Stream {
    streams.at(level).stream("jobs").unwrap()
}

// Checks promise 24.
#[test]
fn no_crash_undoes_a_record_that_was_read() {
    for (seed, read) in (0..).zip(READS) {
        for log_level in [Written, Synced] {
            for (writer, reader) in [Written, Synced].into_iter().flat_map(with_each_level) {
                let disk = SimDisk::new(seed);
                let streams = open(&disk, log_level);
                jobs(&streams, Synced).append("first").unwrap();
                let (index, _commit) = jobs(&streams, writer).submit("second").unwrap();
                assert_eq!(read(&jobs(&streams, reader), index).unwrap().data(), b"second");
                let disk = if reader == Synced { disk.crash() } else { disk.kill() };
                let range = jobs(&open(&disk, log_level), Synced).range().unwrap();
                assert_eq!(range, 0..2, "{log_level:?} log, {writer:?} writer, {reader:?} reader");
            }
        }
    }
}

fn with_each_level(writer: Durability) -> [(Durability, Durability); 3] {
    [Queued, Written, Synced].map(|reader| (writer, reader))
}

#[test]
fn a_read_asks_for_no_more_than_its_level() {
    for read in READS {
        let disk = SimDisk::new(1);
        let streams = open(&disk, Written);
        let [written, synced] = [Written, Synced].map(|level| jobs(&streams, level));
        let queued = synced.with_queued_reads().clone();
        let are_recent =
            || [&queued, &written, &synced].map(|it| it.entries(..).unwrap().are_recent());
        synced.append("durable").unwrap();
        let syncs = streams.metrics().separate_syncs;
        let (index, _commit) = written.submit("new").unwrap();

        let calls = disk.calls();
        read(&queued, index).unwrap();
        read(&synced, 0).unwrap();
        assert_eq!((synced.range().unwrap(), synced.meta().unwrap().len()), (0..2, 0));
        assert_eq!((disk.calls(), are_recent()), (calls, [true, false, false]));
        read(&written, index).unwrap();
        assert_eq!((streams.metrics().separate_syncs, are_recent()), (syncs, [true, true, false]));
        read(&synced, index).unwrap();
        assert_eq!((streams.metrics().separate_syncs, are_recent()), (syncs + 1, [true; 3]));
    }
}

#[test]
fn a_callback_reads_what_needs_no_wait_and_is_refused_the_rest() {
    for read in READS {
        let streams = open(&SimDisk::new(2), Synced);
        let [written, synced] = [Written, Synced].map(|level| jobs(&streams, level));
        let (sender, outcomes) = channel();
        synced.submit("durable").unwrap().1.on_done(move |_| {
            let (index, _commit) = synced.submit("queued").unwrap();
            let queued = synced.with_queued_reads();
            let reads = [(&synced, 0), (&queued, index), (&written, index), (&synced, index)];
            sender.send(reads.map(|(stream, index)| read(stream, index))).unwrap();
        });
        streams.flush().unwrap();
        let outcomes = outcomes.try_recv().unwrap();
        assert_matches!(outcomes, [Ok(_), Ok(_), Err(Error::InWaker), Err(Error::InWaker)]);
    }
}

/// The compaction is stopped in its last sync, when the stream already points to the copy.
#[test]
fn a_durable_record_needs_no_wait_while_its_copy_is_not_durable() {
    let disk = SimDisk::new(3);
    let streams = open(&disk, Written);
    let stream = jobs(&streams, Synced);
    stream.append("old").unwrap();
    streams.close().unwrap();
    let streams = open(&disk, Written);
    let (sender, outcomes) = channel();
    watch(&streams, sender);
    assert_eq!(streams.compact().unwrap().copied_records, 1);
    let outcomes: Vec<(bool, Result<Entry>)> = outcomes.try_iter().collect();
    assert!(outcomes.iter().all(|(_, read)| read.is_ok()), "{outcomes:?}");
    assert!(outcomes.iter().any(|(is_moved, _)| *is_moved), "{outcomes:?}");
}

/// Reads the first job in the callback of each of a chain of writes.
fn watch(streams: &Streams, sender: std::sync::mpsc::Sender<(bool, Result<Entry>)>) {
    let Ok(commit) = streams.stream("clock").and_then(|it| it.set_meta("tick")) else { return };
    let streams = streams.clone();
    commit.on_done(move |_| {
        let stream = jobs(&streams, Synced);
        let entries = stream.entries(..).unwrap();
        // Only the copy is cached, and only if it is not durable does that not suffice.
        let is_moved =
            !entries.are_recent() && stream.with_queued_reads().entries(..).unwrap().are_recent();
        if sender.send((is_moved, stream.read(0))).is_ok() && !is_moved {
            watch(&streams, sender);
        }
    });
}

#[test]
fn a_read_reports_the_failure_of_the_write_that_it_waits_for() {
    for read in READS {
        for level in [Written, Synced] {
            let disk = SimDisk::new(4);
            let streams = open(&disk, level);
            let stream = jobs(&streams, level);
            stream.append("first").unwrap();
            let (index, _commit) = stream.submit("lost").unwrap();
            disk.fail_from(0, SimFault::PowerCut);
            assert_matches!(read(&stream, index), Err(Error::Poisoned(_)));
        }
    }
}

/// Each change with the metadata that it leaves. After the last two, the stream does not exist.
const META_CHANGES: [(Change, &str); 4] = [
    (|batch| batch.set_meta("jobs", "new"), "new"),
    (|batch| batch.set_meta("jobs", "new")?.truncate_before("jobs", 5), "new"),
    (|batch| batch.set_meta("jobs", ""), ""),
    (|batch| batch.delete("jobs"), ""),
];

// Checks promise 24.
#[test]
fn no_crash_undoes_metadata_that_was_read() {
    for (seed, (change, expected)) in (0..).zip(META_CHANGES) {
        for (writer, reader) in [Written, Synced].into_iter().flat_map(with_each_level) {
            let disk = SimDisk::new(seed);
            let streams = open(&disk, writer);
            drop(jobs(&streams, Synced).set_meta("old").unwrap());
            streams.flush().unwrap();
            drop(streams.submit(change(&mut StreamBatch::new()).unwrap()).unwrap());
            assert_eq!(*jobs(&streams, reader).meta().unwrap(), *expected.as_bytes());
            let disk = if reader == Synced { disk.crash() } else { disk.kill() };
            let kept = jobs(&open(&disk, writer), Synced).meta().unwrap();
            assert_eq!(*kept, *expected.as_bytes(), "{seed}: {writer:?} writer, {reader:?} reader");
        }
    }
}

#[test]
fn metadata_waits_only_for_its_own_change_and_not_if_reads_are_queued() {
    let streams = open(&SimDisk::new(5), Synced);
    let stream = jobs(&streams, Synced);
    let other = streams.clone();
    let (sender, outcomes) = channel();
    stream.set_meta("durable").unwrap().on_done(move |_| {
        let mut batch = StreamBatch::new();
        batch.append("jobs", "job").unwrap().truncate_before("jobs", 1).unwrap();
        drop(other.submit(batch.set_meta("other", "queued").unwrap()).unwrap());
        let unchanged = stream.meta();
        let unused = other.stream("unused").unwrap().meta();
        drop(stream.set_meta("queued").unwrap());
        sender.send([unchanged, unused, stream.with_queued_reads().meta(), stream.meta()]).unwrap();
    });
    streams.flush().unwrap();
    let [unchanged, unused, queued, waiting] = outcomes.try_recv().unwrap();
    assert_eq!(*unchanged.unwrap(), *b"durable");
    assert_eq!(*unused.unwrap(), *b"");
    assert_eq!(*queued.unwrap(), *b"queued");
    assert_matches!(waiting, Err(Error::InWaker));
}

#[test]
fn no_kill_restores_a_stream_that_delete_did_not_find() {
    let disk = SimDisk::new(6);
    let streams = open(&disk, Synced);
    jobs(&streams, Synced).append("job").unwrap();
    drop(streams.submit(StreamBatch::new().delete("jobs").unwrap()).unwrap());
    assert_matches!(jobs(&streams, Synced).delete(), Err(Error::NoStream { .. }));
    assert_eq!(open(&disk.kill(), Synced).ids().unwrap(), []);
}

/// A read that requests nothing never returns before the delay ends. Any other does, unless this
/// thread is paused for as long, so a late one is repeated.
#[test]
fn on_a_real_disk_a_read_requests_the_write_of_a_delayed_batch_and_waits_for_it() {
    const DELAY: Duration = Duration::from_secs(1);
    for (log_level, level) in [(Written, Written), (Written, Synced), (Synced, Synced)] {
        let dir = tempfile::tempdir().unwrap();
        let builder = Streams::builder(dir.path()).durability(log_level);
        // The periodic sync of one write would end the delay of the next. But a reader that has
        // failed to request a sync needs it, or the test would hang.
        let sync_after = if level == log_level { None } else { Some(DELAY / 5) };
        let streams = builder.batch_delay(DELAY).sync_after(sync_after).open().unwrap();
        let stream = jobs(&streams, level);
        let is_early = |read: &dyn Fn(u64)| {
            let started = Instant::now();
            let (index, _commit) = jobs(&streams, log_level).submit("job").unwrap();
            read(index);
            assert!(stream.entries(..).unwrap().are_recent(), "the {level:?} read has not waited");
            started.elapsed() < DELAY
        };
        let read_meta = |index: u64| {
            drop(stream.set_meta(index.to_le_bytes()).unwrap());
            assert_eq!(*stream.meta().unwrap(), index.to_le_bytes());
        };
        let assert_requests = |read: &dyn Fn(u64)| {
            assert!((0..10).any(|_| is_early(read)), "the {level:?} read has requested nothing");
        };
        for read in READS {
            assert_requests(&|index| assert_eq!(read(&stream, index).unwrap().data(), b"job"));
        }
        assert_requests(&read_meta);
    }
}
