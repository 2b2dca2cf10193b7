//! A real directory and backend that fail on demand, for every kind of log.
//!
//! No round cuts the power, so the syncs of the directory's own handles only take a little time.
//! Real ones would make the rounds take minutes on a Mac.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use super::panic_quietly;
use crate::engine::open::Queue;
use crate::io::{
    Access, CommitFile, Completion, FileId, IoQueue, LockGuard, Op, QueueOptions, Storage,
    StorageFile, Strategy, Wake,
};
use crate::{Error, Result};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    BatchWrite,
    BatchSync,
    StateWrite,
    FileCheck,
    /// Of a freed segment, even if it is to be recycled.
    Removal,
    /// Of a spare that becomes a segment.
    Rename,
    RingPanic,
}

impl Fault {
    pub(super) fn has_caused(self, error: &Error) -> bool {
        let cause = match self {
            Fault::RingPanic => "the ring thread panicked".to_owned(),
            _ => format!("{self:?}"),
        };
        matches!(error, Error::Poisoned(_)) && error.to_string().contains(&cause)
    }
}

#[derive(Debug, Default)]
pub(super) struct Disk {
    fault: OnceLock<Fault>,
    /// The first file check comes a second after the open. The log is idle until then, and the
    /// check waits for the fault.
    holds_check: bool,
    is_checking: AtomicBool,
}

thread_local! {
    static OPENING: RefCell<Option<Arc<Disk>>> = const { RefCell::new(None) };
}

impl Disk {
    pub(super) fn new(holds_check: bool) -> Arc<Disk> {
        Arc::new(Disk { holds_check, ..Disk::default() })
    }

    /// Puts the log that `open` opens on this disk.
    pub(super) fn open<T>(self: &Arc<Disk>, open: impl FnOnce() -> T) -> T {
        OPENING.set(Some(Arc::clone(self)));
        let opened = open();
        OPENING.set(None);
        opened
    }

    pub(super) fn is_ready(&self) -> bool {
        !self.holds_check || self.is_checking.load(SeqCst)
    }

    pub(super) fn inject(&self, fault: Fault) {
        self.fault.set(fault).unwrap();
    }

    fn pass(&self, faults: &[Fault]) -> Result<()> {
        match self.fault.get() {
            Some(fault) if faults.contains(fault) => {
                Err(Error::io("use", "the disk", io::Error::other(format!("{fault:?}"))))
            }
            _ => Ok(()),
        }
    }
}

/// Called by every open of a real directory. It changes nothing outside [`Disk::open`].
#[allow(clippy::type_complexity, reason = "an `impl Trait` can have no alias")]
pub(crate) fn wrap(
    mut storage: Arc<dyn Storage>,
    make_queue: impl FnOnce(Arc<dyn Storage>, &QueueOptions, &str) -> Queue,
) -> (Arc<dyn Storage>, impl FnOnce(Arc<dyn Storage>, &QueueOptions, &str) -> Queue) {
    let disk = OPENING.with_borrow(Clone::clone);
    if let Some(disk) = &disk {
        storage = Arc::new(Faulty { inner: storage, disk: Arc::clone(disk) });
    }
    let make_queue = move |storage, options: &QueueOptions, probe: &str| -> Queue {
        let (inner, backend) = make_queue(storage, options, probe)?;
        let Some(disk) = disk else { return Ok((inner, backend)) };
        Ok((Box::new(FaultyQueue { inner, disk, faults: BTreeMap::new() }), backend))
    };
    (storage, make_queue)
}

macro_rules! forward {
    ($($name:ident($($argument:ident: $type:ty),*) -> $output:ty;)*) => {$(
        fn $name(&self, $($argument: $type),*) -> $output {
            self.inner.$name($($argument),*)
        }
    )*};
}

/// Parking would use up a wake-up that is meant for the log's thread.
fn take_time(time: Duration) {
    let (lock, never) = (std::sync::Mutex::new(()), std::sync::Condvar::new());
    drop(never.wait_timeout(lock.lock().unwrap(), time));
}

fn imitate_sync() -> Result<()> {
    take_time(Duration::from_micros(100));
    Ok(())
}

fn faults_of_write(sync: Option<Strategy>) -> &'static [Fault] {
    if sync.is_some() { &[Fault::BatchWrite, Fault::BatchSync] } else { &[Fault::BatchWrite] }
}

#[derive(Debug)]
struct Faulty<T> {
    inner: T,
    disk: Arc<Disk>,
}

impl Faulty<Arc<dyn Storage>> {
    fn file(&self, name: &str, inner: Box<dyn StorageFile>) -> Box<dyn StorageFile> {
        let is_state = name.starts_with("state");
        Box::new(FaultyFile { inner, disk: Arc::clone(&self.disk), is_state })
    }
}

impl Storage for Faulty<Arc<dyn Storage>> {
    forward! {
        dir() -> &Path;
        real_path(name: &str) -> PathBuf;
        dir_file() -> Option<&File>;
        list() -> Result<Vec<String>>;
        register_spare(name: &str, file: &File) -> Result<()>;
        rename(from: &str, to: &str) -> Result<()>;
        lock(name: &str) -> Result<Box<dyn LockGuard>>;
    }

    fn check_present(&self, _sealed_max: usize) -> Result<bool> {
        self.disk.is_checking.store(true, SeqCst);
        if self.disk.holds_check {
            for _ in rounds!().take_while(|_| self.disk.fault.get().is_none()) {
                take_time(Duration::from_millis(1));
            }
        }
        self.disk.pass(&[Fault::FileCheck]).map(|()| true)
    }

    fn open(&self, name: &str, access: Access) -> Result<Box<dyn StorageFile>> {
        let file = self.inner.open(name, access)?;
        Ok(if access == Access::Read { file } else { self.file(name, file) })
    }

    fn open_for_commits(&self, name: &str) -> Result<Box<dyn StorageFile>> {
        Ok(self.file(name, self.inner.open_for_commits(name)?))
    }

    fn install(&self, from: &str, to: &str) -> Result<()> {
        self.disk.pass(&[Fault::Rename])?;
        self.inner.install(from, to)
    }

    fn recycle(&self, from: &str, to: &str) -> Result<bool> {
        self.disk.pass(&[Fault::Removal])?;
        self.inner.recycle(from, to)
    }

    fn remove(&self, name: &str) -> Result<()> {
        if name.ends_with(".seg") {
            self.disk.pass(&[Fault::Removal])?;
        }
        self.inner.remove(name)
    }

    fn sync_dir(&self) -> Result<()> {
        imitate_sync()
    }
}

#[derive(Debug)]
struct FaultyFile {
    inner: Box<dyn StorageFile>,
    disk: Arc<Disk>,
    is_state: bool,
}

impl StorageFile for FaultyFile {
    forward! {
        bytes() -> Result<u64>;
        read_at(buf: &mut [u8], offset: u64) -> Result<usize>;
        write_zeros(from: u64, to: u64) -> Result<()>;
        reserve(bytes: u64) -> Result<bool>;
        set_bytes(bytes: u64) -> Result<()>;
        lock() -> Result<Option<Box<dyn LockGuard>>>;
    }

    fn set_name(&mut self, name: &str) {
        self.inner.set_name(name);
    }

    fn write_at(&self, data: &[u8], offset: u64) -> Result<()> {
        if self.is_state {
            self.disk.pass(&[Fault::StateWrite])?;
        }
        self.inner.write_at(data, offset)
    }

    fn sync(&self) -> Result<()> {
        imitate_sync()
    }
}

impl CommitFile for Faulty<Arc<dyn CommitFile>> {
    fn commit(&self, data: &[u8], offset: u64, sync: Option<Strategy>) -> Result<Option<Duration>> {
        self.disk.pass(faults_of_write(sync))?;
        self.inner.commit(data, offset, sync)
    }

    fn sync(&self) -> Result<()> {
        self.inner.sync().and(self.disk.pass(&[Fault::BatchSync]))
    }
}

struct FaultyQueue {
    inner: Box<dyn IoQueue>,
    disk: Arc<Disk>,
    /// The faults that each operation in flight can have.
    faults: BTreeMap<u64, &'static [Fault]>,
}

impl FaultyQueue {
    fn register(&mut self, token: u64, op: &Op) {
        let faults = match op {
            Op::Write { sync, .. } => faults_of_write(*sync),
            Op::Sync { .. } => &[Fault::BatchSync],
            Op::File(_) => &[],
        };
        self.faults.insert(token, faults);
    }
}

impl IoQueue for FaultyQueue {
    forward! {
        starts_writes() -> bool;
        in_flight() -> usize;
        waker() -> Arc<dyn Wake>;
    }

    fn submit(&mut self, token: u64, op: Op) {
        self.register(token, &op);
        self.inner.submit(token, op);
    }

    fn submit_joined(&mut self, token: u64, op: Op) {
        self.register(token, &op);
        self.inner.submit_joined(token, op);
    }

    fn start(&mut self) -> Result<()> {
        self.inner.start()
    }

    fn wait(&mut self, timeout: Option<Duration>, done: &mut Vec<Completion>) -> Result<()> {
        if self.disk.pass(&[Fault::RingPanic]).is_err() {
            panic_quietly();
        }
        self.inner.wait(timeout, done)?;
        for completion in done {
            if let Err(error) = self.disk.pass(self.faults[&completion.token]) {
                completion.result = Err(error);
            }
        }
        Ok(())
    }

    fn commit_file(&self, file: FileId) -> Option<Arc<dyn CommitFile>> {
        let inner = self.inner.commit_file(file)?;
        Some(Arc::new(Faulty { inner, disk: Arc::clone(&self.disk) }))
    }
}
