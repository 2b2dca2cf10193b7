//! The deduplication window: which events are duplicates, and for how long.

use std::collections::HashMap;

use proptest::prelude::*;

use super::*;
use crate::clock::Clock;

fn window(nanos: u64, entries_max: usize) -> DedupWindow {
    DedupWindow::new(Duration::from_nanos(nanos), entries_max)
}

fn event(number: u8) -> Event {
    [number; EVENT_SIZE]
}

#[test]
fn an_event_is_forgotten_when_its_window_has_passed_and_not_before() {
    let window = window(10, 100);
    assert!(window.remember(&event(1), 100));
    assert!(!window.remember(&event(1), 110));
    assert!(window.remember(&event(1), 111));
    assert!(!window.remember(&event(1), 121));
    assert_eq!((window.len(), window.forgotten_early()), (1, 0));
}

#[test]
fn a_clock_that_is_set_back_forgets_nothing_early() {
    let window = window(10, 100);
    assert!(window.remember(&event(1), 1000));
    assert!(!window.remember(&event(1), 5));
    assert!(window.remember(&event(2), 5));
    assert!(!window.remember(&event(2), 1010));
}

#[test]
fn at_the_bound_the_oldest_are_forgotten_and_counted() {
    let window = window(u64::MAX, 3);
    for number in 0..10 {
        assert!(window.remember(&event(number), 1));
        assert!(window.len() <= 3);
    }
    assert_eq!(window.forgotten_early(), 7);
    assert!(!window.remember(&event(9), 1));
    assert!(window.remember(&event(0), 1));
}

#[test]
fn a_restored_time_in_the_future_counts_as_now() {
    let window = window(10, 100);
    window.restore(Seq::FIRST, &event(1), u64::MAX, 50);
    window.restore(Seq::new(2), &event(2), 39, 50);
    assert_eq!(window.len(), 1);
    assert!(!window.remember(&event(1), 60));
    assert!(window.remember(&event(1), 61));
}

#[test]
fn a_window_of_so_many_entries_holds_so_many() {
    for entries in 1..5 {
        let window = window(u64::MAX, entries.into());
        for number in 0..10 {
            assert!(window.remember(&event(number), 1));
            for held in number.saturating_sub(entries - 1)..=number {
                assert!(!window.remember(&event(held), 1), "{held} of {entries} after {number}");
            }
            assert!(window.len() <= entries.into());
        }
    }
}

#[test]
fn a_time_in_the_future_lasts_no_longer_than_the_window() {
    const DAY: u64 = 24 * 3600 * 1_000_000_000;
    let right = Clock::start();
    let window = window(1_000_000_000, 10);
    // A restored timestamp one day ahead is clamped to now, so it expires after one second.
    window.restore(Seq::FIRST, &event(1), right.now_nanos() + DAY, right.now_nanos());
    assert!(window.remember(&event(1), right.now_nanos() + 2_000_000_000));
}

#[test]
fn no_restored_event_is_released_early_if_expired_ones_lie_between() {
    let window = window(10, 100);
    for (seq, time_nanos) in (1..).zip([5, 95, 5, 5, 99, 5]) {
        window.restore(Seq::new(seq), &event(seq as u8), time_nanos, 100);
    }
    window.restored(Seq::new(6), 100);
    assert_eq!(window.lock_at(105).first_needed().get(), 2);
    assert!((3..=5).contains(&window.lock_at(109).first_needed().get()));
    assert_eq!(window.lock_at(110).first_needed().get(), 7);
}

#[test]
fn no_part_of_a_table_is_large_when_it_has_all_entries_that_were_asked_for() {
    // A sub-table that grows is copied as a whole, while every append waits.
    let mut table = EventTable::new(100_000);
    for n in 0..200_000_u32 {
        let tag = table::tag(u64::from(n.wrapping_mul(0x9e37_79b1)) << 32);
        let place = table.find(tag, |stamp| stamp == n);
        table.put(place, tag, n);
    }
    assert_eq!(table.len(), 200_000);
    assert!(table.largest_part() <= 1 << 16, "{}", table.largest_part());
}

proptest! {
    /// With tags from a few values, so that they collide and wrap around the end.
    #[test]
    fn a_table_finds_what_is_in_it_and_nothing_else(
        steps in prop::collection::vec((0..60_u32, any::<bool>()), 1..400),
        spread in prop_oneof![Just(1_u32 << 28), Just(1 << 24), Just(1)],
    ) {
        let mut table = EventTable::new(1);
        let mut model = std::collections::BTreeSet::new();
        let tag_of = |n: u32| table::tag(u64::from(u32::MAX - (n % 7) * spread) << 32);
        for (n, inserts) in steps {
            let place = table.find(tag_of(n), |stamp| stamp == n);
            prop_assert_eq!(matches!(place, Lookup::Found(..)), model.contains(&n));
            match place {
                Lookup::Found(at, _) if !inserts => {
                    table.remove(tag_of(n), at);
                    model.remove(&n);
                }
                _ if inserts => {
                    table.put(place, tag_of(n), n);
                    model.insert(n);
                }
                _ => {}
            }
            prop_assert_eq!(table.len(), model.len());
        }
        for n in 0..60 {
            let place = table.find(tag_of(n), |stamp| stamp == n);
            prop_assert_eq!(matches!(place, Lookup::Found(..)), model.contains(&n));
        }
    }

    /// Compared with a plain map without a bound.
    #[test]
    fn a_window_answers_as_a_plain_map_does(
        steps in proptest::collection::vec((0..8_u8, 0..6_u64, any::<bool>()), 1..200),
        nanos in 1..20_u64,
    ) {
        let window = window(nanos, 1000);
        let mut model: HashMap<u8, u64> = HashMap::new();
        let mut now = 0;
        for (number, elapsed, fails) in steps {
            now += elapsed;
            let expected = model.get(&number).is_none_or(|time| now - time > nanos);
            let found = window.lock_at(now).look_up(&event(number));
            prop_assert_eq!(matches!(found, Found::New(_)), expected);
            if expected && !fails {
                prop_assert!(window.remember(&event(number), now));
                model.insert(number, now);
            }
        }
    }
}
