//! Reads a log backwards, from a reader's end.
//!
//! A batch does not say where the one before it begins. So the reader loads a *stretch* of the
//! file that ends where its last records began, scans it forwards from its first header, and returns
//! those records in reverse.
//!
//! ```text
//! file     ... batch | batch | batch | batch | returned already
//! stretch      [ kept | scanned              ]
//! ```
//!
//! 1. The bytes before that header are kept for the next stretch, so each byte is read once.
//! 2. Stretches start small and double, like the reads of a page.
//! 3. A stretch is only a hint. If its scan fails, the reader looks up the one batch that it needs
//!    next. So damage fails no record after it, and only that lookup reports an error.

use super::Reader;
use super::enter::{Hint, OpenSegment};
use crate::engine::record::Record;
use crate::error::{Error, Result};
use crate::format::BatchHeader;
use crate::segment::headers::Headers;
use crate::segment::seek::{Boundary, Shape, first_header};
use crate::segment::window::{PAGE_READ_BYTES, WINDOW_BYTES, Window};
use crate::seq::Seq;

/// The back of a reader.
#[derive(Default)]
pub(super) struct Back {
    /// The records of the last stretch that are not returned yet, in order.
    records: Vec<Record>,
    rest: Option<Rest>,
}

/// The part of a segment before the last stretch.
struct Rest {
    segment: Seq,
    end: Boundary,
    /// Of a batch next to `end`.
    shape: Shape,
    /// Where the stretches begin, if the segment cannot be searched.
    starts: Vec<Boundary>,
    read_bytes: u64,
    window: Window,
}

impl Rest {
    fn new(segment: Seq, end: Boundary, shape: Shape, starts: Vec<Boundary>) -> Rest {
        let read_bytes = PAGE_READ_BYTES as u64;
        Rest { segment, end, shape, starts, read_bytes, window: Window::default() }
    }

    /// Divides a segment that cannot be searched, up to record `seq`, in one walk over its headers.
    fn by_headers(segment: &OpenSegment, shard: u16, seq: Seq) -> Option<Rest> {
        let first_seq = segment.info.first_seq;
        let mut headers = Headers::new(shard, None, first_seq.get());
        let mut starts = Vec::<Boundary>::new();
        loop {
            let (offset, header) = headers.next(&*segment.file).ok()??;
            if starts.last().is_none_or(|last| offset - last.offset >= WINDOW_BYTES as u64) {
                starts.push(Boundary { offset, seq: header.first_seq });
            }
            if header.last_seq() >= seq.get() {
                let end = Boundary { offset: offset + header.end_bytes(), seq: seq.next().get() };
                // The header is not verified, and must not cause a large allocation.
                let is_in_file = end.offset <= segment.file.bytes().ok()?;
                return is_in_file.then(|| Rest::new(first_seq, end, Shape::of(&header), starts));
            }
        }
    }

    /// Loads the stretch before `end`, and moves `end` to its first batch.
    fn load_stretch(&mut self, segment: &OpenSegment) -> Option<Hint> {
        self.end = match self.starts.pop() {
            Some(start) => {
                self.window.load_before(&*segment.file, start.offset, self.end.offset).ok()?;
                start
            }
            None => self.load_to_header(segment)?,
        };
        Some(Hint { at: self.end, salt: self.shape.salt, window: Some(self.window.clone()) })
    }

    /// Reads backwards until the window has a header before `end`, and returns the first one.
    fn load_to_header(&mut self, segment: &OpenSegment) -> Option<Boundary> {
        let mut searched = self.window.start().unwrap_or(self.end.offset);
        // If the batches have one size, the stretch then begins with a header.
        let mut bytes = self.read_bytes.next_multiple_of(self.shape.frame_bytes);
        self.read_bytes = (2 * self.read_bytes).min(WINDOW_BYTES as u64);
        while searched > 0 {
            let from = searched.saturating_sub(bytes);
            self.window.load_before(&*segment.file, from, self.end.offset).ok()?;
            self.window.start()?;
            let is_before = |it: &BatchHeader| it.last_seq() < self.end.seq;
            if let Some((skipped, header)) =
                self.shape.find_header(self.window.after(from), is_before)
            {
                self.shape = Shape::of(&header);
                return Some(Boundary { offset: from + skipped, seq: header.first_seq });
            }
            (searched, bytes) = (from, self.end.offset - from);
        }
        None
    }
}

impl Reader {
    /// The last record that is left, if it is loaded and no cut has removed it.
    #[inline(always)]
    fn next_of_stretch(&mut self) -> Option<Record> {
        let seq = self.until;
        let is_cut = seq > self.segments.left_since(self.mark);
        if seq < self.next || is_cut || self.failed || self.files.process.is_forked() {
            return None;
        }
        let record = self.back.as_mut()?.records.pop()?;
        debug_assert_eq!(record.seq(), seq, "records come in order");
        self.until = seq.prev();
        Some(record)
    }

    /// Loads another stretch. Returns false at the front.
    #[inline(never)]
    fn retreat(&mut self) -> Result<bool> {
        if self.failed {
            return Ok(false);
        }
        let result = self.load_back();
        if !matches!(result, Ok(true)) {
            self.failed = true;
            self.current = None;
            self.back = None;
        }
        result
    }

    fn load_back(&mut self) -> Result<bool> {
        self.require_own_process()?;
        // The damage is the reader's last item, and so the first from this end.
        if let Some(damage) = self.damage() {
            return Err(damage);
        }
        if self.until < self.next {
            return Ok(false);
        }
        let mut back = self.back.take().unwrap_or_default();
        if !back.records.is_empty() {
            // Only a cut stops a reader inside a stretch.
            return Err(Error::Truncated { seq: self.until, first_seq: self.first_seq() });
        }
        if self.scan_stretch(&mut back).is_none() {
            back.records.clear();
            self.scan_last_batch(&mut back)?;
        }
        self.back = Some(back);
        Ok(true)
    }

    /// A forward reader at the last record that is left.
    fn fork_at_back(&self) -> Reader {
        Reader { until: self.until, ..self.fork(self.until) }
    }

    /// Loads the records of the next stretch. `None` if there is none, or if its scan fails.
    fn scan_stretch(&self, back: &mut Back) -> Option<()> {
        let mut scan = self.fork_at_back();
        let segment = scan.open_segment().ok()?;
        let first_seq = segment.info.first_seq;
        let mut rest = match back.rest.take().filter(|rest| rest.segment == first_seq) {
            Some(rest) => rest,
            None if first_header(&*segment.file, first_seq.get()).is_some() => return None,
            None => Rest::by_headers(&segment, self.shard.get(), self.until)?,
        };
        let hint = rest.load_stretch(&segment)?;
        scan.next = Seq::new(hint.at.seq).max(self.next).max(first_seq);
        let mut current = scan.scan_of(segment, Some(hint), None).ok()?;
        // The caller has a cheaper remedy than a scan from the start of the segment.
        current.is_hinted = false;
        scan.current = Some(current);
        scan.read_into(&mut back.records).ok()?;
        back.rest = Some(rest);
        Some(())
    }

    /// Looks up the batch of the last record that is left, and loads its records.
    fn scan_last_batch(&self, back: &mut Back) -> Result<()> {
        let mut scan = self.fork_at_back();
        let mut found = None;
        while found.is_none() {
            scan.load(|batch, segment, _| {
                if batch.header().last_seq() >= self.until.get() {
                    let start = Boundary { offset: batch.offset(), seq: batch.header().first_seq };
                    found = Some(Rest::new(segment, start, Shape::of(batch.header()), Vec::new()));
                }
            })?;
        }
        let rest = found.expect("the loop ends with a batch");
        scan.next = Seq::new(rest.end.seq).max(self.next);
        back.rest = Some(rest).filter(|it| self.is_searchable(it.segment, it.shape.salt));
        scan.read_into(&mut back.records)
    }

    /// Reads all records that are left.
    fn read_into(mut self, records: &mut Vec<Record>) -> Result<()> {
        loop {
            while let Some(record) = self.next_of_batch() {
                records.push(record);
            }
            if !self.advance()? {
                return Ok(());
            }
        }
    }
}

impl DoubleEndedIterator for Reader {
    #[inline(always)]
    fn next_back(&mut self) -> Option<Result<Record>> {
        loop {
            if let Some(record) = self.next_of_stretch() {
                return Some(Ok(record));
            }
            match self.retreat() {
                Ok(true) => {}
                Ok(false) => return None,
                Err(error) => return Some(Err(error)),
            }
        }
    }
}
