//! The golden history, and a log whose `history` file is missing or bad.

use std::fs;
use std::time::Duration;

use ringwal::replication::{EpochReason, History};
use ringwal::{Log, Seq};

/// The history of a backup of a log with three records.
pub(crate) const GOLDEN: &[u8] = include_bytes!("golden_histories/v1.history");

/// The history of a log whose clock was set forward by 30 days between its two records.
pub(crate) const GOLDEN_PERIODS: &[u8] = include_bytes!("golden_histories/v1-periods.history");

/// The history of a log whose clock was set forward by a day after its first record, while open.
const GOLDEN_STEP: &[u8] = include_bytes!("golden_histories/v1-step.history");

fn epochs(history: &History) -> Vec<(EpochReason, u64)> {
    history.epochs().iter().map(|it| (it.reason, it.after.get())).collect()
}

#[test]
fn the_golden_history_decodes_and_encodes_unchanged() {
    let history = History::from_bytes(GOLDEN).unwrap();
    assert_eq!(epochs(&history), [(EpochReason::Open, 0), (EpochReason::Backup, 3)]);
    assert_eq!(history.to_bytes(), GOLDEN);
}

#[test]
fn the_golden_history_with_periods_corrects_the_age_of_a_record() {
    let history = History::from_bytes(GOLDEN_PERIODS).unwrap();
    assert_eq!(history.to_bytes(), GOLDEN_PERIODS);
    let first = history.age_of(Seq::new(1), 1_795_841_503_853_616_527);
    let second = history.age_of(Seq::new(2), 1_798_433_503_986_027_912);
    assert!(first.abs_diff(second) < Duration::from_hours(1), "{first:?}, {second:?}");
}

#[test]
fn the_golden_history_with_a_step_corrects_the_time_of_a_record() {
    let history = History::from_bytes(GOLDEN_STEP).unwrap();
    assert_eq!(history.to_bytes(), GOLDEN_STEP);
    let skew = |seq| history.wall_time_of(Seq::new(seq), 0).unwrap().0;
    assert_eq!([1, 2].map(|seq| (skew(seq) as f64 / 1e9).round()), [0.0, 86_400.0]);
}

#[test]
fn a_log_with_a_missing_or_bad_history_opens_and_begins_another() {
    let notes = b"the user's notes";
    for bytes in [None, Some(&GOLDEN[..50]), Some(GOLDEN), Some(&[]), Some(notes)] {
        let dir = tempfile::tempdir().unwrap();
        Log::open(dir.path()).unwrap().append("one").unwrap();
        let path = dir.path().join("history");
        bytes.map_or_else(|| fs::remove_file(&path), |bytes| fs::write(&path, bytes)).unwrap();
        let log = Log::open(dir.path()).unwrap();
        assert_eq!(epochs(&log.consumers().history().unwrap()), [(EpochReason::Open, 1)]);
        let kept = fs::read(dir.path().join("history.replaced")).ok();
        assert_eq!(kept.as_deref(), bytes.filter(|bytes| bytes == notes));
    }
}
