//! The engine on I/O queues that fail on demand.

#[cfg(not(ringwal_model))]
mod backlog;
mod backpressure;
#[cfg(not(ringwal_model))]
mod busy;
mod cuts;
mod deleted_spares;
#[cfg(unix)]
mod file_check;
#[cfg(all(target_os = "linux", target_pointer_width = "64", not(ringwal_model)))]
mod followed;
#[cfg(not(ringwal_model))]
mod full_spool;
#[cfg(not(ringwal_model))]
mod held_syncs;
mod joined_writes;
mod large_records;
#[cfg(not(ringwal_model))]
mod long_runs;
#[cfg(any(ringwal_loom, ringwal_shuttle))]
pub(crate) mod model_check;
mod page_cache;
mod second_writer;
#[cfg(not(ringwal_model))]
mod shared_disk;
#[cfg(all(target_os = "linux", target_pointer_width = "64", not(ringwal_model)))]
mod shown;
mod spares;
mod state_machine;
#[cfg(not(ringwal_model))]
pub(crate) mod waits;

use std::assert_matches;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use crate::engine::Log;
use crate::engine::append::flush::Target;
use crate::engine::options::{Builder, Durability};
use crate::error::{Error, Result};
use crate::filesystem::Filesystem;
use crate::io::{
    BackendKind, Blocks, CommitFile, Completion, FileId, FileOp, IoQueue, Op, SimDisk, StdStorage,
    Storage, Strategy, Wake, open_queue,
};
use crate::seq::Seq;
use crate::sync::plain::Mutex;

/// Which operation fails, and how.
#[derive(Clone, Debug)]
pub(crate) struct QueueFault {
    pub(crate) kind: &'static str,
    /// The n-th of its kind, from 0.
    pub(crate) nth: usize,
    pub(crate) error: io::ErrorKind,
    /// Whether all later operations of the kind fail, too.
    pub(crate) for_good: bool,
}

/// A queue in front of a real one.
struct Faulty {
    inner: Box<dyn IoQueue>,
    fault: Arc<Mutex<Option<QueueFault>>>,
    seen: Arc<AtomicUsize>,
    log: Arc<Mutex<Vec<&'static str>>>,
    failed: Vec<Completion>,
}

fn kind(op: &Op) -> &'static str {
    match op {
        Op::File(FileOp::Prepare { .. }) => "prepare",
        Op::Write { sync: None, .. } => "write",
        Op::Write { .. } => "write and sync",
        Op::Sync { .. } => "sync",
        Op::File(FileOp::Install { .. }) => "install",
        Op::File(FileOp::Seal { .. }) => "seal",
        Op::File(FileOp::Discard { .. }) => "discard",
        Op::File(FileOp::Fill { .. }) => "fill",
        Op::File(FileOp::Rename { .. }) => "rename",
    }
}

impl IoQueue for Faulty {
    fn submit(&mut self, token: u64, op: Op) {
        let kind = kind(&op);
        self.log.lock().push(kind);
        let fault = self.fault.lock().clone().filter(|fault| fault.kind == kind);
        if let Some(fault) = fault {
            let nth = self.seen.fetch_add(1, Ordering::SeqCst);
            if nth == fault.nth || fault.for_good && nth > fault.nth {
                let source = io::Error::new(fault.error, "injected");
                let result = Err(Error::io(kind, "injected", source));
                let buf = match op {
                    Op::Write { buf, .. } => Some(buf),
                    _ => None,
                };
                return self.failed.push(Completion::new(token, result, buf));
            }
        }
        self.inner.submit(token, op);
    }

    fn wait(&mut self, timeout: Option<Duration>, done: &mut Vec<Completion>) -> Result<()> {
        if self.failed.is_empty() {
            return self.inner.wait(timeout, done);
        }
        done.append(&mut self.failed);
        self.inner.wait(Some(Duration::ZERO), done)
    }

    fn in_flight(&self) -> usize {
        self.inner.in_flight() + self.failed.len()
    }

    fn waker(&self) -> Arc<dyn Wake> {
        self.inner.waker()
    }
}

struct Rig {
    log: Log,
    fault: Arc<Mutex<Option<QueueFault>>>,
    ops: Ops,
}

fn rig(dir: &Path, builder: impl FnOnce(Builder) -> Builder, fault: Option<QueueFault>) -> Rig {
    let fault = Arc::new(Mutex::new(fault));
    let builder = builder(Log::builder(dir).segment_bytes(65_536).backend(BackendKind::Std));
    let (log, ops) = open_faulty(dir, builder, &fault).unwrap();
    Rig { log, fault, ops }
}

type Ops = Arc<Mutex<Vec<&'static str>>>;

/// Opens a log whose queue fails on demand; also returns the list of submitted operations.
pub(crate) fn open_faulty(
    dir: &Path,
    builder: Builder,
    fault: &Arc<Mutex<Option<QueueFault>>>,
) -> Result<(Log, Ops)> {
    let ops = Ops::default();
    let storage = Arc::new(StdStorage::new(dir));
    let (queue_fault, queue_ops) = (Arc::clone(fault), Arc::clone(&ops));
    let log = builder.open_on(storage, &mut |_| Ok(()), move |storage, options, spare| {
        let (inner, backend) = open_queue(storage, options, spare)?;
        let queue = Faulty {
            inner,
            fault: queue_fault,
            seen: Arc::default(),
            log: queue_ops,
            failed: Vec::new(),
        };
        Ok((Box::new(queue), backend))
    })?;
    Ok((log, ops))
}

fn fault(kind: &'static str, nth: usize, error: io::ErrorKind) -> Option<QueueFault> {
    Some(QueueFault { kind, nth, error, for_good: false })
}

fn records(dir: &Path) -> Vec<Vec<u8>> {
    let log = Log::open(dir).unwrap();
    log.reader().unwrap().map(|record| record.unwrap().into_data()).collect()
}

// Checks promise 7.
#[test]
fn the_first_failed_operation_is_final_and_its_cause_reaches_everyone() {
    for kind in ["write and sync", "install"] {
        let dir = tempfile::tempdir().unwrap();
        let rig = rig(dir.path(), |b| b, fault(kind, 0, io::ErrorKind::Other));
        let first = rig.log.submit("one").unwrap();
        let error = first.wait().unwrap_err();
        assert!(error.to_string().contains("injected"), "{error}");
        assert!(matches!(error.root_cause(), Error::Io { op, .. } if *op == kind), "{error}");
        let before = rig.ops.lock().len();
        for _ in 0..3 {
            assert!(matches!(rig.log.append("two"), Err(Error::Poisoned(_))), "{kind}");
            assert!(matches!(rig.log.flush(), Err(Error::Poisoned(_))));
            assert!(matches!(rig.log.rotate(), Err(Error::Poisoned(_))));
            let checkpoint = rig.log.checkpoint(Seq::NONE, "");
            assert!(matches!(checkpoint, Err(Error::Poisoned(_))));
        }
        assert_eq!(rig.ops.lock().len(), before, "{kind}: nothing is retried");
        assert!(matches!(rig.log.close(), Err(Error::Poisoned(_))));
        drop(rig);
        assert!(records(dir.path()).len() <= 1);
    }
}

// Checks promise 7.
#[test]
fn what_was_acknowledged_before_a_failure_is_there_after_reopening() {
    for kind in ["write and sync", "write", "sync", "install", "seal"] {
        for nth in 0..4 {
            let dir = tempfile::tempdir().unwrap();
            let rig = rig(
                dir.path(),
                |b| b.segment_bytes(2 * crate::filesystem::page_unit()),
                fault(kind, nth, io::ErrorKind::Other),
            );
            let mut acknowledged = 0;
            for n in 0..12_u64 {
                let level = if kind == "write" || kind == "sync" && n % 3 != 2 {
                    Durability::Written
                } else {
                    Durability::Synced
                };
                match rig.log.at(level).append(n.to_le_bytes()) {
                    Ok(seq) => acknowledged = seq.get(),
                    Err(error) => assert_matches!(error, Error::Poisoned(_)),
                }
            }
            let failed = rig.log.close();
            assert!(rig.log.append("more").is_err());
            drop((failed, rig));
            let found = records(dir.path());
            assert!(found.len() as u64 >= acknowledged, "{kind} {nth}: {acknowledged}");
            for (n, record) in found.iter().enumerate() {
                assert_eq!(record, &(n as u64).to_le_bytes(), "{kind} {nth}");
            }
        }
    }
}

#[test]
fn a_full_disk_rejects_appends_until_space_is_freed() {
    let dir = tempfile::tempdir().unwrap();
    let full =
        QueueFault { kind: "prepare", nth: 1, error: io::ErrorKind::StorageFull, for_good: true };
    let two_units = 2 * Filesystem::of(StdStorage::new(dir.path()).dir_file()).cached_unit();
    let options = |b: Builder| b.direct_io(false).segment_bytes(two_units).spare_segments(0);
    let rig = rig(dir.path(), options, Some(full));
    let record = [7_u8; 3000];
    rig.log.append(record).unwrap();
    rig.log.append(record).unwrap();
    for _ in 0..3 {
        let error = rig.log.append(record).unwrap_err();
        assert_matches!(error, Error::NoSpace { .. });
        assert!(error.to_string().contains("free some space and retry"));
        assert_eq!(rig.log.appended_seq(), Seq::new(2), "no number was given");
    }
    *rig.fault.lock() = None;
    assert_eq!(rig.log.append(record).unwrap(), Seq::new(3));
    rig.log.close().unwrap();
    assert_eq!(records(dir.path()).len(), 3);
}

#[test]
fn try_submit_never_waits_and_reports_a_full_disk() {
    let dir = tempfile::tempdir().unwrap();
    let full =
        QueueFault { kind: "prepare", nth: 0, error: io::ErrorKind::StorageFull, for_good: true };
    let rig = rig(dir.path(), |b| b, Some(full));
    assert!(matches!(rig.log.try_submit("one"), Err(Error::QueueFull)));
    let started = std::time::Instant::now();
    let refused = loop {
        assert!(started.elapsed().as_secs() < 600, "the append is never refused");
        match rig.log.try_submit("one") {
            Err(Error::QueueFull) => std::thread::yield_now(),
            other => break other,
        }
    };
    assert_matches!(refused, Err(Error::NoSpace { .. }));
}

#[test]
fn a_log_dropped_with_batches_in_flight_flushes_them() {
    let dir = tempfile::tempdir().unwrap();
    let rig = rig(dir.path(), |b| b, None);
    for n in 0..100_u64 {
        drop(rig.log.at(Durability::Queued).submit(n.to_le_bytes()).unwrap());
    }
    drop(rig);
    assert_eq!(records(dir.path()).len(), 100);
}

#[test]
fn a_wait_for_records_that_were_truncated_meanwhile_ends() {
    let log = Log::builder("sim").disk(&SimDisk::new(1)).open().unwrap();
    log.append("kept").unwrap();
    log.block_until_durable(Target::Appended(Seq::new(5))).unwrap();
    assert_eq!(log.shared().watermarks.waiting(), 0);
    assert_eq!(log.flush().unwrap(), Seq::new(1));
}

/// A queue that shows whether its thread sleeps until it is woken, and counts the wake-ups.
struct Watched {
    inner: Box<dyn IoQueue>,
    sleeps: Arc<AtomicBool>,
    wakes: Arc<AtomicUsize>,
}

struct CountedWake {
    inner: Arc<dyn Wake>,
    sleeps: Arc<AtomicBool>,
    wakes: Arc<AtomicUsize>,
}

impl Wake for CountedWake {
    fn wake(&self) {
        self.wakes.fetch_add(1, Ordering::SeqCst);
        self.sleeps.store(false, Ordering::SeqCst);
        self.inner.wake();
    }
}

impl IoQueue for Watched {
    fn submit(&mut self, token: u64, op: Op) {
        self.inner.submit(token, op);
    }
    fn wait(&mut self, timeout: Option<Duration>, done: &mut Vec<Completion>) -> Result<()> {
        self.sleeps.store(timeout.is_none() && self.inner.in_flight() == 0, Ordering::SeqCst);
        let waited = self.inner.wait(timeout, done);
        self.sleeps.store(false, Ordering::SeqCst);
        waited
    }
    fn in_flight(&self) -> usize {
        self.inner.in_flight()
    }
    fn waker(&self) -> Arc<dyn Wake> {
        let (sleeps, wakes) = (Arc::clone(&self.sleeps), Arc::clone(&self.wakes));
        Arc::new(CountedWake { inner: self.inner.waker(), sleeps, wakes })
    }
    fn commit_file(&self, file: FileId) -> Option<Arc<dyn CommitFile>> {
        self.inner.commit_file(file)
    }
}

/// Of 100 inline commits while the ring thread slept, how many woke it.
fn woken_by_100(after: Option<Duration>) -> usize {
    let dir = tempfile::tempdir().unwrap();
    let (sleeps, wakes) = (Arc::<AtomicBool>::default(), Arc::<AtomicUsize>::default());
    let (seen, counted) = (Arc::clone(&sleeps), Arc::clone(&wakes));
    let builder = Log::builder(dir.path()).backend(BackendKind::Std).note_after(after);
    let log = builder
        .open_wrapped(move |inner| Box::new(Watched { inner, sleeps: seen, wakes: counted }))
        .unwrap();
    let (mut own, mut woke) = (0, 0);
    for _ in rounds!() {
        if own == 100 {
            break;
        }
        spin_until!(sleeps.load(Ordering::SeqCst));
        let before = (log.metrics().inline_batches, wakes.load(Ordering::SeqCst));
        log.append("one").unwrap();
        if log.metrics().inline_batches > before.0 {
            own += 1;
            woke += usize::from(wakes.load(Ordering::SeqCst) > before.1);
        }
    }
    woke
}

#[test]
fn an_inline_commit_does_not_wake_the_ring_thread() {
    // A few are written while the thread is about to sleep, or need a spare.
    let woke = woken_by_100(Some(Duration::from_millis(10)));
    assert!(woke < 50, "{woke} of 100 woke it for nothing");
}

/// A queue whose files panic when an appender writes to them.
struct Panicking(Box<dyn IoQueue>);

#[derive(Debug)]
struct PanickingFile;

impl CommitFile for PanickingFile {
    fn sync(&self) -> Result<()> {
        panic!("as the test asks for");
    }
    fn commit(
        &self,
        _data: &[u8],
        _offset: u64,
        _sync: Option<Strategy>,
    ) -> Result<Option<Duration>> {
        panic!("as the test asks for");
    }
}

impl IoQueue for Panicking {
    fn submit(&mut self, token: u64, op: Op) {
        self.0.submit(token, op);
    }
    fn wait(&mut self, timeout: Option<Duration>, done: &mut Vec<Completion>) -> Result<()> {
        self.0.wait(timeout, done)
    }
    fn in_flight(&self) -> usize {
        self.0.in_flight()
    }
    fn waker(&self) -> Arc<dyn Wake> {
        self.0.waker()
    }
    fn commit_file(&self, _file: FileId) -> Option<Arc<dyn CommitFile>> {
        Some(Arc::new(PanickingFile))
    }
}

#[test]
fn a_panic_in_the_supply_fails_the_batch_that_has_just_left_the_queue() {
    use crate::engine::supply::gate::{Allowance, Quota};

    let dir = tempfile::tempdir().unwrap();
    let log = Log::builder(dir.path()).backend(BackendKind::Std).gather(false).open().unwrap();
    log.append("one").unwrap();
    // With this lock held, the ring thread finds the batch and the request in the same round.
    let mut committer;
    spin_until!({
        committer = Some(log.shared().committer()).filter(|it| !it.is_working());
        committer.is_some()
    });
    let commit = log.submit("two").unwrap();
    // The next spare divides by zero.
    let quota = Quota {
        limit: 0,
        free_bytes: 0,
        segment_bytes: 0,
        block_bytes: 0,
        spare_bytes_max: 0,
        reason: String::new(),
    };
    log.shared().queue().supply.allow(Allowance { quota: Some(quota), ..Allowance::default() });
    log.shared().queue().supply.want(0);
    drop(committer);
    let error = commit.wait_timeout(Duration::from_secs(300)).unwrap_err();
    assert!(error.root_cause().to_string().contains("panicked"), "{error}");
}

#[test]
fn a_panic_in_an_inline_commit_ends_the_log_and_hangs_no_thread() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    let log = Log::builder(&path)
        .backend(BackendKind::Std)
        .open_wrapped(|queue| Box::new(Panicking(queue)))
        .unwrap();
    // The ring thread writes the first batch of a segment.
    log.append("one").unwrap();
    let seen: Vec<_> = std::thread::scope(|scope| {
        // The ring thread may still be awake and write a few batches itself.
        let until_it_fails = || rounds!().find_map(|_| log.append("lost").err());
        let appends: Vec<_> = (0..4).map(|_| scope.spawn(until_it_fails)).collect();
        appends.into_iter().filter_map(|append| append.join().unwrap()).collect()
    });
    assert_eq!(seen.len(), 4);
    for error in seen {
        assert!(error.root_cause().to_string().contains("panicked"), "{error}");
    }
    assert!(log.append("later").is_err());
    assert_eq!((log.metrics().in_flight, log.metrics().queued_bytes), (0, 0));
    assert!(log.close().is_err());
    assert_eq!(records(&path)[0], b"one");
}

#[test]
fn a_wall_clock_that_was_a_day_ahead_for_a_moment_does_not_show_in_the_times_of_batches() {
    let set_ahead =
        |wall_seconds| crate::clock::SimClock { wall_seconds, ..Default::default() }.set();
    const HOUR_NANOS: u64 = 3_600_000_000_000;
    let disk = SimDisk::new(1);
    let log = Log::builder("sim").disk(&disk).open().unwrap();
    for ahead in [0, 86_400, 0] {
        set_ahead(ahead);
        log.append("one").unwrap();
    }
    let times = |log: &Log| -> Vec<u64> {
        log.reader().unwrap().map(|record| record.unwrap().time_nanos()).collect()
    };
    let seen = times(&log);
    assert!(seen.is_sorted() && seen[2] < seen[0] + HOUR_NANOS, "{seen:?}");
    log.close().unwrap();
    // After reopening, the clock begins with the wall clock again.
    set_ahead(86_400);
    let log = Log::builder("sim").disk(&disk).open().unwrap();
    set_ahead(0);
    log.append("while the clock is ahead").unwrap();
    assert!(times(&log)[3] > seen[2] + 23 * HOUR_NANOS);
    log.close().unwrap();
    let log = Log::builder("sim").disk(&disk).open().unwrap();
    log.append("and is over").unwrap();
    assert!(times(&log)[4] < seen[2] + HOUR_NANOS);
}

#[test]
fn a_failure_during_a_close_marks_no_queued_record_as_stored() {
    let dir = tempfile::tempdir().unwrap();
    let log = Log::builder(dir.path()).backend(BackendKind::Std).open().unwrap();
    log.append("one").unwrap();
    let committer = log.shared().committer();
    let commit = log.submit("two").unwrap();
    let closed = std::thread::scope(|scope| {
        let closer = scope.spawn(|| log.close());
        spin_until!(log.shared().queue().is_frozen());
        let failure = Error::io("check", dir.path(), io::Error::other("on purpose"));
        scope.spawn(|| log.shared().or_poison::<()>(Err(failure))).join().unwrap().unwrap_err();
        drop(committer);
        closer.join().unwrap()
    });
    assert_eq!(records(dir.path()), [b"one"]);
    assert!(matches!(closed, Err(Error::Poisoned(_))));
    assert!(matches!(commit.wait_timeout(Duration::ZERO), Err(Error::Poisoned(_))));
}

// Checks promise 20.
#[test]
#[cfg(unix)]
fn a_checkpoint_that_fails_neither_runs_a_callback_nor_waits_for_one() {
    let dir = tempfile::tempdir().unwrap();
    let log = Log::builder(dir.path()).backend(BackendKind::Std).open().unwrap();
    let seq = log.append("one").unwrap();
    // This keeps the next record queued.
    let committer = log.shared().committer();
    let (sender, called) = std::sync::mpsc::channel();
    let on_done = move |outcome| sender.send((std::thread::current(), outcome)).unwrap();
    log.submit("two").unwrap().on_done(on_done);
    std::fs::remove_file(dir.path().join("state")).unwrap();
    assert!(matches!(log.checkpoint(seq, ""), Err(Error::Poisoned(_))));
    drop(committer);
    let (thread, outcome) = called.recv_timeout(Duration::from_secs(60)).unwrap();
    assert_eq!(thread.name(), Some("ringwal-ring"));
    assert!(matches!(outcome, Err(Error::Poisoned(_))));
}
