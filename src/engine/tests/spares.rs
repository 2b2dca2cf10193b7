//! How many spares a log keeps, and how they are allocated.

use std::assert_matches;

use super::*;
use crate::engine::recovery::RecoveryPolicy;

/// A record that almost fills a segment of [`three_spares`].
const LARGE: usize = 400_000;

/// A log that holds three spares.
fn three_spares(builder: Builder) -> Builder {
    builder.segment_bytes(512 << 10).spare_segments(3)
}

/// The number of ready spares, and the total that were preallocated without zeros.
fn spares(log: &Log) -> (u64, u64) {
    let metrics = log.metrics();
    (metrics.spares_prepared - metrics.rotations, metrics.spares_reserved)
}

/// Appends records of `bytes`, each when the log is idle; returns the spares after each.
fn append_when_idle(log: &Log, count: u32, bytes: usize) -> Vec<(u64, u64)> {
    let append = |_| {
        log.append(vec![7; bytes]).unwrap();
        repeat_while!(log.step());
        spares(log)
    };
    (0..count).map(append).collect()
}

#[test]
fn a_log_opens_with_its_first_segment_prepared() {
    let dir = tempfile::tempdir().unwrap();
    let log = Log::open(dir.path()).unwrap();
    assert_eq!((log.metrics().spares_prepared, log.metrics().rotations), (1, 0));
}

#[test]
fn a_log_without_a_first_segment_does_not_open_and_opens_once_it_can_have_one() {
    let dir = tempfile::tempdir().unwrap();
    let broken = Arc::new(Mutex::new(fault("prepare", 0, io::ErrorKind::Other)));
    let error = open_faulty(dir.path(), Log::builder(dir.path()), &broken).unwrap_err();
    assert_matches!(error, Error::Io { op: "prepare", .. });
    Log::open(dir.path()).unwrap().append("one").unwrap();
}

#[test]
fn no_spare_is_prepared_until_the_active_segment_has_its_name() {
    let dir = tempfile::tempdir().unwrap();
    let rig = rig(dir.path(), |builder| builder, None);
    rig.log.append("one").unwrap();
    // A log that is closing prepares no spare.
    spin_until!(rig.log.metrics().spares_prepared == 2);
    rig.log.close().unwrap();
    let ops = rig.ops.lock().clone();
    let at = |kind| ops.iter().rposition(|op| *op == kind);
    assert_eq!(ops.iter().filter(|op| **op == "prepare").count(), 2, "{ops:?}");
    assert!(at("install") < at("prepare"), "{ops:?}");
}

#[test]
fn spares_are_replenished_at_once_and_zero_filled_only_during_the_first_segment() {
    for blocks in [None, Some(Blocks::Written), Some(Blocks::Reserved), Some(Blocks::AsTheyCome)] {
        let builder = three_spares(Log::builder("sim")).preallocate(blocks);
        let log = builder.disk(&SimDisk::new(1)).open().unwrap();
        let reserved_at_first = match blocks {
            None | Some(Blocks::Reserved) => 3,
            Some(Blocks::Written | Blocks::AsTheyCome) => 0,
        };
        assert_eq!(append_when_idle(&log, 1, 100), [(3, reserved_at_first)], "{blocks:?}");
        for (ready, reserved) in append_when_idle(&log, 20, LARGE) {
            assert_eq!(ready, 3);
            assert_eq!(reserved > 0, log.backend().fill, "{blocks:?}");
        }
    }
}

#[test]
fn only_a_batch_that_comes_to_new_blocks_writes_zeros() {
    let log =
        Log::builder("sim").first_segment_bytes(65_536).disk(&SimDisk::new(1)).open().unwrap();
    let unit = log.backend().unit_bytes;
    let zeros = || log.metrics().zero_bytes;
    append_when_idle(&log, 1, 65_000);
    assert_eq!((zeros(), log.metrics().rotations), (0, 1), "the first segment has its blocks");
    append_when_idle(&log, 1, 10);
    assert_eq!((zeros(), log.metrics().rotations), (15 * unit, 2));
    append_when_idle(&log, 15, 10);
    assert_eq!(zeros(), 15 * unit);
    append_when_idle(&log, 1, 10);
    assert_eq!(zeros(), 30 * unit);
}

#[test]
fn a_refused_spare_was_not_reserved() {
    let disk = SimDisk::new(1);
    let builder = Log::builder("sim").preallocate(Some(Blocks::Reserved));
    let log = builder.segment_bytes(65_536).disk(&disk).open().unwrap();
    disk.set_capacity(Some(16_384));
    assert!(matches!(log.append("one"), Err(Error::NoSpace { .. })));
    let metrics = log.metrics();
    assert_eq!((metrics.spares_refused, metrics.spares_reserved), (1, 0));
    disk.set_capacity(None);
    append_when_idle(&log, 1, 100);
    let metrics = log.metrics();
    assert_eq!((metrics.spares_prepared, metrics.spares_reserved), (2, 1));
}

#[test]
fn on_a_full_disk_recovery_frees_spares_to_save_lost_records() {
    let disk = SimDisk::new(7);
    // A simulated log prepares spares only while appenders run the ring thread's loop.
    let log = Log::builder("sim").segment_bytes(65_536).inline(false).disk(&disk).open().unwrap();
    for _ in 0..9 {
        log.append([7; 5000]).unwrap();
    }
    log.checkpoint(Seq::new(9), "").unwrap();
    let disk = disk.kill();
    drop(log);
    let names = disk.names();
    assert!(names.iter().any(|name| name.starts_with("spare")), "{names:?}");
    let segment = names.iter().find(|name| name.ends_with(".seg")).unwrap();
    let content = disk.content(segment).unwrap();
    let last = content.iter().rposition(|&byte| byte == 7).unwrap();
    disk.damage(segment, last as u64, &[8]);
    disk.set_capacity(Some(
        names.iter().map(|name| disk.content(name).unwrap().len() as u64).sum(),
    ));
    let log =
        Log::builder("sim").recovery(RecoveryPolicy::TolerateTail).disk(&disk).open().unwrap();
    assert_eq!((log.durable_seq(), log.recovery().losses.len()), (Seq::new(8), 1));
}

#[test]
fn a_cancelled_append_that_can_never_fit_does_not_fail_the_next_one() {
    let disk = crate::io::SimDisk::new(1);
    let log = Log::builder("sim").segment_bytes(65_536).disk(&disk).open().unwrap();
    disk.set_capacity(Some(1 << 20));
    let mut cancelled = Box::pin(log.append_async(vec![7; 2 << 20]));
    assert!(crate::wakers::poll_once(&mut cancelled).is_pending());
    drop(cancelled);
    assert_eq!(log.append("small").unwrap().get(), 1);
}
