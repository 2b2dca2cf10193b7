//! Backpressure on tasks.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use crate::engine::Log;
use crate::error::Error;
use crate::io::{BackendKind, SimDisk};
use crate::seq::Seq;
use crate::wakers::block_on;

/// Only a hang reaches this timeout.
const PATIENCE: Duration = Duration::from_secs(30);

/// A waker whose references can be counted, unlike those of `Waker::noop`.
struct Task;

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        drop(self);
    }
}

fn poll<F: Future>(future: std::pin::Pin<&mut F>, task: &Arc<Task>) -> Poll<F::Output> {
    future.poll(&mut Context::from_waker(&Waker::from(Arc::clone(task))))
}

// Checks promise 20.
#[test]
fn a_future_that_is_dropped_leaves_no_waker_behind() {
    let log = Log::builder("log").disk(SimDisk::new(1).holding_polls()).open().unwrap();
    // No segment is prepared, because the ring thread is never stepped.
    assert!(matches!(log.try_submit("one"), Err(Error::QueueFull)));
    let tasks = [(); 3].map(|()| Arc::new(Task));
    let count = || tasks.each_ref().map(Arc::strong_count);
    // It is first on the wait list, so the others leave without waking it.
    let mut kept = pin!(log.append_async("two"));
    assert!(poll(kept.as_mut(), &tasks[2]).is_pending());
    {
        let (mut one, mut two) = (pin!(log.reserve(1)), pin!(log.append_async("three")));
        assert!(poll(one.as_mut(), &tasks[0]).is_pending());
        assert!(poll(one.as_mut(), &tasks[0]).is_pending());
        assert!(poll(two.as_mut(), &tasks[1]).is_pending());
        assert_eq!(count(), [2, 2, 2]);
    }
    assert_eq!(count(), [1, 1, 2]);
}

#[test]
fn a_submit_that_is_dropped_before_it_resolves_appends_nothing() {
    let log = Log::builder("log").disk(SimDisk::new(1).holding_polls()).open().unwrap();
    let task = Arc::new(Task);
    let assert_cancelled = |record: &[u8]| {
        assert!(poll(pin!(log.submit_async(record)), &task).is_pending());
        assert_eq!((Arc::strong_count(&task), log.shared().queue().wait_list.len()), (1, 0));
    };
    for (round, record) in (1..).zip([vec![7; 10], vec![7; 1 << 20]]) {
        // It waits for a segment.
        assert_cancelled(&record);
        assert_eq!(log.append(&record).unwrap().get(), round);
        // It waits for the end of a rotation.
        log.shared().queue().freeze();
        assert_cancelled(&record);
        log.shared().queue().thaw();
        // It yields.
        crate::wakers::budget::spend(usize::MAX);
        assert_cancelled(&record);
        block_on(crate::wakers::budget::cooperate());
        assert_eq!(log.appended_seq().get(), round);
    }
}

#[test]
fn a_permit_holder_overtakes_waiters_that_need_its_capacity() {
    let dir = tempfile::tempdir().unwrap();
    let builder = Log::builder(dir.path()).backend(BackendKind::Std);
    let log = &builder.batch_bytes(4096).queue_bytes(4096).open().unwrap();
    let Poll::Ready(permit) = poll(pin!(log.reserve(1)), &Arc::new(Task)) else {
        panic!("no capacity")
    };
    let permit = permit.unwrap();
    let shared = log.shared();
    let until_waiting = |count| {
        spin_until!(shared.queue().wait_list.len() >= count);
    };
    std::thread::scope(|scope| {
        // As in a rotation.
        shared.queue().freeze();
        let other = scope.spawn(|| log.append("other"));
        until_waiting(1);
        let permitted = scope.spawn(|| permit.submit("1")?.wait());
        until_waiting(2);
        let mut queue = shared.queue();
        queue.thaw();
        shared.notify_capacity(queue);
        assert_eq!(permitted.join().unwrap().unwrap(), Seq::new(1));
        assert_eq!(other.join().unwrap().unwrap(), Seq::new(2));
    });
}

#[test]
fn a_future_that_is_woken_and_not_polled_does_not_stop_the_log() {
    for backend in [BackendKind::Std, BackendKind::Auto] {
        let dir = tempfile::tempdir().unwrap();
        let builder = Log::builder(dir.path()).backend(backend);
        let log = builder.batch_bytes(4096).queue_bytes(4096).open().unwrap();
        let task = Arc::new(Task);
        let permit = log.occupy(1);
        let mut first = pin!(log.append_async("first"));
        assert!(poll(first.as_mut(), &task).is_pending());
        // This notifies the future.
        drop(permit);
        let (other, done) = (log.clone(), std::sync::mpsc::channel());
        let append = move || done.0.send(block_on(other.append_async("other"))).unwrap();
        let appender = std::thread::spawn(append);
        assert_eq!(done.1.recv_timeout(PATIENCE).unwrap().unwrap(), Seq::new(1));
        appender.join().unwrap();
        assert_eq!(block_on(first).unwrap(), Seq::new(2));
    }
}

#[test]
fn many_unpolled_futures_do_not_stop_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let builder = Log::builder(dir.path()).backend(BackendKind::Std);
    let log = builder.batch_bytes(4096).queue_bytes(4096).open().unwrap();
    let task = Arc::new(Task);
    let Poll::Ready(permit) = poll(pin!(log.reserve(1)), &task) else { panic!("no capacity") };
    // The freeze keeps the stall detector from acting until all have joined.
    log.shared().queue().freeze();
    let mut futures = [(); 9].map(|()| Box::pin(log.append_async("late")));
    futures.iter_mut().for_each(|future| assert!(poll(future.as_mut(), &task).is_pending()));
    let (other, done) = (log.clone(), std::sync::mpsc::channel());
    let append = move || done.0.send(block_on(other.append_async("other"))).unwrap();
    let appender = std::thread::spawn(append);
    spin_until!(log.shared().queue().wait_list.len() >= 10);
    log.shared().queue().thaw();
    drop(permit);
    // The leaving waiter wakes two others, which are not polled either.
    let [first, ..] = futures;
    drop(first);
    assert_eq!(done.1.recv_timeout(PATIENCE).unwrap().unwrap(), Seq::new(1));
    appender.join().unwrap();
    // `try_submit` never joins the wait list.
    spin_until!(log.try_submit("at once").is_ok());
}

#[test]
fn a_leaving_waiter_wakes_many_only_if_capacity_is_ample() {
    const MIB: usize = 1 << 20;
    for (queue_bytes, segment_bytes, woken) in
        [(16 * MIB, 4 << 20, 16), (MIB, 4 << 20, 2), (16 * MIB, 64 << 10, 2)]
    {
        let builder = Log::builder("log").queue_bytes(queue_bytes);
        let builder = builder.segment_bytes(segment_bytes).first_segment_bytes(segment_bytes);
        let log = builder.disk(SimDisk::new(1).holding_polls()).open().unwrap();
        log.append("begins a segment").unwrap();
        let (shared, task) = (log.shared(), Arc::new(Task));
        shared.queue().freeze();
        let mut futures = [(); 100].map(|()| Box::pin(log.append_async("waits")));
        futures.iter_mut().for_each(|future| assert!(poll(future.as_mut(), &task).is_pending()));
        shared.queue().thaw();
        shared.notify_capacity(shared.queue());
        assert!(poll(futures[0].as_mut(), &task).is_pending(), "for the disk");
        assert_eq!(shared.queue().wait_list.len(), futures.len() - 1 - woken);
    }
}

#[test]
fn an_append_ignores_the_error_of_an_earlier_spare() {
    let log = Log::builder("log").disk(SimDisk::new(1).holding_polls()).open().unwrap();
    let prepare = || log.shared().queue().supply.start_if_due(true).expect("somebody asks for one");
    let refuse = || log.shared().queue().supply.run_out_of_space();
    assert!(matches!(log.try_submit("one"), Err(Error::QueueFull)));
    prepare();
    let (mut append, task) = (pin!(log.append_async("two")), Arc::new(Task));
    assert!(poll(append.as_mut(), &task).is_pending());
    refuse();
    assert!(poll(append.as_mut(), &task).is_pending(), "disk space may have been freed since");
    prepare();
    refuse();
    assert!(matches!(poll(append.as_mut(), &task), Poll::Ready(Err(Error::NoSpace { .. }))));
}

#[test]
fn backpressure_cancels_the_batch_delay() {
    let builder = Log::builder("log").batch_delay(Duration::from_secs(1));
    let builder = builder.batch_bytes(4096).queue_bytes(4096);
    let log = builder.disk(SimDisk::new(1).holding_polls()).open().unwrap();
    drop(log.submit("begins a segment").unwrap());
    log.flush().unwrap();
    let first = log.submit([0; 3000]).unwrap();
    let mut second = pin!(log.append_async([0; 3000]));
    assert!(poll(second.as_mut(), &Arc::new(Task)).is_pending());
    assert!((0..1000).any(|_| {
        log.step();
        first.is_done()
    }));
}

#[test]
fn try_submit_ignores_the_error_of_a_spare_prepared_ahead() {
    let log = Log::builder("log").disk(SimDisk::new(1).holding_polls()).open().unwrap();
    log.append("begins a segment").unwrap();
    let supply = &mut log.shared().queue().supply;
    supply.take_all();
    supply.start_if_due(true).expect("no spare is ready");
    supply.run_out_of_space();
    assert!(supply.has_refusal() && supply.take_refusal().is_none());
}
