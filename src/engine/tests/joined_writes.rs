//! Batches that share a write and a sync under a backlog.

use crate::engine::Log;
use crate::engine::options::Builder;
use crate::io::{SimDisk, SimFault, Strategy};

/// Opens a log in which each `[_; 3000]` fills a batch.
fn open(disk: &SimDisk, options: fn(Builder) -> Builder) -> Log {
    let log = options(Log::builder("sim").batch_bytes(4096)).open_sim(disk).unwrap();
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

#[test]
fn only_linked_direct_writes_at_the_default_depth_are_joined() {
    assert!(peak_in_flight(|builder| builder) > 8);
    assert!(peak_in_flight(|builder| builder.queue_depth(4)) <= 4);
    assert!(peak_in_flight(|builder| builder.strategy(Some(Strategy::Dsync))) <= 4);
    assert!(peak_in_flight(|builder| builder.direct_io(false)) <= 1);
}

#[test]
fn a_failure_among_joined_writes_loses_nothing_that_was_acknowledged() {
    let mut acknowledged = Vec::new();
    for at in 0..60 {
        let disk = SimDisk::new(at);
        let log = open(&disk, |builder| builder);
        let commits: Vec<_> = (1..=40).map(|nth| log.submit([nth; 3000]).unwrap()).collect();
        disk.fail_at(at, SimFault::Errno(libc::EIO));
        let flushed = log.flush();
        let done = commits.iter().filter(|commit| commit.is_done()).count();
        assert!(flushed.is_err() || done == 40);
        let log = Log::builder("sim").open_sim(&disk.crash()).unwrap();
        let found: Vec<_> = log.reader().unwrap().map(|it| it.unwrap().into_data()).collect();
        assert!(found.len() > done && (0..).zip(&found).all(|(nth, it)| *it == [nth; 3000]));
        acknowledged.push(done);
    }
    assert!(acknowledged.iter().any(|done| (1..40).contains(done)), "{acknowledged:?}");
}
