//! Batches that share a write and a sync under a backlog.

use crate::engine::Log;
use crate::engine::commit::policy::joins::OpenWrite;
use crate::engine::options::Builder;
use crate::io::{SimDisk, SimFault, Strategy};

/// Opens a log in which each `[_; 3000]` fills a batch.
fn open(disk: &SimDisk, options: fn(Builder) -> Builder) -> Log {
    let log = options(Log::builder("sim").batch_bytes(4096)).disk(disk).open().unwrap();
    log.append([0; 3000]).unwrap();
    log
}

/// The most batches in flight while a backlog of 40 is written.
fn peak_in_flight(options: fn(Builder) -> Builder) -> usize {
    let log = open(&SimDisk::new(1), options);
    let commits: Vec<_> = (0..40).map(|_| log.submit([1; 3000]).unwrap()).collect();
    let mut peak = 0;
    for _ in rounds!().take_while(|_| !commits[39].is_done()) {
        log.step();
        peak = peak.max(log.shared().queue().batches_in_flight);
    }
    peak
}

/// The I/O of the std backend.
fn portable(builder: Builder) -> Builder {
    builder.direct_io(false).strategy(Some(Strategy::WriteThenSync))
}

const JOINING: [fn(Builder) -> Builder; 4] = [
    |builder| builder,
    |builder| builder.direct_io(false),
    |builder| builder.strategy(Some(Strategy::WriteThenSync)),
    portable,
];

#[test]
fn writes_that_sync_the_file_are_joined_at_the_default_depth() {
    for options in JOINING {
        assert!(peak_in_flight(options) > 8);
    }
    assert!(peak_in_flight(|builder| builder.queue_depth(4)) <= 4);
    assert!(peak_in_flight(|builder| builder.strategy(Some(Strategy::Dsync))) <= 4);
    assert_eq!(peak_in_flight(|builder| portable(builder).queue_depth(4)), 1);
}

#[test]
fn joined_writes_share_one_sync() {
    for options in JOINING {
        let disk = SimDisk::new(1);
        let log = open(&disk, options);
        disk.start_trace();
        (0..16).for_each(|_| drop(log.submit([1; 3000]).unwrap()));
        log.flush().unwrap();
        let trace = disk.trace();
        let syncs = trace.iter().filter(|call| call.contains("sync") && call.contains(".seg"));
        assert_eq!(syncs.count(), 1, "{trace:?}");
    }
}

/// A backend would keep the two writes apart, but the second would start without a free slot.
#[test]
fn a_batch_joins_only_a_write_to_its_own_segment() {
    let log = open(&SimDisk::new(1), |builder| builder);
    drop(log.submit([1; 3000]).unwrap());
    let mut write = OpenWrite::new(log.shared().queue().oldest().unwrap(), 1 << 20);
    let mut next_joins = || {
        log.flush().unwrap();
        drop(log.submit([1; 3000]).unwrap());
        write.add(log.shared().queue().oldest().unwrap())
    };
    assert!(next_joins());
    log.rotate().unwrap();
    assert!(!next_joins());
}

/// Injects `fault` into a backlog, and cuts the power. Returns how many records were acknowledged.
fn acknowledged_before(fault: SimFault, at: u64, options: fn(Builder) -> Builder) -> usize {
    let disk = SimDisk::new(at);
    let log = open(&disk, options);
    let commits: Vec<_> = (1..=40).map(|nth| log.submit([nth; 3000]).unwrap()).collect();
    disk.fail_at(at, fault);
    let flushed = log.flush();
    let done = commits.iter().filter(|commit| commit.is_done()).count();
    assert!(flushed.is_err() || done == 40);
    let log = Log::builder("sim").disk(&disk.crash()).open().unwrap();
    let found: Vec<_> = log.reader().unwrap().map(|it| it.unwrap().into_data()).collect();
    assert!(found.len() > done && (0..).zip(&found).all(|(nth, it)| *it == [nth; 3000]));
    done
}

#[test]
fn a_failure_among_joined_writes_loses_nothing_that_was_acknowledged() {
    for options in [|builder| builder, portable] {
        for fault in [SimFault::Errno(libc::EIO), SimFault::PowerCut] {
            let done: Vec<_> = (0..60).map(|at| acknowledged_before(fault, at, options)).collect();
            assert!(done.iter().any(|done| (1..40).contains(done)), "{done:?}");
        }
    }
}
