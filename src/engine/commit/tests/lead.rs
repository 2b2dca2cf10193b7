//! Passing the lead from one batch to the next.

use super::*;
use crate::engine::append::records::Records;
use crate::engine::commit::policy::LARGE_BYTES_MIN;

const FLUSH: Duration = Duration::from_micros(100);

/// A queue whose last batch of `back` appends has just completed, with `waiting` more queued.
fn after(back: u32, waiting: u32) -> (WriteQueue, Instant) {
    let (mut queue, now) = inline_queue();
    assert_eq!(arrive(&mut queue, 1, 8, now), Role::Lead);
    for _ in 1..back {
        assert_eq!(arrive(&mut queue, 1, 8, now), Role::Follow);
    }
    assert!(matches!(queue.take(now, Taker::Leader), Next::Batch(_)));
    for _ in 0..waiting {
        assert_eq!(arrive(&mut queue, 1, 8, now), Role::Follow);
    }
    ended(&mut queue, back, now, FLUSH);
    (queue, now)
}

#[test]
fn an_appointed_leader_waits_for_the_group_and_the_last_appender_takes_the_batch() {
    let (mut queue, now) = after(8, 2);
    assert!(queue.pass_lead().is_some());
    assert_eq!(arrive(&mut queue, 1, 8, now), Role::Follow, "one leads already");
    assert!(matches!(queue.take(now + 2 * FLUSH, Taker::Ring), Next::Nothing), "nor the ring");
    assert!(matches!(queue.take(now, Taker::Leader), Next::NotBefore(_)));
    for _ in 0..6 {
        assert_eq!(arrive(&mut queue, 1, 8, now), Role::Follow);
    }
    assert_eq!(arrive(&mut queue, 1, 8, now), Role::Lead);
    assert!(matches!(queue.take(now, Taker::Leader), Next::Batch(batch) if batch.records == 10));
}

#[test]
fn no_batch_is_delayed_while_appenders_yield() {
    for (threads, is_delayed) in [(20, true), (100, false)] {
        let (mut queue, now) = inline_queue();
        for _ in 0..threads {
            arrive(&mut queue, 1, 8, now);
        }
        let Next::Batch(batch) = queue.take(now, Taker::Leader) else { panic!("held") };
        let QueuedBatch { appends, waiters, buf, heads, .. } = *batch;
        queue.finish(Finished { appends, waiters, took: FLUSH, buf: Some(buf), heads }, now);
        assert_eq!(arrive(&mut queue, 1, 8, now) != Role::Lead, is_delayed);
    }
}

#[test]
fn after_a_failed_delay_the_next_leader_writes_at_once() {
    let (mut queue, now) = after(8, 8);
    assert!(queue.pass_lead().is_some());
    assert!(matches!(queue.take(now + FLUSH, Taker::Leader), Next::Batch(_)));
    arrive(&mut queue, 1, 8, now + FLUSH);
    ended(&mut queue, 8, now + 2 * FLUSH, FLUSH);
    assert!(queue.pass_lead().is_some());
    assert!(matches!(queue.take(now + 2 * FLUSH, Taker::Leader), Next::Batch(_)));
}

#[test]
fn an_expired_delay_does_not_wake_the_ring_thread_if_another_leader_took_the_batch() {
    for (by, wakes) in [(Taker::Leader, 0), (Taker::Ring, 1)] {
        let log = crate::Log::builder("sim").open_sim(&crate::io::SimDisk::new(1)).unwrap();
        log.append("gives the segment its name").unwrap();
        let shared = log.shared();
        let (committer, before) = (shared.committer(), shared.ring_wakes());
        let (at, mut queue) = (Instant::now(), shared.queue());
        queue.push(of_a_task(8), || at, |_| ()).unwrap();
        assert!(matches!(queue.take(at + Duration::from_secs(1), by), Next::Batch(_)));
        drop(queue);
        assert_eq!(shared.commit_inline(), None);
        assert_eq!(shared.ring_wakes() - before, wakes, "{by:?}");
        drop(committer);
        // The batch was never written.
        shared.panicked("this test");
    }
}

#[test]
fn the_lead_is_passed_only_to_a_blocked_thread_that_may_write() {
    let (mut queue, now) = after(8, 0);
    assert!(queue.pass_lead().is_none(), "nobody waits");
    queue.push(of_a_task(8), || now, |_| ()).unwrap();
    assert!(queue.pass_lead().is_none(), "nobody has a thread to write with");

    let (mut queue, _) = after(8, 1);
    queue.freeze();
    assert!(queue.pass_lead().is_none(), "the ring thread brings the log to rest");
    queue.thaw();
    assert!(queue.pass_lead().is_some());
}

#[test]
fn a_large_batch_is_led_only_by_an_appender_that_is_alone() {
    let (now, batch_bytes) = (Instant::now(), 2 * LARGE_BYTES_MIN);
    let limits = Limits { batch_bytes, queue_bytes: 8 * LARGE_BYTES_MIN, ..limits() };
    let mut queue = queue_with(limits, segments_of(1 << 20));
    queue.policy.idle_file = Some(1);
    assert_eq!(arrive(&mut queue, 1, LARGE_BYTES_MIN, now), Role::Lead);
    assert!(matches!(queue.take(now, Taker::Leader), Next::Batch(_)));
    assert_eq!(arrive(&mut queue, 1, LARGE_BYTES_MIN, now), Role::Follow);
    ended(&mut queue, 1, now, FLUSH);
    assert!(queue.pass_lead().is_none());
    assert!(matches!(queue.take(now, Taker::Ring), Next::Batch(_)));
    ended(&mut queue, 1, now, FLUSH);
    assert_eq!(arrive(&mut queue, 1, 8, now), Role::Lead);
    assert!(matches!(queue.take(now, Taker::Leader), Next::Batch(_)));
    ended(&mut queue, 2, now, FLUSH);
    assert_eq!(
        arrive(&mut queue, 1, LARGE_BYTES_MIN, now),
        Role::Follow,
        "another one is expected back"
    );
}

/// Appends as a blocking thread, but leaves the batch to the ring thread.
fn arrive_as_a_thread(log: &crate::Log, records: impl Records) {
    let (payload, mut queue) = (records.payload(log.options()).unwrap(), log.shared().queue());
    drop(log.at(log.durability()).push(&mut queue, &payload, None, true).unwrap());
    queue.policy.give_up_lead();
}

#[test]
fn a_batch_leaves_before_the_last_one_is_acknowledged_if_it_is_large_or_tasks_are_to_be_woken() {
    for (has_thread, bytes, has_left) in
        [(true, LARGE_BYTES_MIN, true), (true, 8, false), (false, 8, true)]
    {
        let builder = crate::Log::builder("sim").strategy(Some(Strategy::WriteThenSync));
        let log = builder.open_sim(&crate::io::SimDisk::new(1)).unwrap();
        log.append("gives the segment its name").unwrap();
        let first = [(); 8].map(|()| log.submit("of the first batch").unwrap());
        if has_thread {
            arrive_as_a_thread(&log, "of the first batch");
        }
        // Submit it now, so that it is in flight when the next record arrives.
        log.shared().committer().dispatch(log.shared());
        drop(log.submit(vec![7; bytes]).unwrap());
        let (shared, (tell, told)) = (log.clone(), std::sync::mpsc::channel());
        first[0].on_done(move |_| tell.send(shared.shared().queue().is_empty()).unwrap());
        log.wait_for(&first[0]).unwrap();
        assert_eq!(told.try_recv(), Ok(has_left), "{bytes} bytes, {has_thread}");
    }
}

#[test]
fn the_ring_thread_takes_what_is_urgent_and_what_a_leader_gives_up() {
    let (mut queue, now) = after(8, 1);
    assert!(queue.pass_lead().is_some());
    queue.policy.expedite(9);
    assert!(matches!(queue.take(now, Taker::Ring), Next::Batch(_)));
    assert!(matches!(queue.take(now, Taker::Leader), Next::Nothing), "the leader comes too late");

    let (mut queue, now) = after(8, 1);
    assert!(queue.pass_lead().is_some());
    queue.policy.give_up_lead();
    assert!(queue.pass_lead().is_none(), "its latch cannot call a second leader");
    assert!(matches!(queue.take(now + 2 * FLUSH, Taker::Ring), Next::Batch(_)));
}

#[test]
fn a_lone_appender_is_not_delayed_after_a_batch_of_many_records() {
    let (mut queue, now) = inline_queue();
    assert_eq!(arrive(&mut queue, 100, 800, now), Role::Lead);
    assert!(matches!(queue.take(now, Taker::Leader), Next::Batch(_)));
    ended(&mut queue, 1, now, FLUSH);
    assert_eq!(arrive(&mut queue, 1, 8, now), Role::Lead);
}

#[test]
fn an_early_leader_gets_a_deadline() {
    let builder = crate::Log::builder("sim").segment_bytes(1 << 16);
    let builder = builder.strategy(Some(crate::Strategy::Dsync));
    let disk = crate::io::SimDisk::new(1);
    let log = builder.batch_delay(Duration::from_secs(1)).open_sim(&disk).unwrap();
    drop(log.submit("gives the segment its name").unwrap());
    log.flush().unwrap();
    let commit = log.submit("is held").unwrap();
    assert!(log.shared().commit_inline().is_some() || commit.is_done());
}
