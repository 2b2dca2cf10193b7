//! The commit delay, batch by batch.

use super::delay::ENOUGH_APPENDS;
use super::*;
use crate::engine::commit::owner::Due;

const FLUSH: Duration = Duration::from_micros(100);
const DELAY: Duration = Duration::from_micros(125);

fn back(appends: u32, queued: u32) -> Completed {
    Completed { appends, took: FLUSH, queued, in_flight: 0, may_delay: true }
}

/// A delay whose first batch completed at the returned time.
fn after(batch: Completed) -> (CommitDelay, Instant) {
    let (mut delay, now) = (CommitDelay::new(Duration::MAX), Instant::now());
    delay.completed(batch, now);
    (delay, now)
}

#[test]
fn the_first_record_and_a_lone_appender_are_never_delayed() {
    assert_eq!(CommitDelay::new(Duration::MAX).due(1, 0, Instant::now()), Due::Now);
    let (delay, now) = after(back(1, 0));
    assert_eq!(delay.due(1, 0, now), Due::Now);
}

#[test]
fn a_batch_is_due_when_all_appenders_return_or_after_about_one_flush() {
    for batch in [back(16, 0), back(8, 8)] {
        let (delay, now) = after(batch);
        assert_eq!(delay.due(15, 0, now), Due::At(now + DELAY));
        assert_eq!(delay.due(16, 0, now), Due::Now);
        assert_eq!(delay.due(15, 0, now + DELAY), Due::Now);
    }
}

#[test]
fn a_second_batch_starts_only_if_it_has_as_many_appends_as_the_one_in_flight() {
    let (delay, now) = after(back(1, 0));
    assert_eq!([3, 4].map(|appends| delay.due(appends, 4, now)), [Due::AfterCompletion, Due::Now]);
}

#[test]
fn a_large_group_is_written_in_parts() {
    for (group, enough) in [(600, ENOUGH_APPENDS), (8000, 2000)] {
        let (delay, now) = after(back(group, 0));
        for in_flight in [0, group] {
            assert_ne!(delay.due(enough - 1, in_flight, now), Due::Now);
            assert_eq!(delay.due(enough, in_flight, now), Due::Now);
        }
    }
}

#[test]
fn a_batch_waits_for_confirmed_appenders_unless_they_failed_to_return_last_time() {
    let (mut delay, completed) = after(back(16, 0));
    let now = completed + 10 * FLUSH;
    delay.expect_back(16, now);
    assert_eq!([15, 16].map(|it| delay.due(it, 0, now)), [Due::At(now + DELAY), Due::Now]);
    delay.taken(1, now, now + DELAY);
    delay.completed(back(1, 0), now);
    delay.expect_back(16, now);
    assert_eq!(delay.due(1, 0, now), Due::Now);
}

#[test]
fn the_delay_never_exceeds_its_maximum() {
    let (mut delay, now) = (CommitDelay::new(FLUSH / 4), Instant::now());
    delay.completed(back(16, 0), now);
    assert_eq!(delay.due(15, 0, now), Due::At(now + FLUSH / 4));

    let mut disabled = CommitDelay::new(Duration::ZERO);
    disabled.completed(back(16, 0), now);
    disabled.expect_back(16, now);
    assert_eq!([0, 16].map(|in_flight| disabled.due(1, in_flight, now)), [Due::Now; 2]);
}

#[test]
fn a_stalled_flush_does_not_cause_a_long_delay() {
    let (mut delay, now) = after(back(8, 0));
    delay.taken(8, now, now);
    delay.completed(Completed { took: Duration::from_secs(60), ..back(8, 0) }, now);
    assert!(matches!(delay.due(7, 0, now), Due::At(until) if until <= now + 2 * FLUSH));
}

#[test]
fn appenders_that_rarely_overlap_are_rarely_delayed() {
    let (mut delay, now) = after(back(1, 0));
    let mut commit = |queued| {
        let is_delayed = delay.due(1, 0, now) != Due::Now;
        delay.taken(1, now, now);
        delay.completed(back(1, queued), now);
        is_delayed
    };
    let held = (0..300).filter(|batch| commit(u32::from(batch % 3 == 0))).count();
    assert!((1..10).contains(&held), "{held}");
}

#[test]
fn failed_delays_back_off_and_a_success_resets_the_backoff() {
    let (mut delay, now) = after(back(8, 0));
    // Returns whether the batch was delayed. One of the eight appenders may miss it.
    let mut round = |appends| {
        let is_delayed = delay.due(1, 0, now) != Due::Now;
        delay.taken(appends, now, now);
        delay.completed(back(appends, 8 - appends), now);
        is_delayed
    };
    assert_eq!((0..30).filter(|_| round(7)).collect::<Vec<_>>(), [0, 2, 6, 14]);
    assert!(round(8));
    assert_eq!([7, 7, 7].map(round), [true, false, true], "the backoff begins anew");
}
