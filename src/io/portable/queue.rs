//! [`StdQueue`]: an [`IoQueue`] built on blocking calls, for every platform.
//!
//! 1. Writes run inside [`wait`](IoQueue::wait), on the caller's thread, in submission order. Each
//!    file that needs a sync is then synced once, so queued batches share a sync. With direct I/O,
//!    adjacent writes are also one system call, and all get its result.
//! 2. An [`Op::Sync`] runs on the metadata thread, so that writes continue meanwhile.
//! 3. A wait never sleeps while there is something to write or return.
//! 4. Every [`Strategy`] behaves as write-then-sync.
//!
//! Dropping the queue discards writes that have not started, and joins the background threads.

use crate::sync::plain::{Condvar, Mutex};
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::error::{Error, Result};
use crate::io::ballast::write_past_tests;
use crate::io::file_worker::{Done, FileWorker, Opener, Outcome, QueueFile, Shorten};
#[cfg(target_os = "linux")]
use crate::io::raw_file::RawFile;
use crate::io::{
    AlignedBuf, BallastLock, CommitFile, Completion, FileId, IoQueue, Op, Storage, StorageFile,
    Strategy, Wake, timed,
};

/// An [`IoQueue`] over any [`Storage`].
pub struct StdQueue {
    storage: Arc<dyn Storage>,
    files: HashMap<FileId, Arc<dyn QueueFile>>,
    pending: Vec<PendingWrite>,
    failed: Vec<Completion>,
    file_worker: FileWorker<Arc<dyn QueueFile>>,
    wake: Arc<StdWake>,
    in_flight: usize,
}

/// A segment that is written through the page cache.
#[derive(Debug)]
struct BufferedFile {
    /// Its path, which changes when a spare becomes a segment.
    path: Mutex<PathBuf>,
    io: Box<dyn StorageFile>,
    ballast_lock: Option<BallastLock>,
}

impl Shorten for BufferedFile {
    fn shorten(&self, bytes: u64) -> Result<()> {
        let cut = self.io.set_bytes(bytes).and_then(|()| self.io.sync());
        cut.map_err(|error| self.named(error))
    }
}

impl QueueFile for BufferedFile {
    fn write(&self, pieces: &[&[u8]], mut offset: u64) -> Result<()> {
        for piece in pieces {
            write_past_tests(self.ballast_lock.as_ref(), || self.io.write_at(piece, offset))
                .map_err(|error| self.named(error))?;
            offset += piece.len() as u64;
        }
        Ok(())
    }

    fn renamed(&self, path: PathBuf) {
        *self.path.lock() = path;
    }
}

impl BufferedFile {
    fn named(&self, error: Error) -> Error {
        match error {
            Error::Io { op, source, .. } => {
                Error::Io { op, path: self.path.lock().clone(), source }
            }
            other => other,
        }
    }
}

impl CommitFile for BufferedFile {
    fn sync(&self) -> Result<()> {
        self.io.sync().map_err(|error| self.named(error))
    }

    fn commit(&self, data: &[u8], offset: u64, sync: Option<Strategy>) -> Result<Option<Duration>> {
        self.write(&[data], offset)?;
        match sync {
            Some(_) => timed(|| self.sync()),
            None => Ok(None),
        }
    }
}

/// A write that the next wait runs.
struct PendingWrite {
    token: u64,
    file: FileId,
    /// Resolved at submission, because a later seal may release the id before the write runs.
    open: Arc<dyn QueueFile>,
    sync: bool,
    offset: u64,
    buf: AlignedBuf,
    len: usize,
}

impl PendingWrite {
    fn bytes(&self) -> &[u8] {
        &self.buf[..self.len]
    }

    fn is_continued_by(&self, next: &PendingWrite) -> bool {
        self.file == next.file && self.offset + self.len as u64 == next.offset
    }
}

impl StdQueue {
    /// A queue for buffered writes to the files of `storage`, with its two background threads.
    ///
    /// # Errors
    ///
    /// If a thread cannot be started.
    pub fn new(storage: Arc<dyn Storage>) -> Result<StdQueue> {
        let theirs = Arc::clone(&storage);
        let open = move |name: &str| -> Result<Arc<dyn QueueFile>> {
            let path = Mutex::new(theirs.dir().join(name));
            let io = theirs.open_for_commits(name)?;
            Ok(Arc::new(BufferedFile { path, io, ballast_lock: theirs.ballast_lock().cloned() }))
        };
        StdQueue::with_opener(storage, Box::new(open))
    }

    /// A queue whose writes bypass the page cache. The caller has checked that they can.
    #[cfg(target_os = "linux")]
    pub(crate) fn direct(storage: Arc<dyn Storage>) -> Result<StdQueue> {
        let theirs = Arc::clone(&storage);
        let open = move |name: &str| -> Result<Arc<dyn QueueFile>> {
            Ok(Arc::new(RawFile::open(&*theirs, name, true)?))
        };
        StdQueue::with_opener(storage, Box::new(open))
    }

    fn with_opener(
        storage: Arc<dyn Storage>,
        opener: Opener<Arc<dyn QueueFile>>,
    ) -> Result<StdQueue> {
        let wake = Arc::new(StdWake::default());
        let as_wake: Arc<dyn Wake> = wake.clone();
        let file_worker = FileWorker::new(&storage, opener, &as_wake)?;
        Ok(StdQueue {
            storage,
            files: HashMap::new(),
            pending: Vec::new(),
            failed: Vec::new(),
            file_worker,
            wake,
            in_flight: 0,
        })
    }

    /// Fails an operation on a file that is not open.
    fn refuse(&mut self, token: u64, file: FileId, buf: Option<AlignedBuf>) {
        self.failed.push(Completion::new(token, Err(not_open(&*self.storage, file)), buf));
    }

    /// Runs the pending writes, and then one sync for each file that needs it.
    fn run(&mut self, done: &mut Vec<Completion>) {
        let pending = std::mem::take(&mut self.pending);
        let mut results = Vec::with_capacity(pending.len());
        for run in pending.chunk_by(PendingWrite::is_continued_by) {
            let PendingWrite { open, offset, .. } = &run[0];
            let written = match run {
                [only] => open.commit(only.bytes(), *offset, None).map(drop),
                _ => open.write(&run.iter().map(PendingWrite::bytes).collect::<Vec<_>>(), *offset),
            };
            results.extend(std::iter::repeat_n(written, run.len()));
        }
        let mut syncs: HashMap<FileId, Result<Option<Duration>>> = HashMap::new();
        for (op, mut result) in pending.into_iter().zip(results) {
            let mut synced_in = None;
            if op.sync && result.is_ok() {
                // This sync blocks the queue's thread, unlike a separate one. No later record can
                // be acknowledged before this batch, so another thread would only add two wake-ups.
                match syncs.entry(op.file).or_insert_with(|| timed(|| op.open.sync())) {
                    Ok(took) => synced_in = *took,
                    Err(error) => result = Err(error.clone()),
                }
            }
            done.push(Completion { synced_in, ..Completion::new(op.token, result, Some(op.buf)) });
        }
    }

    fn collect(&mut self, done: &mut Vec<Completion>) {
        done.append(&mut self.failed);
        while let Some(Outcome { token, result }) = self.file_worker.poll() {
            let mut never_written = None;
            let result = result.map(|outcome| match outcome {
                Done::Prepared { file, opened, never_written: bytes } => {
                    never_written = bytes;
                    self.files.insert(file, opened);
                }
                Done::Installed { file, name } => {
                    // The file may have been closed while the install was running.
                    if let Some(open) = self.files.get(&file) {
                        open.renamed(self.storage.dir().join(name));
                    }
                }
                Done::Nothing => {}
            });
            done.push(Completion { never_written, ..Completion::new(token, result, None) });
        }
    }
}

impl IoQueue for StdQueue {
    fn submit(&mut self, token: u64, op: Op) {
        self.in_flight += 1;
        match op {
            Op::Write { file, offset, buf, len, sync } => {
                assert!(len <= buf.len(), "a write of {len} bytes from a buffer of {}", buf.len());
                let Some(open) = self.files.get(&file).cloned() else {
                    return self.refuse(token, file, Some(buf));
                };
                let sync = sync.is_some();
                self.pending.push(PendingWrite { token, file, open, sync, offset, buf, len });
            }
            Op::Sync { file } => match self.files.get(&file).cloned() {
                Some(open) => self.file_worker.start_sync(token, move || open.sync()),
                None => self.refuse(token, file, None),
            },
            Op::File(op) => {
                let closed = op.closes().and_then(|file| self.files.remove(&file));
                self.file_worker.start(token, op, closed.map(|open| open as Arc<dyn Shorten>));
            }
        }
    }

    fn wait(&mut self, timeout: Option<Duration>, done: &mut Vec<Completion>) -> Result<()> {
        let before = done.len();
        // Consume the wake-up before checking for work; a later one ends the wait below.
        let woken = self.wake.take();
        self.run(done);
        self.collect(done);
        if done.len() == before && !woken {
            self.wake.wait(timeout);
            self.collect(done);
        }
        let left = self.in_flight.checked_sub(done.len() - before);
        self.in_flight = left.expect("each operation completes only once");
        Ok(())
    }

    fn in_flight(&self) -> usize {
        self.in_flight
    }

    fn waker(&self) -> Arc<dyn Wake> {
        self.wake.clone()
    }

    fn commit_file(&self, file: FileId) -> Option<Arc<dyn CommitFile>> {
        let open = self.files.get(&file)?.clone();
        Some(open)
    }
}

/// The error for an id that belongs to no open file.
pub(crate) fn not_open(storage: &dyn Storage, file: FileId) -> Error {
    let what = std::io::Error::other(format!("file number {file} is not open"));
    Error::io("write", storage.dir(), what)
}

/// A flag that stays set until a wait consumes it.
#[derive(Default)]
struct StdWake {
    woken: Mutex<bool>,
    changed: Condvar,
}

impl StdWake {
    fn take(&self) -> bool {
        std::mem::take(&mut *self.woken.lock())
    }

    fn wait(&self, timeout: Option<Duration>) {
        let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        let mut woken = self.woken.lock();
        while !*woken {
            woken = match deadline {
                None => self.changed.wait(woken),
                Some(deadline) => {
                    let left = deadline.saturating_duration_since(Instant::now());
                    if left.is_zero() {
                        return;
                    }
                    self.changed.wait_timeout(woken, left)
                }
            };
        }
        *woken = false;
    }
}

impl Wake for StdWake {
    fn wake(&self) {
        *self.woken.lock() = true;
        self.changed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::io::FileOp;
    use crate::io::{Blocks, SimDisk, SimFault, Strategy};

    /// A queue that has file 1 open, and the completion of that.
    fn with_file(disk: &SimDisk) -> (StdQueue, Vec<Completion>) {
        let mut queue = StdQueue::new(Arc::new(disk.clone())).unwrap();
        let mut done = Vec::new();
        let name = "a".to_owned();
        let blocks = Blocks::Written;
        let prepare = FileOp::Prepare { file: 1, name, reuse: None, bytes: 8192, blocks };
        queue.submit(0, Op::File(prepare));
        while done.is_empty() {
            queue.wait(None, &mut done).unwrap();
        }
        (queue, done)
    }

    #[test]
    #[cfg(unix)]
    fn only_a_write_that_finds_no_space_on_a_disk_that_copies_on_write_is_repeated() {
        const WRITE: u64 = 0;
        const SYNC: u64 = 1;
        for (disk, call, errno, is_repeated) in [
            (SimDisk::copying_on_write(1), WRITE, libc::ENOSPC, true),
            (SimDisk::copying_on_write(1), WRITE, libc::EIO, false),
            (SimDisk::copying_on_write(1), SYNC, libc::ENOSPC, false),
            (SimDisk::new(1), WRITE, libc::ENOSPC, false),
        ] {
            let (queue, _) = with_file(&disk);
            disk.fail_at(call, SimFault::Errno(errno));
            let file = queue.commit_file(1).unwrap();
            let committed = file.commit(&[7; 4096], 0, Some(Strategy::WriteThenSync));
            assert_eq!(committed.is_ok(), is_repeated, "call {call}: {committed:?}");
        }
    }

    #[test]
    fn a_failed_sync_fails_every_write_that_it_was_for_and_is_not_retried() {
        let disk = SimDisk::new(1);
        let (mut queue, mut done) = with_file(&disk);
        for (token, offset) in [(1, 0), (2, 4096)] {
            let (buf, sync) = (AlignedBuf::zeroed(4096), Some(Strategy::WriteThenSync));
            queue.submit(token, Op::Write { file: 1, offset, buf, len: 4096, sync });
        }
        // After both writes.
        disk.fail_at(2, SimFault::Errno(libc::EIO));
        disk.start_trace();
        while done.len() < 3 {
            queue.wait(None, &mut done).unwrap();
        }
        for completion in done.drain(1..) {
            let error = completion.result.unwrap_err();
            assert_matches!(&error, Error::Io { op: "sync", .. });
            assert!(completion.buf.is_some());
        }
        let syncs = disk.trace().into_iter().filter(|call| call.contains("sync")).count();
        assert_eq!(syncs, 1, "{:?}", disk.trace());
    }
}
