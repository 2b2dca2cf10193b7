//! A read returns a record only once it has the durability of the reading handle.

use std::assert_matches;
use std::sync::mpsc::channel;
use std::time::Duration;

use ringwal::Durability::{self, Queued, Synced, Written};
use ringwal::streams::{Entry, Stream, Streams};
use ringwal::{Error, Result, SimDisk, SimFault};

type Read = fn(&Stream, u64) -> Result<Entry>;

const READS: [Read; 3] = [
    Stream::read,
    |stream, index| stream.entries(index..)?.next().unwrap(),
    |stream, index| stream.entries_strict(index..)?.next().unwrap(),
];

fn open(disk: &SimDisk, level: Durability) -> Streams {
    Streams::builder("sim").durability(level).segment_bytes(16 << 10).open_sim(disk).unwrap()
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

#[test]
fn a_record_in_a_delayed_batch_is_read_on_a_real_disk() {
    for level in [Written, Synced] {
        let dir = tempfile::tempdir().unwrap();
        let builder = Streams::builder(dir.path()).durability(level);
        let streams = builder.batch_delay(Duration::from_secs(1)).open().unwrap();
        let stream = jobs(&streams, level);
        let (index, commit) = stream.submit("job").unwrap();
        assert_eq!(stream.read(index).unwrap().data(), b"job");
        commit.wait().unwrap();
    }
}
