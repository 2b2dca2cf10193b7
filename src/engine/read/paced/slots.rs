//! [`SlotPacer`] paces an iterator that reads records by their [`Slot`]s, in log order.
//!
//! Each of its reads is short. But where the records lie close together, the kernel sees a scan,
//! and reads ahead. So those stretches are prefetched in pieces before the iterator gets there.
//!
//! Threading: one owner.

use std::fs::File;
use std::io::Write;
use std::sync::Arc;

use super::output::PacedOutput;
use crate::engine::Log;
use crate::engine::catalog::borrowed::BorrowedFile;
use crate::engine::catalog::file_cache::FileCache;
use crate::engine::catalog::segments::Segments;
use crate::engine::read::reader::Reader;
use crate::engine::read::slot::Slot;
use crate::filesystem::is_local;
use crate::io::paced::{BULK_BYTES_MIN, PacedFile, Pacer};
use crate::seq::Seq;

/// An iteration counts as short until it has come this far.
const SHORT_BYTES: u64 = 16 << 10;
/// The most that the iterator reads with one call, unless a record is larger.
const STEP_BYTES: u64 = 64 << 10;
/// The stretch that is examined. It holds the largest piece.
const STRETCH_BYTES: u64 = 4 << 20;
/// Records that are further apart on average are not prefetched.
const GAP_BYTES_MAX: u64 = 16 << 10;

pub(crate) struct SlotPacer {
    pacer: Option<Arc<Pacer>>,
    files: Arc<FileCache>,
    pub(super) segments: Segments,
    /// The records up to this segment and offset need no further look; `None` before the first.
    prepared: Option<(Seq, u64)>,
    file: Option<(Seq, PacedFile)>,
}

impl SlotPacer {
    fn new(pacer: Option<Arc<Pacer>>, files: &Arc<FileCache>, segments: Segments) -> SlotPacer {
        SlotPacer { pacer, files: Arc::clone(files), segments, prepared: None, file: None }
    }

    /// Call this before reading the first of the iterator's remaining `slots`.
    #[inline]
    pub(crate) fn reach(&mut self, slots: &[Slot]) {
        let (segment, end) = (slots[0].segment(), end_of(&slots[0]));
        match self.prepared {
            Some(prepared) if (segment, end) <= prepared => {}
            Some(_) => {
                self.prepared = Some((segment, end + STEP_BYTES));
                self.prepare(slots);
            }
            None => self.prepared = Some((segment, end + SHORT_BYTES)),
        }
    }

    /// Paces the writes to `file` instead, unless it is on a file server.
    pub(crate) fn into_output(self, file: &File) -> impl Write {
        PacedOutput { file, pacer: if is_local(file) { self.pacer } else { None } }
    }

    fn prepare(&mut self, slots: &[Slot]) {
        // In a forked child, another thread may have held the locks.
        if self.files.process.is_forked() {
            return;
        }
        let Some(pacer) = &self.pacer else { return };
        let first = &slots[0];
        let (segment, start) = (first.segment(), first.place().offset);
        let written_seq = match &self.segments {
            Segments::Live(shared) => shared.watermarks.written(),
            Segments::Fixed(..) => u64::MAX,
        };
        let count = slots.partition_point(|slot| {
            slot.segment() == segment
                && slot.place().offset < end_of(first) + STRETCH_BYTES
                && slot.seq() <= written_seq
        });
        let Some(end) = slots[..count].last().map(end_of) else { return };
        let is_dense = (end - start) / count as u64 <= first.record_bytes() + GAP_BYTES_MAX;
        if !is_dense || end - start < BULK_BYTES_MIN {
            return;
        }
        if self.file.as_ref().is_none_or(|(open, _)| *open != segment) {
            self.file = self.segments.find(segment).map(|(info, _)| {
                let file = BorrowedFile::of(&self.files, &self.segments, &info);
                (segment, PacedFile::new(file, u64::MAX, pacer))
            });
        }
        if let Some((_, file)) = &self.file {
            // The last read before the next look may begin one step from here.
            file.fetch(start..end.min(end_of(first) + 2 * STEP_BYTES), end);
        }
    }
}

fn end_of(slot: &Slot) -> u64 {
    slot.place().offset + slot.record_bytes()
}

// An iterator can be used after a panic, which at most leaves a piece unread.
impl std::panic::UnwindSafe for SlotPacer {}
impl std::panic::RefUnwindSafe for SlotPacer {}

impl Log {
    pub(crate) fn slot_pacer(&self) -> SlotPacer {
        self.slots_paced_by(self.as_writer().map(Pacer::new))
    }

    /// Like [`slot_pacer`](Self::slot_pacer), with the pacer of a compaction.
    pub(crate) fn slots_paced_by(&self, pacer: Option<Arc<Pacer>>) -> SlotPacer {
        let segments = Segments::Live(Arc::clone(&self.inner.shared));
        SlotPacer::new(pacer, &self.inner.files, segments)
    }
}

impl Reader {
    pub(crate) fn slot_pacer(&self) -> SlotPacer {
        SlotPacer::new(self.pacer.as_deref().map(Pacer::fork), &self.files, self.segments.clone())
    }
}
