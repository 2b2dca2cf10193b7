//! Retention in a log with many segments, on a storage that counts the listings of its directory.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::clock::Clock;
use crate::engine::recovery::Skip;
use crate::filesystem::Filesystem;
use crate::io::{Access, LockGuard, SimDisk, Storage, StorageFile, open_queue};
use crate::shard::ShardId;
use crate::sync::plain::Mutex;
use crate::{BackendKind, ConsumerOptions, Consumers, Error, Log, Result, Retention, Seq};

/// A segment has one unit of the std backend, which depends on the page size.
fn segment_bytes() -> u64 {
    Filesystem::of(None).cached_unit()
}

/// Fills a segment.
fn record() -> Vec<u8> {
    vec![7; segment_bytes() as usize * 3 / 4]
}

#[derive(Debug)]
struct Counted {
    disk: SimDisk,
    listings: AtomicU64,
    /// A file that cannot be opened.
    unreadable: Mutex<&'static str>,
}

impl Storage for Counted {
    fn dir(&self) -> &Path {
        self.disk.dir()
    }
    fn list(&self) -> Result<Vec<String>> {
        self.listings.fetch_add(1, Ordering::SeqCst);
        self.disk.list()
    }
    fn open(&self, name: &str, access: Access) -> Result<Box<dyn StorageFile>> {
        match name == *self.unreadable.lock() {
            true => Err(Error::io("open", name, ErrorKind::PermissionDenied.into())),
            false => self.disk.open(name, access),
        }
    }
    fn rename(&self, from: &str, to: &str) -> Result<()> {
        self.disk.rename(from, to)
    }
    fn remove(&self, name: &str) -> Result<()> {
        self.disk.remove(name)
    }
    fn sync_dir(&self) -> Result<()> {
        self.disk.sync_dir()
    }
    fn lock(&self, name: &str) -> Result<Box<dyn LockGuard>> {
        self.disk.lock(name)
    }
}

impl Counted {
    /// The listings that `work` causes, apart from those of the rounds that run once a second.
    fn listings(&self, work: impl FnOnce()) -> u64 {
        let (before, start) = (self.listings.load(Ordering::SeqCst), Instant::now());
        work();
        let by_timer = 4 * (start.elapsed().as_secs() + 1);
        (self.listings.load(Ordering::SeqCst) - before).saturating_sub(by_timer)
    }
}

/// A disk in memory with a closed log of so many segments.
fn filled(segments: u64) -> SimDisk {
    let disk = SimDisk::new(1);
    let builder = Log::builder("sim").segment_bytes(record().len() as u64);
    let mut rebuild = builder.disk(&disk).rebuild(Seq::FIRST).unwrap();
    (0..segments).for_each(|_| _ = rebuild.push(Clock::start().now_nanos(), [record()]).unwrap());
    rebuild.finish().unwrap();
    disk
}

/// Opens the log with its threads.
fn open(disk: SimDisk, retention: Retention) -> (Log, Arc<Counted>) {
    let (listings, unreadable) = (AtomicU64::new(0), Mutex::new(""));
    let storage = Arc::new(Counted { disk, listings, unreadable });
    let builder = Log::builder("sim")
        .backend(BackendKind::Std)
        .direct_io(false)
        .segment_bytes(segment_bytes());
    let builder = builder.fast_open(true).retention(retention);
    let log =
        builder.skipping(Skip::Everything).open_on(storage.clone(), &mut |_| Ok(()), open_queue);
    (log.unwrap(), storage)
}

fn append(log: &Log, segments: u64) {
    (0..segments).for_each(|_| _ = log.append(record()).unwrap());
}

/// The size of so many segments, and of the log's other files.
fn limit_bytes(segments: u64) -> u64 {
    segments * segment_bytes() + (100 << 10)
}

fn limit(segments: u64) -> Retention {
    Retention::new().bytes(limit_bytes(segments)).beyond_checkpoint(true)
}

#[test]
fn a_long_log_does_not_list_its_directory_for_each_segment() {
    let (full, hour) = (filled(400), Duration::from_hours(1));
    for (retention, is_held) in [
        (limit(231), true),
        (limit(231).age(hour), true),
        (limit(231).beyond_checkpoint(false), false),
        (limit(375), false),
        (limit(4000), false),
        (limit(4000).refuse_when_full(true), true),
    ] {
        let disk = full.fork();
        let consumers = Consumers::of_files(Arc::new(disk.clone()), ShardId::SINGLE);
        drop(is_held.then(|| consumers.open("stopped").unwrap()));
        let (log, storage) = open(disk, retention);
        let listings = storage.listings(|| append(&log, 30));
        assert!(listings <= 10, "{listings} listings for 30 segments with {retention:?}");
    }
}

#[test]
fn a_long_log_keeps_its_limit_and_frees_little_more_than_it_must() {
    let (log, storage) = open(filled(260), limit(275));
    for _ in 0..40 {
        append(&log, 1);
        // No file is freed during the sum, and a spare that is renamed meanwhile is left out.
        let _state = log.inner.state();
        let size = |name: &String| storage.disk.content(name).map_or(0, |it| it.len() as u64);
        let bytes: u64 = storage.disk.names().iter().map(size).sum();
        assert!(bytes <= limit_bytes(275), "{bytes} bytes");
        assert!(log.segments().len() >= 250);
    }
    assert!(log.first_seq() > Seq::new(20));
}

#[test]
fn refused_appends_and_held_truncations_list_nothing_until_the_consumer_moves() {
    let (log, storage) = open(filled(210), limit(231).refuse_when_full(true));
    let mut stopped = log.consumer("stopped").unwrap();
    let refused = (0..256).find_map(|_| log.append(record()).err()).unwrap();
    assert!(refused.to_string().contains("consumer stopped"), "{refused}");
    let listings = storage.listings(|| {
        for _ in 0..30 {
            assert!(matches!(log.append(record()), Err(Error::LogFull { .. })));
            assert_eq!(log.truncate_before(log.durable_seq()).unwrap().segments, 0);
        }
    });
    assert_eq!(listings, 0);

    drop(log.consumers().open_with("new", ConsumerOptions::new().start(Seq::new(4))).unwrap());
    let position = stopped.nth(19).unwrap().unwrap().position();
    stopped.commit(position).unwrap();
    assert_eq!(log.truncate_before(log.durable_seq()).unwrap().first_seq, Seq::new(4));
}

#[test]
fn a_segment_that_cannot_be_read_suspends_no_limit() {
    let (log, storage) = open(filled(210), limit(231).age(Duration::from_hours(1)));
    let options = ConsumerOptions::new().idle_max(Some(Duration::ZERO));
    drop(log.consumers().open_with("idle", options).unwrap());
    *storage.unreadable.lock() = "wal-00000000000000000001.seg";
    append(&log, 50);
    assert!(log.apply_retention().unwrap().first_seq > Seq::new(20));
}
