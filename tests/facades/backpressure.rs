//! Appends next to permits that nobody uses, and next to futures that nobody polls. Both arise when
//! threads and tasks share a lock.
//!
//! On a simulated disk, a call that would hang panics. A call that only the stall detector can end
//! shows in `turns_missed`.

use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use ringwal::kv::DataWal;
use ringwal::machine::{Durable, StateMachine};
use ringwal::streams::Streams;
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{Batch, Error, Log, Metrics, Permit, Result, SimDisk};
use support::executor::run_stepped;

const BATCH_BYTES: usize = 64 << 10;
const QUEUE_BYTES: usize = 4 * BATCH_BYTES;
/// A record that shares a batch, one with a buffer of its own, and one that exceeds the queue.
const SIZES: [usize; 3] = [10, 2 * BATCH_BYTES, 2 * QUEUE_BYTES];
/// Two of these do not fit in a batch.
const OVER_HALF: &[u8] = &[7; BATCH_BYTES * 2 / 3];

macro_rules! open {
    ($builder:expr) => {
        $builder
            .batch_bytes(BATCH_BYTES)
            .queue_bytes(QUEUE_BYTES)
            .disk(SimDisk::new(1).holding_polls())
            .open()
            .unwrap()
    };
}

fn poll<F: Future>(future: &mut Pin<Box<F>>) -> Poll<F::Output> {
    future.as_mut().poll(&mut Context::from_waker(Waker::noop()))
}

/// Polls the future once, and so leaves it on the wait list.
#[track_caller]
fn waiting<F: Future>(future: F) -> Pin<Box<F>> {
    let mut future = Box::pin(future);
    assert!(poll(&mut future).is_pending());
    future
}

fn open_log() -> Log {
    let log = open!(Log::builder("sim"));
    log.append("begins a segment").unwrap();
    log
}

fn open_event_log() -> WalHandle {
    open!(WalHandle::builder(WalConfig { dir: "sim".into(), ..WalConfig::default() })).0
}

fn reserve_everything(log: &Log) -> Vec<Permit<'_>> {
    let reserve = |_| run_stepped(|| log.step(), log.reserve(BATCH_BYTES - 100)).unwrap();
    (0..QUEUE_BYTES / BATCH_BYTES).map(reserve).collect()
}

/// `count` events that differ from those of any other `round`.
fn events(round: u64, count: u64) -> Vec<SignalEvent> {
    let event =
        |entity_id| SignalEvent { entity_id, signal_type: 0, weight: 1.0, timestamp_nanos: round };
    (0..count).map(event).collect()
}

#[test]
fn no_append_to_an_idle_log_waits_for_the_permits_of_callers() {
    type Append = fn(&Log, &[u8]) -> Result<()>;
    let appends: [Append; 6] = [
        |log, record| log.append(record).map(drop),
        |log, record| log.submit(record).map(drop),
        |log, record| log.try_submit(record).map(drop),
        |log, record| log.submit(&*Batch::new().push(record)?).map(drop),
        |log, record| run_stepped(|| log.step(), log.append_async(record)).map(drop),
        |log, record| run_stepped(|| log.step(), log.submit_async(record)).map(drop),
    ];
    for reservations in [0, 3] {
        for (bytes, append) in SIZES.into_iter().flat_map(|it| appends.map(|call| (it, call))) {
            let log = open_log();
            let permits = reserve_everything(&log);
            let _pending: Vec<_> = (0..reservations).map(|_| waiting(log.reserve(1))).collect();
            for _ in 0..3 {
                // `try_submit` does not wait for a segment either.
                let mut attempts = (0..100).map(|_| (log.step(), append(&log, &vec![7; bytes])).1);
                attempts.find(|it| !matches!(it, Err(Error::QueueFull))).unwrap().unwrap();
                log.flush().unwrap();
            }
            assert_eq!(log.metrics().turns_missed, 0);
            for permit in permits {
                drop(permit.submit(OVER_HALF).unwrap());
            }
            assert_eq!(log.flush().unwrap().get(), 8);
        }
    }
}

#[test]
fn no_event_waits_for_the_permits_of_callers() {
    let wal = open_event_log();
    wal.append(&events(0, 1)[..]).unwrap();
    // Each takes nearly a batch.
    let reserve = |()| run_stepped(|| wal.step(), wal.reserve(2250)).unwrap();
    let [permit, _others @ ..] = [(); QUEUE_BYTES / BATCH_BYTES].map(reserve);
    let _pending = waiting(wal.reserve(1));
    wal.append(&events(1, 1)[..]).unwrap();
    run_stepped(|| wal.step(), wal.append_async(&events(2, 1)[..])).unwrap();
    drop(permit.submit(&events(3, 1)[..]).unwrap());
    assert_eq!(wal.metrics().turns_missed, 0);
}

#[test]
fn appends_that_pass_permits_use_one_more_buffer_and_take_none_from_a_permit() {
    for bytes in [OVER_HALF.len(), SIZES[1], SIZES[2]] {
        let log = open_log();
        let permits = reserve_everything(&log);
        let record = vec![7; bytes];
        drop(log.submit(&record).unwrap());
        let one_buffer = log.metrics().queued_bytes;
        assert!(matches!(log.try_submit(&record), Err(Error::QueueFull)));
        let _pending = (waiting(log.submit_async(&record)), waiting(log.reserve(1)));
        // A wait would run the simulated log.
        let written_seq = log.written_seq();
        for permit in permits {
            drop(permit.submit(OVER_HALF).unwrap());
        }
        assert_eq!(log.written_seq(), written_seq);
        assert!(log.metrics().queued_bytes <= QUEUE_BYTES + one_buffer);
    }
}

#[test]
fn a_thread_that_always_comes_first_starves_no_task() {
    for has_permits in [false, true] {
        for bytes in SIZES {
            let log = open_log();
            let record = vec![7; bytes];
            // This prepares a segment for the record, so that only capacity is scarce.
            log.append(&record).unwrap();
            let mut permits = reserve_everything(&log);
            drop(log.submit(vec![7; SIZES[1]]).unwrap());
            let mut task = waiting(log.submit_async(&record));
            if !has_permits {
                permits.clear();
            }
            // The task is only ever polled while the thread's record is queued.
            let is_served = (0..5).any(|_| {
                drop(log.submit(vec![7; SIZES[1]]).unwrap());
                poll(&mut task).map(Result::unwrap).is_ready()
            });
            assert!(is_served, "{bytes} bytes");
        }
    }
}

#[test]
fn appends_that_pass_a_reservation_do_not_starve_it() {
    let log = open_log();
    let permits = reserve_everything(&log);
    let mut reservation = waiting(log.reserve(SIZES[2]));
    drop(permits);
    let is_served = (0..5).any(|_| {
        drop(run_stepped(|| log.step(), log.submit_async(OVER_HALF)).unwrap());
        poll(&mut reservation).map(Result::unwrap).is_ready()
    });
    assert!(is_served);
}

#[test]
fn a_busy_thread_does_not_hide_an_unpolled_future_from_the_stall_detector() {
    let log = open_log();
    let permits = reserve_everything(&log);
    let _unpolled = waiting(log.reserve(1));
    let mut later = waiting(log.reserve(1));
    drop(permits);
    let is_served = (0..2000).any(|_| {
        drop(log.submit(OVER_HALF).unwrap());
        poll(&mut later).is_ready()
    });
    assert!(is_served);
}

/// Leaves more `task`s pending than the queue can take, and then makes some `blocking` calls.
#[track_caller]
fn assert_threads_pass<F: Future>(
    task: impl Fn(u64) -> F,
    blocking: impl Fn(u64) -> Result<()>,
    metrics: impl Fn() -> Metrics,
) {
    blocking(0).unwrap();
    let mut tasks: Vec<_> = (10..40).map(|round| Box::pin(task(round))).collect();
    // A future may begin with a yield.
    for _ in 0..3 {
        tasks.retain_mut(|task| poll(task).is_pending());
    }
    assert!(metrics().queued_bytes >= QUEUE_BYTES - BATCH_BYTES);
    (1..4).try_for_each(blocking).unwrap();
    assert_eq!(metrics().turns_missed, 0);
}

#[test]
fn a_thread_waits_for_no_task_of_a_log() {
    for bytes in [OVER_HALF.len(), SIZES[1], SIZES[2]] {
        let append = |log: &Log| log.append(vec![7; bytes]).map(drop);
        let log = open_log();
        assert_threads_pass(|_| log.append_async(OVER_HALF), |_| append(&log), || log.metrics());
        let log = open_log();
        let task = async |_| log.reserve(OVER_HALF.len()).await?.submit(OVER_HALF)?.await;
        assert_threads_pass(task, |_| append(&log), || log.metrics());
    }
}

#[test]
fn a_thread_waits_for_no_task_of_an_event_log() {
    let wal = open_event_log();
    assert_threads_pass(
        async |round| wal.append_async(&events(round, 1500)[..]).await,
        |round| wal.append(&events(round, 1500)[..]).map(drop),
        || wal.metrics(),
    );
}

#[test]
fn a_thread_waits_for_no_task_of_a_store() {
    let store = open!(DataWal::builder("sim"));
    assert_threads_pass(
        |round| store.put_async(round.to_le_bytes(), OVER_HALF),
        |round| store.put(round.to_le_bytes(), OVER_HALF),
        || store.metrics(),
    );
}

#[test]
fn a_thread_waits_for_no_task_of_streams() {
    let streams = open!(Streams::builder("sim"));
    assert_threads_pass(
        async |round| streams.stream(round)?.append_async(OVER_HALF).await,
        |round| streams.stream(round)?.append(OVER_HALF).map(drop),
        || streams.metrics(),
    );
}

#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Length(usize);

impl StateMachine for Length {
    type Command = String;
    type Reply = ();

    fn apply(&mut self, command: &String) {
        self.0 += command.len();
    }
}

#[test]
fn a_thread_waits_for_no_task_of_a_state_machine() {
    let command = "x".repeat(OVER_HALF.len());
    type Call<'a> = &'a dyn Fn(&Durable<Length>) -> Result<()>;
    let calls: [Call<'_>; 2] =
        [&|machine| machine.execute(&command), &|machine| machine.snapshot()];
    for call in calls {
        let machine = open!(Durable::<Length>::builder("sim"));
        machine.execute(&command).unwrap();
        assert_threads_pass(
            |_| machine.execute_async(&command),
            |_| call(&machine),
            || machine.metrics(),
        );
    }
}
