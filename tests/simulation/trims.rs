//! Trims: whatever shortens a segment leaves the blocks of its durable records alone.

use std::time::Duration;

use ringwal::Durability::{Synced, Written};
use ringwal::format::CUTS_MAX;
use ringwal::io::{Access, Storage};
use ringwal::{
    Builder, ConsumerOptions, Durability, Log, RecoveryPolicy, Result, Seq, SimDisk, SimFault,
    Verdict,
};
use support::contents;

use crate::seeds;

const SEGMENT: &str = "wal-00000000000000000001.seg";
const RECORD: [u8; 100] = [7; 100];
/// The size of the dense frame of one [`RECORD`].
const FRAME: u64 = 192;
const UNIT: u64 = 4096;

fn builder(level: Durability) -> Builder {
    Log::builder("sim").segment_bytes(32 << 10).spare_segments(0).durability(level)
}

fn new_disk(seed: u64) -> SimDisk {
    let disk = SimDisk::new(seed);
    disk.set_unit(UNIT);
    disk
}

/// A log with four durable batches, which share a block if they are dense.
fn filled(disk: &SimDisk, level: Durability) -> Log {
    let log = builder(level).disk(disk).open().unwrap();
    for _ in 0..4 {
        log.append(RECORD).unwrap();
    }
    log.flush().unwrap();
    log
}

fn length(disk: &SimDisk) -> u64 {
    disk.content(SEGMENT).unwrap().len() as u64
}

/// Cuts the power at each call of `trim` and after it, at both levels. `kept` records must remain.
fn survives_each_power_cut<T>(
    kept: usize,
    prepare: impl Fn(SimDisk, Durability) -> (SimDisk, T) + Sync,
    trim: impl Fn(&SimDisk, &mut T) -> Result<()> + Sync,
) {
    seeds::assert_each_seed(16, |seed| {
        let level = [Synced, Written][seed as usize % 2];
        for call in support::rounds() {
            let (disk, mut subject) = prepare(new_disk(seed << 16 | call), level);
            let before = length(&disk);
            disk.fail_at(call, SimFault::PowerCut);
            let outcome = trim(&disk, &mut subject);
            let is_done = disk.struck().is_empty();
            if is_done {
                outcome.unwrap();
                let after = length(&disk);
                assert!(after == before || after.is_multiple_of(UNIT), "{before} to {after} bytes");
            }
            let found = builder(level).disk(&disk.crash()).verify().unwrap();
            assert!(found.records >= kept as u64, "call {call}: {found:?}");
            if is_done {
                return assert_eq!(found.corruption, None);
            }
        }
    });
}

fn running(disk: SimDisk, level: Durability) -> (SimDisk, Log) {
    let log = filled(&disk, level);
    (disk, log)
}

// Checks promise 6.
#[test]
fn a_rotation_and_a_close_rewrite_no_durable_block() {
    survives_each_power_cut(4, running, |_, log| {
        log.append([1; 30_000]).and(log.flush()).map(drop)
    });
    survives_each_power_cut(4, running, |_, log| log.close());
}

// Checks promise 6.
#[test]
fn a_recovery_rewrites_no_durable_block() {
    for is_torn in [false, true] {
        let killed = |disk: SimDisk, level| {
            let log = filled(&disk, level);
            if is_torn {
                disk.damage(SEGMENT, log.segments()[0].bytes.next_multiple_of(UNIT), b"torn");
            }
            (disk.kill(), level)
        };
        survives_each_power_cut(4, killed, |disk, level| {
            builder(*level).disk(disk).open().map(drop)
        });
    }
}

// Checks promise 6.
#[test]
fn a_cut_rewrites_no_durable_block_of_a_log_a_restored_log_or_a_replica() {
    let cut = |_: &SimDisk, log: &mut Log| log.truncate_after(Seq::new(2));
    survives_each_power_cut(2, running, cut);

    let restored = |disk: SimDisk, level| {
        disk.sync_parent().unwrap();
        let source = new_disk(0);
        filled(&source, level).close().unwrap();
        builder(level).disk(&source).salvage().unwrap().write_to_disk(&disk).unwrap();
        let log = builder(level).disk(&disk).open().unwrap();
        (disk, log)
    };
    survives_each_power_cut(2, restored, cut);

    let replica = |disk: SimDisk, level| {
        let log = filled(&new_disk(0), level);
        let mut feed = log.consumers().feed("copy", ConsumerOptions::new(), None).unwrap();
        let mut replica = builder(level).disk(&disk).replica().unwrap();
        replica.create(log.consumers().identity().unwrap(), Seq::FIRST).unwrap();
        replica.append(&feed.next(Duration::ZERO).unwrap().batches.unwrap()).unwrap();
        assert_eq!(replica.sync().unwrap().seq(), Seq::new(4));
        (disk, replica)
    };
    survives_each_power_cut(2, replica, |_, replica| replica.rewind(Seq::new(2)));
}

#[test]
fn tolerated_damage_costs_no_earlier_record_of_its_block_and_is_saved_once() {
    let tolerant = || builder(Written).recovery(RecoveryPolicy::TolerateTail);
    for call in support::rounds() {
        let (disk, log) = running(new_disk(call), Written);
        log.checkpoint(Seq::new(4), "").unwrap();
        let disk = disk.kill();
        disk.damage(SEGMENT, 3 * FRAME + 100, b"rot");
        disk.fail_at(call, SimFault::PowerCut);
        let first = tolerant().disk(&disk).open();
        let disk = disk.crash();
        let log = tolerant().disk(&disk).open().unwrap();
        assert_eq!((contents(&log).len(), length(&disk)), (3, UNIT), "call {call}");
        assert_eq!(log.recovery().losses.len(), 1, "call {call}");
        if first.is_ok() {
            break;
        }
    }
}

#[test]
fn invalid_bytes_are_cut_out_of_a_block_only_if_it_is_not_known_to_be_durable() {
    for (is_closed, expected) in
        [(false, (Verdict::TornTail, 4 * FRAME)), (true, (Verdict::Clean, UNIT))]
    {
        let (disk, log) = running(new_disk(1), Written);
        if is_closed {
            log.close().unwrap();
        }
        let disk = disk.kill();
        disk.damage(SEGMENT, 4 * FRAME, b"garbage");
        let log = builder(Written).disk(&disk).open().unwrap();
        assert_eq!((log.recovery().verdict, length(&disk)), expected);
        assert_eq!(builder(Written).disk(&disk).verify().unwrap().verdict, Verdict::Clean);
    }
}

#[test]
fn a_segment_that_ends_inside_a_block_is_left_as_it_is() {
    for level in [Synced, Written] {
        let (disk, log) = running(new_disk(1), level);
        log.close().unwrap();
        let bytes = builder(level).disk(&disk).verify().unwrap().bytes;
        assert!(bytes < length(&disk));
        disk.open(SEGMENT, Access::Write).unwrap().set_bytes(bytes).unwrap();
        for _ in 0..2 {
            filled(&disk, level).close().unwrap();
            assert_eq!(length(&disk), bytes);
        }
    }
}

#[test]
fn the_batches_that_an_old_cut_has_left_are_neither_records_nor_a_torn_tail() {
    let disk = new_disk(1);
    for cuts in 1..=CUTS_MAX + 3 {
        let log = filled(&disk, Written);
        assert!(log.recovery().torn_tails.is_empty());
        log.truncate_after(Seq::new(cuts as u64)).unwrap();
        assert_eq!(contents(&log).len(), cuts);
    }
    let salvage = builder(Written).disk(&disk).salvage().unwrap();
    assert_eq!((salvage.records(), salvage.records_lost()), (CUTS_MAX as u64 + 3, 0));
}

#[test]
fn the_batches_that_a_cut_has_left_do_not_decide_whether_damage_is_tolerated() {
    let tolerant = || builder(Written).recovery(RecoveryPolicy::TolerateTail);
    for last in 1..=4 {
        for damaged in 1..=last {
            // In the header, and in the record.
            for offset in [0, 100] {
                let (disk, log) = running(new_disk(1), Written);
                log.truncate_after(Seq::new(last)).and(log.close()).unwrap();
                disk.damage(SEGMENT, (damaged - 1) * FRAME + offset, b"rot");
                assert!(builder(Written).disk(&disk).open().is_err());
                let kept =
                    tolerant().disk(&disk).open().ok().map(|log| contents(&log).len() as u64);
                let expected = if damaged == last { Some(last - 1) } else { None };
                assert_eq!(kept, expected, "record {damaged} of {last}, at {offset}");
            }
        }
    }
}
