//! Opens the segment that has a reader's next record, and finds the batch of that record.
//!
//! The index knows the batches that were visited before, and a [search](crate::segment::seek) finds
//! the others. Both give only a hint, so the reader repeats a scan that fails from the start of the
//! segment. A hint can lead to a copy of the right batch inside a record, and no batch follows
//! that.

use std::sync::Arc;

use super::place::{Hint, OpenSegment};
use super::{CurrentSegment, Reader};
use crate::engine::catalog::borrowed::BorrowedFile;
use crate::engine::catalog::segments::Segments;
use crate::engine::catalog::state_watch::Truncation;
use crate::engine::for_readers::sparse_index::Neighbours;
use crate::engine::recovery::SegmentInfo;
use crate::error::{Error, Result};
use crate::io::StorageFile;
use crate::io::paced::{PacedFile, Pacer};
use crate::segment::reader::SegmentScanner;
use crate::segment::seek::{Boundary, Found, Seek, Shape, first_header};
use crate::segment::window::{WINDOW_BYTES, Window};
use crate::seq::Seq;

impl Reader {
    /// Opens the segment that has the next record, at the batch of that record if it can be found.
    pub(super) fn enter(&self, previous: Option<&SegmentScanner>) -> Result<CurrentSegment> {
        let segment = self.open_segment()?;
        let (first_seq, seq) = (segment.info.first_seq.get(), self.next.get());
        if seq == first_seq {
            return self.scan_of(segment, None, previous);
        }
        let known = match self.index().map(|index| index.find(first_seq, seq)) {
            Some(Ok((at, salt))) => {
                let hint = Hint { at, salt, window: None };
                let current = self.scan_of(segment, Some(hint), previous)?;
                return Ok(CurrentSegment { is_indexed: true, ..current });
            }
            Some(Err(neighbours)) => neighbours,
            None => Neighbours::default(),
        };
        let hint = self.search(&segment, known, seq)?;
        let hint =
            hint.map(|(Found { at, window, .. }, salt)| Hint { at, salt, window: Some(window) });
        self.scan_of(segment, hint, previous)
    }

    /// Opens the segment that has the next record.
    pub(in crate::engine::read) fn open_segment(&self) -> Result<OpenSegment> {
        let Some((info, last_seq)) = self.segments.find(self.next) else {
            return Err(self.no_segment()?);
        };
        let first_seq = info.first_seq;
        if last_seq < self.next {
            return Err(self.no_segment()?);
        }
        let file = match self.files.get(&info, || self.check_live(first_seq).is_ok()) {
            Ok(_) if self.borrows => BorrowedFile::of(&self.files, &self.segments, &info),
            Ok(file) => file,
            Err(error) => {
                self.check_live(first_seq)?;
                self.files.require_unchanged()?;
                return Err(error);
            }
        };
        // After a cut, the file may hold new records. After a front truncation, an open file still
        // holds the old ones.
        if let Some(Truncation { first_seq, is_cut: true }) = self.truncated_elsewhere()? {
            return Err(Error::Truncated { seq: self.next, first_seq });
        }
        Ok(OpenSegment { info, last_seq, file })
    }

    /// Paces the reads of the batches that `segment` has now. A search is not paced, because a
    /// short read may be waiting for it.
    fn paced(&self, file: Arc<dyn StorageFile>, segment: &SegmentInfo) -> Arc<dyn StorageFile> {
        let Some(pacer) = &self.pacer else { return file };
        let active = match (&self.segments, segment.last_seq) {
            (Segments::Live(shared), Seq::NONE) => shared.queue().active(),
            _ => None,
        };
        let end = match active {
            Some((first_seq, bytes)) if first_seq == segment.first_seq.get() => bytes,
            // A tail of another process does not measure the sealed segments. It has just scanned
            // the last one, which is therefore cached.
            _ if segment.bytes == 0 && segment.last_seq != Seq::NONE => u64::MAX,
            _ => segment.bytes,
        };
        Arc::new(PacedFile::new(file, end, pacer))
    }

    /// The same reader with the pacer of a compaction.
    pub(crate) fn paced_by(self, pacer: Option<Arc<Pacer>>) -> Reader {
        Reader { pacer, ..self }
    }

    /// Searches `segment` for the batch of record `seq`, and returns the segment's salt too. `None`
    /// if only a scan from its start can find that batch.
    pub(in crate::engine::read) fn search(
        &self,
        segment: &OpenSegment,
        known: Neighbours,
        seq: u64,
    ) -> Result<Option<(Found, u64)>> {
        let start = Boundary { offset: 0, seq: segment.info.first_seq.get() };
        let (shape, low) = match known.shape {
            Some(shape) if self.is_searchable(segment.info.first_seq, shape.salt) => {
                (shape, known.before.unwrap_or(start))
            }
            Some(shape) => {
                let found =
                    |at| (Found { at, header: None, window: Window::default() }, shape.salt);
                return Ok(known.before.map(found));
            }
            None => {
                let Some(header) = first_header(&*segment.file, start.seq) else { return Ok(None) };
                if seq <= header.last_seq() {
                    let found =
                        Found { at: start, header: Some(header), window: Window::default() };
                    return Ok(Some((found, header.salt)));
                }
                (Shape::of(&header), Boundary::after(0, &header))
            }
        };
        let high = known.after.map_or_else(|| self.end_of(segment), Ok)?;
        Ok(Some((Seek::new(&*segment.file, shape, low, high).record(seq), shape.salt)))
    }

    /// Whether a search can tell the headers of `segment`, which have `salt`, from its records.
    pub(super) fn is_searchable(&self, segment: Seq, salt: u64) -> bool {
        salt != 0 && segment.get() >= self.files.origin.v1_before
    }

    /// A boundary at or after the last batch of `segment`.
    pub(in crate::engine::read) fn end_of(&self, segment: &OpenSegment) -> Result<Boundary> {
        let OpenSegment { info, last_seq, file } = segment;
        if let (Segments::Live(shared), Seq::NONE) = (&self.segments, info.last_seq) {
            let queue = shared.queue();
            if let Some((first_seq, offset)) = queue.active_end()
                && first_seq == info.first_seq.get()
            {
                return Ok(Boundary { offset, seq: queue.appended_seq().saturating_add(1) });
            }
        }
        let offset = if info.bytes > 0 { info.bytes } else { file.bytes()? };
        Ok(Boundary { offset, seq: last_seq.get().saturating_add(1) })
    }

    /// A scanner that verifies headers of `segment` with small reads.
    pub(in crate::engine::read) fn verifier_of(
        &self,
        segment: &OpenSegment,
    ) -> Result<SegmentScanner> {
        let file = Arc::clone(&segment.file);
        let first_seq = segment.info.first_seq.get();
        let scanner = SegmentScanner::new(file, self.shard.get(), self.files.origin, first_seq)?;
        Ok(scanner.reading_a_page(None))
    }

    /// A scan of `segment` from `hint`, or from its start.
    pub(super) fn scan_of(
        &self,
        segment: OpenSegment,
        hint: Option<Hint>,
        previous: Option<&SegmentScanner>,
    ) -> Result<CurrentSegment> {
        let OpenSegment { info, last_seq, file } = segment;
        let file = self.paced(file, &info);
        let (shard, origin, first_seq) = (self.shard.get(), self.files.origin, info.first_seq);
        let scanner = if self.is_page {
            SegmentScanner::assuming(file, info.bytes, shard, origin, first_seq.get())
                .reading_a_page(previous)
        } else {
            SegmentScanner::new(file, shard, origin, first_seq.get())?
                .reading_by_batch(WINDOW_BYTES)
        };
        let mut scanner = scanner.with_cut_count(info.cuts);
        let is_hinted = hint.as_ref().is_some_and(|hint| hint.at.offset > 0);
        if let Some(Hint { at, salt, window }) = hint {
            if is_hinted {
                scanner = scanner.beginning_at(at.offset, at.seq, salt);
            }
            if let Some(window) = window {
                scanner = scanner.continuing(window);
            }
        }
        let segment = first_seq;
        Ok(CurrentSegment { segment, last_seq, scanner, batch: None, is_hinted, is_indexed: false })
    }
}
