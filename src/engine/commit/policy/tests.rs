//! The commit delay, batch by batch.

use super::delay::BACKLOG_APPENDS;
use super::*;

const FLUSH: Duration = Duration::from_micros(100);

/// The delays for the whole group and for part of it.
const FOR_ALL: Duration = Duration::from_micros(125);
const FOR_A_PART: Duration = Duration::from_micros(75);

fn back(appends: u64, waiting: u64) -> Completed {
    Completed { appends, took: FLUSH, waiting, backlog: 0, may_delay: true }
}

/// A delay whose first batch completed at the returned time.
fn after(batch: Completed) -> (CommitDelay, Instant) {
    let (mut delay, now) = (CommitDelay::new(true, Duration::MAX), Instant::now());
    delay.taken(batch.appends, now, now);
    delay.completed(batch, now);
    (delay, now)
}

#[test]
fn the_first_record_and_a_lone_appender_are_never_delayed() {
    assert_eq!(CommitDelay::new(true, Duration::MAX).due(1, 0, Instant::now()), Due::Now);
    let (delay, now) = after(back(1, 0));
    assert_eq!(delay.due(1, 0, now), Due::Now);
    assert_eq!(delay.delayed_until(now), None);
}

#[test]
fn a_batch_is_due_when_all_appenders_return_or_after_about_one_flush() {
    for (batch, time) in [(back(16, 0), FOR_ALL), (back(14, 2), FOR_ALL), (back(8, 8), FOR_A_PART)]
    {
        let (delay, now) = after(batch);
        assert_eq!(delay.due(15, 0, now), Due::At(now + time));
        assert_eq!(delay.delayed_until(now), Some(now + time));
        assert_eq!(delay.due(16, 0, now), Due::Now);
        assert_eq!(delay.due(15, 0, now + time), Due::Now);
        assert_eq!(delay.delayed_until(now + time), None);
    }
}

#[test]
fn a_batch_waits_for_confirmed_appenders_unless_they_failed_to_return_last_time() {
    let (mut delay, completed) = after(back(16, 0));
    let now = completed + 10 * FLUSH;
    delay.expect_back(16, now);
    assert_eq!((delay.due(15, 0, now), delay.due(16, 0, now)), (Due::At(now + FOR_ALL), Due::Now));
    delay.taken(1, now, now + FOR_ALL);
    delay.completed(back(1, 0), now);
    delay.expect_back(16, now);
    assert_eq!(delay.due(1, 0, now), Due::Now);
}

#[test]
fn the_delay_never_exceeds_its_maximum() {
    let (mut delay, now) = (CommitDelay::new(true, FLUSH / 4), Instant::now());
    delay.taken(16, now, now);
    delay.completed(back(16, 0), now);
    assert_eq!(delay.due(15, 0, now), Due::At(now + FLUSH / 4));
}

#[test]
fn a_stalled_flush_does_not_cause_a_long_delay() {
    let (mut delay, now) = after(back(8, 0));
    delay.taken(8, now, now);
    delay.completed(Completed { took: Duration::from_secs(60), ..back(8, 0) }, now);
    assert!(matches!(delay.due(7, 0, now), Due::At(until) if until <= now + 2 * FLUSH));
}

#[test]
fn a_large_batch_is_not_delayed_and_the_threshold_grows_with_flush_latency() {
    for (took, large) in [(FLUSH, LARGE_BYTES_MIN), (Duration::from_millis(2), 512_000)] {
        let (delay, now) = after(Completed { took, ..back(16, 0) });
        assert_eq!(delay.due(1, large, now), Due::Now);
        assert_ne!(delay.due(1, large - 1, now), Due::Now);
    }
}

#[test]
fn appenders_that_rarely_overlap_are_rarely_delayed() {
    let (mut delay, now) = after(back(1, 0));
    let mut commit = |waiting| {
        let is_delayed = delay.delayed_until(now).is_some();
        delay.taken(1, now, now);
        delay.completed(back(1, waiting), now);
        is_delayed
    };
    let held = (0..300).filter(|batch| commit(u64::from(batch % 3 == 0))).count();
    assert!((1..10).contains(&held), "{held}");
}

#[test]
fn a_second_batch_starts_only_if_it_has_as_many_appends_as_the_one_in_flight() {
    let (mut delay, now) = (CommitDelay::new(true, Duration::MAX), Instant::now());
    delay.taken(4, now, now);
    assert_eq!(delay.due(3, 0, now), Due::AfterCompletion);
    assert_eq!(delay.due(4, 0, now), Due::Now);
    delay.completed(back(4, 3), now);
    assert_eq!(delay.due(6, 0, now), Due::At(now + FOR_A_PART), "three wait, four come back");
}

#[test]
fn a_backlog_delay_ends_with_enough_appends_and_never_backs_off() {
    for (backlog, enough) in [(50, BACKLOG_APPENDS), (8000, 2000)] {
        let (mut delay, now) = after(back(50, 0));
        delay.taken(50, now, now);
        let now = now + FLUSH;
        delay.completed(Completed { backlog, ..back(50, 50) }, now);
        assert_eq!(
            delay.due(enough - 1, LARGE_BYTES_MIN, now),
            Due::At(now + FLUSH),
            "however large"
        );
        assert_eq!(delay.due(enough, 0, now), Due::Now);
        delay.taken(60, now, now + FLUSH);
        delay.completed(back(60, 0), now + 2 * FLUSH);
        assert!(delay.delayed_until(now + 2 * FLUSH).is_some());
    }
}

#[test]
fn failed_delays_back_off_and_a_success_resets_the_backoff() {
    let (mut delay, now) = after(back(8, 0));
    // Returns whether the batch was delayed. One of the eight appenders may miss it.
    let mut round = |appends| {
        let is_delayed = delay.delayed_until(now).is_some();
        delay.taken(appends, now, now);
        delay.completed(back(appends, 8 - appends), now);
        is_delayed
    };
    assert_eq!((0..30).filter(|_| round(7)).collect::<Vec<_>>(), [0, 2, 6, 14]);
    assert!(round(8));
    assert_eq!([7, 7, 7].map(round), [true, false, true], "the backoff begins anew");
}

/// Of 200 batches of 256 tasks that take `to_come_back` to append again, how many are delayed for
/// the whole group.
fn holds_for_all(to_come_back: Duration) -> usize {
    let ((mut delay, mut now), mut waiting, mut holds) = (after(back(256, 0)), 0, 0);
    for _ in 0..200 {
        let (opened, is_delayed) = (now, delay.delayed_until(now).is_some());
        if is_delayed {
            holds += usize::from(waiting == 0);
            now += if waiting == 0 { to_come_back } else { to_come_back / 2 };
        }
        waiting = if is_delayed { 0 } else { 128 };
        delay.taken(256 - waiting, opened, now);
        now += FLUSH;
        delay.completed(back(256 - waiting, waiting), now);
    }
    holds
}

#[test]
fn appenders_slower_than_a_flush_alternate_in_two_halves() {
    assert_eq!(holds_for_all(FLUSH), 200);
    // Half of them return in time, which must not reset the backoff.
    assert!(holds_for_all(FLUSH * 7 / 5) < 10);
}
