//! The policy's decisions, batch by batch. `tests/model` checks their effect.

use super::*;
use crate::engine::commit::owner::Due;

const FLUSH: Duration = Duration::from_millis(1);
const DELAY: Duration = Duration::from_micros(1250);

/// A policy, with its clock and its count of appends.
struct Driver {
    policy: CommitPolicy,
    now: Instant,
    appends: u64,
    is_cached: bool,
    is_disk_slow: bool,
}

impl Driver {
    fn new(delay_max: Duration, depth: Depth) -> Driver {
        let policy = CommitPolicy::new(delay_max, depth);
        Driver { policy, now: Instant::now(), appends: 0, is_cached: false, is_disk_slow: true }
    }

    /// A log with one flush at a time, whose first batch has just completed.
    fn after(appends: u32, queued: u32) -> Driver {
        let mut log = Driver::new(Duration::MAX, Depth::Measured(1));
        log.flush(appends, queued, FLUSH);
        log
    }

    fn flush(&mut self, appends: u32, queued: u32, took: Duration) {
        self.now += took;
        self.is_disk_slow &= took >= SHORT_FLUSH;
        let seen = Observed {
            batch: Load { appends, threads: 0, flushes: 1 },
            took,
            is_cached: self.is_cached,
            is_disk_slow: self.is_disk_slow,
            in_flight: Load::default(),
            queued: Load { appends: queued, ..Load::default() },
            appends: self.appends,
            has_backpressure: false,
        };
        self.policy.completed(&seen, self.now);
    }

    /// Returns when the batch is due after `count` more appends.
    fn append(&mut self, count: u32) -> Due {
        for _ in 0..count {
            self.appends += 1;
            self.policy.delay.appended(self.appends, || self.now);
        }
        self.policy.delay.due(self.appends, self.now)
    }
}

#[test]
fn the_first_record_and_a_lone_appender_are_never_delayed() {
    assert_eq!(Driver::new(Duration::MAX, Depth::DEFAULT).append(1), Due::Now);
    assert_eq!(Driver::after(1, 0).append(1), Due::Now);
}

#[test]
fn a_batch_is_due_when_all_appenders_return_or_after_about_one_flush() {
    for (returning, queued) in [(16, 0), (8, 8), (1000, 0)] {
        let mut log = Driver::after(returning, queued);
        assert_eq!(log.append(returning - 1), Due::At(log.now + DELAY));
        assert_eq!(log.policy.delay.due(log.appends, log.now + DELAY), Due::Now);
        assert_eq!(log.append(1), Due::Now);
    }
}

#[test]
fn few_appends_read_the_clock() {
    let mut log = Driver::after(1000, 0);
    let mut reads = 0;
    for appends in 1..5000 {
        log.policy.delay.appended(appends, || {
            reads += 1;
            log.now
        });
    }
    assert_eq!(reads, 17);
}

#[test]
fn a_batch_waits_for_confirmed_appenders_unless_they_fail_to_return() {
    for returns in [true, false] {
        let mut log = Driver::after(16, 0);
        for round in 0..3 {
            log.now += 10 * FLUSH;
            log.policy.expect_back(16, log.appends, log.now);
            assert_eq!(log.append(1) == Due::At(log.now + DELAY), returns || round == 0);
            if returns {
                assert_eq!(log.append(15), Due::Now);
            }
            log.flush(16, 0, FLUSH);
        }
    }
}

#[test]
fn the_delay_never_exceeds_its_maximum() {
    let mut log = Driver::new(FLUSH / 4, Depth::Measured(1));
    log.flush(16, 0, FLUSH);
    assert_eq!(log.append(15), Due::At(log.now + FLUSH / 4));

    let mut disabled = Driver::new(Duration::ZERO, Depth::Measured(1));
    disabled.flush(16, 0, FLUSH);
    disabled.policy.expect_back(16, 0, disabled.now);
    assert_eq!(disabled.append(1), Due::Now);
}

#[test]
fn a_stalled_flush_does_not_cause_a_long_delay() {
    let mut log = Driver::after(8, 0);
    log.append(8);
    log.flush(8, 0, Duration::from_secs(60));
    assert!(matches!(log.append(7), Due::At(until) if until <= log.now + 2 * FLUSH));
}

#[test]
fn the_delay_is_short_if_only_some_appenders_return() {
    let mut log = Driver::after(16, 0);
    log.append(12);
    log.flush(16, 4, FLUSH);
    assert_eq!(log.append(12), Due::At(log.now + DELAY / 8));
}

#[test]
fn flushes_overlap_at_even_intervals_and_not_on_a_fast_disk() {
    let mut log = Driver::new(Duration::MAX, Depth::DEFAULT);
    log.flush(1, 1, FLUSH);
    let overlap = &mut log.policy.overlap;
    overlap.started(log.now);
    assert_eq!(overlap.due(1, log.now), Due::At(log.now + FLUSH / 2));
    assert_eq!(overlap.due(1, log.now + FLUSH / 2), Due::Now);
    assert_eq!(overlap.due(2, log.now + FLUSH), Due::AfterCompletion);

    let mut fast = Driver::new(Duration::ZERO, Depth::DEFAULT);
    fast.flush(1, 1, FLUSH / 10);
    assert_eq!(fast.policy.overlap.due(1, fast.now), Due::AfterCompletion);
    assert!(!fast.policy.overlap.needs_ring());
}

#[test]
fn a_lone_appender_leads_on_a_disk_that_overlaps() {
    let mut log = Driver::new(Duration::MAX, Depth::DEFAULT);
    log.flush(1, 0, FLUSH);
    assert!(!log.policy.overlap.needs_ring());
    log.flush(1, 1, FLUSH);
    assert!(log.policy.overlap.needs_ring());
    (0..8).for_each(|_| log.flush(1, 0, FLUSH));
    assert!(!log.policy.overlap.needs_ring());
}

#[test]
fn a_group_that_is_slow_to_return_is_not_waited_for_on_a_fast_disk() {
    let decision = |group, pace_nanos, flush| {
        let mut log = Driver::new(Duration::MAX, Depth::DEFAULT);
        for _ in 0..20 {
            log.flush(group, 0, flush);
            for _ in 0..group {
                log.now += Duration::from_nanos(pace_nanos);
                log.append(1);
            }
        }
        log.flush(group, 0, flush);
        (log.policy.part_appends, log.append(1) != Due::Now)
    };
    let fast = Duration::from_micros(180);
    assert_eq!(decision(30, 500, fast), (u32::MAX, true));
    assert_eq!(decision(300, 50, fast), (u32::MAX, true));
    assert_eq!(decision(300, 500, fast), (100, false));
    assert_eq!(decision(30, 5000, fast), (10, false));
    assert_eq!(decision(400, 500, fast), (u32::MAX, false));
    assert_eq!(decision(600, 500, FLUSH), (u32::MAX, true));
}

#[test]
fn a_group_is_split_only_while_that_does_not_slow_it_down() {
    let (mut splitter, mut now, mut split) = (Splitter::default(), Instant::now(), Split::Whole);
    let flush = Duration::from_micros(250);
    // The percentage of flushes that are split, if the group takes these times to go round.
    let mut percent_split = |whole_micros: u64, split_micros: u64| {
        let is_split = |_: &u32| {
            let (returning, micros) = match split {
                Split::Whole => (300, whole_micros),
                _ => (100, split_micros / 3),
            };
            now += Duration::from_micros(micros);
            let group = Group { appends: 300, returning, pace: Duration::from_nanos(500) };
            split = splitter.split(group, flush, flush, now);
            split == Split::Parts(100)
        };
        (0..20_000).filter(is_split).count() / 200
    };
    assert!(percent_split(400, 300) > 90);
    assert!(percent_split(400, 900) < 3, "the disk limits the writes");
    assert!(percent_split(540, 450) > 90, "the disk is slower either way");
    assert!(percent_split(300, 450) < 10, "the whole group has become faster");
}

#[test]
fn a_stalled_disk_gets_no_parts() {
    let mut log = Driver::new(Duration::MAX, Depth::DEFAULT);
    let mut part_appends = |flush_micros| {
        log.flush(300, 0, Duration::from_micros(flush_micros));
        for _ in 0..300 {
            log.now += Duration::from_nanos(500);
            log.append(1);
        }
        log.policy.part_appends
    };
    assert!((0..100).any(|_| part_appends(180) == 100));
    assert_eq!([4000, 180].map(part_appends), [u32::MAX, 100]);
}

#[test]
fn flushes_do_not_overlap_through_the_page_cache() {
    let mut log = Driver::new(Duration::ZERO, Depth::DEFAULT);
    for is_cached in [false, true, false] {
        log.is_cached = is_cached;
        log.flush(1, 1, FLUSH);
        assert_eq!(log.policy.overlap.needs_ring(), !is_cached);
    }
}

#[test]
fn a_longer_delay_pays_for_appenders_that_also_wait_for_a_follower() {
    for is_confirmed in [false, true] {
        let mut log = Driver::after(8, 8);
        for _ in 0..20 {
            log.now += FLUSH;
            log.append(8);
            if is_confirmed {
                log.policy.confirmed();
            }
            log.flush(8, 8, FLUSH);
        }
        assert_eq!(log.append(1) != Due::Now, is_confirmed);
    }
}
