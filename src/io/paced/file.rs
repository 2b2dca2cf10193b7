//! [`PacedFile`] and [`BackwardFile`]: files whose bulk reads a [`Pacer`] divides into pieces.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{Pacer, count_piece};
use crate::error::Result;
use crate::io::{FileView, StorageFile};
use crate::sync::plain::Mutex;

/// A shorter read is left alone, unless it continues a paced one.
pub(crate) const BULK_BYTES_MIN: u64 = 64 << 10;

/// A job's first prefetch has this size, and nobody waits for it, because the job may end there. It
/// also overtakes the read-ahead that the job's short reads have begun, which then finds its next
/// window cached, and ends.
const FIRST_BYTES: u64 = 2 << 20;

/// A read that returns sooner has not waited for the disk.
const WAIT_MIN: Duration = Duration::from_micros(50);

#[derive(Debug)]
pub(crate) struct PacedFile {
    file: Arc<dyn StorageFile>,
    /// The end of the file's batches, or `u64::MAX`. Reads after it are left alone.
    end: u64,
    pacer: Arc<Pacer>,
    fetch: Mutex<Fetch>,
}

#[derive(Debug, Default)]
struct Fetch {
    /// The last range that was asked for.
    wanted: Option<Range<u64>>,
    /// The end of the pieces that have arrived.
    arrived: u64,
    /// The end of the piece after them, and the time of its request.
    requested: Option<(u64, Instant)>,
}

impl PacedFile {
    pub(crate) fn new(file: Arc<dyn StorageFile>, end: u64, pacer: &Arc<Pacer>) -> PacedFile {
        PacedFile { file, end, pacer: Arc::clone(pacer), fetch: Mutex::default() }
    }

    /// Waits for the pieces of `wanted`, and requests one more if there is one before `end`. The
    /// disk reads that one while the caller verifies the others. Returns false if the file cannot
    /// be prefetched.
    pub(crate) fn fetch(&self, wanted: Range<u64>, end: u64) -> bool {
        let mut job = self.pacer.job.lock();
        if !self.pacer.paces(&mut job, wanted.end - wanted.start) {
            return true;
        }
        let mut fetch = self.fetch.lock();
        let reached = fetch.requested.map_or(fetch.arrived, |(end, _)| end);
        let last = fetch.wanted.replace(wanted.clone());
        if last.is_none_or(|last| !(last.start..=reached).contains(&wanted.start)) {
            fetch.arrived = wanted.start;
            fetch.requested = None;
        }
        if !job.has_begun {
            let first = wanted.start..end.min(wanted.start + FIRST_BYTES);
            if !self.file.prefetch(first.clone()) {
                return false;
            }
            fetch.arrived = first.end;
            fetch.requested = None;
            job.has_begun = true;
        }
        let pace = &mut job.pace;
        while fetch.arrived < wanted.end {
            if let Some((end, requested_at)) = fetch.requested.take() {
                let waiting_since = Instant::now();
                // Reading the piece's last byte waits for it. The caller's read reports any error.
                let _repeated_by_caller = self.file.read_at(&mut [0], end - 1);
                count_piece(pace, requested_at, waiting_since.elapsed() >= WAIT_MIN);
                fetch.arrived = end;
            }
            let Some(bytes) = pace.piece_bytes() else { break };
            let piece = fetch.arrived..end.min(fetch.arrived + bytes);
            if piece.is_empty() {
                break;
            }
            let requested = (piece.end, Instant::now());
            if !self.file.prefetch(piece) {
                return false;
            }
            fetch.requested = Some(requested);
        }
        true
    }

    fn is_bulk(&self, wanted: &Range<u64>) -> bool {
        let continues = |last: &Range<u64>| last.end == wanted.start;
        wanted.start < self.end
            && (wanted.end - wanted.start >= BULK_BYTES_MIN
                || self.fetch.lock().wanted.as_ref().is_some_and(continues))
    }
}

impl FileView for PacedFile {
    fn inner(&self) -> &dyn StorageFile {
        &*self.file
    }

    fn read(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        let to = offset.saturating_add(buf.len() as u64);
        if !self.is_bulk(&(offset..to)) || self.fetch(offset..to.min(self.end), self.end) {
            return self.file.read_at(buf, offset);
        }
        // The file is read past the cache.
        self.pacer.read_in_pieces(buf.len(), |piece| {
            self.file.read_at(&mut buf[piece.clone()], offset + piece.start as u64)
        })
    }

    fn read_uncached(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        // Only single blocks are read in this way. A scan of the disk has an `Uncached` file.
        self.file.read_uncached_at(buf, offset)
    }
}

/// A file in which each read ends where the last one began. A piece that reached beyond a read, as
/// those of a [`PacedFile`] do, would end in the cache, and so be taken for a sign of a fast disk.
#[derive(Debug)]
pub(crate) struct BackwardFile {
    pub(crate) file: Arc<dyn StorageFile>,
    pub(crate) pacer: Arc<Pacer>,
}

impl BackwardFile {
    /// Whether a read of `bytes` is to be paced. If so, it is counted.
    fn paces(&self, bytes: u64) -> bool {
        if bytes < BULK_BYTES_MIN {
            return false;
        }
        let mut job = self.pacer.job.lock();
        if job.short_bytes + bytes <= FIRST_BYTES {
            job.short_bytes += bytes;
            return false;
        }
        self.pacer.paces(&mut job, bytes)
    }
}

impl FileView for BackwardFile {
    fn inner(&self) -> &dyn StorageFile {
        &*self.file
    }

    fn read(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        if !self.paces(buf.len() as u64) {
            return self.file.read_at(buf, offset);
        }
        self.pacer.read_in_pieces(buf.len(), |piece| {
            let start = offset + piece.start as u64;
            // The pieces ascend, so the kernel would otherwise read ahead.
            self.file.prefetch(start..offset + piece.end as u64);
            self.file.read_at(&mut buf[piece], start)
        })
    }

    fn read_uncached(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        self.file.read_uncached_at(buf, offset)
    }
}
