//! The compactor: a background thread that compacts a log when enough of it is dead.
//!
//! Whoever writes checks that and wakes the thread when a compaction is due. The thread delays
//! other writers only by its own appends.

use crate::sync::plain::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, TrySendError, bounded};

use crate::mutation::mutated;
use crate::{Error, Log, Result};

/// The pause after an attempt that freed nothing, in milliseconds.
const PAUSE_MILLIS: u64 = 1000;
/// How often the pause doubles: up to about four minutes.
const PAUSE_DOUBLINGS_MAX: u32 = 8;

/// A log that is compacted in the background.
pub(crate) trait Compact: Send + Sync + 'static {
    fn log(&self) -> &Log;

    /// Whether it is about to close.
    fn is_closing(&self) -> bool;

    /// Whether enough is dead for a compaction to pay. Any write may ask this.
    fn is_due(&self) -> bool;

    /// Compacts. Returns whether that did anything.
    fn compact_in_background(&self) -> Result<bool>;
}

/// The handle's side of the thread.
#[derive(Debug)]
pub(crate) struct Compactor {
    wake: Sender<()>,
    thread: Mutex<Option<JoinHandle<()>>>,
    backoff: Arc<Backoff>,
}

/// The outcome of the last attempt, and when the next one may start.
#[derive(Debug)]
struct Backoff {
    start: Instant,
    /// No attempt starts before this many milliseconds after `start`; 0 is no pause.
    not_before: AtomicU64,
    /// The same on a full disk, where the pause does not grow.
    not_before_if_full: AtomicU64,
    /// A write found the disk full since the last attempt ended.
    was_full: AtomicBool,
    /// Something was written during the pause, so the thread looks again when it ends.
    is_asked: AtomicBool,
    failure: Mutex<Option<Arc<Error>>>,
}

impl Backoff {
    fn new() -> Backoff {
        Backoff {
            start: Instant::now(),
            not_before: AtomicU64::new(0),
            not_before_if_full: AtomicU64::new(0),
            was_full: AtomicBool::new(false),
            is_asked: AtomicBool::new(false),
            failure: Mutex::default(),
        }
    }

    /// The disk is full. Returns whether the pause ends sooner for that.
    fn shorten(&self) -> bool {
        self.was_full.store(true, Ordering::Relaxed);
        let sooner = self.not_before_if_full.load(Ordering::Relaxed);
        self.not_before.fetch_min(sooner, Ordering::Relaxed) > sooner
    }

    /// When the pause ends, if the last attempt was followed by one.
    fn end(&self) -> Option<Instant> {
        let millis = self.not_before.load(Ordering::Relaxed);
        (millis > 0).then(|| self.start + Duration::from_millis(millis))
    }

    fn is_over(&self) -> bool {
        self.end().is_none_or(|end| end <= Instant::now()) || mutated("kv_compact_without_pause")
    }

    /// Whether an attempt may start now. If not, the request is kept for the end of the pause.
    fn ask(&self) -> bool {
        let is_over = self.is_over();
        if !is_over {
            self.is_asked.store(true, Ordering::Relaxed);
        }
        is_over
    }

    /// Records an outcome. `futile` counts the attempts in a row that did nothing.
    fn record(&self, outcome: Result<bool>, futile: &mut u32) {
        let is_futile = !matches!(outcome, Ok(true));
        let before = if self.was_full.swap(false, Ordering::Relaxed) { 0 } else { *futile };
        *futile = if is_futile { before.saturating_add(1) } else { 0 };
        let now = self.start.elapsed().as_millis() as u64;
        self.not_before_if_full.store(now + PAUSE_MILLIS, Ordering::Relaxed);
        let pause = match *futile {
            0 => 0,
            // Even a futile attempt may visit all that is live, so it must not run after each
            // write.
            futile => now + (PAUSE_MILLIS << (futile - 1).min(PAUSE_DOUBLINGS_MAX)),
        };
        self.not_before.store(pause, Ordering::Relaxed);
        let failed = outcome.err().filter(|error| !matches!(error, Error::Closed));
        *self.failure.lock() = failed.map(Arc::new);
    }
}

impl Compactor {
    pub(crate) fn start(store: &Arc<impl Compact>) -> Result<Compactor> {
        let (wake, woken) = bounded(1);
        let backoff = Arc::new(Backoff::new());
        let run = {
            let (store, backoff) = (Arc::clone(store), Arc::clone(&backoff));
            move || run(&*store, &woken, &backoff)
        };
        let thread = std::thread::Builder::new().name("ringwal-compact".to_owned()).spawn(run);
        let thread = thread.map_err(|error| Error::io("start the compactor", ".", error))?;
        Ok(Compactor { wake, thread: Mutex::new(Some(thread)), backoff })
    }

    /// After a write, or its `refusal`: wakes the thread if a compaction is due.
    pub(crate) fn wake_if_due(&self, store: &impl Compact, refusal: Option<&Error>) {
        if matches!(refusal, Some(Error::NoSpace { .. })) && self.backoff.shorten() {
            return self.wake();
        }
        // A compaction is due for as long as it runs, and finding that out may take locks. So
        // writers do not ask while a wake-up is pending, nor in a forked child.
        let may_ask = self.wake.is_empty() && store.log().require_own_process().is_ok();
        if may_ask && self.backoff.ask() && store.is_due() {
            self.wake();
        }
    }

    /// Wakes the thread.
    pub(crate) fn wake(&self) {
        // A full channel means that the thread will look anyway.
        let _: Result<(), TrySendError<()>> = self.wake.try_send(());
    }

    /// Waits for the thread to end. The store must be marked as closing before.
    pub(crate) fn stop(&self) {
        self.wake();
        let thread = self.thread.lock().take();
        if let Some(thread) = thread {
            let _ = thread.join();
        }
    }

    /// Ends the thread for a handle that is dropped. Its log must be marked as closing before.
    pub(crate) fn end(compactor: &mut Option<Compactor>, log: &Log) {
        if log.require_own_process().is_err() {
            // In a forked child there is no thread to join: it runs in the parent.
            return std::mem::forget(compactor.take());
        }
        let Some(compactor) = compactor else { return };
        match log.may_close() {
            Ok(()) => compactor.stop(),
            // A waker must not block. The thread sees the mark, ends by itself, and drops its
            // reference to the log.
            Err(_) => compactor.wake(),
        }
    }

    pub(crate) fn failure(&self) -> Option<Arc<Error>> {
        self.backoff.failure.lock().clone()
    }
}

fn run(store: &impl Compact, woken: &Receiver<()>, backoff: &Backoff) {
    let (mut futile, mut pause_end) = (0, None);
    loop {
        let waited = match pause_end {
            Some(end) => woken.recv_deadline(end),
            None => woken.recv().map_err(RecvTimeoutError::from),
        };
        if waited == Err(RecvTimeoutError::Disconnected) || store.is_closing() {
            return;
        }
        if !backoff.ask() {
            pause_end = backoff.end();
            continue;
        }
        pause_end = None;
        let is_asked = backoff.is_asked.swap(false, Ordering::Relaxed) || waited.is_ok();
        if is_asked && store.is_due() {
            backoff.record(store.compact_in_background(), &mut futile);
            pause_end = backoff.end();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use std::sync::mpsc::channel;
    use std::task::{Wake, Waker};

    use crate::BackendKind;
    use crate::kv::DataWal;
    use crate::wakers::Wakers;

    /// Far more than the test takes: only a hang reaches it.
    const PATIENCE: Duration = Duration::from_secs(30);

    /// A log that is always due. Each compaction tells that it has begun, and is told its outcome.
    struct Due {
        log: Log,
        asked: AtomicU64,
        begun: Sender<()>,
        outcome: Receiver<bool>,
    }

    impl Compact for Due {
        fn log(&self) -> &Log {
            &self.log
        }

        fn is_closing(&self) -> bool {
            self.log.check().is_err()
        }

        fn is_due(&self) -> bool {
            self.asked.fetch_add(1, Ordering::SeqCst);
            true
        }

        fn compact_in_background(&self) -> Result<bool> {
            self.begun.send(()).unwrap();
            Ok(self.outcome.recv().unwrap())
        }
    }

    #[test]
    fn writers_ask_once_during_a_compaction_and_that_counts_after_the_pause() {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::open(dir.path()).unwrap();
        let ((begun, has_begun), (end, outcome)) = (bounded(1), bounded(1));
        let store = Arc::new(Due { log, asked: AtomicU64::new(0), begun, outcome });
        let compactor = Compactor::start(&store).unwrap();
        compactor.wake();
        has_begun.recv_timeout(PATIENCE).unwrap();
        store.asked.store(0, Ordering::SeqCst);
        (0..100).for_each(|_| compactor.wake_if_due(&*store, None));
        assert_eq!(store.asked.load(Ordering::SeqCst), 1);
        end.send(false).unwrap();
        has_begun.recv_timeout(PATIENCE).unwrap();
        store.log.close().unwrap();
        end.send(true).unwrap();
        compactor.stop();
    }

    #[test]
    fn a_full_disk_cuts_the_longest_pause_short() {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::open(dir.path()).unwrap();
        let ((begun, has_begun), (end, outcome)) = (bounded(1), bounded(1));
        let store = Arc::new(Due { log, asked: AtomicU64::new(0), begun, outcome });
        let (compactor, mut futile) = (Compactor::start(&store).unwrap(), PAUSE_DOUBLINGS_MAX);
        compactor.backoff.record(Ok(false), &mut futile);
        let source = Arc::new(std::io::ErrorKind::StorageFull.into());
        compactor.wake_if_due(&*store, Some(&Error::NoSpace { path: "".into(), bytes: 1, source }));
        has_begun.recv_timeout(PATIENCE).unwrap();
        assert!(compactor.backoff.start.elapsed() >= Duration::from_millis(PAUSE_MILLIS));
        store.log.close().unwrap();
        end.send(true).unwrap();
        compactor.stop();
    }

    #[test]
    fn a_futile_attempt_is_followed_by_a_pause_that_doubles_until_one_frees_something() {
        let (backoff, mut futile) = (Backoff::new(), 0);
        assert!(backoff.is_over());
        let mut least = PAUSE_MILLIS;
        for n in 0..20 {
            let failed = n % 2 == 0;
            backoff.record(if failed { Err(Error::ReadOnly) } else { Ok(false) }, &mut futile);
            assert!(!backoff.is_over(), "after {n}");
            assert_eq!(backoff.failure.lock().is_some(), failed);
            assert!(backoff.not_before.load(Ordering::Relaxed) >= least);
            least = (least * 2).min(PAUSE_MILLIS << PAUSE_DOUBLINGS_MAX);
        }
        assert!(backoff.shorten());
        backoff.record(Ok(false), &mut futile);
        assert_eq!(futile, 1, "the pause does not grow on a full disk");
        backoff.record(Ok(true), &mut futile);
        assert!(backoff.is_over() && futile == 0);
    }

    struct Drops(Mutex<Option<DataWal>>);

    impl Wake for Drops {
        fn wake(self: Arc<Self>) {
            drop(self.0.lock().take());
        }
    }

    #[test]
    fn a_store_that_is_dropped_in_a_waker_does_not_wait_for_its_compactor() {
        let dir = tempfile::tempdir().unwrap();
        let builder = || DataWal::builder(dir.path()).backend(BackendKind::Std);
        let wal = builder().segment_bytes(4096).compact_above_percent(Some(10)).open().unwrap();
        let store = Arc::clone(wal.shared());
        // The compactor cannot end before this is released.
        let compacting = store.compacting.lock();
        for _ in 0..10 {
            wal.put("k", [0; 1000]).unwrap();
        }
        let (done, is_done) = channel();
        let dropper = std::thread::spawn(move || {
            let waker = Waker::from(Arc::new(Drops(Mutex::new(Some(wal)))));
            let mut wakers = Wakers::default();
            let _ = wakers.enter(&mut None, waker.clone());
            drop(waker);
            wakers.wake();
            done.send(()).unwrap();
        });
        let outcome = is_done.recv_timeout(PATIENCE);
        drop(compacting);
        drop(store);
        dropper.join().unwrap();
        outcome.unwrap();
    }
}
