//! A spool at its byte limit or on a full disk, with all its threads.

use std::sync::Arc;

use support::executor::run_all;

use crate::io::{SimDisk, open_queue};
use crate::{Backend, BackendKind, Builder, Consumer, Error, Log, Retention, Seq};

const LIMIT: u64 = Retention::BYTES_MIN;
const RECORD: [u8; 15_000] = [7; 15_000];

fn spool(bytes: u64) -> Builder {
    let retention = Retention::new().bytes(bytes).beyond_checkpoint(true).refuse_when_full(true);
    Log::builder("sim")
        .backend(BackendKind::Std)
        .direct_io(false)
        .batch_bytes(16_384)
        .retention(retention)
}

fn open(builder: Builder, capacity: Option<u64>) -> (SimDisk, Log, Consumer) {
    let disk = SimDisk::new(1);
    disk.set_capacity(capacity);
    // The tests count the records that fit, so the unit must not follow the machine's page size.
    let log =
        builder.open_on(Arc::new(disk.clone()), &mut |_| Ok(()), |storage, options, spare| {
            let (queue, backend) = open_queue(storage, options, spare)?;
            Ok((queue, Backend { unit_bytes: 4096, ..backend }))
        });
    let log = log.unwrap();
    let sink = log.consumer("sink").unwrap();
    (disk, log, sink)
}

fn fill(log: &Log) -> Error {
    (0..100).find_map(|_| log.append(RECORD).err()).expect("the spool fills")
}

fn deliver(sink: &mut Consumer, last: Seq) {
    let record = sink.map(Result::unwrap).find(|it| it.seq() == last).unwrap();
    sink.commit(record.position()).unwrap();
}

#[test]
fn a_spool_warns_before_it_is_full_and_counts_what_it_refuses() {
    let (disk, log, mut sink) = open(spool(LIMIT), None);
    let used = || log.consumers().list().unwrap()[0].limit_used;
    let used_elsewhere = || spool(LIMIT).disk(&disk).consumers().list().unwrap()[0].limit_used;
    assert!((0..100).any(|_| log.append(RECORD).is_ok() && used() > 0.75));
    log.append(RECORD).unwrap();
    assert_eq!(log.metrics().appends_refused, 0);
    assert!(matches!(fill(&log), Error::LogFull { .. }));
    assert!((0.75..=1.0).contains(&used_elsewhere()));
    spin_until!(matches!(log.try_submit(RECORD), Err(Error::LogFull { .. })));
    assert_eq!(log.metrics().appends_refused, 2);

    deliver(&mut sink, Seq::new(25));
    assert!((0.4..0.6).contains(&used()));
    drop((sink, log));
    for (limit, expected) in [(10 * LIMIT, 0.04..0.06), (LIMIT, 0.4..0.6)] {
        spool(limit).disk(&disk).open().unwrap();
        assert!(expected.contains(&used_elsewhere()));
    }
}

#[test]
fn waiting_appends_share_a_refusal_and_the_first_one_after_a_commit_succeeds() {
    for capacity in [None, Some(LIMIT / 2)] {
        let (disk, log, mut sink) = open(spool(LIMIT), capacity);
        assert_eq!(matches!(fill(&log), Error::NoSpace { .. }), capacity.is_some());
        let calls = disk.calls();
        // Retention cannot answer before all tasks have arrived.
        let state = std::cell::Cell::new(Some(log.inner.state()));
        let append = async |task| {
            if task == 299 {
                drop(state.take());
            }
            log.append_async(RECORD).await
        };
        assert!(run_all((0..300).map(append)).iter().all(Result::is_err));
        assert!(disk.calls() - calls < 300, "{} calls", disk.calls() - calls);
        assert_eq!(log.metrics().appends_refused, 301);
        deliver(&mut sink, log.durable_seq());
        log.append(RECORD).unwrap();
    }
}

#[test]
fn a_repeated_refusal_reads_only_the_cursor_that_is_in_the_way() {
    let (disk, log, _sink) = open(spool(LIMIT), None);
    fill(&log);
    let calls_of_refusal = |_| {
        let calls = disk.calls();
        log.append(RECORD).unwrap_err();
        disk.calls() - calls
    };
    // The others may include periodic work, or on a loaded machine a second round of retention.
    assert!((0..10_000).map(calls_of_refusal).any(|calls| calls <= 3));
}

#[test]
fn an_append_succeeds_once_another_program_has_freed_disk_space() {
    let (disk, log, _sink) = open(spool(LIMIT), Some(LIMIT / 2));
    fill(&log);
    disk.set_capacity(None);
    log.append(RECORD).unwrap();
}

#[test]
fn delivered_records_never_keep_the_disk_full() {
    // Under the larger limit, the disk has space only for the first, small segment.
    for (limit, spares) in [(LIMIT, 1), (1 << 30, 1), (1 << 30, 0)] {
        let (_disk, log, mut sink) = open(spool(limit).spare_segments(spares), Some(LIMIT / 2));
        for _ in 0..2 {
            for _ in 0..40 {
                deliver(&mut sink, log.append(RECORD).unwrap());
            }
            assert!(matches!(fill(&log), Error::NoSpace { .. }));
            assert!(log.first_seq() <= sink.next_seq());
            deliver(&mut sink, log.durable_seq());
        }
    }
}

#[test]
fn a_full_disk_frees_nothing_that_the_checkpoint_holds_and_no_more_than_is_needed() {
    let retention = Retention::new().bytes(LIMIT).refuse_when_full(true);
    let (_disk, log, mut sink) = open(spool(LIMIT).retention(retention), Some(LIMIT / 2));
    fill(&log);
    deliver(&mut sink, log.durable_seq());
    assert!(matches!(log.append(RECORD), Err(Error::NoSpace { .. })));
    assert_eq!(log.first_seq(), Seq::FIRST);
    log.checkpoint(log.durable_seq(), "").unwrap();
    log.append(RECORD).unwrap();
    assert!(log.segments().len() > 2);
}
