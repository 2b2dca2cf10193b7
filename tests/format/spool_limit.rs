//! The golden `consumers.unlimited` of a spool, and files from which no limit can be read.

use std::fs;
use std::path::Path;

use ringwal::{Builder, ConsumerOptions, Log, Retention, Seq};

const GOLDEN: &[u8] = include_bytes!("golden_cursors/v1.unlimited");
/// The same for a spool that frees only what a checkpoint covers.
const GOLDEN_2: &[u8] = include_bytes!("golden_cursors/v1.2.unlimited");
const FILE: &str = "consumers.unlimited";
const LIMIT: u64 = 123_456_789;

fn spool(dir: &Path) -> Builder {
    Log::builder(dir).retention(Retention::spool(LIMIT))
}

/// Creates a spool with a consumer that is over its own limit.
fn create(dir: &Path) {
    let log = spool(dir).open().unwrap();
    log.consumers().open_with("slow", ConsumerOptions::new().lag_bytes_max(Some(0))).unwrap();
    log.append("one").unwrap();
    log.close().unwrap();
}

/// Damaged and torn files, the empty one of 0.1.3, and an intact one of a newer version.
fn without_limit() -> Vec<Vec<u8>> {
    let mut newer = GOLDEN.to_vec();
    newer[4] = 2;
    let digest = blake3::hash(&newer[..16]);
    newer[16..].copy_from_slice(&digest.as_bytes()[..8]);
    newer.extend(b"a later field");
    let mut damaged = GOLDEN.to_vec();
    damaged[9] ^= 1;
    vec![damaged, vec![0; GOLDEN.len()], GOLDEN[..GOLDEN.len() - 1].to_vec(), vec![], newer]
}

/// The limit with which another process compares the consumer's lag.
fn limit_seen(dir: &Path) -> Option<u64> {
    let info = Log::builder(dir).consumers().list().unwrap().remove(0);
    assert_eq!(info.lag_bytes_max, None);
    let is_known = info.limit_used > 0.0 && !info.is_limited_by_disk;
    is_known.then(|| (info.lag_bytes as f64 / info.limit_used).round() as u64)
}

#[test]
fn the_golden_limit_is_read_and_equals_what_this_version_writes() {
    let dir = tempfile::tempdir().unwrap();
    create(dir.path());
    assert_eq!(fs::read(dir.path().join(FILE)).unwrap(), GOLDEN);
    assert_eq!(limit_seen(dir.path()), Some(LIMIT));
    let retention = Retention::spool(LIMIT).beyond_checkpoint(false);
    spool(dir.path()).retention(retention).open().unwrap().close().unwrap();
    assert_eq!(fs::read(dir.path().join(FILE)).unwrap(), GOLDEN_2);
    assert_eq!(limit_seen(dir.path()), Some(LIMIT));
}

#[test]
fn a_file_without_a_limit_keeps_the_records_and_the_next_open_rewrites_it() {
    let dir = tempfile::tempdir().unwrap();
    create(dir.path());
    for content in without_limit() {
        fs::write(dir.path().join(FILE), content).unwrap();
        assert_eq!(limit_seen(dir.path()), None);
        let freed = Log::open(&dir).unwrap().truncate_before(Seq::new(2)).unwrap();
        assert_eq!(freed.held_segments, 1);
        spool(dir.path()).open().unwrap().close().unwrap();
        assert_eq!(limit_seen(dir.path()), Some(LIMIT));
    }
}
