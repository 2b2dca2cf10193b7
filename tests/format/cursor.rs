//! The golden cursor file of a consumer, and one of a newer version.

use std::assert_matches;
use std::fs;
use std::path::Path;
use std::time::Duration;

use ringwal::{ConsumerOptions, Error, Log, Seq, TailFrom};

const GOLDEN: &[u8] = include_bytes!("golden_cursors/v1.cursor");
const FILE: &str = "consumer-golden.cursor";
const TIME_NANOS: u64 = 1_700_000_000_000_000_000;

/// Creates the log that the golden cursor belongs to.
fn open_log(dir: &Path) -> Log {
    let mut rebuild = Log::builder(dir).rebuild(Seq::new(41)).unwrap();
    for record in ["one", "two", "three"] {
        rebuild.push(TIME_NANOS, [record]).unwrap();
    }
    rebuild.finish().unwrap();
    Log::open(dir).unwrap()
}

#[test]
fn the_golden_cursor_resumes_and_equals_what_this_version_writes() {
    let parent = tempfile::tempdir().unwrap();
    let log = open_log(&parent.path().join("log"));
    let (path, idle) = (log.dir().join(FILE), Duration::from_secs(90));
    let options = ConsumerOptions::new().lag_bytes_max(Some(123_456)).idle_max(Some(idle));
    let mut consumer = log.consumers().open_with("golden", options).unwrap();
    let second = consumer.nth(1).unwrap().unwrap();
    consumer.commit(second.position()).unwrap();
    drop(consumer);
    // Only the extension, its flag and the time of the commit differ, and therefore the digest.
    let fixed = |file: &[u8]| {
        let is_fixed = |(at, _): &(usize, _)| !matches!(at % 4096, 5 | 48..56 | 72..488);
        file.iter().copied().enumerate().filter(is_fixed).collect::<Vec<_>>()
    };
    assert_eq!(fixed(&fs::read(&path).unwrap()), fixed(GOLDEN));
    assert_eq!(second.position().to_bytes(), GOLDEN[16..36]);

    fs::write(&path, GOLDEN).unwrap();
    let info = log.consumers().list().unwrap().remove(0);
    assert_eq!((info.lag_bytes_max, info.idle_max), (Some(123_456), Some(idle)));
    assert_eq!(info.committed_nanos, Some(TIME_NANOS + 1));
    assert_eq!(log.consumer("golden").unwrap().next().unwrap().unwrap().data(), b"three");
}

#[test]
fn a_cursor_of_a_newer_version_is_refused_and_keeps_its_records() {
    let parent = tempfile::tempdir().unwrap();
    let log = open_log(&parent.path().join("log"));
    let mut newer = GOLDEN.to_vec();
    newer[4096 + 4] = 2;
    let digest = blake3::hash(&newer[4096..][..72]);
    newer[4096 + 72..].copy_from_slice(&digest.as_bytes()[..8]);
    fs::write(log.dir().join(FILE), &newer).unwrap();
    let reset = log.consumers().reset("golden", TailFrom::END).unwrap_err();
    for error in [log.consumer("golden").unwrap_err(), reset] {
        assert_matches!(error, Error::UnsupportedVersion { version: 2, newest: 1, .. });
    }
    assert_eq!(log.truncate_before(Seq::new(44)).unwrap().held_segments, 1);
    assert_eq!(fs::read(log.dir().join(FILE)).unwrap(), newer);
}
