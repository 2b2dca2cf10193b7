//! [`Pacer`] limits how much a bulk read or a copy delays the appends of a log, in any process.
//!
//! The kernel's read-ahead and writeback keep megabytes in the disk's queue, and each write of a
//! commit waits behind them: at 125 MB/s, 4 MiB take 34 ms. So while the log takes appends, a pacer
//! lets its job have one *piece* at a time there. Behind 256 KiB, that commit waits 2 ms.
//!
//! | transfer | a piece is |
//! |---|---|
//! | a read through the page cache | prefetched, while the caller verifies the one before it |
//! | a direct read, or one that goes backwards | a part of that read |
//! | a copy's write | written back before the next one |
//! | a compaction's append | durable before the next one |
//!
//! 1. Pacing changes no byte and no error. A prefetch is only a hint to the kernel, and the result
//!    comes from the same read as without it.
//! 2. A tail that is paced below the log's rate would never catch up. So while the log grows about
//!    as fast as the tail reads, the pieces double, and above 4 MiB the tail is not paced at all.
//! 3. No piece passes the segment's last batch, if that is known. Later blocks are yet to be
//!    written, and each direct write would first have to evict them from the page cache.
//! 4. A short read waits for no piece.
//!
//! The kernel's read-ahead cannot be turned off once it runs: each window that it loads marks the
//! page whose read loads the next one. Prefetched pages have no such mark. So a pacer prefetches
//! all that its job reads, and a read-ahead that another reader has begun runs to the file's end.
//!
//! Threading: any thread, but a pacer serves one job, and its lock is held while a piece is read.

mod file;
mod pace;

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use crate::sync::plain::Mutex;

pub(crate) use file::{BULK_BYTES_MIN, BackwardFile, PacedFile};
use pace::Pace;
pub(crate) use pace::Progress;

#[cfg(test)]
thread_local! {
    /// How many pieces this thread has waited for.
    pub(crate) static PIECES: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// The writer of the log that a pacer protects.
pub(crate) trait Writer: Send + Sync {
    /// Whether it has written a batch in about the last second.
    fn is_active(&self) -> bool;

    fn progress(&self) -> Progress;
}

/// Paces one job, across its files.
pub(crate) struct Pacer {
    writer: Arc<dyn Writer>,
    job: Mutex<Job>,
}

struct Job {
    pace: Pace,
    /// It has prefetched something, and so is no longer short.
    has_begun: bool,
    /// What it has read backwards while it counted as short.
    short_bytes: u64,
    is_stopped: bool,
    /// The bytes of the current piece that are not written back.
    dirty_bytes: u64,
}

impl Pacer {
    /// For a job with a fixed end.
    pub(crate) fn new(writer: Arc<dyn Writer>) -> Arc<Pacer> {
        Pacer::with(writer, Pace::new(false))
    }

    /// For a reader that follows the log (invariant 2).
    pub(crate) fn of_tail(writer: Arc<dyn Writer>) -> Arc<Pacer> {
        Pacer::with(writer, Pace::new(true))
    }

    /// For a job that appends what it reads to the same log.
    pub(crate) fn of_compaction(writer: Arc<dyn Writer>) -> Arc<Pacer> {
        Pacer::with(writer, Pace::of_compaction())
    }

    /// For the writes of what a reader returns, which has a pacer of its own.
    #[cfg(feature = "cli-support")]
    pub(crate) fn of_output(writer: Arc<dyn Writer>, is_tail: bool) -> Arc<Pacer> {
        Pacer::with(writer, Pace::of_output(is_tail))
    }

    fn with(writer: Arc<dyn Writer>, pace: Pace) -> Arc<Pacer> {
        let job = Job { pace, has_begun: false, short_bytes: 0, is_stopped: false, dirty_bytes: 0 };
        Arc::new(Pacer { writer, job: Mutex::new(job) })
    }

    /// A pacer for another job on the same log, with a fixed end.
    pub(crate) fn fork(&self) -> Arc<Pacer> {
        Pacer::new(Arc::clone(&self.writer))
    }

    /// Notes that the reader has moved, and that its next read may be a short one.
    pub(crate) fn restart(&self) {
        let mut job = self.job.lock();
        job.has_begun = false;
        job.short_bytes = 0;
    }

    /// Leaves all further transfers alone.
    pub(crate) fn stop(&self) {
        self.job.lock().is_stopped = true;
    }

    /// Whether a transfer of `bytes` is to be paced. If so, it is counted.
    fn paces(&self, job: &mut Job, bytes: u64) -> bool {
        let is_paced = !job.is_stopped && self.writer.is_active();
        if is_paced {
            job.pace.count_bytes(bytes, || self.writer.progress());
        }
        is_paced
    }

    /// Calls `read` for each piece of `len` bytes, until one is short. Returns the total.
    fn read_in_pieces<E>(
        &self,
        len: usize,
        mut read: impl FnMut(Range<usize>) -> Result<usize, E>,
    ) -> Result<usize, E> {
        let mut job = self.job.lock();
        let pace = &mut job.pace;
        let mut done = 0;
        while done < len {
            // The pieces have equal sizes, because a short last one would look like a fast disk.
            let left = len - done;
            let pieces = pace.piece_bytes().map_or(1, |bytes| left.div_ceil(bytes as usize));
            let wanted = left.div_ceil(pieces).next_multiple_of(super::BUF_ALIGN).min(left);
            let start = Instant::now();
            let found = read(done..done + wanted)?;
            done += found;
            if found < wanted {
                break;
            }
            count_piece(pace, start, true);
        }
        Ok(done)
    }

    /// Calls `write` for each part of `len` bytes, and `write_back` whenever a piece is full.
    ///
    /// Waiting for a writeback consumes its error, so a later sync would succeed although the data
    /// is lost. The caller must therefore treat an error as that of a sync.
    pub(crate) fn write<E>(
        &self,
        len: usize,
        mut write: impl FnMut(Range<usize>) -> Result<(), E>,
        write_back: impl Fn() -> Result<(), E>,
    ) -> Result<(), E> {
        let mut done = 0;
        while done < len {
            let part = (len - done).min(self.write_bytes_max());
            write(done..done + part)?;
            self.count_write(part as u64, part as u64, &write_back)?;
            done += part;
        }
        Ok(())
    }

    /// The rest of the current piece, for a caller that makes its own writes. It is never zero.
    pub(crate) fn write_bytes_max(&self) -> usize {
        let job = self.job.lock();
        match job.pace.piece_bytes() {
            Some(bytes) if !job.is_stopped && self.writer.is_active() => {
                // A tail's pieces can shrink below what it has written already.
                bytes.saturating_sub(job.dirty_bytes).max(1) as usize
            }
            _ => usize::MAX,
        }
    }

    /// Counts a write of `bytes`, which stand for `log_bytes` of the log, and calls `write_back` if
    /// the piece is full. An error means the same as for [`write`](Self::write).
    pub(crate) fn count_write<E>(
        &self,
        bytes: u64,
        log_bytes: u64,
        write_back: impl FnOnce() -> Result<(), E>,
    ) -> Result<(), E> {
        let mut job = self.job.lock();
        let dirty_bytes = std::mem::take(&mut job.dirty_bytes) + bytes;
        if !self.paces(&mut job, log_bytes) {
            return Ok(());
        }
        let Some(piece_bytes) = job.pace.piece_bytes() else { return Ok(()) };
        if dirty_bytes < piece_bytes {
            job.dirty_bytes = dirty_bytes;
            return Ok(());
        }
        let start = Instant::now();
        write_back()?;
        count_piece(&mut job.pace, start, true);
        Ok(())
    }

    /// The size of the next piece, for a job that divides its transfers itself; `None` if it is not
    /// paced now.
    pub(crate) fn next_piece_bytes(&self) -> Option<u64> {
        let mut job = self.job.lock();
        if self.paces(&mut job, 0) { job.pace.piece_bytes() } else { None }
    }
}

fn count_piece(pace: &mut Pace, requested_at: Instant, was_awaited: bool) {
    pace.count_piece(requested_at.elapsed(), was_awaited);
    #[cfg(test)]
    PIECES.set(PIECES.get() + 1);
}

impl fmt::Debug for Pacer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pacer").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::atomic::AtomicU64;
    use std::sync::atomic::Ordering::Relaxed;

    use super::*;

    struct Growing(AtomicU64);

    impl Writer for Growing {
        fn is_active(&self) -> bool {
            true
        }

        fn progress(&self) -> Progress {
            Progress { written_bytes: self.0.load(Relaxed), ..Progress::default() }
        }
    }

    #[test]
    fn the_writes_of_a_tail_are_not_paced_while_it_falls_behind() {
        const BYTES: usize = 8 << 20;
        let log = Arc::new(Growing(AtomicU64::new(0)));
        let pacer = Pacer::of_tail(Arc::clone(&log) as _);
        // Returns whether the last write was paced.
        let write_while_growing_by = |grown_bytes: usize| {
            let is_paced = Cell::new(false);
            for _ in 0..100 {
                is_paced.set(false);
                log.0.fetch_add(grown_bytes as u64, Relaxed);
                let mut written = 0;
                let write = |part: Range<usize>| {
                    assert_eq!(part.start, written);
                    written = part.end;
                    Ok::<(), ()>(())
                };
                let write_back = || {
                    is_paced.set(true);
                    Ok(())
                };
                pacer.write(BYTES, write, write_back).unwrap();
                assert_eq!(written, BYTES);
            }
            is_paced.get()
        };
        assert!(!write_while_growing_by(2 * BYTES));
        assert!(write_while_growing_by(BYTES / 10));
    }
}
