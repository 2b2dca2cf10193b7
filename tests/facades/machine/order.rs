//! The order of pipelined commands, and calls that find the state in use.

use std::pin::{Pin, pin};
use std::sync::mpsc;
use std::task::{Context, Waker};

use super::*;

fn is_pending(future: Pin<&mut impl Future>) -> bool {
    future.poll(&mut Context::from_waker(Waker::noop())).is_pending()
}

/// Runs `work` while another thread is inside `read`.
fn during_read(diary: &Durable<Diary>, work: impl FnOnce()) {
    thread::scope(|scope| {
        let (entered, has_entered) = mpsc::channel();
        let (_until_dropped, release) = mpsc::channel::<()>();
        scope.spawn(move || diary.read(|_| entered.send(()).map(|()| release.recv())).unwrap());
        has_entered.recv().unwrap();
        work();
    });
}

#[test]
fn the_commands_of_each_task_keep_their_order_under_contention_backpressure_and_snapshots() {
    let dir = tempfile::tempdir().unwrap();
    let diary = &small::<Diary>(dir.path()).batch_bytes(4096).queue_bytes(4096).open().unwrap();
    let count = support::short_or_full(80, 200);
    let lines: &Vec<String> = &(0..count).map(|n| "x".repeat(1 + n * 37 % 100)).collect();
    let assert_in_order = |replies: Vec<ringwal::Result<Option<usize>>>| {
        assert!(replies.into_iter().map(Result::unwrap).is_sorted());
    };
    thread::scope(|scope| {
        for _ in 0..2 {
            scope
                .spawn(|| assert_in_order(run_all(lines.iter().map(|it| diary.execute_async(it)))));
        }
        scope.spawn(|| {
            let tickets = run_all(lines.iter().map(|line| diary.submit_async(line)));
            assert_in_order(run_all(tickets.into_iter().map(Result::unwrap)));
        });
        scope.spawn(|| {
            let tickets: Vec<_> = lines.iter().map(|line| diary.submit(line).unwrap()).collect();
            assert_in_order(tickets.into_iter().map(|ticket| ticket.wait()).collect());
        });
        for _ in 0..3 {
            block_on(diary.read_async(|_| thread::yield_now())).unwrap();
            diary.snapshot().unwrap();
        }
    });
    assert_eq!(state(diary).lines.len(), 4 * lines.len());
}

#[test]
fn futures_wait_for_a_slow_read_without_blocking_and_keep_their_order() {
    let dir = tempfile::tempdir().unwrap();
    let diary = small::<Diary>(dir.path()).open().unwrap();
    let lines = ["one", "two", "three"].map(str::to_owned);
    let mut commands = lines.each_ref().map(|line| Box::pin(diary.execute_async(line)));
    during_read(&diary, || {
        assert!(commands.iter_mut().all(|command| is_pending(command.as_mut())));
        // A later read waits too, or readers could starve the commands.
        assert!(is_pending(pin!(diary.read_async(|_| ()))));
        poll_and_drop(diary.submit_async(&"cancelled".to_owned()), 3);
    });
    run_all(commands.into_iter().rev());
    assert_eq!(state(&diary).lines, lines);
}

#[test]
fn futures_that_are_no_longer_polled_stop_nobody_and_keep_their_own_order() {
    let dir = tempfile::tempdir().unwrap();
    let diary = small::<Diary>(dir.path()).open().unwrap();
    let lines = ["thread", "task", "one", "two", "three"].map(str::to_owned);
    let mut stalled: Vec<_> =
        lines[2..].iter().map(|it| Box::pin(diary.execute_async(it))).collect();
    during_read(&diary, || assert!(stalled.iter_mut().all(|it| is_pending(it.as_mut()))));
    diary.execute(&lines[0]).unwrap();
    block_on(diary.execute_async(&lines[1])).unwrap();
    run_all(stalled.into_iter().rev());
    assert_eq!(state(&diary).lines, lines);
}

#[test]
fn futures_that_stall_in_many_waits_stop_nobody_and_keep_their_own_order() {
    let dir = tempfile::tempdir().unwrap();
    let diary = small::<Diary>(dir.path()).open().unwrap();
    let line = "line".to_owned();
    let mut stalled = Vec::new();
    // From the fifth wait on, new futures are deferred for a moment.
    for wait in 1..=6 {
        during_read(&diary, || {
            for _ in 0..20 {
                let mut command = Box::pin(diary.execute_async(&line));
                assert!((0..10).all(|_| is_pending(command.as_mut())));
                stalled.push(command);
            }
        });
        assert_eq!(block_on(diary.execute_async(&line)).unwrap(), Some(wait));
    }
    assert!(run_all(stalled).into_iter().map(Result::unwrap).is_sorted());
}

#[test]
fn a_call_from_inside_read_or_apply_is_an_error_unless_it_is_to_another_machine() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [diary, other] = dirs.each_ref().map(|dir| small::<Diary>(dir.path()).open().unwrap());
    let inner = diary.clone();
    let calls = move || {
        let line = "inner".to_owned();
        for outcome in [
            inner.execute(&line).map(drop),
            inner.submit(&line).map(drop),
            block_on(inner.execute_async(&line)).map(drop),
            block_on(inner.read_async(|_| ())),
            other.read(|_| inner.read(|_| ())).unwrap(),
            inner.snapshot(),
            inner.close(),
        ] {
            assert_eq!(machine_error(outcome), MachineError::Reentrant);
        }
    };
    diary.read(|_| calls()).unwrap();
    block_on(diary.read_async(|_| calls())).unwrap();
    INSIDE_APPLY.set(Some(Box::new(calls)));
    assert_eq!(write(&diary, "outer"), 1);
    assert!(INSIDE_APPLY.take().is_none());
}
