//! File operations off the commit path, shared by both backends: preparing, installing, sealing and
//! removing files, and the separate syncs of the std backend.
//!
//! The *preallocation thread* prepares spares, and the *metadata thread* does the rest. So an
//! install, which a commit waits for, never queues up after a spare's zero-fill.
//!
//! 1. [`FileWorker::poll`] returns each started job exactly once, unless the worker is dropped
//!    first. The I/O queue's thread is woken after the outcome is sent.
//! 2. Each thread runs its jobs in FIFO order. So a seal never overlaps an earlier sync.
//! 3. A failed prepare leaves no file.
//! 4. An install whose new name does not fit on the disk is repeated with the storage's headroom.
//!    It takes back what is left, and each prepare allocates the rest first.
//!
//! Threading: the I/O queue's thread owns and polls the worker. Dropping it cancels the
//! preallocation, lets the metadata thread finish its jobs, and joins both threads.

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use crossbeam_channel::{Receiver, Sender, unbounded};

use crate::error::{Error, Result};
use crate::io::{
    Access, Blocks, CommitFile, FailureKind, FileId, FileOp, Storage, StorageFile, Wake, ballast,
    bytes_lost, remove_if_shared,
};
use crate::sync::plain::Mutex;

/// Opens a file with the flags that the backend needs for commits.
pub(crate) type Opener<F> = Box<dyn Fn(&str) -> Result<F> + Send>;

/// A borrowed [`Opener`].
pub(crate) type OpenBy<'a, F> = dyn Fn(&str) -> Result<F> + 'a;

struct Job {
    token: u64,
    work: Work,
}

enum Work {
    /// `closed` is the open segment that the operation closes.
    File {
        op: FileOp,
        closed: Option<Arc<dyn Shorten>>,
    },
    Sync(Box<dyn FnOnce() -> Result<()> + Send>),
}

/// An open segment that can be truncated and synced without a new descriptor.
pub(crate) trait Shorten: Send + Sync + std::fmt::Debug {
    /// Truncates the segment to `bytes` and syncs it.
    fn shorten(&self, bytes: u64) -> Result<()>;
}

/// A segment that a queue has open.
pub(crate) trait QueueFile: CommitFile + Shorten {
    /// Writes all of `pieces`, one after the other, at `offset`.
    fn write(&self, pieces: &[&[u8]], offset: u64) -> Result<()>;

    /// Sets the path that errors name, once the spare has become a segment.
    fn renamed(&self, path: PathBuf);
}

/// The result of a job.
#[derive(Debug)]
pub(crate) struct Outcome<F> {
    pub(crate) token: u64,
    pub(crate) result: Result<Done<F>>,
}

/// The effect of a successful job, which the I/O queue applies to its file table.
#[derive(Debug)]
pub(crate) enum Done<F> {
    /// `never_written` is the range that is preallocated but not zero-filled.
    Prepared {
        file: FileId,
        opened: F,
        never_written: Option<Range<u64>>,
    },
    Installed {
        file: FileId,
        name: String,
    },
    /// The file table stays as it is.
    Nothing,
}

/// The handle of the two threads.
pub(crate) struct FileWorker<F> {
    preallocator: Option<Sender<Job>>,
    metadata: Option<Sender<Job>>,
    outcomes: Receiver<Outcome<F>>,
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl<F: Send + 'static> FileWorker<F> {
    pub(crate) fn new(
        storage: &Arc<dyn Storage>,
        open: Opener<F>,
        wake: &Arc<dyn Wake>,
    ) -> Result<FileWorker<F>> {
        let (outcome_sender, outcomes) = unbounded();
        let stop = Arc::new(AtomicBool::new(false));
        let mut file_worker =
            FileWorker { preallocator: None, metadata: None, outcomes, stop, threads: Vec::new() };
        let preallocator = WorkerThread {
            storage: storage.clone(),
            open: Some(open),
            wake: wake.clone(),
            outcomes: outcome_sender.clone(),
            stop: file_worker.stop.clone(),
            allocating: Arc::default(),
        };
        let metadata = WorkerThread {
            storage: storage.clone(),
            open: None,
            wake: wake.clone(),
            outcomes: outcome_sender,
            stop: file_worker.stop.clone(),
            allocating: preallocator.allocating.clone(),
        };
        file_worker.preallocator = Some(file_worker.spawn("ringwal-preallocator", preallocator)?);
        file_worker.metadata = Some(file_worker.spawn("ringwal-metadata", metadata)?);
        Ok(file_worker)
    }

    fn spawn(&mut self, name: &str, worker: WorkerThread<F>) -> Result<Sender<Job>> {
        let (sender, jobs) = unbounded();
        let dir = worker.storage.dir().to_path_buf();
        let thread = std::thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || worker.run(&jobs))
            .map_err(|source| Error::io("start a thread for", dir, source))?;
        self.threads.push(thread);
        Ok(sender)
    }

    /// Queues a job on its thread.
    pub(crate) fn start(&self, token: u64, op: FileOp, closed: Option<Arc<dyn Shorten>>) {
        self.send(Job { token, work: Work::File { op, closed } });
    }

    /// Queues the sync of a segment on the metadata thread.
    pub(crate) fn start_sync(
        &self,
        token: u64,
        sync: impl FnOnce() -> Result<()> + Send + 'static,
    ) {
        // A sync needs no thread of its own. The metadata thread works only when the log changes
        // segments, and then the new segment's records wait for that work in any case.
        self.send(Job { token, work: Work::Sync(Box::new(sync)) });
    }

    fn send(&self, job: Job) {
        let thread = match job.work {
            Work::File { op: FileOp::Prepare { .. } | FileOp::Fill { .. }, .. } => {
                &self.preallocator
            }
            _ => &self.metadata,
        };
        let thread = thread.as_ref().expect("the threads live as long as the file worker");
        thread.send(job).expect("a thread ends only when its channel does");
    }

    /// The next finished job, if there is one.
    pub(crate) fn poll(&self) -> Option<Outcome<F>> {
        self.outcomes.try_recv().ok()
    }
}

impl<F> Drop for FileWorker<F> {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Release);
        self.preallocator = None;
        self.metadata = None;
        for thread in self.threads.drain(..) {
            // The panic hook has reported a panic; nothing waits for the result.
            let _panicked = thread.join();
        }
    }
}

struct WorkerThread<F> {
    storage: Arc<dyn Storage>,
    /// Only the preallocation thread opens files for commits.
    open: Option<Opener<F>>,
    wake: Arc<dyn Wake>,
    outcomes: Sender<Outcome<F>>,
    stop: Arc<AtomicBool>,
    /// Excludes a prepare from a repeated install. Even a prepare that fails takes all free blocks
    /// for a moment.
    allocating: Arc<Mutex<()>>,
}

impl<F> WorkerThread<F> {
    fn run(&self, jobs: &Receiver<Job>) {
        for Job { token, work } in jobs {
            let run = || match work {
                Work::File { op, closed } => self.execute(op, closed),
                Work::Sync(sync) => sync().map(|()| Done::Nothing),
            };
            // The I/O queue expects an outcome for each job, so turn a panic into an error.
            let result =
                catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|_| Err(self.panicked()));
            // Send before waking: the woken thread polls only once. The send fails only if the I/O
            // queue has been dropped.
            let _gone = self.outcomes.send(Outcome { token, result });
            self.wake.wake();
        }
    }

    fn panicked(&self) -> Error {
        let what = std::io::Error::other("the storage panicked");
        Error::io("file operation", self.storage.dir(), what)
    }

    fn execute(&self, op: FileOp, closed: Option<Arc<dyn Shorten>>) -> Result<Done<F>> {
        let open = self.open.as_ref().map(|open| open as &OpenBy<'_, F>);
        execute(&*self.storage, open, &self.stop, &self.allocating, op, closed)
    }
}

/// Runs an operation on the calling thread. `Prepare` needs `open`, and is cancelled by `stop`.
pub(crate) fn execute<F>(
    storage: &dyn Storage,
    open: Option<&OpenBy<'_, F>>,
    stop: &AtomicBool,
    allocating: &Mutex<()>,
    op: FileOp,
    closed: Option<Arc<dyn Shorten>>,
) -> Result<Done<F>> {
    let run = |op, closed| execute_once(storage, open, stop, op, closed);
    match op {
        FileOp::Prepare { .. } | FileOp::Fill { .. } => {
            let _allocating = allocating.lock();
            storage.hold_headroom(true);
            run(op, closed)
        }
        FileOp::Install { .. } | FileOp::Rename { .. } => match run(op.clone(), None) {
            Err(error) if FailureKind::of(&error) == FailureKind::NotRenamed => {
                let _allocating = allocating.lock();
                storage.hold_headroom(false);
                ballast::release_if_needed(storage)?;
                // ext4 reuses freed blocks only after a journal commit.
                storage.sync_dir()?;
                run(op, None).inspect(|_| storage.hold_headroom(true))
            }
            installed => installed,
        },
        _ => run(op, closed),
    }
}

fn execute_once<F>(
    storage: &dyn Storage,
    open: Option<&OpenBy<'_, F>>,
    stop: &AtomicBool,
    op: FileOp,
    closed: Option<Arc<dyn Shorten>>,
) -> Result<Done<F>> {
    match op {
        FileOp::Prepare { file, name, reuse, bytes, blocks } => {
            let spare = Spare { name: &name, reuse: reuse.as_deref(), bytes, blocks };
            match prepare(storage, open, stop, spare) {
                Ok((opened, never_written)) => Ok(Done::Prepared { file, opened, never_written }),
                Err(NotPrepared { error, made }) => {
                    if made {
                        // Report the first error. If the removal fails as well, the next open
                        // removes the spare.
                        let _leftover = storage.remove(&name);
                    }
                    Err(error)
                }
            }
        }
        FileOp::Install { file, from, to } => {
            storage.check_place()?;
            // The other link may be the spare of another log, which would write the same file.
            remove_if_shared(storage, &from)?;
            storage.install(&from, &to)?;
            // Before the sync, during which another program could replace the file unnoticed.
            storage.must_keep(&to)?;
            storage.sync_dir()?;
            Ok(Done::Installed { file, name: to })
        }
        FileOp::Seal { name, bytes, sync, .. } => {
            // A trim is not worth a copy: readers and recovery ignore what follows the last batch.
            let may_trim = !storage.is_shared(&name);
            // Reopen it by name, to detect a deleted segment.
            let file = match (storage.open(&name, Access::Write), closed) {
                // A temporary lack of descriptors must not poison the log.
                (Err(error), Some(open)) if error.is_shortage() => {
                    storage.keep_sealed(&name)?;
                    if may_trim {
                        storage.resizing(&name, &|| open.shorten(bytes))?;
                    }
                    return Ok(Done::Nothing);
                }
                (opened, _) => opened?,
            };
            storage.keep_sealed(&name)?;
            let found = file.bytes()?;
            if found < bytes {
                let evidence = format!("it has {found} of its {bytes} bytes");
                return Err(bytes_lost(storage.dir().join(name), &evidence));
            }
            if found > bytes && may_trim {
                ballast::retry(storage, || file.set_bytes(bytes))?;
            }
            if sync {
                file.sync()?;
            }
            Ok(Done::Nothing)
        }
        FileOp::Discard { name, .. } => {
            drop(closed);
            remove_spare(storage, &name)?;
            Ok(Done::Nothing)
        }
        FileOp::Fill { files, now, next, remove } => {
            remove.iter().try_for_each(|name| remove_spare(storage, name))?;
            files.fill(storage, now, next).map(|()| Done::Nothing)
        }
        FileOp::Rename { from, to } => {
            // The writes to this emergency segment need some free space too.
            ballast::release_if_needed(storage)?;
            storage.rename(&from, &to)?;
            storage.sync_dir().map(|()| Done::Nothing)
        }
    }
}

/// Removes a spare, unless another program has already deleted it.
fn remove_spare(storage: &dyn Storage, name: &str) -> Result<()> {
    match storage.remove(name) {
        Err(error) if error.is_missing() => Ok(()),
        removed => removed,
    }
}

/// The fields of a [`FileOp::Prepare`] that describe the file.
struct Spare<'a> {
    name: &'a str,
    reuse: Option<&'a str>,
    bytes: u64,
    blocks: Blocks,
}

fn prepare<F>(
    storage: &dyn Storage,
    open: Option<&OpenBy<'_, F>>,
    stop: &AtomicBool,
    Spare { name, reuse, bytes, blocks }: Spare<'_>,
) -> std::result::Result<(F, Option<Range<u64>>), NotPrepared> {
    let not_made = |error| NotPrepared { error, made: false };
    let made = |error| NotPrepared { error, made: true };
    // The supply replaces a shared file as it does one that another program has deleted.
    let reopen =
        || remove_if_shared(storage, name).and_then(|()| storage.open(name, Access::Write));
    let file = match reuse {
        Some(retired) if retired == name => reopen().map_err(made)?,
        Some(retired) => {
            if let Err(error) = storage.rename(retired, name) {
                if error.is_shortage() {
                    // The committer counts on the file's disk space for the next spare.
                    let _leftover = storage.remove(retired);
                }
                return Err(not_made(error));
            }
            reopen().map_err(made)?
        }
        None => storage.open(name, Access::Create).map_err(not_made)?,
    };
    let had = file.bytes().map_err(made)?;
    let mut never_written = None;
    if blocks == Blocks::AsTheyCome && had == 0 {
        file.set_bytes(bytes.min(INSTALLED_BYTES_MIN)).map_err(made)?;
        file.sync().map_err(made)?;
    } else if blocks != Blocks::AsTheyCome {
        if had > bytes {
            file.set_bytes(bytes).map_err(made)?;
        }
        let allocate = || {
            if blocks == Blocks::Reserved && file.reserve(bytes)? {
                return Ok(Some(had..bytes));
            }
            fill(&*file, had..bytes, stop).map(|()| None)
        };
        if had < bytes {
            never_written = ballast::leaving_slack(storage, bytes - had, allocate).map_err(made)?;
        }
        // A new file is synced so that no power cut leaves an empty segment, and zeros so that no
        // commit pays for them. A recycled file has had durable batches, so any length that it may
        // fall back to is above zero. The sync of each new batch covers the length and the blocks
        // that are needed to read that batch, and the salt exposes the old ones.
        let is_recycled = had > 0 && reuse.is_some_and(|retired| retired != name);
        let wrote_zeros = had < bytes && never_written.is_none();
        if !is_recycled || wrote_zeros {
            file.sync().map_err(made)?;
        } else {
            // A dirty page cannot be evicted. The seal leaves one if the file system's blocks are
            // larger than the unit of direct I/O.
            file.write_back().map_err(made)?;
        }
        // While a file has any cached page, Linux completes its direct writes on another thread.
        file.drop_cache();
    }
    drop(file);
    let open = open.expect("the preallocation thread runs each Prepare");
    Ok((open(name).map_err(made)?, never_written))
}

/// Writes zeros to `range`, unless `stop` is set.
fn fill(file: &dyn StorageFile, range: Range<u64>, stop: &AtomicBool) -> Result<()> {
    let mut filled = range.start;
    while filled < range.end {
        if stop.load(Ordering::Acquire) {
            return Err(Error::Closed);
        }
        let next = ((filled / FILL_BYTES + 1) * FILL_BYTES).min(range.end);
        file.write_zeros(filled, next)?;
        filled = next;
    }
    Ok(())
}

/// The bytes written between two checks of `stop`.
const FILL_BYTES: u64 = 1 << 20;

struct NotPrepared {
    error: Error,
    /// The spare's file exists and must be removed.
    made: bool,
}

/// The minimum length of a segment when it is installed. Recovery reports an empty segment as a
/// failed copy.
const INSTALLED_BYTES_MIN: u64 = 512;

#[cfg(test)]
mod tests;
