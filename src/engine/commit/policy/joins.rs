//! When a batch shares the linked write and sync of the batch before it.
//!
//! Full batches queue up only if the disk is the bottleneck. A sync for each of them would then
//! cost bandwidth: many disks, and most virtual ones, write nothing during a flush. Larger batches
//! would save the same syncs, but make every reader verify more at a time.

use crate::engine::commit::queue::batch::QueuedBatch;
use crate::io::FileId;

/// The limits of a joined write. A quarter of the default queue lets several be in flight.
const BATCHES_MAX: usize = 4;
const BYTES_MAX: usize = 4 << 20;

/// A linked write that is still in the outbox, so that more batches can join it.
#[derive(Clone, Copy)]
pub(crate) struct OpenWrite {
    file: FileId,
    batches: usize,
    bytes: usize,
}

impl OpenWrite {
    pub(crate) fn new(file: FileId) -> OpenWrite {
        OpenWrite { file, batches: 0, bytes: 0 }
    }

    pub(crate) fn with_batch(self, bytes: usize) -> OpenWrite {
        OpenWrite { batches: self.batches + 1, bytes: self.bytes + bytes, ..self }
    }

    pub(crate) fn takes(self, next: &QueuedBatch) -> bool {
        let fits = self.batches < BATCHES_MAX && self.bytes + next.end <= BYTES_MAX;
        fits && next.file == self.file && next.is_closed && next.sync
    }
}
