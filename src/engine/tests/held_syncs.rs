//! Appends continue while a sync that they do not need is held back.

use std::assert_matches;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, unbounded};

use crate::error::{Error, Result};
use crate::io::{
    Access, BackendKind, CommitFile, Completion, FileId, IoQueue, LockGuard, Op, StdStorage,
    Storage, StorageFile, Strategy, Wake, open_queue,
};
use crate::{Builder, Durability, Log, Seq};

/// Only a test that fails waits this long.
const LONG: Duration = Duration::from_secs(60);

/// Each message holds back one sync.
type Holds = Receiver<Hold>;

#[derive(Debug)]
struct Hold {
    reached: Sender<()>,
    outcome: Receiver<Result<()>>,
}

/// Holds back the first sync after `start` begins, and returns the sender of that sync's outcome.
fn hold_back(holds: &Sender<Hold>, start: impl FnOnce()) -> Sender<Result<()>> {
    let (reached, arrival) = unbounded();
    let (release, outcome) = unbounded();
    holds.send(Hold { reached, outcome }).unwrap();
    start();
    arrival.recv_timeout(LONG).unwrap();
    release
}

/// A directory or one of its files. It holds back the syncs of the files that start with `prefix`.
#[derive(Debug)]
struct Slow<T> {
    inner: T,
    prefix: &'static str,
    holds: Holds,
}

impl Storage for Slow<StdStorage> {
    fn dir(&self) -> &Path {
        self.inner.dir()
    }
    fn list(&self) -> Result<Vec<String>> {
        self.inner.list()
    }
    fn open(&self, name: &str, access: Access) -> Result<Box<dyn StorageFile>> {
        let inner = self.inner.open(name, access)?;
        if access != Access::Write || !name.starts_with(self.prefix) {
            return Ok(inner);
        }
        Ok(Box::new(Slow { inner, prefix: self.prefix, holds: self.holds.clone() }))
    }
    fn rename(&self, from: &str, to: &str) -> Result<()> {
        self.inner.rename(from, to)
    }
    fn remove(&self, name: &str) -> Result<()> {
        self.inner.remove(name)
    }
    fn sync_dir(&self) -> Result<()> {
        self.inner.sync_dir()
    }
    fn lock(&self, name: &str) -> Result<Box<dyn LockGuard>> {
        self.inner.lock(name)
    }
}

impl StorageFile for Slow<Box<dyn StorageFile>> {
    fn bytes(&self) -> Result<u64> {
        self.inner.bytes()
    }
    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        self.inner.read_at(buf, offset)
    }
    fn write_at(&self, data: &[u8], offset: u64) -> Result<()> {
        self.inner.write_at(data, offset)
    }
    fn sync(&self) -> Result<()> {
        if let Ok(hold) = self.holds.try_recv() {
            hold.reached.send(()).unwrap();
            hold.outcome.recv().unwrap()?;
        }
        self.inner.sync()
    }
}

/// A log that syncs nothing by itself.
fn quiet(dir: &Path) -> Builder {
    // A rotation would wait for a held sync, so every append must fit in the first segment.
    let builder = Log::builder(dir).first_segment_bytes(64 * crate::filesystem::page_unit());
    builder.durability(Durability::Written).sync_after(None).note_after(None)
}

fn open_slow(builder: Builder, prefix: &'static str) -> (Log, Sender<Hold>) {
    // A new log keeps the handle with which it has created `state`.
    builder.clone().backend(BackendKind::Std).open().unwrap().close().unwrap();
    let (sender, holds) = unbounded();
    let storage = Arc::new(Slow { inner: StdStorage::new(&builder.options.dir), prefix, holds });
    let log = builder.backend(BackendKind::Std).open_on(storage, &mut |_| Ok(()), open_queue);
    (log.unwrap(), sender)
}

/// Waits for each of a few appends, and returns the last.
fn append_some(log: &Log, durability: Durability) -> Seq {
    for _ in 0..8 {
        let done = log.at(durability).submit("more").unwrap().wait_timeout(LONG).unwrap();
        assert!(done.is_some(), "the append waits for the sync");
    }
    log.appended_seq()
}

fn append_and_request_sync(log: &Log) {
    drop(log.sync_through(log.append("first").unwrap()).unwrap());
}

#[test]
fn written_appends_complete_during_a_sync_of_the_std_backend() {
    for sync_after in [None, Some(Duration::from_millis(10))] {
        let dir = tempfile::tempdir().unwrap();
        let (log, holds) = open_slow(quiet(dir.path()).sync_after(sync_after), "spare");
        let release = hold_back(&holds, || match sync_after {
            Some(_) => drop(log.append("first").unwrap()),
            None => append_and_request_sync(&log),
        });
        let last = append_some(&log, Durability::Written);
        assert_eq!(log.durable_seq(), Seq::NONE);

        // The sync covers none of the records that were written meanwhile.
        let next = hold_back(&holds, || {
            drop(log.sync_through(last).unwrap());
            release.send(Ok(())).unwrap();
        });
        assert_eq!(log.durable_seq(), Seq::FIRST);
        next.send(Ok(())).unwrap();
        assert_eq!(log.flush().unwrap(), last);
    }
}

#[test]
fn written_appends_complete_while_other_callers_wait_for_their_syncs() {
    for leads in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let (log, holds) = open_slow(quiet(dir.path()).inline(leads), "spare");
        log.append("first").unwrap();
        std::thread::scope(|scope| {
            let mut blocked = None;
            let release = hold_back(&holds, || {
                blocked = Some(scope.spawn(|| log.at(Durability::Synced).append("synced")));
            });
            let tickets = [0; 3].map(|_| {
                append_some(&log, Durability::Written);
                log.at(Durability::Synced).submit("ticket").unwrap()
            });
            log.append("blocking").unwrap();
            assert_eq!(log.durable_seq(), Seq::NONE);
            assert!(tickets.iter().all(|ticket| !ticket.is_done()));

            let next = hold_back(&holds, || release.send(Ok(())).unwrap());
            assert_eq!(blocked.unwrap().join().unwrap().unwrap(), log.durable_seq());
            assert!(tickets.iter().all(|ticket| !ticket.is_done()));
            next.send(Ok(())).unwrap();
            assert!(tickets.iter().all(|ticket| ticket.wait().unwrap() <= log.durable_seq()));
        });
        assert_eq!(log.metrics().separate_syncs, 2, "the tickets share a sync");
        assert_eq!(log.metrics().sync_micros.count(), 2, "whichever thread makes them");
    }
}

#[test]
fn a_rotation_and_a_close_wait_for_the_sync_of_a_leader_and_learn_of_its_failure() {
    for outcome in [Ok(()), Err(Error::io("sync", "held", ErrorKind::Other.into()))] {
        let dir = tempfile::tempdir().unwrap();
        let (log, holds) = open_slow(quiet(dir.path()), "spare");
        log.append("first").unwrap();
        std::thread::scope(|scope| {
            let mut blocked = None;
            let release = hold_back(&holds, || {
                blocked = Some(scope.spawn(|| log.at(Durability::Synced).append("synced")));
            });
            let closer = scope.spawn(|| log.rotate().and_then(|()| log.close()));
            spin_until!(log.shared().committer().is_quiescing());
            release.send(outcome.clone()).unwrap();
            assert_eq!(blocked.unwrap().join().unwrap().is_ok(), outcome.is_ok());
            assert_eq!(closer.join().unwrap().is_ok(), outcome.is_ok());
        });
    }
}

#[test]
fn a_close_waits_for_the_sync_of_a_leader_although_the_operations_were_given_up() {
    let failures: [fn(&Log); 2] = [
        |log| log.shared().give_up(Error::io("enter", "ring", ErrorKind::Other.into())),
        |log| log.shared().panicked("another thread"),
    ];
    for fail in failures {
        let dir = tempfile::tempdir().unwrap();
        let (log, holds) = open_slow(quiet(dir.path()), "spare");
        log.append("first").unwrap();
        // An appender leads only if the ring thread does not hold the committer's lock just then.
        spin_until!(!log.shared().committer().is_working());
        std::thread::scope(|scope| {
            let append = || log.at(Durability::Synced).append("synced").unwrap_err();
            let release = hold_back(&holds, || drop(scope.spawn(append)));
            fail(&log);
            let closer = scope.spawn(|| log.close());
            spin_until!(log.shared().committer().is_stopping());
            // This only gives a close that does not wait the time to return.
            crossbeam_channel::after(Duration::from_millis(50)).recv().unwrap();
            let second = quiet(dir.path()).open();
            release.send(Ok(())).unwrap();
            assert_matches!(second, Err(Error::Locked { .. }));
            assert!(matches!(closer.join().unwrap(), Err(Error::Poisoned(_))));
        });
        assert_eq!(quiet(dir.path()).open().unwrap().appended_seq(), Seq::new(2));
    }
}

#[test]
fn syncs_start_by_bytes_unless_background_syncs_are_off() {
    for sync_after in [None, Some(Duration::from_secs(3600))] {
        let dir = tempfile::tempdir().unwrap();
        let builder = quiet(dir.path()).first_segment_bytes(4 << 20).sync_after(sync_after);
        // Without preallocation, as on APFS, the first segment has the full size.
        let log = builder.segment_bytes(4 << 20).open().unwrap();
        // Just under and just over a quarter of the space that is left.
        for (records, is_enough) in [(5, false), (4, true)] {
            for _ in 0..records {
                log.append([7; 100_000]).unwrap();
            }
            spin_until!(!log.shared().committer().has_segment_io());
            assert_eq!(log.durable_seq() > Seq::NONE, is_enough && sync_after.is_some());
        }
    }
}

#[test]
fn a_background_sync_that_fails_poisons_the_log_and_a_close_waits_for_it() {
    for outcome in [Ok(()), Err(Error::io("sync", "held", ErrorKind::Other.into()))] {
        let dir = tempfile::tempdir().unwrap();
        let (log, holds) = open_slow(quiet(dir.path()), "spare");
        let release = hold_back(&holds, || append_and_request_sync(&log));
        let last = append_some(&log, Durability::Written);
        // A second sync could succeed although the first has taken the error (P7).
        let synced = log.at(Durability::Synced).submit("synced").unwrap();
        let closed = std::thread::scope(|scope| {
            let closer = scope.spawn(|| log.close());
            release.send(outcome.clone()).unwrap();
            closer.join().unwrap()
        });
        assert_eq!(synced.wait().is_ok(), outcome.is_ok());
        match outcome {
            Ok(()) => assert_eq!(closed.map(|()| log.durable_seq()).unwrap(), last.next()),
            Err(_) => {
                assert_matches!(closed, Err(Error::Poisoned(_)));
                assert_eq!(log.durable_seq(), Seq::NONE);
            }
        }
    }
}

/// A queue that passes a held sync on only after its release. No test can hold one in the kernel.
struct SlowQueue {
    inner: Box<dyn IoQueue>,
    holds: Holds,
    held: Option<(u64, Op, Hold)>,
}

impl IoQueue for SlowQueue {
    fn submit(&mut self, token: u64, op: Op) {
        if matches!(op, Op::Sync { .. })
            && let Ok(hold) = self.holds.try_recv()
        {
            hold.reached.send(()).unwrap();
            self.held = Some((token, op, hold));
        } else {
            self.inner.submit(token, op);
        }
    }
    fn wait(&mut self, timeout: Option<Duration>, done: &mut Vec<Completion>) -> Result<()> {
        if let Some((token, op, _)) = self.held.take_if(|held| !held.2.outcome.is_empty()) {
            self.inner.submit(token, op);
        }
        self.inner.wait(timeout, done)
    }
    fn in_flight(&self) -> usize {
        self.inner.in_flight() + usize::from(self.held.is_some())
    }
    fn waker(&self) -> Arc<dyn Wake> {
        self.inner.waker()
    }
    fn commit_file(&self, file: FileId) -> Option<Arc<dyn CommitFile>> {
        self.inner.commit_file(file)
    }
}

#[test]
fn no_strategy_makes_written_appends_wait_for_a_separate_sync() {
    for strategy in Strategy::ALL {
        for direct_io in [true, false] {
            let dir = tempfile::tempdir().unwrap();
            let (sender, holds) = unbounded();
            let builder = quiet(dir.path()).strategy(Some(strategy)).direct_io(direct_io);
            let wrap = |inner| Box::new(SlowQueue { inner, holds, held: None }) as Box<dyn IoQueue>;
            let log = builder.queue_depth(1).open_wrapped(wrap).unwrap();
            let release = hold_back(&sender, || append_and_request_sync(&log));
            let last = append_some(&log, Durability::Written);
            assert_eq!(log.durable_seq(), Seq::NONE);
            release.send(Ok(())).unwrap();
            assert_eq!(log.flush().unwrap(), last);
        }
    }
}

#[test]
fn appends_complete_during_the_sync_of_the_watermark_and_its_failure_poisons_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let builder = quiet(dir.path()).note_after(Some(Duration::from_millis(10)));
    let (log, holds) = open_slow(builder, "state");
    let release = hold_back(&holds, || append_and_request_sync(&log));
    let last = append_some(&log, Durability::Synced);
    release.send(Err(Error::io("sync", "held", ErrorKind::Other.into()))).unwrap();
    assert!(matches!(log.wait_durable(last.next()), Err(Error::Poisoned(_))));
}

#[test]
fn a_leader_requests_the_periodic_sync_if_it_keeps_the_ring_thread_from_the_lock() {
    let dir = tempfile::tempdir().unwrap();
    let builder = quiet(dir.path()).sync_after(Some(Duration::from_secs(3600)));
    let log = builder.open().unwrap();
    log.append("first").unwrap();
    let mut committer = log.shared().committer();
    let due_at = committer.sync_due_at(log.shared(), std::time::Instant::now()).unwrap();
    assert!(!committer.has_segment_io());
    committer.conclude(log.shared(), due_at);
    assert!(committer.has_segment_io());
}

#[test]
fn a_slow_sync_of_a_dense_log_is_a_slow_commit_whichever_thread_makes_it() {
    for leads in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let (log, holds) = open_slow(quiet(dir.path()).inline(leads), "spare");
        let started = std::time::Instant::now();
        log.at(Durability::Synced).append("the usual time").unwrap();
        let long = started.elapsed() * 10 + Duration::from_millis(1);
        let first = log.append("written").unwrap();
        std::thread::scope(|scope| {
            let append = || log.at(Durability::Synced).append("synced").unwrap();
            let release = hold_back(&holds, || drop(scope.spawn(append)));
            crossbeam_channel::after(long).recv().unwrap();
            release.send(Ok(())).unwrap();
        });
        let metrics = log.metrics();
        let slow = metrics.slow_commits.last().unwrap();
        assert_eq!((slow.first_seq, slow.last_seq), (first, first.next()));
        assert!(slow.synced_in.is_some() && slow.written_bytes > 0, "{slow}");
        assert_eq!(metrics.slow_batches, metrics.slow_commits.len() as u64);
    }
}

#[test]
fn a_rotation_fails_before_a_callback_that_waits_for_it_learns_of_the_failure() {
    let dir = tempfile::tempdir().unwrap();
    let (log, holds) = open_slow(quiet(dir.path()), "spare");
    let (rotated, rotation) = unbounded();
    let (seen, outcome) = unbounded();
    let release = hold_back(&holds, || {
        let ticket = log.at(Durability::Synced).submit("one").unwrap();
        ticket.on_done(move |_| seen.send(rotation.recv_timeout(LONG)).unwrap());
    });
    std::thread::scope(|scope| {
        scope.spawn(|| rotated.send(log.rotate()).unwrap());
        spin_until!(log.shared().committer().is_quiescing());
        release.send(Err(Error::io("sync", "held", ErrorKind::Other.into()))).unwrap();
        assert!(matches!(outcome.recv().unwrap(), Ok(Err(Error::Poisoned(_)))));
    });
}
