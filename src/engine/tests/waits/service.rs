//! The threads of a round, their watchdog, and what was acknowledged to them.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use super::{BOTH_LEVELS, panic_quietly};
use crate::sync::plain::{Mutex, MutexGuard};
use crate::{BackendKind, Commit, Consumers, Durability, Error, Result};

/// The watchdog counts its own sleeps of a millisecond, so a pause of the process is no hang.
const TICKS_MAX: u32 = 45_000;

/// The place of a record that no truncation may free.
pub(super) const KEPT: u64 = u64::MAX;

pub(super) struct Setup {
    pub(super) dir: PathBuf,
    pub(super) backend: BackendKind,
    pub(super) level: Durability,
    /// A small queue makes appenders wait for capacity.
    pub(super) queue_bytes: usize,
}

/// A call that one thread repeats, and its name.
pub(super) type Call<S> = (&'static str, fn(&S, &Arc<Service>) -> Result<()>);

/// Registers a callback on a ticket.
pub(super) type OnDone = Box<dyn FnOnce(Box<dyn FnOnce() + Send>)>;

/// A kind of log.
pub(super) trait Subject: Sized + Send + Sync + 'static {
    const LEVELS: &[Durability] = &BOTH_LEVELS;
    const FREES_SEGMENTS: bool = true;
    const FREES_CONSUMED: bool = false;
    /// A shipper keeps the log open after the last handle is dropped.
    const OUTLIVES_HANDLE: bool = true;
    const CLOSE_REPORTS_FAILURE: bool = true;

    fn open(setup: &Setup) -> Result<Self>;

    fn calls() -> Vec<Call<Self>>;

    /// A blocking write.
    fn write(&self, service: &Arc<Service>) -> Result<()>;

    /// A write with a callback; `None` if this kind has no callbacks, or the log refuses it.
    fn submit(&self, _service: &Arc<Service>) -> Option<OnDone> {
        None
    }

    /// Starts this kind's own waits for the end of the log.
    fn watch(&self, _watchers: &mut Threads, _may_keep_open: bool) {}

    fn consumers(&self) -> Option<Consumers>;

    /// Lets user code panic. Returns whether later calls fail because of that.
    fn panic(&self, service: &Arc<Service>) -> bool {
        let on_done = rounds!().find_map(|_| self.submit(service)).unwrap();
        let has_run = Arc::new(AtomicBool::new(false));
        let theirs = Arc::clone(&has_run);
        on_done(Box::new(move || {
            theirs.store(true, SeqCst);
            panic_quietly()
        }));
        service.await_event("the panic", || has_run.load(SeqCst));
        false
    }

    fn close(&self) -> Result<()>;

    /// The ids of the records in the log.
    fn stored(&self) -> BTreeSet<u64>;
}

pub(super) struct Acknowledged {
    id: u64,
    /// Its sequence number, or [`KEPT`].
    place: u64,
}

#[derive(Default)]
pub(super) struct Service {
    seed: u64,
    draws: AtomicU64,
    acknowledged: Mutex<Vec<Acknowledged>>,
    freed_before: AtomicU64,
    /// A callback is an `FnOnce`, so each has run exactly once when this is zero.
    pending_callbacks: AtomicU64,
    errors: Mutex<Vec<(&'static str, Error)>>,
}

impl Service {
    pub(super) fn new(seed: u64) -> Service {
        Service { seed, ..Service::default() }
    }

    pub(super) fn new_id(&self) -> u64 {
        self.draws.fetch_add(1, SeqCst)
    }

    pub(super) fn below(&self, bound: u64) -> u64 {
        let mut hasher = DefaultHasher::new();
        (self.seed, self.new_id()).hash(&mut hasher);
        hasher.finish() % bound
    }

    pub(super) fn level(&self) -> Durability {
        BOTH_LEVELS[self.below(2) as usize]
    }

    /// A new id, and a record that starts with it. Some records are larger than a batch.
    pub(super) fn record(&self) -> (u64, Vec<u8>) {
        let id = self.new_id();
        let mut record = vec![7; [8, 100, 100, 1000, 3000, 9000][self.below(6) as usize]];
        record[..8].copy_from_slice(&id.to_le_bytes());
        (id, record)
    }

    /// Spaces out calls that hold up all appends.
    pub(super) fn pause(&self) {
        thread::park_timeout(Duration::from_micros(self.below(10_000)));
    }

    pub(super) fn acknowledge(&self, id: u64, place: u64) -> Result<()> {
        self.acknowledged().push(Acknowledged { id, place });
        Ok(())
    }

    pub(super) fn acknowledged(&self) -> MutexGuard<'_, Vec<Acknowledged>> {
        self.acknowledged.lock()
    }

    /// A callback that must run, and that takes the place of the record `id`.
    pub(super) fn callback(self: &Arc<Self>, id: u64) -> impl FnOnce(Result<u64>) + use<> {
        self.pending_callbacks.fetch_add(1, SeqCst);
        let service = Arc::clone(self);
        move |outcome| {
            service.report("a callback", outcome.and_then(|place| service.acknowledge(id, place)));
            service.pending_callbacks.fetch_sub(1, SeqCst);
        }
    }

    /// Leaves a ticket to a callback.
    pub(super) fn track(self: &Arc<Self>, id: u64, place: u64, commit: Commit) -> OnDone {
        let callback = self.callback(id);
        commit.on_done(move |outcome| callback(outcome.map(|_| place)));
        Box::new(move |more| commit.on_done(|_| more()))
    }

    pub(super) fn may_free_before(&self, seq: u64) {
        self.freed_before.fetch_max(seq, SeqCst);
    }

    pub(super) fn must_remain(&self) -> Vec<u64> {
        let first = self.freed_before.load(SeqCst);
        self.acknowledged().iter().filter(|it| it.place >= first).map(|it| it.id).collect()
    }

    fn report(&self, name: &'static str, outcome: Result<()>) {
        if let Err(error) = outcome {
            self.errors.lock().push((name, error));
        }
    }

    pub(super) fn has_error(&self, is_wanted: impl Fn(&Error) -> bool) -> bool {
        self.errors.lock().iter().any(|(_, error)| is_wanted(error))
    }

    pub(super) fn assert_errors(&self, is_expected: impl Fn(&Error) -> bool) {
        for (name, error) in self.errors.lock().iter() {
            assert!(is_expected(error), "{name}: {error}");
        }
    }

    pub(super) fn await_callbacks(&self) {
        self.await_event("a callback", || self.pending_callbacks.load(SeqCst) == 0);
    }

    pub(super) fn await_event(&self, what: &str, mut has_happened: impl FnMut() -> bool) {
        for _ in 0..TICKS_MAX {
            if has_happened() {
                return;
            }
            thread::park_timeout(Duration::from_millis(1));
        }
        panic!("still waiting for {what}; the errors so far: {:?}", *self.errors.lock());
    }
}

pub(super) fn id_of(record: &[u8]) -> u64 {
    u64::from_le_bytes(*record.first_chunk().unwrap())
}

/// Threads that are not scoped, so that a hung one fails the test instead of hanging it.
pub(super) struct Threads {
    service: Arc<Service>,
    is_stopped: Arc<AtomicBool>,
    running: Vec<(&'static str, JoinHandle<()>)>,
}

impl Threads {
    pub(super) fn new(service: &Arc<Service>) -> Threads {
        Threads { service: Arc::clone(service), is_stopped: Arc::default(), running: Vec::new() }
    }

    pub(super) fn spawn(
        &mut self,
        name: &'static str,
        work: impl FnOnce(&Arc<Service>) -> Result<()> + Send + 'static,
    ) {
        let service = Arc::clone(&self.service);
        self.running.push((name, thread::spawn(move || service.report(name, work(&service)))));
    }

    /// Repeats `call` until it fails for good, or the threads are stopped.
    pub(super) fn repeat(
        &mut self,
        name: &'static str,
        call: impl Fn(&Arc<Service>) -> Result<()> + Send + 'static,
    ) {
        let is_stopped = Arc::clone(&self.is_stopped);
        self.spawn(name, move |service| {
            while !is_stopped.load(SeqCst) {
                match call(service) {
                    Err(Error::QueueFull | Error::LogFull { .. }) => {}
                    outcome => outcome?,
                }
                thread::park_timeout(Duration::from_micros(service.below(1000)));
            }
            Ok(())
        });
    }

    /// Waits until each thread has returned from its present call.
    pub(super) fn stop(&mut self) {
        self.is_stopped.store(true, SeqCst);
        for (name, thread) in self.running.drain(..) {
            self.service.await_event(name, || thread.is_finished());
            thread.join().unwrap();
        }
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        self.is_stopped.store(true, SeqCst);
    }
}
