//! Large records, which are copied without the queue's lock.

use std::pin::pin;

use crate::engine::Log;
use crate::engine::append::admission::AFTER_COPY;
use crate::error::Error;
use crate::io::{BackendKind, SimDisk};
use crate::wakers::{block_on, poll_once};
use crate::{Batch, Seq};

const LARGE: usize = 1 << 20;

fn records(log: &Log) -> Vec<Vec<u8>> {
    log.flush().unwrap();
    log.reader().unwrap().map(|record| record.unwrap().data().to_vec()).collect()
}

#[test]
fn other_appends_complete_while_a_large_record_is_copied() {
    let appends: [fn(&Log, &[u8]) -> Seq; 7] = [
        |log, record| log.append(record).unwrap(),
        |log, record| log.submit(record).unwrap().seq(),
        |log, record| log.try_submit(record).unwrap().seq(),
        |log, record| block_on(log.append_async(record)).unwrap(),
        |log, record| block_on(log.submit_async(record)).unwrap().seq(),
        |log, record| block_on(log.reserve(LARGE)).unwrap().submit(record).unwrap().seq(),
        |log, record| log.append(&*Batch::new().push(record).unwrap()).unwrap(),
    ];
    let dir = tempfile::tempdir().unwrap();
    let log = Log::builder(dir.path()).first_segment_bytes(10 << 20).open().unwrap();
    let mut expected = Vec::new();
    for (mark, append) in (1..).zip(appends) {
        let other = log.clone();
        AFTER_COPY.set(Some(Box::new(move || _ = other.append([mark]).unwrap())));
        assert_eq!(append(&log, &vec![mark; LARGE]).get(), 2 * u64::from(mark));
        expected.extend([vec![mark], vec![mark; LARGE]]);
    }
    assert!(records(&log) == expected);
}

#[test]
fn a_record_that_is_being_copied_counts_against_the_capacity() {
    let log = Log::builder("log").queue_bytes(LARGE).disk(&SimDisk::new(1)).open().unwrap();
    log.append("first").unwrap();
    let other = log.clone();
    let is_full = move || assert!(matches!(other.try_submit("x"), Err(Error::QueueFull)));
    AFTER_COPY.set(Some(Box::new(is_full)));
    log.append(vec![7; LARGE]).unwrap();
    assert!(AFTER_COPY.take().is_none());
    assert_eq!(log.append("last").unwrap(), Seq::new(3));
    assert_eq!(log.metrics().queued_bytes, 0);
}

#[test]
fn a_rotation_during_the_copy_loses_neither_the_record_nor_capacity() {
    let dir = tempfile::tempdir().unwrap();
    let builder = Log::builder(dir.path()).backend(BackendKind::Std).spare_segments(0);
    let log = builder.first_segment_bytes(2 << 20).queue_bytes(LARGE).open().unwrap();
    log.append("first").unwrap();
    let other = log.clone();
    AFTER_COPY.set(Some(Box::new(move || other.rotate().unwrap())));
    // Each of these needs the whole capacity.
    log.append(vec![1; LARGE]).unwrap();
    log.append(vec![2; LARGE]).unwrap();
    assert!(records(&log) == [b"first".to_vec(), vec![1; LARGE], vec![2; LARGE]]);
}

/// Fills the capacity with a permit, so that the copy of a large record gets an extra buffer. The
/// queue freezes during that copy, as in a rotation, and `give_up` must then leave the append.
fn check_capacity_after(give_up: fn(&Log, &[u8])) {
    let builder = Log::builder("log").first_segment_bytes(8 << 20).queue_bytes(LARGE);
    let log = builder.disk(&SimDisk::new(1)).open().unwrap();
    log.append("first").unwrap();
    let can_reserve = || poll_once(&mut pin!(log.reserve(LARGE / 2))).is_ready();
    let permit = block_on(log.reserve(LARGE)).unwrap();
    assert!(!can_reserve());

    let other = log.clone();
    AFTER_COPY.set(Some(Box::new(move || other.shared().queue().freeze())));
    give_up(&log, &vec![7; 2 * LARGE]);
    log.shared().queue().thaw();

    assert!(!can_reserve(), "the first permit still has all the capacity");
    drop(permit);
    assert!(can_reserve());
}

#[test]
fn an_extra_copy_that_is_refused_adds_no_capacity() {
    check_capacity_after(|log, record| {
        assert!(matches!(log.try_submit(record), Err(Error::QueueFull)));
    });
}

#[test]
fn an_extra_copy_that_has_to_wait_adds_no_capacity() {
    check_capacity_after(|log, record| {
        assert!(poll_once(&mut pin!(log.submit_async(record))).is_pending());
    });
}

#[test]
fn a_close_during_the_copy_fails_the_append_and_keeps_earlier_records() {
    let dir = tempfile::tempdir().unwrap();
    let log = Log::open(dir.path()).unwrap();
    log.append("first").unwrap();
    let other = log.clone();
    AFTER_COPY.set(Some(Box::new(move || other.close().unwrap())));
    assert!(matches!(log.append(vec![1; LARGE]), Err(Error::Closed)));
    assert_eq!(records(&Log::open(dir.path()).unwrap()), [b"first"]);
}
