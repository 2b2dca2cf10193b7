//! The golden history, and a log whose `history` file is missing or bad.

use std::fs;

use ringwal::Log;
use ringwal::replication::{EpochReason, History};

/// The history of a backup of a log with three records.
pub(crate) const GOLDEN: &[u8] = include_bytes!("golden_histories/v1.history");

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
