//! Requests an iterator's next few reads from the disk together, once one has missed the cache.
//!
//! The kernel cannot guess where the records of one stream among many are, so the iterator would
//! wait for the disk once for each. It therefore divides its reads into *windows*. If the thread
//! has read from a device during one window, the next one is requested as a whole.
//!
//! 1. A request is only a hint, so it changes no byte and no error. It covers nothing but the
//!    records that the iterator is about to read.
//! 2. Cached records cost one system call for each window, and those in the log's memory none.
//!
//! Only Linux takes the hints. Threading: one owner.

use std::ops::Range;
use std::sync::Arc;

use super::{GAP_BYTES_MAX, READ_BYTES_MAX, count_close, end_of};
use crate::engine::Log;
use crate::engine::catalog::segments::Segments;
use crate::engine::read::slot::Slot;
use crate::engine::recovery::SegmentInfo;
#[cfg(target_os = "linux")]
use crate::sys::device_bytes_read;

/// The limits of a window. A commit may have to wait for all of it in the disk's queue.
const WINDOW_READS_MAX: usize = 16;
const WINDOW_BYTES_MAX: u64 = 256 << 10;

/// The window of one iterator, which pins its segments.
pub(crate) struct Prefetch {
    /// The slots that remain of this window.
    left: usize,
    /// The reads of the next window. The caller may want only a few records, so it starts at one.
    reads: usize,
    /// What the thread had read from devices when this window began. The hints count too, so they
    /// continue until a whole window is found in the cache.
    device_bytes: Option<u64>,
}

impl Prefetch {
    pub(crate) fn new() -> Prefetch {
        Prefetch { left: 0, reads: 1, device_bytes: None }
    }

    /// Call this before the first of the iterator's remaining `slots` is read.
    #[inline]
    pub(crate) fn advance(&mut self, slots: &[Slot], log: &Log) {
        if self.left == 0 {
            self.begin_window(slots, log);
        }
        self.left -= 1;
    }

    fn begin_window(&mut self, slots: &[Slot], log: &Log) {
        let mut bytes = 0;
        for read in reads_of(slots).take(self.reads) {
            let range = range_of(read);
            bytes += range.end - range.start;
            if self.left > 0 && bytes > WINDOW_BYTES_MAX {
                break;
            }
            self.left += read.len();
        }
        self.reads = WINDOW_READS_MAX.min(2 * self.reads);
        let is_only_window = self.device_bytes.is_none() && self.left == slots.len();
        // In a forked child, the lock of the recent records may be held forever.
        if is_only_window || log.require_own_process().is_err() || is_recent(&slots[0], log) {
            return;
        }
        let device_bytes = device_bytes_read();
        if self.device_bytes.replace(device_bytes).is_some_and(|before| before != device_bytes) {
            request(&slots[..self.left], log);
        }
    }
}

/// Requests all reads of a window except the first, which follows at once.
fn request(window: &[Slot], log: &Log) {
    // A simulated disk has no page cache, and its calls must not depend on the thread's reads.
    if log.inner.storage.dir_file().is_none() {
        return;
    }
    let segments = Segments::Live(Arc::clone(&log.inner.shared));
    for (before, read) in reads_of(window).zip(reads_of(window).skip(1)) {
        let segment = read[0].segment();
        let range = range_of(read);
        let end = range_of(before).end;
        // The kernel reads further ahead of sequential reads than a hint would.
        let is_sequential =
            before[0].segment() == segment && (end..end + GAP_BYTES_MAX).contains(&range.start);
        if !is_sequential
            && !is_recent(&read[read.len() - 1], log)
            && let Some((found, _)) = segments.find(read[0].place().seq)
            && let Ok(file) = log.inner.files.get(&found, || is_live(&segments, &found))
        {
            file.prefetch(range);
        }
    }
}

/// After a cut, another segment may begin with the same record.
fn is_live(segments: &Segments, segment: &SegmentInfo) -> bool {
    let same = |it: &SegmentInfo| (it.first_seq, it.cuts) == (segment.first_seq, segment.cuts);
    segments.find(segment.first_seq).is_some_and(|(found, _)| same(&found))
}

/// Divides `slots` into those that are read together.
fn reads_of(mut slots: &[Slot]) -> impl Iterator<Item = &[Slot]> {
    std::iter::from_fn(move || {
        if slots.is_empty() { None } else { slots.split_off(..count_close(slots, READ_BYTES_MAX)) }
    })
}

fn range_of(read: &[Slot]) -> Range<u64> {
    read[0].place().offset..end_of(&read[read.len() - 1])
}

fn is_recent(slot: &Slot, log: &Log) -> bool {
    log.is_recent(slot.place().seq)
}

/// Other systems do not count the reads of a thread, so they get no hints.
#[cfg(not(target_os = "linux"))]
fn device_bytes_read() -> u64 {
    0
}
