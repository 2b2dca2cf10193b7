//! The hold of the open batch, round by round.

use super::*;

const FLUSH: Duration = Duration::from_micros(100);

/// A delay that has just acknowledged a batch of `records` at the returned time.
fn after(records: u64) -> (CommitDelay, Instant) {
    let (mut delay, now) = (CommitDelay::new(true, Duration::MAX), Instant::now());
    delay.taken(records, now);
    delay.completed(records, 0, now, FLUSH);
    (delay, now)
}

#[test]
fn the_first_record_ever_and_a_lone_appender_are_never_held() {
    let now = Instant::now();
    assert_eq!(CommitDelay::new(true, Duration::MAX).due(1, false, now), Due::Now);
    let (delay, now) = after(1);
    assert_eq!(delay.due(1, false, now), Due::Now);
    assert_eq!(delay.holds_until(now), None);
}

#[test]
fn a_batch_goes_when_all_are_back_or_a_flush_has_passed() {
    let (delay, now) = after(16);
    assert_eq!(delay.due(15, false, now), Due::At(now + FLUSH));
    assert_eq!(delay.holds_until(now), Some(now + FLUSH));
    assert_eq!(delay.due(16, false, now), Due::Now);
    assert_eq!(delay.due(15, false, now + FLUSH), Due::Now);
    assert_eq!(delay.holds_until(now + FLUSH), None);
}

#[test]
fn a_batch_is_held_no_longer_than_allowed() {
    let (mut delay, now) = (CommitDelay::new(true, FLUSH / 4), Instant::now());
    delay.taken(16, now);
    delay.completed(16, 0, now, FLUSH);
    assert_eq!(delay.due(15, false, now), Due::At(now + FLUSH / 4));
}

#[test]
fn batches_of_short_records_are_large_later() {
    assert!(!is_large(500, BYTES) && is_large(500, BYTES_OF_SHORT_RECORDS));
    assert!(is_large(64, BYTES) && !is_large(1, BYTES - 1));
}

#[test]
fn a_flush_that_stood_still_makes_no_long_hold() {
    let (mut delay, now) = after(8);
    delay.taken(8, now);
    delay.completed(8, 0, now, Duration::from_secs(60));
    assert!(matches!(delay.due(7, false, now), Due::At(until) if until <= now + 4 * FLUSH));
}

#[test]
fn large_batches_are_not_held_and_neither_is_one_whose_leader_is_called() {
    let (mut delay, now) = after(16);
    assert_eq!(delay.due(1, true, now), Due::Now);
    assert_ne!(delay.due(1, false, now), Due::Now);
    delay.release();
    assert_eq!(delay.due(1, false, now), Due::Now);
    delay.taken(1, now);
    assert!(delay.backoff.allows(), "it was not held");
}

#[test]
fn beside_one_in_flight_only_a_batch_of_its_size_goes() {
    let (mut delay, now) = (CommitDelay::new(true, Duration::MAX), Instant::now());
    delay.taken(4, now);
    assert_eq!(delay.due(3, false, now), Due::AfterLanding);
    assert_eq!(delay.due(4, false, now), Due::Now);
    delay.completed(4, 3, now, FLUSH);
    assert_eq!(delay.due(6, false, now), Due::At(now + FLUSH), "three wait, four come back");
}

#[test]
fn waits_in_vain_become_rare_and_a_full_batch_brings_them_back() {
    let (mut delay, mut now) = after(8);
    let mut held = Vec::new();
    for round in 0..20 {
        if delay.due(4, false, now) != Due::Now {
            held.push(round);
            now += FLUSH;
        }
        delay.taken(4, now - FLUSH);
        // Four were in it, and four more are always said to be on their way.
        delay.completed(4, 4, now, FLUSH);
    }
    assert_eq!(held, [0, 2, 6, 14]);
    while !delay.backoff.allows() {}
    delay.completed(4, 0, now, FLUSH);
    delay.taken(4, now);
    delay.completed(4, 1, now, FLUSH);
    delay.backoff.in_vain();
    assert!(!delay.backoff.allows() && delay.backoff.allows(), "the backoff begins anew");
}

/// Of 200 batches of 256 tasks, how many are held for all of them, who take so long to come back.
fn holds_for_all(to_come_back: Duration) -> usize {
    let ((mut delay, mut now), mut waiting, mut holds) = (after(256), 0, 0);
    for _ in 0..200 {
        let (opened, is_held) = (now, delay.holds_until(now).is_some());
        if is_held {
            holds += usize::from(waiting == 0);
            now += if waiting == 0 { to_come_back } else { to_come_back / 2 };
        }
        waiting = if is_held { 0 } else { 128 };
        delay.expire(opened, now);
        delay.taken(256 - waiting, opened);
        now += FLUSH;
        delay.completed(256 - waiting, waiting, now, FLUSH);
    }
    holds
}

#[test]
fn tasks_that_take_longer_than_a_flush_to_come_back_take_turns_in_halves() {
    assert_eq!(holds_for_all(FLUSH / 2), 200);
    assert!(holds_for_all(FLUSH * 3 / 2) < 10);
}

#[test]
fn a_batch_that_is_full_by_chance_was_held_in_vain() {
    let (mut delay, now) = after(8);
    let mut held = Vec::new();
    for round in 0..20 {
        if delay.due(4, false, now) != Due::Now {
            held.push(round);
        }
        // As many as were outstanding, but of others: half as many came meanwhile.
        delay.taken(8, now);
        delay.completed(8, 4, now, FLUSH);
    }
    assert_eq!(held, [0, 2, 6, 14]);
}
