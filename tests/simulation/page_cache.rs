//! A program that continues after a failed sync, while the page cache has bytes that the disk
//! lacks. Nothing that it then relies on may change at the next power cut.

use std::time::Duration;

use ringwal::Durability::{Queued, Synced, Written};
use ringwal::io::{Access, Storage};
use ringwal::replication::Replica;
use ringwal::{Builder, ConsumerOptions, Log, Result, Seq, SimDisk, SimFault};
use support::contents;

use crate::seeds;

const EIO: SimFault = SimFault::Errno(5);
/// Whether the disk lacks a page, and whether the cache keeps it, depends on the seed.
const SEEDS: u64 = 24;

fn builder() -> Builder {
    Log::builder("sim").segment_bytes(64 << 10).spare_segments(0)
}

/// Runs `work` with a fault at each of its calls, and passes the disk as the next process finds it
/// to `check`.
fn after_each_fault<T>(
    seed: u64,
    prepare: impl Fn(&SimDisk) -> T,
    work: impl Fn(&mut T) -> Result<()>,
    check: impl Fn(&SimDisk),
) {
    for call in support::rounds() {
        let disk = SimDisk::new(seed << 16 | call);
        let mut subject = prepare(&disk);
        disk.fail_at(call, EIO);
        let outcome = work(&mut subject);
        if disk.struck().is_empty() {
            return outcome.unwrap();
        }
        check(&disk.kill());
    }
}

// Checks promise 5.
#[test]
fn a_log_recovers_no_record_that_is_only_in_the_cache() {
    seeds::assert_each_seed(SEEDS, |seed| {
        let level = [Synced, Written, Queued][seed as usize % 3];
        let builder = || builder().durability(level).fast_open(seed % 2 == 0);
        let work = |log: &mut Log| {
            for _ in 0..2 {
                log.append([1; 700])?;
                log.flush()?;
                log.append([2; 700])?;
                log.rotate()?;
            }
            Ok(())
        };
        let check = |disk: &SimDisk| {
            let log = builder().disk(disk).open().unwrap();
            let unverified = log.recovery().unverified_before;
            assert!(unverified <= Some(log.durable_seq()), "the last record was not read");
            log.at(Synced).append("later").unwrap();
            let records = contents(&log);
            assert_eq!(contents(&builder().disk(&disk.crash()).open().unwrap()), records);
        };
        after_each_fault(seed, |disk| builder().disk(disk).open().unwrap(), work, check);
    });
}

#[test]
fn a_recovery_leaves_no_lost_batch_in_the_cached_rest_of_a_block() {
    seeds::assert_each_seed(4 * SEEDS, |seed| {
        let disk = SimDisk::new(seed);
        let log = builder().durability(Written).disk(&disk).open().unwrap();
        log.append("on the disk").unwrap();
        let segment = disk.open("wal-00000000000000000001.seg", Access::Write).unwrap();
        // As the kernel's own writeback does, this stores a block that has not ended.
        segment.sync().unwrap();
        log.append("perhaps only in the cache").unwrap();
        disk.fail_from(0, EIO);
        segment.sync().unwrap_err();
        let disk = disk.kill();
        let log = builder().disk(&disk).open().unwrap();
        // Unlike `verify`, this reads the cache.
        let cached = builder().disk(&disk).read_only().unwrap();
        assert_eq!(cached.recovery().unwrap().last_seq, log.durable_seq());
    });
}

#[test]
#[cfg(unix)]
fn an_open_that_cannot_read_its_last_segment_advises_a_new_mount() {
    let advised = std::cell::Cell::new(0);
    let prepare = |disk: &SimDisk| {
        for _ in 0..2 {
            builder().disk(disk).open().unwrap().append("kept").unwrap();
        }
        disk.clone()
    };
    for is_fast in [false, true] {
        let work = |disk: &mut SimDisk| {
            let Err(error) = builder().fast_open(is_fast).disk(disk).open() else { return Ok(()) };
            let message = error.to_string();
            let is_read = message.starts_with("read failed");
            assert_eq!(message.contains("mount the file system again"), is_read, "{message}");
            advised.set(advised.get() + u32::from(is_read && message.contains("02.seg")));
            Err(error)
        };
        let check = |disk: &SimDisk| {
            assert_eq!(contents(&builder().disk(&disk.crash()).open().unwrap()).len(), 2);
        };
        after_each_fault(1, prepare, work, check);
        // A single failed read of a segment is repeated, so this error has to last.
        let mut disk = prepare(&SimDisk::new(1));
        disk.make_unreadable("wal-00000000000000000002.seg", 0);
        assert!(work(&mut disk).is_err());
        assert!(advised.take() > 0);
    }
}

// Checks promise 28.
#[test]
fn a_replica_confirms_no_record_that_is_only_in_the_cache() {
    seeds::assert_each_seed(SEEDS, |seed| {
        let level = [Synced, Written][seed as usize % 2];
        let log = builder().durability(level).disk(&SimDisk::new(seed)).open().unwrap();
        let mut feed = log.consumers().feed("copy", ConsumerOptions::new(), None).unwrap();
        let updates = [1, 2, 3].map(|byte| {
            log.at(Synced).append([byte; 700]).unwrap();
            feed.next(Duration::ZERO).unwrap().batches.unwrap()
        });
        let prepare = |disk: &SimDisk| {
            let mut replica = builder().disk(disk).replica().unwrap();
            replica.create(log.consumers().identity().unwrap(), Seq::FIRST).unwrap();
            replica
        };
        let work = |replica: &mut Replica| {
            replica.adopt_history(feed.history(), Seq::NONE)?;
            for batches in &updates {
                replica.append(batches)?;
                replica.publish()?;
            }
            replica.rewind(Seq::new(2))
        };
        let found = |disk: &SimDisk| {
            let replica = builder().disk(disk).replica().unwrap();
            let shown = (replica.position(), replica.consumers().history().unwrap());
            (replica, shown)
        };
        let check = |disk: &SimDisk| {
            let (_replica, shown) = found(disk);
            assert_eq!(found(&disk.crash()).1, shown);
        };
        after_each_fault(seed, prepare, work, check);
    });
}

// Checks promise 25.
#[test]
fn no_record_is_freed_for_a_commit_that_is_only_in_the_cache() {
    seeds::assert_each_seed(SEEDS, |seed| {
        let prepare = |disk: &SimDisk| {
            let log = builder().disk(disk).open().unwrap();
            let mut consumer = log.consumer("billing").unwrap();
            log.append("first").unwrap();
            log.rotate().unwrap();
            log.append("second").unwrap();
            let position = consumer.next_timeout(Duration::ZERO).unwrap().unwrap().position();
            (consumer, position, log)
        };
        let committed =
            |disk: &SimDisk| builder().disk(disk).consumers().open("billing").unwrap().committed();
        let check = |disk: &SimDisk| {
            let resumed = if seed % 2 == 0 { Some(committed(disk)) } else { None };
            let log = builder().disk(disk).open().unwrap();
            if resumed.is_some() {
                assert_eq!(log.consumers().list().unwrap()[0].committed, resumed);
            }
            log.truncate_before(Seq::new(2)).unwrap();
            let position = committed(&disk.crash());
            assert!(resumed.is_none_or(|resumed| resumed == position));
        };
        after_each_fault(seed, prepare, |(consumer, at, _)| consumer.commit(*at), check);
    });
}
