//! The consumers of backups, salvages and replaced logs.

mod backups;
mod bookmarks;
#[cfg(feature = "machine")]
mod kinds;
mod replaced;
mod salvages;

use std::assert_matches;
use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ringwal::replication::{Follower, WalShipper};
use ringwal::{BackendKind, Builder, Consumer, Consumers, Error, Log, Record, Result};
use tempfile::TempDir;

/// A temporary directory, and paths in it that do not exist yet.
fn paths<const N: usize>(names: [&str; N]) -> (TempDir, [PathBuf; N]) {
    let root = tempfile::tempdir().unwrap();
    let paths = names.map(|name| root.path().join(name));
    (root, paths)
}

fn builder(dir: &Path) -> Builder {
    Log::builder(dir).backend(BackendKind::Std).segment_bytes(4096).spare_segments(0)
}

fn consumers(dir: &Path) -> Consumers {
    builder(dir).consumers()
}

fn label(number: u64) -> String {
    format!("record {number:03}")
}

/// Appends numbered records, each in a segment of its own.
fn append(log: &Log, numbers: RangeInclusive<u64>) {
    for number in numbers {
        log.append(format!("{:3000}", label(number))).unwrap();
        log.rotate().unwrap();
    }
}

/// Lets a consumer commit `count` more records. Creates it if it is missing.
fn consume(consumers: &Consumers, name: &str, count: usize) {
    let mut consumer = consumers.open(name).unwrap();
    if let Some(last) = consumer.by_ref().take(count).last() {
        consumer.commit(last.unwrap().position()).unwrap();
    }
}

fn unread(dir: &Path, name: &str) -> Result<Vec<Record>> {
    let mut consumer = consumers(dir).open(name)?;
    std::iter::from_fn(|| consumer.next_timeout(Duration::ZERO).transpose()).collect()
}

/// The numbers that [`append`] gave to the records that a consumer has yet to read.
#[track_caller]
fn backlog(dir: &Path, name: &str) -> Vec<u64> {
    let number = |record: &Record| str::from_utf8(&record.data()[7..10]).unwrap().parse().unwrap();
    unread(dir, name).unwrap().iter().map(number).collect()
}

/// The last record that a consumer which has diverged has in common with the log.
#[track_caller]
fn last_common(dir: &Path, name: &str) -> u64 {
    match consumers(dir).open(name) {
        Err(Error::Diverged { last_common, .. }) => last_common.get(),
        other => panic!("{other:?}"),
    }
}

/// Asserts that the log cannot tell where a consumer stands, and advises no undo.
#[track_caller]
fn assert_unmatched(opened: Result<Consumer>) {
    let error = opened.unwrap_err();
    assert_matches!(error, Error::Unmatched { .. });
    assert!(!error.to_string().contains("undo"), "{error}");
}

fn names(dir: &Path) -> Vec<String> {
    consumers(dir).list().unwrap().into_iter().map(|info| info.name).collect()
}

/// Frees all that the consumers allow. Returns the first record that is left.
fn free_all(log: &Log) -> u64 {
    log.rotate().unwrap();
    log.truncate_before(log.durable_seq().next()).unwrap().first_seq.get()
}

fn replicate(log: &Log, replica: &Path) {
    let mut follower = Follower::open(replica, "standby").unwrap();
    support::catch_up(&mut follower, &WalShipper::new(log.consumers())).unwrap();
}

/// Flips a bit in the first place where the segments have `text`.
fn damage(dir: &Path, text: impl AsRef<[u8]>) {
    let text = text.as_ref();
    let find = |path: PathBuf| {
        let at = fs::read(&path).unwrap().windows(text.len()).position(|it| it == text)?;
        Some((path, at))
    };
    let (path, at) = support::segments(dir).into_iter().find_map(find).unwrap();
    support::releases::edit(&path, |bytes| bytes[at] ^= 1);
}
