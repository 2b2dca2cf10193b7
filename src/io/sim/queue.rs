//! [`SimQueue`]: the [`IoQueue`] of a simulated disk.
//!
//! Each wait advances a few randomly chosen operations by one step. File operations take one step,
//! and run the same code as the real backends.

use std::collections::HashMap;
use std::io::ErrorKind;
use std::mem::DropGuard;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::SimDisk;
use super::fault::{Call, SimFault};
use super::inode::{Change, PendingChange, SECTOR_BYTES};
use super::storage::SimFile;
use crate::error::{Error, Result, calls};
use crate::io::backend::fills;
use crate::io::file_worker::{Done, Shorten, execute};
use crate::io::portable::queue::not_open;
use crate::io::stepper::{Logs, wake_tasks};
use crate::io::{
    Access, AlignedBuf, Backend, BackendKind, CommitFile, Completion, FileId, FileOp, IoQueue, Op,
    QueueOptions, Storage, Strategy, Wake, timed,
};
use crate::sync::plain::Mutex;

/// How many times in a row the kernel may ask for a retry, as on a ring.
const RETRIES_MAX: u32 = 200;

/// An [`IoQueue`] of a [`SimDisk`].
#[derive(Debug)]
pub(crate) struct SimQueue {
    disk: SimDisk,
    files: HashMap<FileId, SimFile>,
    in_flight: Vec<InFlight>,
    /// Whether a file's writes bypass the page cache when it is opened.
    direct_io: bool,
    wake: Arc<SimWake>,
    /// How many times in a row the kernel has asked for a retry.
    retries: u32,
    failure: Option<i32>,
}

#[derive(Debug)]
struct InFlight {
    token: u64,
    submitted: u64,
    work: Work,
    /// The error of another sync of the file, which this operation must report.
    deferred_error: Option<Error>,
}

impl InFlight {
    /// The file that it is syncing, if it is at that step.
    fn syncs(&self) -> Option<usize> {
        match &self.work {
            Work::SyncOf { open, .. } | Work::Sync { open } => Some(open.inode),
            _ => None,
        }
    }
}

/// A batch of a write. Those after the first have joined it.
#[derive(Debug)]
struct Piece {
    token: u64,
    id: u64,
    range: Range<usize>,
    buf: AlignedBuf,
}

#[derive(Debug)]
enum Work {
    Write {
        open: SimFile,
        pieces: Vec<Piece>,
        sync: Option<Strategy>,
    },
    /// The second half of a write.
    SyncOf {
        open: SimFile,
        pieces: Vec<Piece>,
        linked: bool,
    },
    Sync {
        open: SimFile,
    },
    File(FileOp, Option<Arc<dyn Shorten>>),
    NotOpen(FileId, Option<AlignedBuf>),
}

impl SimQueue {
    /// A queue and its report.
    pub(crate) fn new(disk: &SimDisk, options: &QueueOptions) -> (SimQueue, Backend) {
        let files = HashMap::new();
        let in_flight = Vec::new();
        let disk = disk.clone();
        let wake = Arc::new(SimWake { logs: Arc::clone(&disk.logs), ..SimWake::default() });
        let unit_bytes = disk.state().unit_bytes;
        let copy_on_write = disk.state().copies_on_write;
        let direct_io = options.direct_io;
        let queue = SimQueue { disk, files, in_flight, direct_io, wake, retries: 0, failure: None };
        let backend = Backend {
            kind: BackendKind::Std,
            strategy: options.strategy.unwrap_or(Strategy::LinkedFsync),
            direct_io,
            may_cache: true,
            unit_bytes,
            blocks: options.blocks_on(copy_on_write),
            fill: fills(options.blocks_on(copy_on_write)),
            copy_on_write,
            filesystem: "simulated".to_owned(),
            ring_flags: String::new(),
            refused: Vec::new(),
            warnings: Vec::new(),
            lock_warning: None,
            is_remote: false,
            measured: Vec::new(),
            reason: "simulated".to_owned(),
            cpu: None,
            pinning: "none, because the disk is simulated".to_owned(),
        };
        (queue, backend)
    }

    /// A handle that shows whether the queue's owner is asleep.
    pub(crate) fn sleep(&self) -> Arc<SimWake> {
        Arc::clone(&self.wake)
    }

    fn roll(&self, bound: usize) -> usize {
        self.disk.state().rng.below(bound)
    }

    /// Advances one operation; returns its completions if it is done.
    fn advance(&mut self, at: usize) -> Vec<Completion> {
        let InFlight { token, submitted, work, deferred_error } = self.in_flight.swap_remove(at);
        match work {
            Work::Write { open, pieces, sync } => {
                let mut written = Ok(());
                for Piece { id, range, .. } in &pieces {
                    // As in the std backend, a failed piece does not stop the later ones.
                    written = written.and(self.disk.finish_write(&open, *id, range.end, sync));
                }
                if written.is_err() || sync.is_none_or(is_own_sync) {
                    return completions(pieces, &written);
                }
                let linked = sync == Some(Strategy::LinkedFsync);
                let work = Work::SyncOf { open, pieces, linked };
                self.in_flight.push(InFlight { token, submitted, work, deferred_error });
                Vec::new()
            }
            Work::SyncOf { open, pieces, linked } => {
                let covered = |p: &PendingChange| {
                    pieces.iter().any(|piece| piece.id == p.id) || p.completed < Some(submitted)
                };
                let call = if linked { Call::LinkedSync } else { Call::QueueSync };
                let synced = self.disk.finish_sync(&open, call, covered);
                completions(pieces, &self.share(open.inode, deferred_error.map_or(synced, Err)))
            }
            Work::Sync { open } => {
                let covered = |p: &PendingChange| p.completed < Some(submitted);
                let synced = self.disk.finish_sync(&open, Call::QueueSync, covered);
                let synced = self.share(open.inode, deferred_error.map_or(synced, Err));
                vec![Completion::new(token, synced, None)]
            }
            Work::File(op, closed) => {
                let (result, never_written) = match self.execute(op, closed) {
                    Ok(never_written) => (Ok(()), never_written),
                    Err(error) => (Err(error), None),
                };
                vec![Completion { never_written, ..Completion::new(token, result, None) }]
            }
            Work::NotOpen(file, buf) => {
                vec![Completion::new(token, Err(not_open(&self.disk, file)), buf)]
            }
        }
    }

    /// With buffered I/O, the kernel may report a writeback error to a concurrent sync of the same
    /// file instead. The simulation always does so if there is one.
    fn share(&mut self, inode: usize, synced: Result<()>) -> Result<()> {
        let Err(error) = synced else { return Ok(()) };
        let is_buffered = self.disk.state().inodes.get(inode).is_some_and(|it| it.is_buffered);
        let mut others = self.in_flight.iter_mut();
        match others.find(|other| is_buffered && other.syncs() == Some(inode)) {
            Some(other) => {
                other.deferred_error = Some(error);
                Ok(())
            }
            None => Err(error),
        }
    }

    /// Simulates `io_uring_enter`; returns true if the kernel asks for a retry. Too many in a
    /// row fail the queue.
    fn must_retry(&mut self) -> Result<bool> {
        let entered = self.disk.enter();
        let errno = self.failure.or(entered);
        let Some(errno) = errno else {
            self.retries = 0;
            return Ok(false);
        };
        self.retries += 1;
        let source = std::io::Error::from_raw_os_error(errno);
        let is_harmless = matches!(
            source.kind(),
            ErrorKind::WouldBlock | ErrorKind::ResourceBusy | ErrorKind::Interrupted
        );
        if is_harmless && self.failure.is_none() && self.retries < RETRIES_MAX {
            self.wake.asleep.store(false, Ordering::SeqCst);
            return Ok(true);
        }
        self.failure = Some(errno);
        Err(Error::io("enter the queue of", self.disk.dir(), source))
    }

    /// Returns the unwritten range of a prepared spare.
    fn execute(
        &mut self,
        op: FileOp,
        closed: Option<Arc<dyn Shorten>>,
    ) -> Result<Option<Range<u64>>> {
        let disk = self.disk.clone();
        let open = move |name: &str| disk.open_file(name, Access::Write);
        match execute(
            &self.disk,
            Some(&open),
            &AtomicBool::new(false),
            &Mutex::new(()),
            op,
            closed,
        )? {
            Done::Prepared { file, opened, never_written } => {
                let mut state = self.disk.state();
                state.inodes[opened.inode].unit_bytes = state.unit_bytes;
                state.inodes[opened.inode].is_buffered = !self.direct_io;
                drop(state);
                self.files.insert(file, opened);
                return Ok(never_written);
            }
            Done::Installed { file, name } => {
                if let Some(open) = self.files.get_mut(&file) {
                    open.name = name;
                }
            }
            Done::Nothing => {}
        }
        Ok(None)
    }

    fn work(&mut self, token: u64, op: Op) -> Work {
        match op {
            Op::Write { file, offset, buf, len, sync } => {
                let Some(open) = self.files.get(&file).cloned() else {
                    return Work::NotOpen(file, Some(buf));
                };
                let id = self.disk.begin_write(&open, offset as usize, &buf[..len]);
                let range = offset as usize..offset as usize + len;
                Work::Write { open, pieces: vec![Piece { token, id, range, buf }], sync }
            }
            Op::Sync { file } => match self.files.get(&file).cloned() {
                Some(open) => Work::Sync { open },
                None => Work::NotOpen(file, None),
            },
            Op::File(op) => {
                let closed = op.closes().and_then(|file| self.files.remove(&file));
                let closed = closed.map(|file| Arc::new(file) as Arc<dyn Shorten>);
                Work::File(op, closed)
            }
        }
    }
}

fn completions(pieces: Vec<Piece>, result: &Result<()>) -> Vec<Completion> {
    pieces.into_iter().map(|it| Completion::new(it.token, result.clone(), Some(it.buf))).collect()
}

/// Writes and syncs of the commit path.
impl SimDisk {
    fn begin_write(&self, open: &SimFile, offset: usize, data: &[u8]) -> u64 {
        let mut state = self.state();
        let id = state.tick();
        let change = Change::write(offset, data.to_vec());
        if let Some(inode) = state.inodes.get_mut(open.inode) {
            inode.begin(id, change, false);
        }
        id
    }

    fn finish_write(
        &self,
        open: &SimFile,
        id: u64,
        end: usize,
        sync: Option<Strategy>,
    ) -> Result<()> {
        match self.call("write", &open.name, Call::QueueWrite) {
            Ok(mut state) => {
                if let Err(full) = self.check_space(&state, open.inode, end, &open.name) {
                    state.inodes[open.inode].lose(id);
                    return Err(full);
                }
                let now = state.tick();
                state.inodes[open.inode].complete(id, now);
                if sync.is_some_and(is_own_sync) {
                    state.inodes[open.inode].sync(|pending| pending.id == id);
                }
                Ok(())
            }
            Err(mut failed) => {
                let is_short = failed.is(SimFault::ShortWrite);
                let is_cancelled = failed.is(SimFault::Cancelled);
                let state = &mut *failed.state;
                let now = state.tick();
                if let Some(inode) = state.inodes.get_mut(open.inode) {
                    if is_short {
                        let sectors = inode.bytes_of(id) / SECTOR_BYTES;
                        let keep = state.rng.below(sectors.max(1)) * SECTOR_BYTES;
                        inode.shorten(id, keep, now);
                    } else if is_cancelled {
                        inode.cancel(id);
                    } else {
                        inode.lose(id);
                    }
                }
                Err(failed.error)
            }
        }
    }

    fn finish_sync(
        &self,
        open: &SimFile,
        call: Call,
        covered: impl Fn(&PendingChange) -> bool,
    ) -> Result<()> {
        match self.call(calls::SYNC, &open.name, call) {
            Ok(mut state) => {
                state.inodes[open.inode].sync(covered);
                Ok(())
            }
            Err(mut failed) => {
                let never_ran = failed.is(SimFault::Cancelled) || failed.is(SimFault::CutChain);
                if let Some(inode) = failed.state.inodes.get_mut(open.inode)
                    && !never_ran
                {
                    inode.fail_sync(|_| true);
                }
                Err(failed.error)
            }
        }
    }
}

/// Blocking writes to a file of a [`SimQueue`].
#[derive(Debug)]
struct SimCommitFile {
    open: SimFile,
}

impl CommitFile for SimCommitFile {
    fn commit(&self, data: &[u8], offset: u64, sync: Option<Strategy>) -> Result<Option<Duration>> {
        let disk = &self.open.disk;
        let _wake = DropGuard::new(&*disk.logs, wake_tasks);
        let open = &self.open;
        let id = disk.begin_write(open, offset as usize, data);
        disk.finish_write(open, id, offset as usize + data.len(), sync)?;
        if sync.is_some_and(|strategy| !is_own_sync(strategy)) {
            let submitted = disk.state().tick();
            let covered = |p: &PendingChange| p.id == id || p.completed < Some(submitted);
            return timed(|| disk.finish_sync(open, Call::QueueSync, covered));
        }
        Ok(None)
    }

    fn sync(&self) -> Result<()> {
        let disk = &self.open.disk;
        let _wake = DropGuard::new(&*disk.logs, wake_tasks);
        let submitted = disk.state().tick();
        let covered = |p: &PendingChange| p.completed < Some(submitted);
        disk.finish_sync(&self.open, Call::QueueSync, covered)
    }

    fn set_direct(&self, is_direct: bool) -> Result<()> {
        if let Some(inode) = self.open.disk.state().inodes.get_mut(self.open.inode) {
            inode.is_buffered = !is_direct;
        }
        Ok(())
    }
}

/// Whether a write is durable in one step. Independent of [`Strategy::syncs_file`], so that the
/// simulation catches a mistake there.
fn is_own_sync(strategy: Strategy) -> bool {
    strategy == Strategy::Dsync
}

impl IoQueue for SimQueue {
    fn submit(&mut self, token: u64, op: Op) {
        let work = self.work(token, op);
        let submitted = self.disk.state().tick();
        self.in_flight.push(InFlight { token, submitted, work, deferred_error: None });
    }

    fn submit_joined(&mut self, token: u64, op: Op) {
        let Work::Write { open: file, pieces: next, sync: strategy } = self.work(token, op) else {
            panic!("only a write to an open file can join another");
        };
        let last = self.in_flight.iter_mut().rfind(|it| matches!(it.work, Work::Write { .. }));
        let Some(InFlight { work: Work::Write { open, pieces, sync }, .. }) = last else {
            panic!("a write joins one that has not started");
        };
        // A ring would give any other write a sync of its own.
        let continues = pieces.last().is_some_and(|it| it.range.end == next[0].range.start);
        assert!(continues && open.inode == file.inode && *sync == strategy, "an impossible join");
        pieces.extend(next);
    }

    fn starts_writes(&self) -> bool {
        true
    }

    fn wait(&mut self, timeout: Option<Duration>, done: &mut Vec<Completion>) -> Result<()> {
        if self.must_retry()? {
            return Ok(());
        }
        let woken = self.wake.woken.swap(false, Ordering::SeqCst);
        let idle = self.in_flight.is_empty() && !woken && timeout.is_none();
        self.wake.asleep.store(idle, Ordering::SeqCst);
        let steps = [0, 1, 1, 1, 2, 3, 8][self.roll(7)];
        for _ in 0..steps {
            if self.in_flight.is_empty() {
                break;
            }
            let at = self.roll(self.in_flight.len());
            done.extend(self.advance(at));
        }
        Ok(())
    }

    fn in_flight(&self) -> usize {
        let count = |op: &InFlight| match &op.work {
            Work::Write { pieces, .. } | Work::SyncOf { pieces, .. } => pieces.len(),
            _ => 1,
        };
        self.in_flight.iter().map(count).sum()
    }

    fn waker(&self) -> Arc<dyn Wake> {
        self.wake.clone()
    }

    fn commit_file(&self, file: FileId) -> Option<Arc<dyn CommitFile>> {
        let open = self.files.get(&file)?.clone();
        Some(Arc::new(SimCommitFile { open }))
    }
}

impl Drop for SimQueue {
    fn drop(&mut self) {
        while self.failure.is_none() && !self.in_flight.is_empty() {
            let _result = self.advance(0);
        }
    }
}

/// The wake-up of a queue, and whether its owner sleeps.
#[derive(Debug, Default)]
pub(crate) struct SimWake {
    woken: AtomicBool,
    asleep: AtomicBool,
    logs: Arc<Mutex<Logs>>,
}

impl SimWake {
    /// Whether the owner waits for a wake-up that has not come, with nothing in flight.
    pub(crate) fn sleeps(&self) -> bool {
        self.asleep.load(Ordering::SeqCst) && !self.woken.load(Ordering::SeqCst)
    }
}

impl Wake for SimWake {
    fn wake(&self) {
        self.woken.store(true, Ordering::SeqCst);
        wake_tasks(&self.logs);
    }
}
