//! The extra recycled files of a busy log.

use std::time::{Duration, Instant};

use crate::engine::housekeeping::disk_space::SpaceCheck;
use crate::engine::supply::busy::IDLE_AFTER;
use crate::io::{Access, SimDisk, SimFault, Storage};
use crate::wal::{WalConfig, WalHandle};
use crate::{Builder, Error, Log, Result, Retention, Seq};

const SEGMENT_BYTES: u64 = 4096;

fn builder() -> Builder {
    Log::builder("sim").always_busy(SEGMENT_BYTES).batch_bytes(4096).queue_bytes(16_384)
}

/// One of these fills a segment.
pub(super) fn record(seq: Seq) -> [u8; 3900] {
    [seq.get() as u8; 3900]
}

pub(super) fn append(log: &Log, records: usize) -> Result<()> {
    for _ in 0..records {
        log.append(record(log.appended_seq().next()))?;
    }
    settle(log);
    Ok(())
}

pub(super) fn settle(log: &Log) {
    assert!((0..10_000).any(|_| !log.step()));
}

fn sizes(disk: &SimDisk, prefix: &str) -> Vec<u64> {
    let names = disk.names().into_iter().filter(|name| name.starts_with(prefix));
    names.map(|name| disk.open(&name, Access::Read).unwrap().bytes().unwrap()).collect()
}

pub(super) fn used_bytes(disk: &SimDisk) -> u64 {
    sizes(disk, "").iter().sum()
}

/// The same in whole blocks, as a file system counts.
fn block_bytes(disk: &SimDisk) -> u64 {
    sizes(disk, "").iter().map(|it| it.next_multiple_of(512)).sum()
}

/// Another program takes every free block.
pub(super) fn fill(disk: &SimDisk) {
    disk.set_capacity(Some(block_bytes(disk)));
}

/// A log with a spare and 32 recycled files.
fn busy_log(disk: &SimDisk) -> Log {
    let log = builder().disk(disk).open().unwrap();
    for _ in 0..2 {
        append(&log, 44).unwrap();
        log.truncate_before(log.durable_seq()).unwrap();
    }
    assert_eq!(sizes(disk, "spare").len(), 1 + 32);
    log
}

pub(super) fn check_space(log: &Log, disk: &SimDisk, now: Instant) {
    SpaceCheck::default().run_if_due(log.shared(), disk, now);
    settle(log);
}

#[test]
fn a_log_with_default_options_keeps_more_files_while_it_fills_them() {
    let files_after = |log: &Log, millis_of_segments: &[u64]| {
        let supply = &mut log.shared().queue().supply;
        let mut now = Instant::now();
        supply.set_free_bytes(1 << 40);
        supply.sealed(32 << 20, now);
        for &millis in millis_of_segments {
            now += Duration::from_millis(millis);
            supply.sealed(32 << 20, now);
        }
        supply.files_max()
    };
    let open = |builder: Builder| builder.disk(&SimDisk::new(1)).open().unwrap();
    let default = || Log::builder("sim");
    assert_eq!(files_after(&open(default()), &[]), 2);
    assert_eq!(files_after(&open(default()), &[9999]), 32);
    assert_eq!(files_after(&open(default()), &[1, 10_000]), 2);
    assert_eq!(files_after(&open(default()), &[1, 10_000, 1]), 32);
    assert_eq!(files_after(&open(default().segment_bytes(32 << 20)), &[1]), 2);
    assert_eq!(files_after(&open(default().recycle_segments(2)), &[1]), 2);
    assert_eq!(files_after(&open(default().recycle_segments(64)), &[1]), 64);
    assert_eq!(files_after(&open(default().kind(Some(crate::Kind::Machine))), &[1]), 2);
    assert_eq!(files_after(&open(default().retention(Retention::new().bytes(1 << 30))), &[1]), 32);

    for (segment_size, expected) in [(32 << 20, 32), (16 << 20, 2)] {
        let config = WalConfig { dir: "sim".into(), segment_size, ..WalConfig::default() };
        let opened = WalHandle::builder(config).open_by(|engine, _| {
            let log = open(engine);
            assert_eq!(files_after(&log, &[1]), expected);
            Ok(log)
        });
        opened.unwrap();
    }
}

/// Appends a record at a time, and frees all but the last `kept`.
fn churn(log: &Log, kept: u64, after_each_step: impl Fn()) {
    for _ in 0..40 {
        after_each_step();
        append(log, 1).unwrap();
        after_each_step();
        log.truncate_before(Seq::new(log.durable_seq().get().saturating_sub(kept))).unwrap();
        settle(log);
    }
}

#[test]
fn a_log_that_was_busy_continues_in_its_files_while_another_program_takes_all_space() {
    for kept in [0, 12] {
        let disk = SimDisk::new(1);
        let log = busy_log(&disk);
        churn(&log, kept, || ());
        churn(&log, kept, || {
            fill(&disk);
            log.shared().queue().supply.set_free_bytes(0);
        });
        assert!(sizes(&disk, "spare").len() <= 3);
    }
}

#[test]
fn a_busy_log_reuses_what_it_frees_until_it_is_idle_or_the_disk_fills() {
    for is_idle in [false, true] {
        let disk = SimDisk::new(1);
        let start = Instant::now();
        let log = builder().disk(&disk).open().unwrap();
        for records in [40, 30] {
            append(&log, records).unwrap();
            log.truncate_before(log.durable_seq()).unwrap();
            assert_eq!(sizes(&disk, "spare").len(), 1 + 32);
        }
        assert_eq!(log.metrics().spares_recycled, 30);
        if is_idle {
            check_space(&log, &disk, Instant::now() + IDLE_AFTER);
        } else {
            log.shared().queue().supply.set_free_bytes(0);
            check_space(&log, &disk, start);
        }
        // On the full disk, two extra files leave 28 free.
        assert_eq!(sizes(&disk, "spare").len(), if is_idle { 3 } else { 5 });
    }
}

#[test]
fn the_segment_of_a_large_record_is_recycled_but_never_as_an_extra_file() {
    let disk = SimDisk::new(1);
    let log = builder().disk(&disk).open().unwrap();
    for _ in 0..6 {
        log.append([7; 3 * SEGMENT_BYTES as usize]).unwrap();
    }
    append(&log, 1).unwrap();
    log.truncate_before(log.durable_seq()).unwrap();
    let is_large = |bytes: &&u64| **bytes > SEGMENT_BYTES;
    assert_eq!(sizes(&disk, "spare").iter().filter(is_large).count(), 2);
    append(&log, 3).unwrap();
    assert_eq!(log.metrics().spares_recycled, 2);
    assert_eq!(sizes(&disk, "spare").iter().filter(is_large).count(), 0);
}

#[test]
fn the_extra_files_take_at_most_a_tenth_of_the_free_space() {
    for (free_bytes, files) in [(2 << 20, 33), (1 << 20, 29), (200_000, 10)] {
        let disk = SimDisk::new(1);
        let start = Instant::now();
        let log = busy_log(&disk);
        let capacity = used_bytes(&disk) + free_bytes;
        log.shared().queue().supply.set_free_bytes(free_bytes);
        check_space(&log, &disk, start);
        let spares = sizes(&disk, "spare");
        let extra_bytes = spares.iter().sum::<u64>() - 3 * SEGMENT_BYTES;
        assert!(extra_bytes <= (capacity - used_bytes(&disk)) / 10, "{spares:?}");
        assert_eq!(spares.len(), files);
    }
}

#[test]
fn a_full_disk_refuses_no_append_while_a_segment_fits() {
    for free_bytes in (0..4 * SEGMENT_BYTES).step_by(3000) {
        let disk = SimDisk::new(free_bytes);
        let log = busy_log(&disk);
        let capacity = block_bytes(&disk) + free_bytes;
        disk.set_capacity(Some(capacity));
        assert!((0..100).any(|_| append(&log, 1).is_ok() && log.metrics().spares_refused > 0));
        assert!(capacity - used_bytes(&disk) < SEGMENT_BYTES + 512, "an early alert");
        assert!(matches!(append(&log, 100), Err(Error::NoSpace { .. })));
        settle(&log);
        assert_eq!(sizes(&disk, "spare"), [0; 0]);
        assert!(capacity - used_bytes(&disk) < SEGMENT_BYTES);
        log.truncate_before(log.durable_seq()).unwrap();
        append(&log, 30).unwrap();
    }
}

#[test]
fn a_busy_spool_stays_within_its_limit_and_can_use_all_of_it() {
    let limit = Retention::BYTES_MIN;
    let disk = SimDisk::new(1);
    disk.set_capacity(Some(limit));
    let spool = Retention::new().bytes(limit).refuse_when_full(true);
    let log = builder().retention(spool).disk(&disk).open().unwrap();
    for record_bytes in [3900, 40_000, 3900] {
        let fill = |_| log.apply_retention().and_then(|_| log.append(vec![7; record_bytes])).err();
        assert!(matches!((0..300).find_map(fill), Some(Error::LogFull { .. })));
        assert!(limit - block_bytes(&disk) < 2 * record_bytes as u64 + SEGMENT_BYTES);
        assert!(!log.shared().queue().supply.gate.allows(record_bytes as u64));
        log.truncate_before(log.durable_seq()).unwrap();
    }
    assert!(sizes(&disk, "spare").len() >= 8);
    assert_eq!(log.metrics().spares_refused, 0, "the log never exceeded its limit");
}

#[test]
#[cfg(any(target_os = "linux", target_os = "macos"))]
fn a_busy_log_on_a_real_disk_keeps_its_byte_limit_and_can_be_backed_up() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("log");
    let retention = Retention::new().bytes(2 << 20).beyond_checkpoint(true);
    let builder = Log::builder(&dir).always_busy(32 << 10).backend(crate::BackendKind::Std);
    let log = builder.retention(retention).open().unwrap();
    if !log.shared().queue().supply.may_become_busy() {
        return skipped!("a busy log on a real disk: the file system is copy-on-write");
    }
    for _ in 0..90 {
        drop(log.submit([7; 30_000]).unwrap());
        assert!(support::disk_bytes(&dir) <= 2 << 20);
    }
    log.flush().unwrap();
    assert!(log.metrics().spares_recycled > 0);
    let copy = root.path().join("copy");
    Log::builder(&dir).backup_to(&copy).unwrap();
    assert_eq!(Log::builder(copy).verify().unwrap().last_seq, Seq::new(90));
}

#[test]
fn a_power_cut_at_any_call_on_a_disk_that_fills_loses_no_acknowledged_record() {
    for cut_at in 0..5000 {
        let disk = SimDisk::new(cut_at);
        let log = builder().disk(&disk).open().unwrap();
        disk.set_capacity(Some(used_bytes(&disk) + 18 * SEGMENT_BYTES));
        disk.fail_at(cut_at, SimFault::PowerCut);
        let mut kept_from = Seq::FIRST;
        let mut truncate = || {
            if !disk.is_off() {
                kept_from = log.durable_seq();
                assert!(log.truncate_before(kept_from).is_ok() || disk.is_off());
            }
        };
        for _ in 0..2 {
            let refused = append(&log, 100);
            assert!(disk.is_off() || matches!(refused, Err(Error::NoSpace { .. })));
            truncate();
            assert!(append(&log, 6).is_ok() || disk.is_off());
            truncate();
            let spares = disk.names().into_iter().filter(|name| name.starts_with("spare"));
            assert!(disk.is_off() || spares.count() > 3, "the log is busy again");
        }
        check_space(&log, &disk, Instant::now() + IDLE_AFTER);
        if !disk.is_off() {
            return disk.heal();
        }
        let reopened = builder().disk(&disk.crash()).open().unwrap();
        assert!(reopened.first_seq() <= kept_from, "cut at {cut_at}");
        assert!(reopened.durable_seq() >= log.durable_seq(), "cut at {cut_at}");
        for found in reopened.reader().unwrap().map(Result::unwrap) {
            assert!(found.data() == record(found.seq()), "cut at {cut_at}");
        }
    }
    panic!("the run has more calls than were tried");
}
