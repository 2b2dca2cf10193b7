//! The interface of the commit path: a queue of writes and syncs, and its blocking shortcut.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::error::Result;
use crate::io::op::{Completion, FileId, Op, Strategy};

/// An asynchronous I/O queue. The documentation of [`io`](super) lists its guarantees.
///
/// ```
/// # #[cfg(feature = "internals")] {
/// use std::sync::Arc;
/// use ringwal::io::{
///     AlignedBuf, Blocks, FileOp, IoQueue, Op, StdQueue, StdStorage, Strategy,
/// };
///
/// let dir = tempfile::tempdir()?;
/// let mut queue = StdQueue::new(Arc::new(StdStorage::new(dir.path())))?;
/// let mut done = Vec::new();
/// let (name, blocks) = ("spare".to_owned(), Blocks::Written);
/// let prepare = FileOp::Prepare { file: 7, name, reuse: None, bytes: 8192, blocks };
/// queue.submit(1, Op::File(prepare));
/// while done.is_empty() {
///     queue.wait(None, &mut done)?;
/// }
/// let buf = AlignedBuf::zeroed(4096);
/// let sync = Some(Strategy::WriteThenSync);
/// queue.submit(2, Op::Write { file: 7, offset: 0, buf, len: 4096, sync });
/// while done.len() < 2 {
///     queue.wait(None, &mut done)?;
/// }
/// assert!(done.iter().all(|completion| completion.result.is_ok()));
/// assert!(done[1].buf.is_some()); // the buffer comes back
/// # }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub trait IoQueue {
    /// Submits an operation. It may start now or at the next [`wait`](Self::wait).
    fn submit(&mut self, token: u64, op: Op);

    /// Like [`submit`](Self::submit), for a write that continues the one submitted just before it.
    /// If they are buffered, the queue must sync both with one call (guarantee 2). It may fail both
    /// if either fails.
    fn submit_joined(&mut self, token: u64, op: Op) {
        self.submit(token, op);
    }

    /// Starts the submitted operations, as far as possible without waiting for the disk.
    ///
    /// # Errors
    ///
    /// As [`wait`](Self::wait).
    fn start(&mut self) -> Result<()> {
        Ok(())
    }

    /// Whether [`start`](Self::start) issues writes. If not, the next wait does.
    fn starts_writes(&self) -> bool {
        false
    }

    /// Starts the submitted operations and blocks until one completes, another thread calls
    /// [`Wake::wake`], or `timeout` expires. Appends completions to `done`. May return early with
    /// none.
    ///
    /// # Errors
    ///
    /// If the queue itself failed. It then accepts nothing more, and operations in flight may never
    /// complete.
    fn wait(&mut self, timeout: Option<Duration>, done: &mut Vec<Completion>) -> Result<()>;

    /// How many operations were submitted and have not completed.
    fn in_flight(&self) -> usize;

    /// Makes [`wait`](Self::wait) return, from any thread.
    fn waker(&self) -> Arc<dyn Wake>;

    /// A handle for blocking writes that bypass the queue, if the backend supports it.
    fn commit_file(&self, file: FileId) -> Option<Arc<dyn CommitFile>> {
        let _none = file;
        None
    }
}

#[warn(clippy::missing_trait_methods)]
impl IoQueue for Box<dyn IoQueue> {
    fn submit(&mut self, token: u64, op: Op) {
        (**self).submit(token, op);
    }

    fn submit_joined(&mut self, token: u64, op: Op) {
        (**self).submit_joined(token, op);
    }

    fn start(&mut self) -> Result<()> {
        (**self).start()
    }

    fn starts_writes(&self) -> bool {
        (**self).starts_writes()
    }

    fn wait(&mut self, timeout: Option<Duration>, done: &mut Vec<Completion>) -> Result<()> {
        (**self).wait(timeout, done)
    }

    fn in_flight(&self) -> usize {
        (**self).in_flight()
    }

    fn waker(&self) -> Arc<dyn Wake> {
        (**self).waker()
    }

    fn commit_file(&self, file: FileId) -> Option<Arc<dyn CommitFile>> {
        (**self).commit_file(file)
    }
}

/// A file of an [`IoQueue`] for blocking writes. Any thread may use it while the queue has no
/// write in flight on the file. It uses direct I/O if the queue does.
pub trait CommitFile: Send + Sync + fmt::Debug {
    /// Writes all of `data` at `offset`, and makes it durable if a strategy is given: `Dsync` in
    /// one call, the others with a write and a sync. Offset and length are aligned as in an
    /// [`Op::Write`]. Returns the duration of the sync, if it was a separate call.
    ///
    /// # Errors
    ///
    /// The same as for an [`Op::Write`].
    fn commit(&self, data: &[u8], offset: u64, sync: Option<Strategy>) -> Result<Option<Duration>>;

    /// Like an [`Op::Sync`], but blocks. Other threads may write meanwhile.
    ///
    /// # Errors
    ///
    /// The same as for an [`Op::Sync`].
    fn sync(&self) -> Result<()>;

    /// Chooses between direct I/O and the page cache for all later writes to the file, also those
    /// of the queue. Does nothing for a file that was not opened for direct I/O.
    ///
    /// # Errors
    ///
    /// If the system refuses. The file is then unchanged.
    fn set_direct(&self, is_direct: bool) -> Result<()> {
        let _always_buffered = is_direct;
        Ok(())
    }
}

/// Runs a sync and returns its duration.
pub(super) fn timed(sync: impl FnOnce() -> Result<()>) -> Result<Option<Duration>> {
    let since = Instant::now();
    sync()?;
    Ok(Some(since.elapsed()))
}

/// Makes an [`IoQueue::wait`] return, now or the next time it is called.
pub trait Wake: Send + Sync {
    /// Wakes the queue's thread. An early wake-up is not lost, but several may be merged.
    fn wake(&self);
}
