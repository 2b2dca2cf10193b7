//! Finds a batch in a segment with a few small reads, by searching the batch headers.
//!
//! Each header has the segment's salt and its first sequence number. So a *probe* can begin at any
//! multiple of the unit, and read on to the next header. The search narrows the range in which the
//! wanted batch begins:
//!
//! ```text
//! | batch | batch | batch |      large batch      | batch | batch | batch |
//!                 ^ low               ^ limit     ^ high
//!                                     a probe began here, and found `high`
//! ```
//!
//! 1. The result is only a hint. No header is verified, and a record may contain a copy of a batch.
//!    The caller verifies the batch, and scans from the start of the segment before it reports
//!    damage.
//! 2. The number of probes is logarithmic. Interpolation finds a batch among similar ones at once,
//!    and a probe that gains too little is followed by one in the middle.
//! 3. A probe reads up to the next header, so it reads at most one batch. Where the wanted batch is
//!    only a few batches away, the search *steps* from header to header instead.
//! 4. The search passes over bytes that are damaged or unreadable, and reports no error.
//!
//! A reader keeps what it finds only in memory. An index file would cost every log writes and
//! recovery rules.
//!
//! Threading: one owner; another thread or process may write the file concurrently.

use std::cmp::Ordering;

use crate::format::{BatchHeader, HEADER_SIZE, MAGIC, dense};
use crate::io::StorageFile;
use crate::segment::window::{PAGE_READ_BYTES, Window};

/// The reads of one probe double up to this size, which bounds what it reads past the header.
const READ_BYTES_MAX: u64 = 64 << 10;
/// One more read takes about as long as copying this much.
const STEP_COST_BYTES: u64 = 16 << 10;
/// A probe gives up after this many bytes without a header, or after twice the largest batch.
const PATIENCE_BYTES_MIN: u64 = 64 << 10;

/// A place between two batches: the offset of the second, or of the gap before it, and its first
/// record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Boundary {
    pub(crate) offset: u64,
    pub(crate) seq: u64,
}

impl Boundary {
    /// The end of the batch with `header` at `offset`.
    pub(crate) fn after(offset: u64, header: &BatchHeader) -> Boundary {
        let seq = header.last_seq().saturating_add(1);
        Boundary { offset: offset.saturating_add(header.frame_bytes()), seq }
    }
}

/// What one batch tells about the others in its segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    pub(crate) salt: u64,
    pub(crate) unit: u64,
    /// The size of the batch, which is an estimate for its neighbours.
    pub(crate) frame_bytes: u64,
    pub(crate) records: u64,
}

impl Shape {
    pub(crate) fn of(header: &BatchHeader) -> Shape {
        let BatchHeader { salt, records, .. } = *header;
        Shape {
            salt,
            unit: header.unit(),
            frame_bytes: header.frame_bytes(),
            records: records.into(),
        }
    }

    /// The first header in `bytes` that has the segment's salt and `is_plausible`, and its offset.
    /// The bytes begin at a multiple of the unit.
    pub(crate) fn find_header(
        &self,
        bytes: &[u8],
        is_plausible: impl Fn(&BatchHeader) -> bool,
    ) -> Option<(u64, BatchHeader)> {
        let mut at = 0;
        while let Some(candidate) = bytes.get(at..).and_then(<[u8]>::first_chunk::<HEADER_SIZE>) {
            if candidate.starts_with(&MAGIC)
                && let Ok((header, _)) = BatchHeader::parse(candidate)
                && header.salt == self.salt
                && is_plausible(&header)
            {
                return Some((at as u64, header));
            }
            at += if self.unit == 1 { bytes_without_magic(candidate) } else { self.unit as usize };
        }
        None
    }
}

/// How many bytes to skip in a segment without padding, where a header can begin at any byte.
fn bytes_without_magic(bytes: &[u8; HEADER_SIZE]) -> usize {
    let pairs = || bytes[1..].iter().zip(&bytes[2..]);
    let begins_magic = |(&first, &second): (&u8, &u8)| (first == MAGIC[0]) & (second == MAGIC[1]);
    // A test without an early exit compiles to vector instructions.
    let has_magic = pairs().fold(false, |has, pair| has | begins_magic(pair));
    let found = if has_magic { pairs().position(begins_magic) } else { None };
    1 + found.unwrap_or(HEADER_SIZE - 2)
}

/// The first header of the segment that begins with record `segment`. `None` if the segment cannot
/// be searched: that header is unreadable, or has format 1 or no salt, so that any author of a
/// record could imitate it.
pub(crate) fn first_header(file: &dyn StorageFile, segment: u64) -> Option<BatchHeader> {
    let mut bytes = [0; HEADER_SIZE];
    let len = file.read_at(&mut bytes, 0).ok()?;
    let (header, _) = BatchHeader::parse(&bytes[..len]).ok()?;
    (header.first_seq == segment && header.salt != 0).then_some(header)
}

/// Where a search has ended.
pub(crate) struct Found {
    /// The start of the wanted batch, or else the end of the last batch known to precede it.
    pub(crate) at: Boundary,
    /// The header of the wanted batch, if there is one.
    pub(crate) header: Option<BatchHeader>,
    /// The bytes of the last read, which a scan from `at` need not read again.
    pub(crate) window: Window,
}

/// A search between two boundaries of a segment.
pub(crate) struct Seek<'f> {
    file: &'f dyn StorageFile,
    /// Of the batch before `low`, or of any batch at first.
    shape: Shape,
    low: Boundary,
    high: Boundary,
    /// The wanted batch begins before this offset.
    limit: u64,
    /// Where a probe began that gave up. Either the batches end before it, in a file that is longer
    /// than they are, or it lay in a very large batch. The search assumes the first, because
    /// reading the whole blank rest of a file would prove nothing. A step across it corrects that.
    assumed_limit: Option<u64>,
    patience_bytes: u64,
    window: Window,
}

impl<'f> Seek<'f> {
    /// `high` may lie after the last batch. Its record is `u64::MAX` if that is not known.
    pub(crate) fn new(
        file: &'f dyn StorageFile,
        shape: Shape,
        low: Boundary,
        high: Boundary,
    ) -> Seek<'f> {
        let limit = high.offset.next_multiple_of(shape.unit);
        Seek {
            file,
            shape,
            low,
            high: Boundary { offset: limit, ..high },
            limit,
            assumed_limit: None,
            patience_bytes: PATIENCE_BYTES_MIN.max(2 * shape.frame_bytes),
            window: Window::default(),
        }
    }

    /// Finds the batch that has record `seq`.
    pub(crate) fn record(self, seq: u64) -> Found {
        self.run(Some(seq), &mut |header| {
            if header.last_seq() < seq {
                Ordering::Less
            } else {
                header.first_seq.max(seq).cmp(&seq)
            }
        })
    }

    /// Finds the end of the last batch that `is_early`. Those batches must precede all others.
    pub(crate) fn end_of(self, mut is_early: impl FnMut(&BatchHeader) -> bool) -> Boundary {
        let place = &mut |it: &_| if is_early(it) { Ordering::Less } else { Ordering::Greater };
        self.run(None, place).at
    }

    /// `place` compares a batch with the wanted one. `seq`, a record of that one, guides the
    /// probes.
    fn run(mut self, seq: Option<u64>, place: &mut dyn FnMut(&BatchHeader) -> Ordering) -> Found {
        let mut must_halve = false;
        let mut is_first = true;
        let mut header = None;
        while header.is_none() && self.low.offset < self.limit && self.low.seq < self.high.seq {
            let (span, distance) = (self.span(), self.distance(seq));
            let guide = seq.filter(|_| !must_halve);
            let guess = self.guess(guide);
            let steps = self.bytes_to(seq).unwrap_or(span / 2).min(span) / self.shape.frame_bytes;
            let is_near = steps <= (self.shape.frame_bytes / STEP_COST_BYTES).max(1);
            if is_near && is_first && steps > 1 {
                // Large batches of one size are where the guess expects them, and on a cold disk
                // each step would wait for a read.
                header = self.probe(guess, guess + 1, HEADER_SIZE as u64, place).flatten();
            } else if is_near || guess == self.low.offset {
                let is_passed = steps > 0 && self.shape.frame_bytes > PAGE_READ_BYTES as u64;
                let read_bytes = if is_passed { HEADER_SIZE } else { PAGE_READ_BYTES };
                let mut end = self.limit;
                if seq.is_none() && self.high.seq == u64::MAX {
                    // Unless a header follows within the longest gap, the rest is blank.
                    end = end.min(self.low.offset + dense::BLOCK_BYTES_MAX as u64);
                }
                match self.probe(self.low.offset, end, read_bytes as u64, place) {
                    Some(found) => header = found,
                    None => break,
                }
            } else {
                let end = (self.low.offset + span).min(guess.saturating_add(self.patience_bytes));
                match self.probe(guess, end, PAGE_READ_BYTES as u64, place) {
                    Some(found) => header = found,
                    None if end == self.limit => self.limit = guess,
                    None => self.assumed_limit = Some(guess),
                }
                must_halve =
                    guide.is_some() && self.span() > span / 2 && self.distance(seq) > distance / 2;
            }
            is_first = false;
        }
        Found { at: self.low, header, window: self.window }
    }

    /// The length of the range that is left to search.
    fn span(&self) -> u64 {
        self.assumed_limit.unwrap_or(u64::MAX).min(self.limit).saturating_sub(self.low.offset)
    }

    /// The number of records between `seq` and the nearer boundary.
    fn distance(&self, seq: Option<u64>) -> u64 {
        seq.map_or(0, |seq| seq.saturating_sub(self.low.seq).min(self.high.seq.saturating_sub(seq)))
    }

    /// How far after `low` the batch of `seq` begins, if the batches there are like the last one.
    fn bytes_to(&self, seq: Option<u64>) -> Option<u64> {
        let batches = (seq? - self.low.seq) / self.shape.records;
        Some(batches.saturating_mul(self.shape.frame_bytes))
    }

    /// Where to probe for the batch of `seq`; without one, the middle.
    fn guess(&self, seq: Option<u64>) -> u64 {
        let Seek { low, high, shape, .. } = *self;
        let span = self.span();
        let ahead = match seq {
            Some(seq) if high.seq < u64::MAX && self.assumed_limit.is_none() => {
                let part = u128::from(high.offset - low.offset) * u128::from(seq - low.seq);
                (part / u128::from(high.seq - low.seq)) as u64
            }
            _ => self.bytes_to(seq).filter(|&bytes| bytes < span).unwrap_or(span / 2),
        };
        // One read has many batches that share blocks, so it covers an error in either direction.
        let margin = if shape.unit <= dense::UNIT { PAGE_READ_BYTES as u64 / 2 } else { 0 };
        let ahead = ahead.min(span.saturating_sub(1)).saturating_sub(margin);
        low.offset + ahead / shape.frame_bytes * shape.frame_bytes
    }

    /// Reads from `from` to the first header before `end`, and narrows the range by the headers in
    /// that read. Returns `None` if there is no header, and the wanted one if it is among them.
    fn probe(
        &mut self,
        from: u64,
        end: u64,
        mut read_bytes: u64,
        place: &mut dyn FnMut(&BatchHeader) -> Ordering,
    ) -> Option<Option<BatchHeader>> {
        let mut at = from;
        let mut has_passed = false;
        while at < end && self.low.seq < self.high.seq {
            if self.window.after(at).len() < HEADER_SIZE {
                if has_passed {
                    break;
                }
                // The caller's scan reports an error if it needs these bytes.
                self.window.load(self.file, at, HEADER_SIZE, read_bytes).ok()?;
                if self.window.after(at).len() < HEADER_SIZE {
                    break;
                }
                read_bytes = READ_BYTES_MAX.min(2 * read_bytes.max(PAGE_READ_BYTES as u64 / 2));
            }
            // A header with earlier records can only be a copy inside a record.
            let bytes = self.window.after(at);
            let found = self.shape.find_header(bytes, |it| it.first_seq >= self.low.seq);
            let Some((skipped, header)) = found.filter(|(skipped, _)| at + skipped < end) else {
                at += ((bytes.len() - HEADER_SIZE + 1) as u64).next_multiple_of(self.shape.unit);
                continue;
            };
            at += skipped;
            if 2 * header.frame_bytes() > self.patience_bytes {
                self.patience_bytes = 2 * header.frame_bytes();
                self.assumed_limit = None;
            }
            let start = Boundary { offset: at, seq: header.first_seq };
            match place(&header) {
                Ordering::Less => {
                    self.shape = Shape::of(&header);
                    self.low = Boundary::after(at, &header);
                    self.assumed_limit.take_if(|limit| *limit < self.low.offset);
                    at = self.low.offset;
                    has_passed = true;
                }
                Ordering::Equal => {
                    self.low = start;
                    return Some(Some(header));
                }
                Ordering::Greater => {
                    self.high = start;
                    self.limit = from;
                    self.assumed_limit.take_if(|limit| *limit >= from);
                    return Some(None);
                }
            }
        }
        has_passed.then_some(None)
    }
}
