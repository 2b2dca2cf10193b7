//! Loads a segment in stretches, from its end to its start.
//!
//! A batch does not say where the one before it begins. So the reader loads a *stretch* of the
//! file that ends where its last records began, scans it forwards from its first header, and
//! returns those records in reverse.
//!
//! ```text
//! file     ... batch | batch | batch | batch | returned already
//! stretch      [ kept | scanned              ]
//! ```
//!
//! 1. The bytes before that header are kept for the next stretch, so each byte is read once.
//! 2. Stretches start small and double, like the reads of a page.

use super::place::{Hint, OpenSegment};
use crate::engine::record::Record;
use crate::format::BatchHeader;
use crate::segment::headers::Headers;
use crate::segment::seek::{Boundary, Shape};
use crate::segment::window::{PAGE_READ_BYTES, WINDOW_BYTES, Window};
use crate::seq::Seq;

/// The back of a reader.
#[derive(Default)]
pub(super) struct Back {
    /// The records of the last stretch that are not returned yet, in order.
    pub(super) records: Vec<Record>,
    pub(super) rest: Option<Rest>,
}

/// The part of a segment before the last stretch.
pub(super) struct Rest {
    pub(super) segment: Seq,
    pub(super) end: Boundary,
    /// Of a batch next to `end`.
    pub(super) shape: Shape,
    /// Where the stretches begin, if the segment cannot be searched.
    starts: Vec<Boundary>,
    read_bytes: u64,
    window: Window,
}

impl Rest {
    pub(super) fn new(segment: Seq, end: Boundary, shape: Shape, starts: Vec<Boundary>) -> Rest {
        let read_bytes = PAGE_READ_BYTES as u64;
        Rest { segment, end, shape, starts, read_bytes, window: Window::default() }
    }

    /// Divides a segment that cannot be searched, up to record `seq`, in one walk over its headers.
    pub(super) fn by_headers(segment: &OpenSegment, shard: u16, seq: Seq) -> Option<Rest> {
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
    pub(super) fn load_stretch(&mut self, segment: &OpenSegment) -> Option<Hint> {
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
