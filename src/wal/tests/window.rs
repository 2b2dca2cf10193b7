//! The default window forgets no event early: not when it is full, and not through a truncation.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use super::event;
use crate::clock::{Clock, SimClock};
use crate::wakers::block_on;
use crate::wal::dedup::{DedupWindow, ENTRIES_DEFAULT, LiveWindow};
use crate::wal::{WalBuilder, WalConfig, WalHandle};
use crate::{Error, Log, RecentWindow, Result, Retention, SimDisk, Truncated};

/// The default window of one minute, and a segment for each event.
fn builder() -> WalBuilder {
    WalHandle::builder(WalConfig { dir: "sim".into(), segment_size: 128, ..WalConfig::default() })
}

/// Sets the clocks to `seconds` after the start of the test.
fn set_time(seconds: u64) {
    SimClock { uptime: Duration::from_secs(seconds), ..SimClock::default() }.set();
}

fn append(wal: &WalHandle, numbers: impl IntoIterator<Item = u64>) {
    numbers.into_iter().for_each(|n| assert_eq!(wal.append(event(n)).unwrap(), n));
}

#[test]
fn the_default_window_refuses_beyond_its_limit() {
    let (wal, _, _) = builder().disk(&SimDisk::new(1)).open().unwrap();
    let window = wal.window.as_ref().unwrap().lock();
    window.require_room(1 << 24).unwrap();
    let message = window.require_room(ENTRIES_DEFAULT + 1).unwrap_err().to_string();
    for part in ["16777216", "dedup_window", "dedup_entries"] {
        assert!(message.contains(part), "{message}");
    }
}

#[test]
fn a_full_window_answers_duplicates_and_refuses_new_events_until_old_ones_expire() {
    let config = WalConfig { dir: "sim".into(), segment_size: 1 << 20, ..WalConfig::default() };
    let builder = WalHandle::builder(config).refusing_beyond(4);
    let (wal, _, _) = builder.disk(&SimDisk::new(1)).open().unwrap();
    append(&wal, 1..=2);
    set_time(30);
    append(&wal, [3]);
    let both = [event(4), event(5)];
    assert!(matches!(wal.append(&both), Err(Error::DedupWindowFull { limit: 4 })));
    assert_eq!(wal.append(&[event(4), event(1), event(4)]).unwrap(), [4, 0, 0]);
    for refused in [
        wal.append(event(5)).map(drop),
        wal.append(&both).map(drop),
        wal.submit(event(5)).map(drop),
        wal.try_submit(event(5)).map(drop),
        block_on(wal.append_async(event(5))).map(drop),
        block_on(wal.reserve(1)).unwrap().submit(event(5)).map(drop),
    ] {
        assert_matches!(refused, Err(Error::DedupWindowFull { .. }));
    }
    assert_eq!(wal.append(&[1, 2, 3, 4].map(event)).unwrap(), [0; 4]);
    set_time(61);
    assert_eq!(wal.append(&[5, 3, 6].map(event)).unwrap(), [5, 0, 6]);
    assert_eq!(wal.dedup_forgotten_early(), 0);
}

#[test]
fn a_log_with_too_many_recent_events_opens_and_a_bound_of_its_own_ends_the_refusals() {
    let disk = SimDisk::new(1);
    append(&builder().disk(&disk).open().unwrap().0, 1..=6);
    let (wal, events, report) = builder().refusing_beyond(4).disk(&disk).open().unwrap();
    assert_eq!((events.len(), report.events_remembered, wal.dedup_forgotten_early()), (6, 4, 2));
    assert_eq!(wal.append(event(3)).unwrap(), 0);
    assert!(matches!(wal.append(event(7)), Err(Error::DedupWindowFull { .. })));
    drop(wal);
    append(&builder().dedup_entries(4).disk(&disk).open().unwrap().0, 7..=9);
}

#[test]
fn every_truncation_holds_the_segments_of_the_window_until_their_events_expire() {
    let truncations: [fn(&WalHandle) -> Result<Truncated>; 4] = [
        |wal| wal.checkpoint_and_truncate(5),
        |wal| block_on(wal.checkpoint_and_truncate_async(5)),
        |wal| wal.checkpoint(5).and_then(|()| wal.truncate_before(6)),
        |wal| wal.checkpoint(5).and_then(|()| block_on(wal.truncate_before_async(6))),
    ];
    let mut start = 0;
    for (truncate, is_fast) in truncations.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let outcome = |wal: &WalHandle| {
            let freed = truncate(wal).unwrap();
            (freed.segments, freed.held_segments, freed.first_seq.get())
        };
        start += 100;
        set_time(start);
        let disk = SimDisk::new(1);
        let (wal, _, _) = builder().disk(&disk).open().unwrap();
        append(&wal, 1..=2);
        set_time(start + 30);
        append(&wal, 3..=6);
        assert_eq!(outcome(&wal), (0, 5, 1));
        set_time(start + 61);
        assert_eq!(outcome(&wal), (2, 3, 3));

        let (wal, events, _) = builder().fast_open(is_fast).disk(&disk.crash()).open().unwrap();
        assert_eq!(events, [event(6)]);
        assert_eq!(wal.append(&[3, 4, 5, 6].map(event)).unwrap(), [0; 4]);
        assert_eq!(outcome(&wal), (0, 3, 3));
        set_time(start + 91);
        assert_eq!(outcome(&wal), (3, 0, 6));
    }
}

#[test]
fn events_that_a_bound_has_evicted_hold_no_segment() {
    let (wal, _, _) = builder().dedup_entries(2).disk(&SimDisk::new(1)).open().unwrap();
    append(&wal, 1..=6);
    let freed = wal.checkpoint_and_truncate(5).unwrap();
    assert_eq!((freed.first_seq.get(), freed.held_segments), (5, 1));
}

#[test]
fn an_explicit_order_takes_the_segments_of_the_window() {
    let retention = Retention::new().age(Duration::from_secs(10));
    let (wal, _, _) = builder().retention(retention).disk(&SimDisk::new(1)).open().unwrap();
    append(&wal, 1..=6);
    assert_eq!(wal.discard_before(3).unwrap().first_seq.get(), 3);
    wal.checkpoint(4).unwrap();
    set_time(20);
    assert_eq!(wal.log.apply_retention().unwrap().first_seq.get(), 5);
    assert_eq!(wal.append(event(1)).unwrap(), 0, "the open log still knows it");
}

#[test]
fn a_full_disk_takes_the_segments_of_the_window() {
    let disk = SimDisk::new(1);
    let (wal, _, _) = builder().disk(&disk).open().unwrap();
    append(&wal, 1..=6);
    disk.set_capacity(Some(disk.used_bytes()));
    let refused = (7..100).find(|&n| matches!(wal.append(event(n)), Err(Error::NoSpace { .. })));
    let freed = wal.checkpoint_and_truncate(5).unwrap();
    assert_eq!((freed.segments, freed.held_segments), (5, 0));
    append(&wal, [refused.unwrap()]);
    disk.set_capacity(None);
    append(&wal, [refused.unwrap() + 1]);
    assert_eq!(wal.checkpoint_and_truncate(6).unwrap().held_segments, 1);
}

#[test]
fn an_idle_log_evicts_expired_events_a_few_at_a_time() {
    let events = DedupWindow::new(Duration::from_secs(1), 10_000);
    let event = |number: u64| std::array::from_fn(|at| number.to_le_bytes()[at % 8]);
    assert!((0..5000).all(|number| events.remember(&event(number), 0)));
    let window = Arc::new(LiveWindow { events, clock: Clock::start_at(2_000_000_000) });
    assert!(window.sweep());
    assert!((1..5000).contains(&window.events.len()));

    let dir = tempfile::tempdir().unwrap();
    let log = Log::open(dir.path()).unwrap();
    log.set_window(Arc::<LiveWindow>::downgrade(&window));
    // This wakes the housekeeping thread.
    log.append("one").unwrap();
    spin_until!(window.events.is_empty());
    assert!(!window.sweep());
}
