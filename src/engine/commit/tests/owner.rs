//! Which thread owns the oldest batch.

use std::sync::Arc;

use proptest::prelude::*;

use super::*;
use crate::engine::commit::latch::Latch;
use crate::io::{SimDisk, Strategy};
use crate::{Durability, Log};

const FLUSH: Duration = Duration::from_micros(100);

fn with_leaders() -> Limits {
    Limits { leads: true, delay_max: Duration::MAX, ..limits() }
}

/// An empty queue whose ring thread sleeps.
fn idle_queue() -> (WriteQueue, Instant) {
    let mut queue = queue_with_segment(Limits { batch_records: 1000, ..with_leaders() });
    let now = Instant::now();
    assert!(matches!(queue.take(now, Taker::Ring), Next::Nothing));
    (queue, now)
}

fn submit(queue: &mut WriteQueue, now: Instant) -> Role {
    queue.push(of_a_task(8), || now, |_| ()).unwrap().role
}

/// A queue whose last batch of `back` threads has just completed, with `waiting` more queued.
fn after(back: u32, waiting: u32) -> (WriteQueue, Instant) {
    let (mut queue, now) = idle_queue();
    assert_eq!(arrive(&mut queue, 1, 8, now), Role::Lead);
    (1..back).for_each(|_| assert_eq!(arrive(&mut queue, 1, 8, now), Role::Follow));
    assert!(matches!(queue.take(now, Taker::Ring), Next::Nothing), "it is left to the leader");
    let taken = queue.take(now, Taker::Leader);
    (0..waiting).for_each(|_| assert_eq!(arrive(&mut queue, 1, 8, now), Role::Follow));
    assert_eq!(ended(&mut queue, taken, now, FLUSH), waiting > 0);
    (queue, now)
}

#[test]
fn the_first_appender_sets_the_timer_and_the_last_one_leads() {
    let (mut queue, now) = after(3, 0);
    assert!(matches!(arrive(&mut queue, 1, 8, now), Role::LeadAt(at) if at > now));
    assert_eq!(arrive(&mut queue, 1, 8, now), Role::Follow);
    assert_eq!(arrive(&mut queue, 1, 8, now), Role::Lead);
}

#[test]
fn an_appointed_leader_waits_for_the_group_and_the_last_appender_takes_the_batch() {
    let (mut queue, now) = after(8, 2);
    assert_eq!(arrive(&mut queue, 1, 8, now), Role::Follow, "one leads already");
    assert!(matches!(queue.take(now + 2 * FLUSH, Taker::Ring), Next::Nothing), "nor the ring");
    assert!(matches!(queue.take(now, Taker::Leader), Next::NotBefore(_)));
    (0..6).for_each(|_| assert_eq!(arrive(&mut queue, 1, 8, now), Role::Follow));
    assert_eq!(arrive(&mut queue, 1, 8, now), Role::Lead);
    assert!(matches!(queue.take(now, Taker::Leader), Next::Batch(batch) if batch.records == 10));
}

#[test]
fn tasks_wake_the_ring_thread_once_for_its_timer_and_once_when_the_batch_is_due() {
    let (mut queue, now) = after(4, 0);
    assert_eq!(submit(&mut queue, now), Role::WakeRing);
    assert_eq!(submit(&mut queue, now), Role::Follow, "it was woken");
    assert!(matches!(queue.take(now, Taker::Ring), Next::NotBefore(_)));
    assert_eq!(submit(&mut queue, now), Role::Follow);
    assert_eq!(submit(&mut queue, now), Role::WakeRing);
}

#[test]
fn the_ring_thread_sets_its_timer_before_the_first_task_returns() {
    let (mut queue, now) = after(4, 0);
    assert!(matches!(queue.take(now, Taker::Ring), Next::NotBefore(_)));
    assert_eq!(submit(&mut queue, now), Role::Follow);
}

#[test]
fn no_batch_is_delayed_while_appenders_yield_or_wait_for_capacity() {
    let (mut queue, now) = after(100, 0);
    assert_eq!(arrive(&mut queue, 1, 8, now), Role::Lead);

    let (mut queue, now) = after(1, 8);
    let taken = queue.take(now + 2 * FLUSH, Taker::Leader);
    let waiter_id = queue.wait_list.join(WaiterKind::Task, false);
    queue.wait_list.sleep(waiter_id, Waker::noop().clone());
    ended(&mut queue, taken, now, FLUSH);
    assert_eq!(push_as_waiter(&mut queue, 8, waiter_id).unwrap().role, Role::Lead);
}

#[test]
fn a_flush_or_a_full_queue_ends_a_delay_whoever_owns_the_batch() {
    let ends: [fn(&mut WriteQueue); 3] = [
        |queue| queue.expedite(u64::MAX),
        |queue| assert!(queue.flush_for_capacity() && !queue.flush_for_capacity()),
        WriteQueue::freeze,
    ];
    for end in ends {
        let (mut queue, now) = after(8, 1);
        end(&mut queue);
        assert!(matches!(queue.take(now, Taker::Ring), Next::Batch(_)));
    }
}

#[test]
fn a_leader_leaves_a_backlog_to_the_ring_thread_which_joins_half_of_the_queue() {
    let limits = Limits { joins: true, depth: Depth::DEFAULT, ..with_leaders() };
    let mut queue = queue_with(limits, segments_of(1 << 20));
    let now = Instant::now();
    assert_eq!(arrive(&mut queue, 1, 8, now), Role::Lead);
    let taken = queue.take(now, Taker::Leader);
    (0..3).for_each(|_| assert_eq!(arrive(&mut queue, 1, 8000, now), Role::Follow));
    assert!(!ended(&mut queue, taken, now, FLUSH));

    let mut open = None;
    for flushes in [1, 0] {
        let taken = queue.take_or_join(&mut open, true, now);
        assert!(matches!(taken, Next::Batch(batch) if batch.load.flushes == flushes));
    }
    queue.expedite(u64::MAX);
    assert!(matches!(queue.take_or_join(&mut open, true, now), Next::Nothing), "one at a time");
}

#[test]
fn a_truncation_resets_the_expedited_records() {
    let (mut queue, now) = after(8, 0);
    queue.expedite(8);
    queue.leave_segment();
    queue.reset_seq(1, 1);
    queue.supply.prepare_due();
    assert!(matches!(arrive(&mut queue, 1, 8, now), Role::LeadAt(_)));
}

#[test]
fn a_lone_appender_is_not_delayed_after_a_batch_of_many_records() {
    let (mut queue, now) = idle_queue();
    assert_eq!(arrive(&mut queue, 100, 800, now), Role::Lead);
    let taken = queue.take(now, Taker::Leader);
    ended(&mut queue, taken, now, FLUSH);
    assert_eq!(arrive(&mut queue, 1, 8, now), Role::Lead);
}

/// A queue, and the threads around it, each of which keeps only the promises that it was given.
struct Threads {
    queue: WriteQueue,
    now: Instant,
    is_ring_awake: bool,
    ring_timer: Option<Instant>,
    /// The appenders that will look, each with its batch and its time.
    leaders: Vec<(Arc<Latch>, Instant)>,
    /// The batches of the blocked appenders.
    blocked: Vec<Arc<Latch>>,
    in_flight: Vec<(Taker, Next)>,
}

impl Threads {
    fn append(&mut self, bytes: usize, waits: bool, withdraws: bool) {
        let arrival = Arrival { waits, ..of_a_task(bytes) };
        let Ok(Placed { role, latch, .. }) = self.queue.push(arrival, || self.now, |_| ()) else {
            return;
        };
        if withdraws {
            self.queue.withdraw();
            self.is_ring_awake = true;
            return;
        }
        if waits {
            self.blocked.push(Arc::clone(&latch));
        }
        match role {
            Role::Follow => {}
            Role::WakeRing => self.is_ring_awake = true,
            Role::Lead => self.leaders.push((latch, self.now)),
            Role::LeadAt(at) => self.leaders.push((latch, at)),
        }
    }

    /// A leader keeps the committer's lock while it writes.
    fn is_led(&self) -> bool {
        self.in_flight.iter().any(|(by, _)| *by == Taker::Leader)
    }

    fn run_ring(&mut self) {
        let is_due = self.is_ring_awake || self.ring_timer.is_some_and(|at| at <= self.now);
        if !is_due || self.is_led() {
            return;
        }
        self.is_ring_awake = false;
        self.ring_timer = None;
        let mut open = None;
        loop {
            match self.queue.take_or_join(&mut open, self.in_flight.len() < 2, self.now) {
                Next::Nothing => return,
                Next::NotBefore(at) => return self.ring_timer = Some(at),
                taken => self.in_flight.push((Taker::Ring, taken)),
            }
        }
    }

    fn run_leader(&mut self, declines: bool) {
        let Some((latch, _)) = self.leaders.extract_if(.., |(_, at)| *at <= self.now).next() else {
            return;
        };
        if !self.queue.oldest().is_some_and(|oldest| Arc::ptr_eq(&oldest.latch, &latch)) {
            return;
        }
        if declines || !self.in_flight.is_empty() {
            self.queue.decline();
            self.is_ring_awake = true;
            return;
        }
        match self.queue.take(self.now, Taker::Leader) {
            Next::NotBefore(at) => self.leaders.push((latch, at)),
            taken => self.in_flight.push((Taker::Leader, taken)),
        }
    }

    fn complete(&mut self) {
        let Some((by, taken)) = self.in_flight.pop() else { return };
        // Slow enough for flushes to overlap.
        if ended(&mut self.queue, taken, self.now, 6 * FLUSH) {
            assert_eq!(by, Taker::Leader, "the ring thread could make a second offer");
            let next = Arc::clone(&self.queue.oldest().unwrap().latch);
            assert!(self.blocked.iter().any(|it| Arc::ptr_eq(it, &next)), "nobody takes the offer");
            self.leaders.push((next, self.now));
        } else {
            self.is_ring_awake |= by == Taker::Ring || !self.queue.is_empty();
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..Default::default() })]

    // Checks promise 14.
    #[test]
    fn every_queued_batch_is_written(
        steps in prop::collection::vec((0..8, 0..8_usize), 0..60),
        batch_delay in prop::sample::select(vec![Duration::ZERO, 3 * FLUSH]),
        depth in prop::sample::select(vec![Depth::Measured(1), Depth::DEFAULT, Depth::Unlimited]),
        joins: bool,
    ) {
        let limits = Limits { batch_delay, depth, joins, ..with_leaders() };
        let mut threads = Threads {
            queue: queue_with(limits, segments_of(1 << 20)),
            now: Instant::now(),
            is_ring_awake: true,
            ring_timer: None,
            leaders: Vec::new(),
            blocked: Vec::new(),
            in_flight: Vec::new(),
        };
        for (step, choice) in steps {
            match step {
                0..=2 => threads.append(8 << choice, step > 0, choice == 0),
                3 => threads.run_ring(),
                4 | 5 => threads.run_leader(choice == 0),
                6 => threads.complete(),
                _ => threads.now += FLUSH,
            }
        }
        // No further append comes to the rescue.
        for _ in 0..100 {
            threads.run_leader(false);
            threads.run_ring();
            threads.complete();
            threads.now += FLUSH;
        }
        prop_assert!(threads.queue.is_idle());
    }
}

/// A simulated log whose first segment has its name, so that appenders can lead.
fn log_with_delay(batch_delay: Duration) -> Log {
    let builder = Log::builder("sim").strategy(Some(Strategy::WriteThenSync));
    let log =
        builder.batch_delay(batch_delay).disk(SimDisk::new(1).holding_polls()).open().unwrap();
    drop(log.submit("gives the segment its name").unwrap());
    log.flush().unwrap();
    repeat_while!(log.step());
    log
}

#[test]
fn a_leader_that_is_early_gets_a_deadline_and_one_that_is_late_does_nothing() {
    let log = log_with_delay(Duration::from_secs(1));
    let late = log.submit("is flushed").unwrap();
    log.flush().unwrap();
    let early = log.submit("is held").unwrap();
    let wakes = log.shared().ring_wakes();
    assert_eq!(log.shared().lead(late.latch(), true), None);
    assert!(log.shared().lead(early.latch(), true).is_some() || early.is_done());
    assert_eq!(log.shared().ring_wakes(), wakes);
}

#[test]
fn a_queued_append_leaves_the_timer_to_the_ring_thread() {
    let log = log_with_delay(Duration::from_secs(1));
    let mut admission = log.at(Durability::Queued).admission();
    let wakes = log.shared().ring_wakes();
    let attempted =
        admission.attempt(&log.payload(&"queued", Purpose::Keep).unwrap(), true).unwrap();
    let crate::Attempted::Taken(admitted) = attempted else { panic!("the queue is empty") };
    drop(admission.wait(admitted).unwrap());
    assert_eq!(log.shared().ring_wakes(), wakes + 1);
}

#[test]
fn the_next_write_starts_before_a_large_group_is_acknowledged_and_after_a_small_one() {
    for (records, has_started) in [(63, false), (64, true)] {
        let log = log_with_delay(Duration::ZERO);
        let first: Vec<_> = (0..records).map(|_| log.submit("first").unwrap()).collect();
        // Submit the batch now, so that it is in flight when the next record arrives.
        log.shared().committer().dispatch(log.shared());
        drop(log.submit("of the second").unwrap());
        let (clone, (tell, told)) = (log.clone(), std::sync::mpsc::channel());
        first[0].on_done(move |_| tell.send(clone.shared().queue().is_empty()).unwrap());
        first[0].wait().unwrap();
        assert_eq!(told.try_recv(), Ok(has_started));
    }
}
