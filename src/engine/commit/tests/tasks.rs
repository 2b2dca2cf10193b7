//! The commit delay for tasks, which cannot lead and depend on their executor's speed.

use super::*;

const FLUSH: Duration = Duration::from_micros(100);

/// A queue with a simulated clock.
struct Tasks {
    queue: WriteQueue,
    now: Instant,
}

impl Tasks {
    fn new(gather: bool) -> Tasks {
        let limits = Limits { gather, batch_records: 1000, ..limits() };
        Tasks { queue: queue_with(limits, segments_of(1 << 30)), now: Instant::now() }
    }

    fn append(&mut self, tasks: u32) {
        for _ in 0..tasks {
            self.queue.push(of_a_task(8), || self.now, |_| ()).unwrap();
        }
    }

    fn delayed_for(&mut self) -> Option<Duration> {
        match self.queue.take(self.now, Taker::Ring) {
            Next::NotBefore(time) => Some(time - self.now),
            _ => None,
        }
    }

    /// Commits the open batch in `took`, while `others` more tasks append, and wakes its tasks. The
    /// returned closure polls one of them.
    fn commit(&mut self, took: Duration, others: u32) -> impl FnOnce() + use<> {
        let Next::Batch(batch) = self.queue.take(self.now, Taker::Ring) else { panic!("held") };
        let QueuedBatch { appends, waiters, buf, heads, latch, .. } = *batch;
        let mut keys = vec![None; appends as usize];
        for key in &mut keys {
            assert!(latch.poll(Stage::Synced, Waker::noop(), key).is_pending());
        }
        self.append(others);
        self.now += took;
        self.queue.finish(Finished { appends, waiters, took, buf: Some(buf), heads }, self.now);
        latch.reach(Stage::Synced);
        move || assert!(latch.poll(Stage::Synced, Waker::noop(), &mut keys[0]).is_ready())
    }
}

#[test]
fn tasks_that_all_came_back_but_later_than_a_flush_are_not_waited_for_again() {
    for (to_come_back, next_delay) in [(FLUSH / 2, Some(FLUSH * 5 / 4)), (FLUSH * 2, None)] {
        let mut tasks = Tasks::new(true);
        tasks.append(100);
        tasks.commit(FLUSH, 0)();
        tasks.append(100);
        tasks.now += to_come_back;
        tasks.commit(FLUSH, 0)();
        tasks.append(1);
        assert_eq!(tasks.delayed_for(), next_delay);
    }
}

/// Commits two batches, the second in `took`. A third is open and has all outstanding appends.
fn after_two_batches(gather: bool, first_has_run: bool, took: Duration) -> Tasks {
    let mut tasks = Tasks::new(gather);
    tasks.append(50);
    let run = tasks.commit(FLUSH, 0);
    if first_has_run {
        run();
    }
    tasks.append(50);
    let _not_run = tasks.commit(took, 50);
    tasks.append(50);
    tasks
}

#[test]
fn a_backlog_causes_a_bounded_delay() {
    assert_eq!(after_two_batches(true, true, FLUSH).delayed_for(), None);
    assert_eq!(after_two_batches(true, false, FLUSH).delayed_for(), Some(FLUSH));
    assert_eq!(after_two_batches(false, false, FLUSH).delayed_for(), None);
    let held = after_two_batches(true, false, Duration::from_secs(1)).delayed_for();
    assert_eq!(held, Some(Duration::from_millis(1)));
}

#[test]
fn a_thread_a_full_queue_or_a_flush_ends_a_backlog_delay() {
    let mut tasks = after_two_batches(true, false, FLUSH);
    tasks.queue.policy.ring = RingState::Timed;
    // The thread could lead, but the ring thread's timer must be reset.
    tasks.queue.policy.idle_file = tasks.queue.front_file();
    assert_eq!(arrive(&mut tasks.queue, 1, 8, tasks.now), Role::WakeRing);
    assert_eq!(tasks.delayed_for(), None);
    let mut tasks = after_two_batches(true, false, FLUSH);
    assert!(tasks.queue.flush_for_capacity());
    assert_eq!(tasks.delayed_for(), None);
    let mut tasks = after_two_batches(true, false, FLUSH);
    tasks.queue.expedite(u64::MAX);
    assert_eq!(tasks.delayed_for(), None);
}

#[test]
fn no_batch_is_delayed_under_backpressure() {
    for waits_for_room in [false, true] {
        let mut tasks = Tasks::new(true);
        tasks.append(50);
        if waits_for_room {
            let waiter_id = tasks.queue.wait_list.join(false);
            tasks.queue.wait_list.sleep(waiter_id, Waker::noop().clone());
        }
        tasks.commit(FLUSH, 0)();
        // The queue is empty, so this is the delay of the next batch.
        assert_eq!(tasks.delayed_for().is_none(), waits_for_room);
    }
}

#[test]
fn a_thread_that_is_in_the_queue_already_does_not_wait_for_an_executor() {
    let mut tasks = Tasks::new(true);
    tasks.append(50);
    let _not_run = tasks.commit(FLUSH, 0);
    tasks.append(50);
    assert!(matches!(tasks.queue.take(tasks.now, Taker::Ring), Next::Batch(_)));
    arrive(&mut tasks.queue, 1, 8, tasks.now);
    tasks.now += FLUSH;
    ended(&mut tasks.queue, 50, tasks.now, FLUSH);
    tasks.append(50);
    assert_eq!(tasks.delayed_for(), None);
}

#[test]
fn a_truncation_resets_the_expedited_records() {
    let mut tasks = Tasks::new(true);
    tasks.append(100);
    tasks.queue.expedite(100);
    tasks.commit(FLUSH, 0)();
    tasks.queue.leave_segment();
    tasks.queue.reset_seq(1, 1);
    tasks.queue.supply.prepare_due();
    tasks.append(1);
    assert_eq!(tasks.delayed_for(), Some(FLUSH * 5 / 4));
}

#[test]
fn futures_that_were_dropped_are_no_backlog() {
    let mut tasks = Tasks::new(true);
    tasks.append(50);
    let Next::Batch(batch) = tasks.queue.take(tasks.now, Taker::Ring) else { panic!("held") };
    let mut keys = [None; 50];
    for key in &mut keys {
        assert!(batch.latch.poll(Stage::Synced, Waker::noop(), key).is_pending());
    }
    // The last future remains, so the latch keeps all slots.
    keys[..49].iter().for_each(|key| batch.latch.leave(Stage::Synced, key.unwrap()));
    ended(&mut tasks.queue, 50, tasks.now, FLUSH);
    batch.latch.reach(Stage::Synced);
    tasks.append(50);
    let _not_run = tasks.commit(FLUSH, 50);
    tasks.append(50);
    assert_eq!(tasks.delayed_for(), None);
}
