use std::task::{Context, Waker};

use crossbeam_channel::{Receiver, unbounded};

use super::*;
use crate::io::{BackendKind, Blocks, Strategy};
use crate::wakers::poll_once;
use crate::{Builder, Durability, Log, Seq};

const SHORT: Duration = Duration::from_millis(10);

fn set_gate(activity: &Activity, closed_for: Option<&'static str>) {
    *activity.gate.closed_for.lock() = closed_for;
    activity.gate.opened.notify_all();
}

fn wait_until(condition: impl Fn() -> bool) {
    let started = std::time::Instant::now();
    while !condition() {
        assert!(started.elapsed().as_secs() < 600, "the event did not happen");
        thread::park_timeout(Duration::from_millis(1));
    }
}

fn open(builder: Builder) -> (Log, Arc<Activity>, Receiver<Stall>) {
    let (sender, stalls) = unbounded();
    let log =
        builder.on_stall(SHORT, move |stall| drop(sender.send(stall.clone()))).open().unwrap();
    let activity = log.inner.activity.clone().unwrap();
    (log, activity, stalls)
}

#[test]
fn the_time_for_which_the_process_was_stopped_is_deducted_once() {
    let (start, seconds) = (Instant::now(), Duration::from_secs);
    let mut state = State::default();
    state.running.insert(Begun { since: start, operation: "sync", is_excused: false });
    state.look = Some((start + seconds(2), seconds(1)));
    assert_eq!(state.oldest(start + seconds(3)), Some((seconds(3), "sync")));
    assert_eq!(state.oldest(start + seconds(60)), Some((seconds(2), "sync")));
    state.look = Some((start + seconds(60), seconds(1)));
    assert_eq!(state.oldest(start + seconds(70)), Some((seconds(12), "sync")));
}

#[test]
fn each_kind_of_operation_is_reported_while_it_hangs_and_the_log_continues() {
    type Call = fn(&Log) -> Result<()>;
    let fill: Call = |log| {
        let record = vec![0; log.options().segment_bytes as usize / 4 - 200];
        (0..9).try_for_each(|_| log.append(&record).map(drop))
    };
    let cases: [(&str, Call); 10] = [
        ("commit", |log| log.append("a leader").map(drop)),
        ("commit", |log| log.submit("the ring thread")?.wait().map(drop)),
        ("sync", |log| log.at(Durability::Written).append("x").and_then(|_| log.flush()).map(drop)),
        ("write", |log| log.checkpoint(Seq::FIRST, "")),
        ("sync", |log| log.save_vote("term 7")),
        ("rotation", |log| log.rotate()),
        ("rename", fill),
        ("preallocation", fill),
        ("directory sync", fill),
        ("removal", |log| log.truncate_before(log.durable_seq()).map(drop)),
    ];
    for backend in [BackendKind::Auto, BackendKind::Std] {
        let dir = tempfile::tempdir().unwrap();
        let builder = Log::builder(dir.path())
            .backend(backend)
            .segment_bytes(8 * crate::filesystem::page_unit());
        let builder = builder.strategy(Some(Strategy::WriteThenSync)).recycle_segments(0);
        let (log, activity, stalls) = open(builder.preallocate(Some(Blocks::Written)));
        log.append("first").unwrap();
        for (operation, call) in cases {
            set_gate(&activity, Some(operation));
            thread::scope(|scope| {
                let caller = scope.spawn(|| call(&log));
                let is_held = || {
                    let state = activity.state.lock();
                    state
                        .running
                        .iter()
                        .any(|(_, it)| it.operation == operation && it.since.elapsed() > SHORT)
                };
                wait_until(is_held);
                wait_until(|| log.stalled_for() > SHORT);
                // A loaded machine may cause further reports, so do not count them.
                let stall = stalls.recv().unwrap();
                assert!(stall.duration >= SHORT && stall.dir == dir.path(), "{stall}");
                set_gate(&activity, None);
                caller.join().unwrap().unwrap();
            });
            // The watchdog sleeps once it has seen the stall end, and the log is idle.
            wait_until(|| activity.state.lock().is_asleep);
            stalls.try_iter().for_each(drop);
        }
        assert!(log.metrics().inline_batches > 0);
        log.close().unwrap();
        assert_eq!(log.stalled_for(), Duration::ZERO);
    }
}

#[test]
fn a_callback_is_blamed_for_a_commit_that_it_keeps_waiting_but_not_for_a_hung_one() {
    let (start, ms) = (Instant::now(), Duration::from_millis);
    for (callback_after, cause) in [(1, CALLBACK), (999, "commit")] {
        let mut state = State::default();
        for (after, operation) in [(0, "commit"), (callback_after, CALLBACK)] {
            state.running.insert(Begun { since: start + ms(after), operation, is_excused: false });
        }
        assert_eq!(state.oldest(start + ms(1000)), Some((ms(1000), cause)));
    }
}

/// Blocks the ring thread, and no other, until its sender is dropped.
struct Blocker(Receiver<()>);

impl std::task::Wake for Blocker {
    fn wake(self: Arc<Self>) {
        if thread::current().name() == Some("ringwal-ring") {
            let _released = self.0.recv();
        }
    }
}

#[test]
fn user_code_that_blocks_the_ring_thread_is_a_stall_that_does_not_blame_the_disk() {
    /// Registers the waker, and returns what must be kept for it to run.
    type Register = fn(&Log, Waker) -> Box<dyn std::any::Any>;
    fn poll_with(waker: &Waker, future: impl Future + 'static) -> Box<dyn std::any::Any> {
        let mut future = Box::pin(future);
        let _pending = future.as_mut().poll(&mut Context::from_waker(waker));
        Box::new(future)
    }
    let registers: [Register; 3] = [
        |log, waker| {
            log.submit("x").unwrap().on_done(move |_| waker.wake());
            Box::new(())
        },
        |log, waker| poll_with(&waker, log.submit("x").unwrap()),
        |log, waker| {
            let (log, seq) = (log.clone(), log.submit("x").unwrap().seq());
            poll_with(&waker, async move { log.wait_durable_async(seq).await })
        },
    ];
    for backend in [BackendKind::Auto, BackendKind::Std] {
        let dir = tempfile::tempdir().unwrap();
        let (log, activity, stalls) = open(Log::builder(dir.path()).backend(backend));
        log.append("first").unwrap();
        for register in registers {
            wait_until(|| activity.state.lock().is_asleep);
            stalls.try_iter().for_each(drop);
            let (release, released) = unbounded();
            // The record is not written before the waker is registered.
            set_gate(&activity, Some("commit"));
            let _kept = register(&log, Arc::new(Blocker(released)).into());
            set_gate(&activity, None);
            let oldest = || activity.state.lock().oldest(Instant::now());
            wait_until(|| oldest().is_some_and(|(age, it)| it == CALLBACK && age > SHORT));
            assert!(log.stalled_for() > Duration::ZERO);
            // On a loaded machine, the stall may have begun with the commit.
            let stall = Stall { operation: CALLBACK, ..stalls.recv().unwrap() };
            assert!(!stall.to_string().contains("disk"), "{stall}");
            drop(release);
            log.append("continues").unwrap();
        }
    }
}

#[test]
fn a_close_that_hangs_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let (log, activity, stalls) = open(Log::builder(dir.path()).backend(BackendKind::Std));
    wait_until(|| activity.state.lock().is_asleep);
    stalls.try_iter().for_each(drop);
    set_gate(&activity, Some("write"));
    let closer = thread::spawn(move || drop(log));
    assert!(stalls.recv().unwrap().to_string().contains("has not returned"));
    set_gate(&activity, None);
    closer.join().unwrap();
    // The callback is dropped, and its thread ends.
    assert!(stalls.iter().all(|stall| stall.duration >= SHORT));
}

fn alarm(options: StallOptions) -> Alarm {
    Alarm::new(Path::new("log"), ShardId::SINGLE, options)
}

#[test]
fn a_stall_is_reported_once_and_the_next_check_is_never_late() {
    let ms = Duration::from_millis;
    let (sender, stalls) = unbounded();
    let callback = move |stall: &Stall| sender.send(stall.duration).unwrap();
    let mut alarm = alarm(StallOptions::new(ms(5000), Box::new(callback)));
    // The age of the oldest operation, the gauge, and the time until the next check.
    for (age, shown, pause) in [
        (0, 0, 1000),
        (700, 0, 300),
        (1000, 1000, 100),
        (4970, 4970, 30),
        (5000, 5000, 100),
        (9000, 9000, 100),
        (20, 0, 980),
        (6000, 6000, 100),
    ] {
        assert_eq!((alarm.update(Some((ms(age), "sync"))), alarm.shown), (ms(pause), ms(shown)));
    }
    drop(alarm);
    assert_eq!(stalls.iter().collect::<Vec<_>>(), [ms(5000), ms(6000)]);
}

#[test]
fn a_callback_that_blocks_or_panics_does_not_stop_the_watchdog() {
    let ((sender, calls), (release, released)) = (unbounded(), unbounded::<()>());
    let callback = move |_: &Stall| {
        sender.send(()).unwrap();
        let _closed = released.recv();
        std::panic::resume_unwind(Box::new("on purpose"));
    };
    let mut alarm = alarm(StallOptions::new(SHORT, Box::new(callback)));
    alarm.update(Some((SHORT, "sync")));
    calls.recv().unwrap();
    for _ in 0..3 * REPORTS_MAX {
        alarm.update(None);
        alarm.update(Some((SHORT, "sync")));
    }
    drop((alarm, release));
    assert_eq!(calls.iter().count(), REPORTS_MAX);
}

#[test]
fn a_threshold_out_of_range_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    for threshold in [Duration::ZERO, Duration::MAX] {
        let error = Log::builder(dir.path()).on_stall(threshold, |_| ()).open().unwrap_err();
        assert!(error.to_string().contains("10 ms to 1 h"), "{error}");
    }
}

/// Polls a call until its write hangs on the disk, and drops it.
fn cancel_during_sync(activity: &Activity, call: impl Future) {
    set_gate(activity, Some("sync"));
    let mut call = Box::pin(call);
    assert!(poll_once(&mut call).is_pending());
    wait_until(|| activity.state.lock().running.iter().any(|(_, it)| it.operation == "sync"));
}

/// Drops `handle` while a sync hangs, and calls `reopen` as soon as the drop has returned.
fn reopen_after_drop(activity: &Activity, handle: impl Send, reopen: impl FnOnce() + Send) {
    thread::scope(|scope| {
        let dropper = scope.spawn(|| {
            drop(handle);
            reopen();
        });
        // A drop that does not wait has ended by the time that the sync counts as a stall.
        wait_until(|| dropper.is_finished() || activity.stalled_for() > 5 * SHORT);
        set_gate(activity, None);
    });
}

#[test]
fn cancelled_calls_on_a_hung_disk_share_one_thread_and_do_not_keep_the_log_open() {
    let dir = tempfile::tempdir().unwrap();
    let builder = Log::builder(dir.path()).backend(BackendKind::Std).spare_segments(0);
    let (log, activity, _stalls) = open(builder.note_after(None));
    let seq = log.append("one").unwrap();
    cancel_during_sync(&activity, log.checkpoint_async(seq, "begun"));
    for _ in 0..20 {
        assert!(poll_once(&mut Box::pin(log.checkpoint_async(seq, "queued"))).is_pending());
        assert!(poll_once(&mut Box::pin(log.truncate_before_async(seq))).is_pending());
        assert!(poll_once(&mut Box::pin(log.save_vote_async("queued"))).is_pending());
    }
    assert_eq!(log.inner.helper.load(), (1, 0));
    reopen_after_drop(&activity, log, || {
        let log = Log::open(dir.path()).unwrap();
        assert_eq!((log.last_checkpoint().unwrap().payload, log.vote()), (b"begun".into(), vec![]));
    });
}

#[test]
fn a_cancelled_commit_does_not_keep_its_consumer_locked() {
    let dir = tempfile::tempdir().unwrap();
    let builder = Log::builder(dir.path()).backend(BackendKind::Std).spare_segments(0);
    let (log, activity, _stalls) = open(builder.note_after(None));
    log.append("one").unwrap();
    let mut consumer = log.consumer("billing").unwrap();
    let position = consumer.next().unwrap().unwrap().position();
    cancel_during_sync(&activity, consumer.commit_async(position));
    reopen_after_drop(&activity, consumer, || {
        assert_eq!(log.consumer("billing").unwrap().committed(), position);
    });
}
