//! A full disk that copies on write has a way out, wherever the power is cut.

use std::assert_matches;
use std::time::Duration;

use ringwal::io::Storage;
use ringwal::kv::{DataWal, WriteBatch};
use ringwal::{Durability, Error, Log, Result, Seq, SimDisk, SimFault};
use support::BALLAST_NAMES;

const RECORD: [u8; 3000] = [7; 3000];

/// Another program takes every free block.
fn fill(disk: &SimDisk) {
    disk.set_capacity(Some(disk.used_bytes()));
}

fn open(disk: &SimDisk) -> Result<Log> {
    Log::builder("sim").segment_bytes(8192).disk(disk).open()
}

/// A closed log with 12 records in 6 segments, and a consumer.
fn closed_log(seed: u64) -> SimDisk {
    let disk = SimDisk::copying_on_write(seed);
    let log = open(&disk).unwrap();
    drop(log.consumer("sink").unwrap());
    for _ in 0..12 {
        log.append(RECORD).unwrap();
    }
    log.close().unwrap();
    disk
}

fn full_log(seed: u64) -> SimDisk {
    let disk = closed_log(seed);
    fill(&disk);
    disk
}

/// Leaves the records 7 to 9. It can be repeated after a failure.
fn free_space(log: Log) -> Result<Log> {
    let mut consumer = log.consumer("sink")?;
    while let Some(record) = consumer.next_timeout(Duration::ZERO)? {
        if record.seq() == Seq::new(6) {
            consumer.commit(record.position())?;
        }
    }
    drop(consumer);
    log.truncate_after(Seq::new(9))?;
    log.checkpoint_and_truncate(Seq::new(6), b"state")?;
    Ok(log)
}

/// Interrupts `steps` at each call in turn, repeats them, and passes the result to `check`.
fn sweep<T>(
    start: impl Fn(u64) -> SimDisk,
    steps: impl Fn(&SimDisk) -> Result<T>,
    check: impl Fn(T),
) {
    let stride = crate::seeds::call_stride();
    let faults = [
        (SimFault::PowerCut, false),
        (SimFault::PowerCut, true),
        (SimFault::Errno(libc::ENOSPC), false),
    ];
    for (first, (fault, is_killed)) in (0..).zip(faults) {
        let unreached = (first % stride..5000).step_by(stride as usize).find(|&at| {
            let disk = start(at);
            disk.fail_at(at, fault);
            let outcome = steps(&disk);
            let struck = disk.struck();
            println!("{struck:?}, killed: {is_killed}");
            let after = if is_killed { disk.kill() } else { disk.crash() };
            if struck.is_empty() {
                outcome.unwrap();
            }
            check(steps(&after).unwrap());
            assert_eq!(after.changed_links(), [""; 0]);
            struck.is_empty()
        });
        assert!(unreached > Some(100), "{unreached:?}");
    }
}

fn seqs(log: &Log) -> Vec<u64> {
    log.reader().unwrap().map(|record| record.unwrap().seq().get()).collect()
}

#[test]
fn a_full_log_opens_and_truncates_after_a_fault_at_any_call() {
    let steps = |disk: &SimDisk| {
        let log = open(disk)?;
        // Take what the open has freed, so that only the ballast can help. After a fault, that
        // could be the ballast's own space.
        if disk.struck().is_empty() {
            fill(disk);
        }
        free_space(log)
    };
    sweep(full_log, steps, |log| assert_eq!(seqs(&log), [7, 8, 9]));
}

#[test]
fn a_linked_log_opens_and_truncates_after_a_fault_at_any_call() {
    let linked_log = |seed| {
        let disk = closed_log(seed);
        disk.names().iter().for_each(|name| disk.link(name));
        disk
    };
    sweep(linked_log, |disk| free_space(open(disk)?), |log| assert_eq!(seqs(&log), [7, 8, 9]));
}

#[test]
fn a_full_log_changes_roles_after_a_fault_at_any_call() {
    let change_roles = |disk: &SimDisk| {
        Log::builder("sim").disk(disk).demote()?.promote(u64::MAX)?;
        open(disk)
    };
    sweep(full_log, change_roles, |log| assert_eq!(seqs(&log), Vec::from_iter(1..=12)));
}

#[test]
fn records_get_no_segment_until_the_ballast_is_complete() {
    let disk = closed_log(1);
    disk.remove(BALLAST_NAMES[0]).unwrap();
    disk.sync_dir().unwrap();
    disk.set_capacity(Some(disk.used_bytes() + (108 << 10)));
    let log = open(&disk).unwrap();
    let refused = log.append("record");
    assert_matches!(refused, Err(Error::NoSpace { .. }));
    disk.set_capacity(None);
    assert_eq!(log.append("record").unwrap(), Seq::new(13));
}

#[test]
fn a_full_store_can_be_emptied_after_a_fault_at_any_call() {
    let open = |disk: &SimDisk| {
        DataWal::builder("sim").segment_bytes(32 << 10).disk(disk.holding_compaction()).open()
    };
    let full = SimDisk::copying_on_write(1);
    full.set_capacity(Some(640 << 10));
    let store = open(&full).unwrap();
    let keys = (0..1000_u32).find(|key| store.put(key.to_le_bytes(), RECORD).is_err()).unwrap();
    assert!(keys > 20, "{keys}");
    store.close().unwrap();
    fill(&full);
    let empty = |disk: &SimDisk| -> Result<DataWal> {
        let store = open(disk)?;
        let mut batch = WriteBatch::new();
        for key in 1..keys {
            batch.delete(key.to_le_bytes())?;
        }
        store.write(&batch)?;
        store.compact()?;
        Ok(store)
    };
    sweep(
        |_| full.fork(),
        empty,
        |store| {
            store.put("new", RECORD).unwrap();
            assert_eq!(store.len().unwrap(), 2);
            assert_eq!(store.get([0; 4]).unwrap().unwrap(), RECORD);
        },
    );
}

#[test]
fn unsynced_puts_share_blocks_only_without_emergency_segments() {
    let log_bytes = |reserve_segments| {
        let disk = SimDisk::copying_on_write(1);
        disk.set_unit(4096);
        let builder = DataWal::builder("sim")
            .durability(Durability::Written)
            .reserve_segments(reserve_segments);
        let store = builder.disk(disk.holding_compaction()).open().unwrap();
        (0..100_u8).for_each(|key| store.put([key], "value").unwrap());
        store.metrics().written_bytes
    };
    assert_eq!([2, 0].map(log_bytes), [100 * 4096, 100 * 128]);
}
