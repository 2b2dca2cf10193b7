//! Dense segments: their gaps, their copies, and changes of the layout.

use std::assert_matches;
use std::collections::BTreeMap;
use std::time::Duration;

use ringwal::Durability::{Synced, Written};
use ringwal::format::{BatchError, HEADER_SIZE, Place, decode, newest};
use ringwal::io::Storage;
use ringwal::replication::{Batches, Feed, Replica};
use ringwal::{
    Builder, ConsumerOptions, Error, Log, RecoveryPolicy, Restore, Seq, SimDisk, SimFault, Verdict,
};
use support::executor::block_on;
use support::rng::Rng;

use crate::seeds;

const SEGMENT: &str = "wal-00000000000000000001.seg";
/// The size of the frame of one [`record`].
const FRAME: usize = 192;

fn padded() -> Builder {
    Log::builder("sim").segment_bytes(256 << 10).batch_bytes(64 << 10)
}

fn dense() -> Builder {
    padded().durability(Written)
}

fn record(seq: u64) -> Vec<u8> {
    format!("{seq:0100}").into_bytes()
}

fn append(log: &Log, count: u64) {
    for _ in 0..count {
        log.append(record(log.appended_seq().get() + 1)).unwrap();
    }
}

/// A log with a sync after each of these numbers of records.
fn with_syncs(unit: usize, counts: &[u64]) -> (SimDisk, Log) {
    let disk = SimDisk::new(1);
    disk.set_unit(unit as u64);
    let log = dense().disk(&disk).open().unwrap();
    for &count in counts {
        append(&log, count);
        log.flush().unwrap();
    }
    (disk, log)
}

#[track_caller]
fn assert_intact(log: &Log) {
    let found = log.reader().unwrap().map(|it| it.unwrap().into_data());
    assert!(found.eq((log.first_seq().get()..=log.durable_seq().get()).map(record)));
}

fn version(disk: &SimDisk) -> u8 {
    padded().disk(disk).verify().unwrap().format_version.unwrap()
}

/// Walks a segment as a program of an earlier release does, with `read_bytes` for each call.
fn walk(disk: &SimDisk, read_bytes: usize) -> (Vec<usize>, BatchError) {
    let (state, _) = newest(&disk.content("state").unwrap()).unwrap();
    let place = Place { log: Some(state.log_tag()), segment: 1 };
    let bytes = disk.content(SEGMENT).unwrap();
    let (mut at, mut offsets) = (0, Vec::new());
    for seq in 1..1000 {
        let rest = &bytes[at..];
        let batch = match decode(&rest[..rest.len().min(read_bytes)], Some(&place)) {
            Ok(batch) => batch,
            Err(error) => return (offsets, error),
        };
        assert!(batch.records().map(|it| it.bytes.to_vec()).eq([record(seq)]));
        offsets.push(at);
        at += batch.header().frame_bytes() as usize;
    }
    panic!("the segment does not end");
}

#[test]
fn batches_share_a_block_until_a_sync_and_decode_finds_them_all() {
    for unit in [512, 4096, 16_384, 65_536] {
        let (disk, log) = with_syncs(unit, &[2, 1, 2]);
        assert!(!log.backend().direct_io);
        let offsets = vec![0, FRAME, unit, 2 * unit, 2 * unit + FRAME];
        assert_eq!(walk(&disk, usize::MAX), (offsets, BatchError::Blank));
        assert_eq!(walk(&disk, FRAME), (vec![0, FRAME], BatchError::Magic));
        assert_eq!(padded().disk(&disk).verify().unwrap().verdict, Verdict::Clean);
        assert_eq!(log.metrics().written_bytes, 3 * unit as u64);
        assert_eq!(log.metrics().padding_bytes, 3 * unit as u64 - 5 * 172);
        for seq in [2, 3, 5, 4, 1] {
            assert_eq!(log.get(Seq::new(seq)).unwrap().data(), record(seq));
        }
    }
}

// Checks promise 12.
#[test]
fn a_lost_write_that_looks_like_a_gap_is_damage() {
    for byte in [0, b'~'] {
        let (disk, _log) = with_syncs(4096, &[2, 1, 1]);
        disk.damage(SEGMENT, FRAME as u64, &[byte; FRAME]);
        let (offsets, error) = walk(&disk, usize::MAX);
        assert!(offsets == [0] && (byte == 0 || error == BatchError::Magic));
        let Err(Error::Corrupt(found)) = dense().disk(&disk.kill()).open() else {
            panic!("it opens")
        };
        assert_eq!(found.first_seq.get(), 2);
    }
}

#[test]
fn a_gap_may_hold_anything_even_the_next_record_number_of_another_file() {
    let (disk, _log) = with_syncs(4096, &[1, 1]);
    let (other, _other_log) = with_syncs(4096, &[2]);
    disk.damage(SEGMENT, 1024, &other.content(SEGMENT).unwrap()[FRAME..][..HEADER_SIZE]);
    let log = dense().disk(&disk.kill()).open().unwrap();
    assert_eq!(log.durable_seq().get(), 2);
    assert_intact(&log);
}

#[test]
fn salvage_repairs_the_header_after_a_gap() {
    let (disk, _log) = with_syncs(4096, &[2, 2, 2]);
    disk.damage(SEGMENT, 4096 + 8, &[2]);
    let found = padded().disk(&disk).salvage().unwrap();
    assert_eq!(found.recovery.corruption.as_ref().unwrap().offset, 4096);
    assert_eq!((found.records(), found.records_lost()), (6, 0));
}

// Checks promise 6.
#[test]
fn no_block_changes_once_it_has_a_durable_record() {
    seeds::assert_each_seed(30, |seed| {
        let (mut rng, disk) = (Rng::new(seed), SimDisk::new(seed));
        let log = dense().disk(&disk).open().unwrap();
        let mut frozen = Vec::new();
        for seq in 1..=60 {
            let level = if rng.percent(15) { Synced } else { Written };
            drop(log.at(level).submit(record(seq)).unwrap());
            for _ in 0..rng.below(4) {
                log.step();
            }
            if rng.percent(15) {
                log.wait_durable(log.written_seq()).unwrap();
            }
            let Ok(last) = log.get(log.durable_seq()) else { continue };
            let bytes = disk.content(SEGMENT).unwrap();
            assert!(bytes.starts_with(&frozen), "at record {seq}");
            let end = last.record_ref().offset() as usize + 108;
            frozen = bytes[..end.next_multiple_of(512)].to_vec();
        }
        assert!(!frozen.is_empty());
    });
}

#[test]
fn a_full_disk_refuses_before_anything_is_written_and_honours_a_permit() {
    seeds::assert_each_seed(20, |seed| {
        let (mut rng, disk) = (Rng::new(seed), SimDisk::new(seed));
        let builder = dense().segment_bytes(16_384).spare_segments(0).batch_records(1);
        let log = builder.clone().disk(&disk).open().unwrap();
        append(&log, 1);
        let permit = if seed % 2 == 0 { Some(block_on(log.reserve(100)).unwrap()) } else { None };
        disk.set_capacity(Some(disk.used_bytes()));
        let refused = (2..100)
            .try_for_each(|seq| log.at(rng.pick(&[Synced, Written])).submit(record(seq)).map(drop));
        assert_matches!(refused, Err(Error::NoSpace { .. }));
        let mut last = log.flush().unwrap();
        if let Some(permit) = permit {
            last = permit.submit(record(last.get() + 1)).unwrap().seq();
        }
        log.close().unwrap();
        let log = builder.disk(&disk.crash()).open().unwrap();
        assert_eq!(log.durable_seq(), last);
        assert_intact(&log);
    });
}

#[test]
fn the_state_has_its_new_version_exactly_while_a_segment_may_be_dense() {
    let disk = SimDisk::new(1);
    let live = |builder: Builder| {
        let log = builder.disk(&disk).open().unwrap();
        append(&log, 3);
        log.flush().unwrap();
        assert_intact(&log);
        log.close().unwrap();
        version(&disk)
    };
    assert_eq!(live(padded()), 2);
    assert_eq!(live(dense().direct_io(true)), 2);
    assert_eq!(live(dense()), 5);
    assert_eq!(live(padded()), 5);
    assert_eq!(live(padded().fast_open(true)), 5);
    disk.remove("state").unwrap();
    assert_eq!(live(padded().recovery(RecoveryPolicy::TolerateTail)), 5);
    padded().disk(&disk).open().unwrap().truncate_before(Seq::new(10)).unwrap();
    drop(padded().disk(&disk).open().unwrap());
    let state = disk.content("state").unwrap();
    assert_eq!([state[4], state[65_536 + 4]], [2, 2]);
}

fn replica_of(log: &Log, disk: &SimDisk) -> (Feed, Replica) {
    let feed = log.consumers().feed("copy", ConsumerOptions::new(), None).unwrap();
    let mut replica = padded().disk(disk).replica().unwrap();
    replica.create(log.consumers().identity().unwrap(), Seq::FIRST).unwrap();
    (feed, replica)
}

/// Copies the new records in two parts, as bytes, and syncs once.
fn copy(feed: &mut Feed, replica: &mut Replica) -> ringwal::Result<Seq> {
    let sent = feed.next(Duration::ZERO).unwrap().batches.unwrap();
    let batches = Batches::decode(sent.as_bytes().to_vec(), sent.starts_segment()).unwrap();
    let first = batches.first_seq();
    for part in [first..=first, first.next()..=batches.last().seq()] {
        replica.append(&batches.clone().within(part).unwrap())?;
    }
    Ok(replica.sync()?.seq())
}

#[test]
fn a_replica_has_the_layout_of_its_leader() {
    for (builder, expected) in [(padded(), 2), (dense(), 5)] {
        let (log, disk) = (builder.disk(&SimDisk::new(1)).open().unwrap(), SimDisk::new(2));
        let (mut feed, mut replica) = replica_of(&log, &disk);
        for _ in 0..2 {
            append(&log, 3);
            log.flush().unwrap();
            copy(&mut feed, &mut replica).unwrap();
        }
        assert_eq!(version(&disk), expected);
        if expected == 5 {
            // A replica's blocks are this machine's pages.
            let unit = walk(&disk, usize::MAX).0[3];
            assert!(unit >= 4096 && unit.is_power_of_two());
            let offsets = vec![0, FRAME, 2 * FRAME, unit, unit + FRAME, unit + 2 * FRAME];
            assert_eq!(walk(&disk, usize::MAX), (offsets, BatchError::Blank));
        }
    }
}

#[test]
fn a_walk_of_a_replica_crosses_its_last_filler_and_takes_no_gap_for_the_end() {
    let (log, disk) = (dense().disk(&SimDisk::new(1)).open().unwrap(), SimDisk::new(2));
    let (mut feed, mut replica) = replica_of(&log, &disk);
    for _ in 0..2 {
        append(&log, 3);
        log.flush().unwrap();
        copy(&mut feed, &mut replica).unwrap();
    }
    drop(replica);
    assert_eq!(disk.content(SEGMENT).unwrap().last(), Some(&b'~'));
    // No bytes are left, as at the end of a padded segment.
    let end = decode(&[], None).unwrap_err();
    for read_bytes in [FRAME, FRAME + HEADER_SIZE, 1024, 4096, usize::MAX] {
        let (offsets, error) = walk(&disk, read_bytes);
        let is_complete = offsets.len() == 6 && error == end;
        assert!(is_complete || read_bytes < usize::MAX && error == BatchError::Magic, "{error}");
    }
}

// Checks promise 27.
#[test]
fn a_dense_replica_keeps_what_it_has_confirmed_at_any_power_cut() {
    for calls in support::rounds() {
        let (log, disk) = (dense().disk(&SimDisk::new(1)).open().unwrap(), SimDisk::new(calls));
        let (mut feed, mut replica) = replica_of(&log, &disk);
        disk.fail_at(calls, SimFault::PowerCut);
        let mut confirmed = Seq::NONE;
        for _ in 0..4 {
            append(&log, 3);
            log.flush().unwrap();
            confirmed = copy(&mut feed, &mut replica).unwrap_or(confirmed);
        }
        let disk = disk.crash();
        disk.heal();
        padded().disk(&disk).replica().unwrap().promote(u64::MAX).unwrap();
        let promoted = dense().disk(&disk).open().unwrap();
        assert!(promoted.durable_seq() >= confirmed, "after {calls} calls");
        assert_intact(&promoted);
        if confirmed.get() == 12 {
            break;
        }
    }
}

/// Follows the recipe of `docs/durability.md` with counters, for which a repeated record shows.
#[test]
fn a_memtable_and_its_tables_count_each_record_once_after_any_power_cut() {
    seeds::assert_each_seed(10, |seed| {
        let (mut rng, mut disk) = (Rng::new(seed), SimDisk::new(seed));
        // The tables are on a disk of their own, which loses nothing.
        let (mut tables, mut flushed) = (BTreeMap::<u8, u64>::new(), Seq::NONE);
        for _ in 0..8 {
            let mut memtable = Vec::new();
            let log = dense().segment_bytes(2048).disk(&disk).open_restoring(|step| {
                if let Restore::Record(record) = step
                    && record.seq() > flushed
                {
                    memtable.push(record.data()[0]);
                }
                Ok(())
            });
            let log = log.unwrap();
            let counted = tables.values().sum::<u64>() + memtable.len() as u64;
            assert_eq!(counted, log.appended_seq().get());
            disk.fail_at(rng.below(60), SimFault::PowerCut);
            let outcome = (0..100).try_for_each(|key| {
                let seq = log.append([key])?;
                memtable.push(key);
                if memtable.len() >= 5 {
                    log.wait_durable(seq)?;
                    memtable.drain(..).for_each(|key| *tables.entry(key).or_default() += 1);
                    flushed = seq;
                    log.checkpoint_and_truncate(seq, "")?;
                }
                Ok::<(), Error>(())
            });
            assert!(outcome.is_err() && disk.is_off());
            disk = disk.crash();
            disk.heal();
        }
    });
}

#[test]
fn no_strategy_turns_off_the_inline_writes_of_a_dense_log() {
    for strategy in ringwal::Strategy::ALL {
        let builder = Log::builder("sim").durability(Written).strategy(Some(strategy));
        let log = builder.segment_bytes(65_536).disk(&SimDisk::new(1)).open().unwrap();
        log.append("installs the segment").unwrap();
        support::repeat_while(|| log.step());
        log.append("inline").unwrap();
        assert_eq!(log.metrics().inline_batches, 1, "{strategy}");
    }
}
