//! Which waiters a latch wakes, and when.

use super::*;
use std::time::Duration;

// Checks promise 14.
#[test]
fn every_sleeper_is_woken_at_its_level() {
    let latch = &Latch::new(Default::default());
    std::thread::scope(|scope| {
        let waiters: Vec<_> = (0..8)
            .map(|n| {
                let level = if n % 2 == 0 { Stage::Written } else { Stage::Synced };
                scope.spawn(move || latch.wait(level, None))
            })
            .collect();
        latch.reach(Stage::Written);
        latch.reach(Stage::Synced);
        for waiter in waiters {
            assert!(waiter.join().unwrap().unwrap());
        }
    });
}

// Checks promise 14.
#[test]
fn one_appender_leads_and_none_of_those_who_hold_a_ticket() {
    let latch = &Latch::new(Default::default());
    let leaders = &AtomicU32::new(0);
    std::thread::scope(|scope| {
        for n in 0..8 {
            scope.spawn(move || {
                if n % 2 == 0 {
                    return assert!(latch.wait(Stage::Synced, None).unwrap());
                }
                while latch.wait_or_lead(Stage::Synced, None).unwrap() == Outcome::Lead {
                    leaders.fetch_add(1, Ordering::SeqCst);
                    latch.reach(Stage::Synced);
                }
            });
        }
        spin_until!(latch.sleepers.load(Ordering::SeqCst) >= 8);
        latch.offer_lead();
    });
    assert_eq!(leaders.load(Ordering::SeqCst), 1);
}

#[test]
fn an_offer_made_before_any_thread_sleeps_is_taken() {
    let latch = Latch::new(Default::default());
    latch.offer_lead();
    assert_eq!(latch.wait_or_lead(Stage::Synced, None).unwrap(), Outcome::Lead);
    let past = Some(now());
    assert_eq!(latch.wait_or_lead(Stage::Synced, past).unwrap(), Outcome::TimedOut);
}

#[test]
fn a_callback_is_called_once_at_its_stage_and_its_panic_ends_nothing() {
    let (latch, calls) = (Latch::new(Default::default()), Arc::new(Mutex::new(Vec::new())));
    let note = |name| {
        let calls = Arc::clone(&calls);
        Box::new(move |outcome: Result<()>| calls.lock().push((name, outcome.is_ok())))
    };
    latch.on_reached(Stage::Written, Box::new(|_| panic!("as the test asks for")));
    latch.on_reached(Stage::Written, note("written"));
    latch.on_reached(Stage::Synced, note("synced"));
    latch.reach(Stage::Written);
    assert_eq!(*calls.lock(), [("written", true)]);
    latch.fail(&Arc::new(Error::QueueFull));
    latch.on_reached(Stage::Synced, note("late"));
    latch.on_reached(Stage::Written, note("later"));
    let after = [("written", true), ("synced", false), ("late", false), ("later", false)];
    assert_eq!(*calls.lock(), after);
}

#[test]
fn a_failure_reaches_waiters_but_not_what_was_synced_before() {
    let cause = Arc::new(Error::QueueFull);
    let latch = Latch::new(Default::default());
    latch.reach(Stage::Written);
    assert!(latch.wait(Stage::Written, None).unwrap());
    latch.fail(&cause);
    assert!(matches!(latch.wait(Stage::Synced, None), Err(Error::Poisoned(_))));

    let synced = Latch::new(Default::default());
    synced.reach(Stage::Synced);
    synced.fail(&cause);
    assert!(synced.wait(Stage::Synced, None).unwrap());
}

#[test]
fn a_deadline_that_passed_is_no_failure() {
    let latch = Latch::new(Default::default());
    let deadline = Instant::now() + Duration::from_millis(1);
    assert!(!latch.wait(Stage::Synced, Some(deadline)).unwrap());
}

#[test]
fn an_offer_is_forwarded_once_and_can_still_be_taken() {
    let latch = Latch::new(Default::default());
    latch.offer_lead();
    assert!(latch.forward_offer() && !latch.forward_offer());
    assert!(latch.take_offer() && !latch.take_offer() && !latch.is_lead_offered());
}
