//! Reads records that lie close together with one call, for an iterator over [`Slot`]s.
//!
//! 1. A joint read is only a short cut, and reports no error. A record that it does not deliver
//!    intact is read alone, so a neighbour's damage or bad sector neither fails a record nor
//!    changes its error.
//! 2. It is checked like the read of its last record: the segment must be live afterwards, so the
//!    bytes are not those of a recycled file, and no cut has removed any of the records.
//! 3. The bytes stay valid, because a log with slots is never cut, and an iterator pins its
//!    segments. A read-only store pins nothing, and may return records that were freed since.
//! 4. Callers copy each record, so that no value keeps the buffer alive. They also check for each
//!    one that the log is still open.
//!
//! Threading: one owner.

pub(crate) mod prefetch;

use std::sync::Arc;

use crate::engine::Log;
use crate::engine::catalog::file_cache::{FileCache, is_record};
use crate::engine::catalog::segments::Segments;
use crate::engine::read::reader::Reader;
use crate::engine::read::slot::Slot;
use crate::engine::record::RecordRef;
use crate::format::RECORD_HEAD_SIZE;

/// Copying a longer gap between two records takes more time than another call.
const GAP_BYTES_MAX: u64 = 4 << 10;
/// The caller may want only the first record, so the reads start small.
const FIRST_READ_BYTES: u64 = 3 << 10;
const READ_BYTES_MAX: u64 = 64 << 10;

/// The buffer of one iterator.
pub(crate) struct Neighbours {
    bytes: Vec<u8>,
    /// The offset of `bytes` in their segment.
    start: u64,
    /// How many more slots the last read was meant for. Those that it has missed get no second
    /// joint read, which would wait for the same bad sector again.
    left: usize,
    read_bytes: u64,
}

impl Neighbours {
    pub(crate) fn new() -> Neighbours {
        Neighbours { bytes: Vec::new(), start: 0, left: 0, read_bytes: FIRST_READ_BYTES }
    }

    /// The verified data of the first of the iterator's remaining `slots`; `None` if that must be
    /// read alone. Call it once for each slot, with `read_together` of a [`Log`] or a [`Reader`].
    #[inline]
    pub(crate) fn next(
        &mut self,
        slots: &[Slot],
        read: impl FnOnce(&[Slot]) -> Option<Vec<u8>>,
    ) -> Option<&[u8]> {
        let place = slots[0].place();
        if self.left == 0 {
            self.bytes = Vec::new();
            self.start = place.offset;
            self.left = count_close(slots, self.read_bytes);
            self.read_bytes = READ_BYTES_MAX.min(4 * self.read_bytes);
            if self.left > 1 {
                self.bytes = read(&slots[..self.left]).unwrap_or_default();
            }
        }
        self.left -= 1;
        let rest = self.bytes.get((place.offset - self.start) as usize..)?;
        let stored = rest.get(..slots[0].record_bytes() as usize)?;
        if is_record(stored, place.bytes) { Some(&stored[RECORD_HEAD_SIZE..]) } else { None }
    }
}

/// How many of the first slots follow each other closely within `bytes_max`; at least one.
fn count_close(slots: &[Slot], bytes_max: u64) -> usize {
    let first = slots[0].place();
    let is_close = |[before, slot]: &&[Slot; 2]| {
        let near = end_of(before)..end_of(before) + GAP_BYTES_MAX;
        slot.segment() == first.segment
            && near.contains(&slot.place().offset)
            && end_of(slot) - first.offset <= bytes_max
    };
    1 + slots.array_windows().take_while(is_close).count()
}

fn end_of(slot: &Slot) -> u64 {
    slot.place().offset + slot.record_bytes()
}

/// The bytes from the first of `slots` to the end of the last: invariant 2.
fn read_span(files: &FileCache, segments: &Segments, slots: &[Slot]) -> Option<Vec<u8>> {
    let [first, .., last] = slots else { return None };
    let offset = first.place().offset;
    let bytes = (end_of(last) - offset) as u32 - RECORD_HEAD_SIZE as u32;
    Some(files.read_live(segments, RecordRef { offset, bytes, ..last.place() }).ok()?.data)
}

impl Log {
    /// Reads the neighbouring `slots`, except for those in memory: an async task that has only
    /// such records left must not wait for the disk.
    pub(crate) fn read_together(&self, slots: &[Slot]) -> Option<Vec<u8>> {
        self.require_own_process().ok()?;
        let written = self.written_seq().get();
        let is_stored = |slot: &Slot| slot.seq() <= written && !self.is_recent(slot.place().seq);
        if !is_stored(&slots[0]) || self.check().is_err() {
            return None;
        }
        let stored = &slots[..slots.partition_point(is_stored)];
        read_span(&self.inner.files, &Segments::Live(Arc::clone(&self.inner.shared)), stored)
    }
}

impl Reader {
    /// Reads neighbouring `slots` of records that this reader has.
    pub(crate) fn read_together(&self, slots: &[Slot]) -> Option<Vec<u8>> {
        self.require_own_process().ok()?;
        read_span(&self.files, &self.segments, slots)
    }
}
