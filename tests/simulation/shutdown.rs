//! The shutdown of an event log, which replaces a last segment of one block with a shorter copy.
//!
//! Only a simulated disk that copies on write replaces files with copies.

use std::time::Duration;

use ringwal::Durability::{Synced, Written};
use ringwal::wal::{SignalEvent, WalBuilder, WalConfig, WalHandle};
use ringwal::{Durability, Log, SimDisk, SimFault, Verdict};

use crate::seeds;

const LAST: &str = "wal-00000000000000000002.seg";
const UNIT: u64 = 4096;

fn event(entity_id: u64) -> SignalEvent {
    SignalEvent { entity_id, signal_type: 1, weight: 1.0, timestamp_nanos: 1 }
}

fn builder(level: Durability) -> WalBuilder {
    let batch_timeout = Duration::ZERO;
    let config = WalConfig { dir: "sim".into(), batch_timeout, ..WalConfig::default() };
    WalHandle::builder(WalConfig { segment_size: UNIT, ..config }).durability(level)
}

/// An open log with two segments, each with one event.
fn running(disk: &SimDisk, level: Durability) -> WalHandle {
    disk.set_unit(UNIT);
    let (wal, _, _) = builder(level).disk(disk).open().unwrap();
    for n in 1..=2 {
        wal.append(event(n)).unwrap();
        wal.flush().unwrap();
    }
    wal
}

fn length(disk: &SimDisk, name: &str) -> u64 {
    disk.content(name).unwrap().len() as u64
}

fn has_temporary_file(disk: &SimDisk) -> bool {
    disk.names().iter().any(|name| name.ends_with(".unshare"))
}

#[test]
fn a_fault_at_any_call_loses_no_event_and_only_a_power_cut_leaves_the_copy_behind() {
    seeds::assert_each_seed(24, |seed| {
        let level = [Synced, Written][seed as usize % 2];
        let faults =
            [SimFault::PowerCut, SimFault::Errno(libc::EIO), SimFault::Errno(libc::ENOSPC)];
        let fault = faults[seed as usize % 3];
        let mut copies_struck = 0;
        for call in support::rounds() {
            let disk = SimDisk::copying_on_write(seed);
            let wal = running(&disk, level);
            disk.fail_at(call, fault);
            let outcome = wal.shutdown();
            let struck = disk.struck();
            if struck.iter().any(|call| call.contains(".unshare")) {
                copies_struck += 1;
                assert!(disk.is_off() || outcome.is_ok(), "{struck:?}: {outcome:?}");
            }
            assert!(disk.is_off() || !has_temporary_file(&disk), "{struck:?}");

            let disk = disk.crash();
            let bytes = length(&disk, LAST);
            let (_wal, replayed, report) = builder(level).disk(&disk).open().unwrap();
            assert_eq!(replayed, [event(1), event(2)], "{struck:?}");
            assert_eq!(report.recovery.verdict, Verdict::Clean, "{struck:?}");
            assert!(!has_temporary_file(&disk), "{struck:?}");
            if struck.is_empty() {
                outcome.unwrap();
                assert!(bytes < UNIT, "the last segment has {bytes} bytes");
                return assert!(copies_struck > 0);
            }
        }
    });
}

#[test]
fn a_bad_read_of_the_last_segment_is_not_made_durable() {
    seeds::assert_each_seed(24, |seed| {
        let faults = [SimFault::RottenRead, SimFault::StaleRead, SimFault::MisdirectedRead];
        for call in support::rounds() {
            let disk = SimDisk::copying_on_write(seed);
            let wal = running(&disk, Synced);
            disk.fail_at(call, faults[seed as usize % 3]);
            // The close also reads headers back, and reports one that is wrong.
            let _may_fail = wal.shutdown();
            let struck = disk.struck();
            let (_wal, replayed, _) = builder(Synced).disk(&disk.crash()).open().unwrap();
            assert_eq!(replayed, [event(1), event(2)], "{struck:?}");
            if struck.is_empty() {
                return assert!(call > 0, "the shutdown has read nothing");
            }
        }
    });
}

#[test]
fn on_a_full_disk_the_last_segment_keeps_its_block() {
    let disk = SimDisk::copying_on_write(1);
    let wal = running(&disk, Synced);
    disk.set_capacity(Some(0));
    wal.shutdown().unwrap();
    assert_eq!(length(&disk, LAST), UNIT);
    assert!(!has_temporary_file(&disk));

    disk.set_capacity(None);
    let (wal, replayed, _) = builder(Synced).disk(&disk).open().unwrap();
    assert_eq!(replayed, [event(1), event(2)]);
    wal.shutdown().unwrap();
    assert!(length(&disk, LAST) < UNIT, "the next shutdown makes the copy");
}

#[test]
fn no_other_segment_and_no_other_kind_of_log_is_copied() {
    let disk = SimDisk::copying_on_write(1);
    running(&disk, Synced).shutdown().unwrap();
    assert_eq!(length(&disk, "wal-00000000000000000001.seg"), UNIT);

    let config = WalConfig { dir: "sim".into(), segment_size: 8 * UNIT, ..WalConfig::default() };
    let (wal, _, _) = WalHandle::builder(config).disk(&disk).open().unwrap();
    for n in 3..=4 {
        wal.append(event(n)).unwrap();
    }
    wal.shutdown().unwrap();
    assert_eq!(length(&disk, "wal-00000000000000000003.seg"), 2 * UNIT);

    let disk = SimDisk::copying_on_write(1);
    disk.set_unit(UNIT);
    let log = Log::builder("sim").segment_bytes(UNIT).disk(&disk).open().unwrap();
    log.append("one").and(log.close()).unwrap();
    assert_eq!(length(&disk, "wal-00000000000000000001.seg"), UNIT);
}
