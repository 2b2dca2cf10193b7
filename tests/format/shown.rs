//! The golden `state.durable`, with the log that was open when it was written.

use std::fs;
use std::path::Path;
use std::time::Duration;

use ringwal::{Log, TailFrom};

#[test]
fn the_golden_watermark_proves_the_last_batch_of_its_log() {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/format/golden_shown");
    let dir = tempfile::tempdir().unwrap();
    let add = |name: &str| fs::copy(golden.join(name), dir.path().join(name)).unwrap();
    add("state");
    add("wal-00000000000000000001.seg");
    let mut tail = Log::builder(dir.path()).tail(TailFrom::First).unwrap();
    assert!(tail.next_timeout(Duration::ZERO).unwrap().is_none());
    add("state.durable");
    assert_eq!(tail.next_timeout(Duration::ZERO).unwrap().unwrap().data(), b"one");
}
