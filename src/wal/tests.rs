//! The event log under I/O faults, with minimal queue capacity, and on a stepped simulated disk.

mod window;

use std::assert_matches;

use crate::sync::plain::Mutex;
use std::io;
use std::sync::{Arc, Barrier};
use std::task::Poll;
use std::time::Duration;

use crate::engine::tests::{QueueFault, open_faulty};
use crate::wakers::{block_on, poll_once};
use crate::wal::{SignalEvent, WalConfig, WalHandle};
use crate::{BackendKind, Durability, Error, SimDisk, SimFault};

fn event(n: u64) -> SignalEvent {
    SignalEvent { entity_id: n, signal_type: 0, weight: 0.5, timestamp_nanos: n }
}

#[test]
fn a_failure_reaches_every_thread_that_appends_with_its_root_cause() {
    const THREADS: u64 = 8;
    for (kind, nth) in [("write and sync", 0), ("write and sync", 3), ("install", 0)] {
        let dir = tempfile::tempdir().unwrap();
        let fault = QueueFault { kind, nth, error: io::ErrorKind::Other, for_good: false };
        let fault = Arc::new(Mutex::new(Some(fault)));
        let config = WalConfig { dir: dir.path().join("log"), ..WalConfig::default() };
        let log_dir = config.log_dir();
        std::fs::create_dir_all(&log_dir).unwrap();
        let builder = WalHandle::builder(config).backend(BackendKind::Std);
        let (wal, _, _) = builder
            .open_by(|engine, _| open_faulty(&log_dir, engine, &fault).map(|(log, _)| log))
            .unwrap();

        let (wal, start) = (&wal, &Barrier::new(THREADS as usize));
        let acknowledged: Vec<u64> = std::thread::scope(|scope| {
            let threads = (0..THREADS).map(|thread| {
                scope.spawn(move || {
                    start.wait();
                    // One of two threads appends duplicates, which wait for the first events.
                    let mut acknowledged = Vec::new();
                    for n in 0..10_000 {
                        let number = thread / 2 * 10_000 + n;
                        match wal.append(event(number)) {
                            Ok(_) => acknowledged.push(number),
                            Err(error) => {
                                assert_matches!(error, Error::Poisoned(_));
                                let cause = error.root_cause();
                                let named = matches!(cause, Error::Io { op, .. } if *op == kind);
                                assert!(named, "{error}");
                                return acknowledged;
                            }
                        }
                    }
                    panic!("thread {thread} never saw the failure");
                })
            });
            let threads: Vec<_> = threads.collect();
            threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
        });
        for error in [
            wal.checkpoint(0).unwrap_err(),
            wal.truncate_before(0).unwrap_err(),
            wal.append(&[event(99_999)]).unwrap_err(),
        ] {
            assert_matches!(error, Error::Poisoned(_));
        }
        // Every acknowledged event is there.
        let found = crate::wal::reader::recover(&log_dir).unwrap().events;
        for number in acknowledged {
            assert!(found.contains(&event(number)), "{kind}: {number} of {}", found.len());
        }
    }
}

/// An event log whose queue capacity is one block.
fn narrow(dir: &std::path::Path, backend: BackendKind) -> WalHandle {
    let config = WalConfig { dir: dir.to_path_buf(), ..WalConfig::default() };
    let builder = WalHandle::builder(config).backend(backend);
    builder.batch_bytes(4096).queue_bytes(4096).open().unwrap().0
}

#[test]
fn an_event_that_finds_no_room_leaves_no_trace_in_the_window() {
    for backend in [BackendKind::Std, BackendKind::Auto] {
        let dir = tempfile::tempdir().unwrap();
        let wal = narrow(dir.path(), backend);
        let permit = wal.log.occupy(1);
        assert!(matches!(wal.try_submit(event(1)), Err(Error::QueueFull)));
        assert_eq!(wal.dedup_entries(), 0);
        let mut first = Box::pin(wal.append_async(event(1)));
        let mut second = Box::pin(wal.append_async(event(1)));
        let events = [event(2), event(2), event(3)];
        let mut batch = Box::pin(wal.append_async(&events));
        assert!(poll_once(&mut first).is_pending() && poll_once(&mut second).is_pending());
        assert!(poll_once(&mut batch).is_pending());
        assert_eq!(wal.dedup_entries(), 0, "nothing that is dropped now is remembered");
        drop(first);
        drop(permit);
        assert_eq!(block_on(second).unwrap(), 1, "the first was dropped, so this one is new");
        assert_eq!(block_on(batch).unwrap(), [2, 0, 3]);
        assert_eq!(block_on(wal.append_async(event(1))).unwrap(), 0);
        assert_eq!(block_on(wal.append_async(&events)).unwrap(), [0, 0, 0]);
        assert_eq!(block_on(wal.append_async(&[])).unwrap(), [0; 0]);
        assert!(wal.try_submit(event(3)).unwrap().is_duplicate());
        // Either it was admitted before the drop, or the previous block was not released yet.
        let _ = poll_once(&mut Box::pin(wal.append_async(event(4))));
        assert!([0, 4].contains(&wal.append(event(4)).unwrap()));
        let (sender, told) = std::sync::mpsc::channel();
        let ticket = wal.submit(event(5)).unwrap();
        ticket.on_done(move |outcome| sender.send(outcome).unwrap());
        assert_eq!(told.recv().unwrap().unwrap(), 5);
        assert_eq!(ticket.wait_timeout(Duration::from_secs(60)).unwrap(), Some(5));
        wal.shutdown().unwrap();
        assert_eq!(crate::wal::reader::recover(&dir.path().join("wal")).unwrap().events.len(), 5);
    }
}

#[test]
fn many_tasks_on_one_thread_append_each_event_once_with_next_to_no_room() {
    const TASKS: u64 = 300;
    let dir = tempfile::tempdir().unwrap();
    let wal = narrow(dir.path(), BackendKind::Auto);
    // Each event comes from two tasks and from a thread.
    let mut tasks: Vec<_> =
        (0..2 * TASKS).map(|task| Box::pin(wal.append_async(event(task % TASKS)))).collect();
    let mut seqs = std::thread::scope(|scope| {
        let wal = &wal;
        let thread = scope
            .spawn(move || (0..TASKS).map(|n| wal.append(event(n)).unwrap()).collect::<Vec<_>>());
        let mut seqs = Vec::new();
        block_on(std::future::poll_fn(|context| {
            tasks.retain_mut(|task| match task.as_mut().poll(context) {
                Poll::Ready(seq) => {
                    seqs.push(seq.unwrap());
                    false
                }
                Poll::Pending => true,
            });
            if tasks.is_empty() { Poll::Ready(()) } else { Poll::Pending }
        }));
        seqs.extend(thread.join().unwrap());
        seqs
    });
    seqs.retain(|&seq| seq != 0);
    seqs.sort_unstable();
    assert_eq!(seqs, (1..=TASKS).collect::<Vec<_>>());
}

#[test]
fn a_permit_takes_its_events_where_nobody_else_has_room_and_always_gives_the_room_back() {
    let dir = tempfile::tempdir().unwrap();
    let wal = narrow(dir.path(), BackendKind::Auto);
    let events: Vec<_> = (0..131).map(event).collect();
    let permit = || block_on(wal.reserve(130)).unwrap();
    assert!(matches!(permit().submit(&events), Err(Error::PermitTooSmall { .. })));
    let reserved = permit();
    assert!(poll_once(&mut Box::pin(wal.reserve(130))).is_pending());
    assert_eq!(reserved.submit(&events[..130]).unwrap()[129].wait().unwrap(), 130);
    assert!(permit().submit(event(0)).unwrap().is_duplicate());
    assert_eq!(permit().submit(&events).unwrap()[130].wait().unwrap(), 131);
    assert!(matches!(block_on(wal.reserve(usize::MAX)), Err(Error::RecordTooLarge { .. })));
}

fn simulated(disk: &SimDisk, entries: usize) -> WalHandle {
    let config = WalConfig { dir: "sim".into(), segment_size: 1 << 20, ..WalConfig::default() };
    WalHandle::builder(config).dedup_entries(entries).disk(disk).open().unwrap().0
}

#[test]
fn the_watermark_is_waited_for_by_threads_and_by_tasks() {
    let wal = simulated(&SimDisk::new(1), 10);
    let mut waits = Box::pin(wal.wait_durable_async(2));
    assert!(poll_once(&mut waits).is_pending());
    let first = wal.at(Durability::Queued).submit(event(1)).unwrap();
    assert_eq!((first.seq(), wal.durable_seq()), (1, 0));
    wal.wait_durable(first.seq()).unwrap();
    assert_eq!(wal.durable_seq(), 1);
    assert!(poll_once(&mut waits).is_pending());
    wal.append(event(2)).unwrap();
    assert!(matches!(poll_once(&mut waits), Poll::Ready(Ok(()))));
}

#[test]
fn waiting_for_the_number_of_a_duplicate_waits_for_the_original() {
    let waits: [fn(&WalHandle, u64); 2] = [
        |wal, seq| wal.wait_durable(seq).unwrap(),
        |wal, seq| block_on(wal.wait_durable_async(seq)).unwrap(),
    ];
    for wait in waits {
        for durability in [Durability::Queued, Durability::Written, Durability::Synced] {
            let wal = simulated(&SimDisk::new(1), 10);
            let at = wal.at(durability);
            let _original = at.submit(event(1)).unwrap();
            wait(&wal, at.submit(event(1)).unwrap().seq());
            assert_eq!(wal.durable_seq(), 1, "{durability:?}");
            wait(&wal, at.submit(&[event(2), event(3), event(2)]).unwrap()[2].seq());
            assert_eq!(wal.durable_seq(), 3, "{durability:?}");
        }
    }
}

#[test]
fn the_ticket_of_a_duplicate_covers_every_earlier_event() {
    let wal = simulated(&SimDisk::new(1), 10);
    wal.append(event(1)).unwrap();
    assert!(wal.submit(event(1)).unwrap().is_done());
    let calls: [&[&[u64]]; 3] = [&[&[2], &[1]], &[&[3, 1]], &[&[4], &[2, 1]]];
    for (last_seq, calls) in (2..).zip(calls) {
        let submit = |numbers: &&[u64]| match numbers {
            [one] => vec![wal.submit(event(*one)).unwrap()],
            _ => wal.submit(&numbers.iter().copied().map(event).collect::<Vec<_>>()).unwrap(),
        };
        let newest = calls.iter().flat_map(submit).collect::<Vec<_>>().pop().unwrap();
        assert!(newest.is_duplicate() && !newest.is_done());
        wal.log.run_until(|| newest.is_done());
        assert_eq!(wal.durable_seq(), last_seq);
    }
}

#[test]
fn one_call_makes_a_checkpoint_and_frees_what_it_covers() {
    let dir = tempfile::tempdir().unwrap();
    let config = WalConfig { dir: dir.path().into(), segment_size: 128, ..WalConfig::default() };
    let config = WalConfig { dedup_window: Duration::ZERO, ..config };
    let (wal, _, _) = WalHandle::open(config.clone()).unwrap();
    (1..=6).for_each(|n| assert_eq!(wal.append(event(n)).unwrap(), n));
    assert!(matches!(wal.checkpoint_and_truncate(7), Err(Error::OutOfRange { .. })));
    assert_eq!(wal.checkpoint_and_truncate(2).unwrap().first_seq.get(), 3);
    assert_eq!(block_on(wal.checkpoint_and_truncate_async(4)).unwrap().first_seq.get(), 5);
    wal.shutdown().unwrap();
    let (_, events, report) = WalHandle::open(config).unwrap();
    assert_eq!((events, report.checkpoint_seq), (vec![event(5), event(6)], 4));
}

#[test]
fn a_duplicate_is_as_durable_as_it_asks_whatever_the_first_event_asked() {
    const LEVELS: [Durability; 3] = [Durability::Queued, Durability::Written, Durability::Synced];
    let (disk, mut n) = (SimDisk::new(1), 0);
    for is_in_flight in [false, true] {
        let wal = simulated(&disk, 5);
        for (first, second) in LEVELS.into_iter().flat_map(|a| LEVELS.map(|b| (a, b))) {
            let tickets = wal.at(first).submit(&[event(n + 1), event(n + 2)]).unwrap();
            wal.log.run_until(|| is_in_flight || tickets[0].is_done());
            assert_eq!(wal.at(second).append(event(n + 1)).unwrap(), 0);
            assert!(wal.log.watermark(second).get() > n, "{second:?} after {first:?}");
            n += 2;
            assert_eq!(wal.flush().unwrap(), n);
        }
    }
}

#[test]
fn events_in_flight_exceed_the_window_and_their_duplicates_fail_with_them() {
    let disk = SimDisk::new(1);
    let wal = simulated(&disk, 2);
    wal.append(event(0)).unwrap();
    let _first = wal.submit(event(1)).unwrap();
    let events: Vec<_> = (1..20_000).chain([7]).map(event).collect();
    let twin = wal.submit(&events).unwrap().pop();
    let mut duplicates = wal.submit(&events).unwrap();
    duplicates.extend(twin);
    assert!(duplicates.iter().all(|ticket| ticket.is_duplicate() && !ticket.is_done()));
    (0..20).for_each(|nth| disk.fail_at(nth, SimFault::Errno(5)));
    wal.flush().unwrap_err();
    repeat_while!(wal.step());
    assert!(matches!(wal.at(Durability::Queued).append(event(7)), Err(Error::Poisoned(_))));
    assert!(duplicates.iter().all(|ticket| matches!(ticket.wait(), Err(Error::Poisoned(_)))));
}
