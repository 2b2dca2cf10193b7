//! When a batch shares the write and sync of the batch before it.
//!
//! Batches fill up and queue while a flush is in flight. A sync for each of them would cost
//! bandwidth: many disks, and most virtual ones, write nothing during a flush. Larger batches
//! would save the same syncs, but make every reader verify more at a time.

use crate::engine::commit::queue::batch::QueuedBatch;
use crate::io::FileId;

/// The limits of a joined write. Beyond them, a sync is a small part of its time.
const BATCHES_MAX: usize = 16;
const BYTES_MAX: usize = 64 << 20;

/// A synced write that is still in the outbox, so that more batches can join it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OpenWrite {
    file: FileId,
    batches: usize,
    bytes_left: usize,
}

impl OpenWrite {
    pub(crate) fn new(first: &QueuedBatch, queue_bytes: usize) -> OpenWrite {
        // Appenders fill one half of the queue while the other half is written.
        let bytes_left = (queue_bytes / 2).min(BYTES_MAX).saturating_sub(first.end);
        OpenWrite { file: first.file, batches: 1, bytes_left }
    }

    /// Adds `next` if it may join. Returns whether it did.
    pub(crate) fn add(&mut self, next: &QueuedBatch) -> bool {
        let fits = self.batches < BATCHES_MAX && next.end <= self.bytes_left;
        if !fits || next.file != self.file || !next.sync {
            return false;
        }
        self.batches += 1;
        self.bytes_left -= next.end;
        true
    }
}
