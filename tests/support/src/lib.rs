//! Fixtures and models that the test binaries and the programs in `scripts/` share.

#![allow(clippy::disallowed_methods, reason = "`Path::exists` will do for an assertion")]

pub mod crash;
pub mod executor;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
pub mod faults;
#[cfg(target_os = "linux")]
pub mod fscrypt;
pub mod harmless;
pub mod releases;
#[cfg(target_os = "linux")]
pub mod rights;
pub mod rng;
pub mod stream_model;
pub mod subprocess;
pub mod usage;
pub mod wire;

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use ringwal::format::BatchHeader;
use ringwal::io::{Access, StdStorage, Storage};
use ringwal::replication::{Follower, InProcessTransport, Progress, WalShipper};
use ringwal::{Backend, BackendKind, Builder, Log, Seq, Strategy};

/// Reports a skipped test by name. It bypasses the harness, which hides what passing tests print.
#[macro_export]
macro_rules! skipped {
    ($($reason:tt)*) => {{
        let line = format!("SKIPPED {}\n", format_args!($($reason)*));
        std::io::Write::write_all(&mut std::io::stderr(), line.as_bytes()).unwrap();
    }};
}

/// One way to run a log.
#[derive(Clone, Copy, Debug)]
pub struct Variant {
    pub backend: BackendKind,
    pub strategy: Option<Strategy>,
    /// `None` is the default, the only setting with which batches can share a write.
    pub depth: Option<usize>,
    /// It writes through the page cache at every level, as macOS and Windows do.
    pub is_buffered: bool,
}

impl Variant {
    pub fn builder(self, dir: &Path) -> Builder {
        let mut builder = Log::builder(dir).backend(self.backend).strategy(self.strategy);
        if let Some(depth) = self.depth {
            builder = builder.queue_depth(depth);
        }
        if self.is_buffered {
            builder = builder.direct_io(false);
        }
        if self.is_deep() {
            builder = builder.inline(false).gather(false);
        }
        builder.segment_bytes(sixteen_units())
    }

    /// A deep variant leaves everything to the ring thread, at once.
    pub fn is_deep(self) -> bool {
        self.depth.is_some_and(|depth| depth >= 4)
    }
}

/// Sets the queue depth, but leaves 4 to the default, with which batches can share a write.
pub fn with_depth(builder: Builder, depth: usize) -> Builder {
    if depth == 4 { builder } else { builder.queue_depth(depth) }
}

/// Whether io_uring can be had here. If not, says so by the name of the test that asks.
pub fn uring_runs(test: &str) -> bool {
    let dir = tempfile::tempdir().unwrap();
    match Log::builder(dir.path().join("log")).backend(BackendKind::Uring).open() {
        Ok(_) => true,
        // A build without io_uring has no such variant to skip.
        Err(error) if error.to_string().contains("this build does not include it") => false,
        Err(error) => {
            crate::skipped!("{test} on io_uring: {error}");
            false
        }
    }
}

/// The std backend with and without direct I/O, and io_uring with the default and with every
/// strategy.
pub fn variants(test: &str) -> Vec<Variant> {
    let std =
        Variant { backend: BackendKind::Std, strategy: None, depth: None, is_buffered: false };
    let mut variants = vec![std, Variant { depth: Some(4), ..std }];
    if cfg!(target_os = "linux") {
        variants.insert(0, Variant { is_buffered: true, ..std });
    }
    if uring_runs(test) {
        let ring = Variant { backend: BackendKind::Uring, ..std };
        variants.push(ring);
        for strategy in Strategy::ALL {
            for depth in [1, 2, 16].map(Some) {
                variants.push(Variant { strategy: Some(strategy), depth, ..ring });
            }
        }
    }
    variants
}

/// For a test of what a facade adds to the log: the buffered std backend, io_uring with the
/// default, and a deep queue of the ring thread. At night, all [`variants`].
pub fn few_variants(test: &str) -> Vec<Variant> {
    let all = variants(test);
    let mut few = vec![all[0]];
    few.extend(all.iter().find(|it| it.backend == BackendKind::Uring));
    few.extend(all.last());
    short_or_full(few, all)
}

/// The backend that a new log inside `parent` reports.
pub fn backend_in(parent: &Path, kind: BackendKind) -> Backend {
    let dir = tempfile::tempdir_in(parent).unwrap();
    let builder = Log::builder(dir.path()).backend(kind);
    builder.segment_bytes(64 * 1024).spare_segments(0).open().unwrap().backend().clone()
}

/// The unit to which a backend pads batches in a temporary directory: 4 to 64 KiB, depending on the
/// page size and the file system.
pub fn unit_bytes(kind: BackendKind) -> u64 {
    static STD: OnceLock<u64> = OnceLock::new();
    static OTHER: OnceLock<u64> = OnceLock::new();
    let known = if kind == BackendKind::Std { &STD } else { &OTHER };
    *known.get_or_init(|| backend_in(&std::env::temp_dir(), kind).unit_bytes)
}

/// The unit of a log that writes through the page cache, as a `Written` one does. No other log has
/// a larger one.
pub fn cached_unit_bytes() -> u64 {
    static UNIT: OnceLock<u64> = OnceLock::new();
    *UNIT.get_or_init(|| {
        let dir = tempfile::tempdir().unwrap();
        let builder = Log::builder(dir.path()).backend(BackendKind::Std).direct_io(false);
        builder.segment_bytes(64 * 1024).spare_segments(0).open().unwrap().backend().unit_bytes
    })
}

/// A segment size that holds 16 small batches, whatever the page size. With fewer, a test would
/// spend its syncs and descriptors on segments.
pub fn sixteen_units() -> u64 {
    16 * cached_unit_bytes()
}

/// A size for the first segment that holds 64 small batches, as the default does with 4 KiB pages.
pub fn first_segment_bytes() -> u64 {
    64 * cached_unit_bytes()
}

/// The number of rounds of a test on a real disk: `PROPTEST_CASES`, or else `usual`. Each round
/// opens a log, which takes about ten syncs, so the usual number is small.
pub fn cases(usual: u32) -> u32 {
    std::env::var("PROPTEST_CASES").map_or(usual, |cases| cases.parse().unwrap())
}

/// The length of a test: `full` if `RINGWAL_FULL_TESTS` is set, as it is at night.
pub fn short_or_full<T>(short: T, full: T) -> T {
    if std::env::var_os("RINGWAL_FULL_TESTS").is_some() { full } else { short }
}

/// The offset in its segment of the batch that begins with record `seq` of an undamaged log.
pub fn batch_offset(dir: &Path, seq: u64) -> usize {
    let mut reader = Log::builder(dir).kind(None).read_only().unwrap();
    reader.seek(Seq::new(seq));
    let record = reader.next().expect("the log has the record").unwrap();
    record.record_ref().offset() as usize - ringwal::format::HEADER_SIZE
}

/// The content of a whole log, checked to be dense.
pub fn contents(log: &Log) -> Vec<Vec<u8>> {
    let first = log.first_seq().get();
    let records: Vec<_> = log.reader().unwrap().map(Result::unwrap).collect();
    for (n, record) in records.iter().enumerate() {
        assert_eq!(record.seq(), Seq::new(first + n as u64));
    }
    records.into_iter().map(ringwal::Record::into_data).collect()
}

/// Brings a follower up to date with a shipper, which serves it from another thread.
pub fn catch_up(follower: &mut Follower, shipper: &WalShipper) -> ringwal::Result<Progress> {
    let (near, far) = InProcessTransport::pair();
    std::thread::scope(|scope| {
        scope.spawn(|| shipper.serve(near));
        follower.catch_up(far)
    })
}

/// The ballast and its probe, which exist only on a copy-on-write file system.
pub const BALLAST_NAMES: [&str; 2] =
    ["spare-04000000000000000099.tmp", "spare-04000000000000000098.tmp"];

/// The names of the files in a directory, sorted, without the ballast.
pub fn files(dir: &Path) -> Vec<String> {
    let mut names: Vec<_> = std::fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .filter(|name| !BALLAST_NAMES.contains(&name.as_str()))
        .collect();
    names.sort();
    names
}

/// The paths of the segments in a directory, in order.
pub fn segments(dir: &Path) -> Vec<PathBuf> {
    let names = files(dir).into_iter().filter(|name| name.ends_with(".seg"));
    names.map(|name| dir.join(name)).collect()
}

/// The end of the last batch of a padded segment, without its padding.
pub fn batches_end(segment: &[u8]) -> usize {
    let mut at = 0;
    let mut end = 0;
    while let Some(Ok((header, _))) = segment.get(at..).map(BatchHeader::parse) {
        end = at + header.end_bytes() as usize;
        at += header.frame_bytes() as usize;
    }
    end
}

/// Asks the system to evict the segments of a closed log from the page cache.
pub fn evict(dir: &Path) {
    let storage = StdStorage::new(dir);
    for name in files(dir).iter().filter(|name| name.ends_with(".seg")) {
        let file = storage.open(name, Access::Write).unwrap();
        file.sync().unwrap();
        file.drop_cache();
    }
}

/// `path`, and then everything below it, sorted.
pub fn tree(path: &Path) -> Vec<PathBuf> {
    let mut paths = vec![path.to_path_buf()];
    if path.is_dir() {
        for entry in std::fs::read_dir(path).unwrap() {
            paths.extend(tree(&entry.unwrap().path()));
        }
    }
    paths.sort();
    paths
}

/// Copies a file, or a directory with everything below it. The copies get default permissions.
pub fn copy_tree(from: &Path, to: &Path) {
    if from.is_file() {
        return std::fs::write(to, std::fs::read(from).unwrap()).unwrap();
    }
    std::fs::create_dir(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        copy_tree(&entry.path(), &to.join(entry.file_name()));
    }
}

/// Creates files on a simulated disk, so that they survive a power cut.
pub fn store_files<'a>(disk: &impl Storage, files: impl Iterator<Item = (&'a str, &'a [u8])>) {
    for (name, bytes) in files {
        let file = disk.open(name, Access::Create).unwrap();
        file.write_at(bytes, 0).unwrap();
        file.sync().unwrap();
    }
    disk.sync_dir().unwrap();
    disk.sync_parent().unwrap();
}

/// Every file in a directory with its bytes, to see that nothing changed.
pub fn snapshot(dir: &Path) -> Vec<(String, Vec<u8>)> {
    files(dir)
        .into_iter()
        .map(|name| (name.clone(), std::fs::read(dir.join(name)).unwrap()))
        .collect()
}

/// The size of all files in a directory, which may be changing. The result is from a moment at
/// which no file was created, renamed or removed.
pub fn disk_bytes(dir: &Path) -> u64 {
    let deadline = Deadline::start();
    loop {
        deadline.check();
        let names = files(dir);
        let sizes = names.iter().map(|name| std::fs::metadata(dir.join(name)).map(|it| it.len()));
        if let Ok(bytes) = sizes.sum::<std::io::Result<u64>>()
            && files(dir) == names
        {
            return bytes;
        }
    }
}

/// Far longer than any event in a test takes.
const PATIENCE: Duration = Duration::from_secs(600);

/// The bound of a loop that waits or retries. Only a hang reaches it. A loop that fills the disk
/// takes its bound from [`rounds`] instead.
pub struct Deadline(Instant);

impl Deadline {
    pub fn start() -> Deadline {
        Deadline(Instant::now() + PATIENCE)
    }

    #[track_caller]
    pub fn check(&self) {
        assert!(Instant::now() < self.0, "the event did not happen");
    }
}

/// Counts from 0, for a loop that the code under test must end. Panics if that does not happen.
pub fn rounds() -> impl Iterator<Item = u64> {
    (0..).inspect(|&round| assert!(round < 100_000, "the loop does not end"))
}

/// Calls `step` until it returns false, within the bound of [`rounds`].
pub fn repeat_while(mut step: impl FnMut() -> bool) {
    rounds().find(|_| !step());
}

/// Polls for an event that nothing signals, such as a change of files by a background thread.
#[track_caller]
pub fn poll_until(mut is_done: impl FnMut() -> bool) {
    let deadline = Deadline::start();
    while !is_done() {
        deadline.check();
        std::thread::park_timeout(Duration::from_millis(2));
    }
}

/// Whether an event log in a temporary directory removes the padding of its last block at a close.
pub fn removes_last_padding() -> bool {
    let atomic = "apfs bcachefs btrfs ext4 f2fs jfs overlayfs ramfs tmpfs xfs zfs";
    let found = backend_in(&std::env::temp_dir(), BackendKind::Std).filesystem;
    atomic.split(' ').any(|name| name == found)
}
