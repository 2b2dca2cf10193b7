//! Searches past a stop for a later batch of the same log, as evidence that the stop is damage and
//! not the end of the log.

use crate::error::Result;
use crate::format::v1::{is_v1, parse_either};
use crate::format::{BatchHeader, DIGEST_SIZE, HEADER_SIZE, MAGIC, log_of};
use crate::segment::reader::heads::Walk;
use crate::segment::reader::{LaterBatch, SegmentScanner, Stop};

/// Once invalid candidates add up to this multiple of the file's length, the search verifies only
/// small batches. This keeps it linear instead of quadratic.
const WASTED_MAX: u64 = 8;

/// The size limit of a small batch.
const SMALL_BYTES: u64 = 64 << 10;

/// A search through a file, in one pass.
#[derive(Debug)]
pub(crate) struct Search {
    at: u64,
    /// Batches that begin at or before this record are skipped.
    after_seq: u64,
    /// The alignment of candidate offsets.
    step: u64,
    /// The bytes read of invalid candidates. Forged headers may overlap, so this can exceed the
    /// file's length.
    wasted: u64,
}

impl Search {
    /// A search for every batch in a file.
    pub(crate) fn of_all() -> Search {
        Search { at: 0, after_seq: 0, step: 1, wasted: 0 }
    }
}

/// A header of this log, and whether its batch is valid in this incarnation of the segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate {
    pub(crate) offset: u64,
    pub(crate) header: BatchHeader,
    pub(crate) is_valid: bool,
    /// A batch of format 1 is valid with any salt, so the caller must judge the salt.
    pub(crate) is_v1: bool,
}

impl SegmentScanner {
    /// Searches the file after a stop for batches that were written after the missing one. Returns
    /// the one with the highest durable watermark.
    pub(crate) fn later_witness(&mut self, stop: &Stop) -> Result<Option<LaterBatch>> {
        let step = self.unit.unwrap_or(1);
        let after_seq = stop.expected_seq;
        let mut search = Search { at: stop.offset, after_seq, step, wasted: 0 };
        let mut best: Option<LaterBatch> = None;
        while let Some(found) = self.next_candidate(&mut search)? {
            let Candidate { offset, header, is_valid, is_v1 } = found;
            let mut first_seq = header.first_seq;
            let last_seq = header.last_seq();
            // A stand-alone batch can be forged, so its watermark is not evidence.
            let mut durable_seq = if header.salt == 0 { 0 } else { header.durable_seq };
            if is_v1 && self.has_other_salt(&header) {
                // No crash leaves two salts. Format 1 cannot tell which of them is the segment's,
                // so the records up to the end of this batch count as damaged.
                first_seq = last_seq.saturating_add(1);
                durable_seq = last_seq;
            }
            if is_valid && best.is_none_or(|best| durable_seq > best.durable_seq) {
                best = Some(LaterBatch { offset, first_seq, last_seq, durable_seq });
            }
        }
        self.window.forget();
        Ok(best)
    }

    /// The next header that claims to belong to this log.
    pub(crate) fn next_candidate(&mut self, search: &mut Search) -> Result<Option<Candidate>> {
        while let Some(offset) = self.find_magic(search.at, search.step)? {
            search.at = offset + search.step;
            let Ok((header, stated)) = parse_either(self.window.after(offset)) else { continue };
            let is_v1 = is_v1(self.window.after(offset));
            let is_ours = match is_v1 {
                true => self.may_be_v1() && (header.salt != 0 || self.salt == Some(0)),
                false => self.is_ours(&header, &stated),
            };
            let is_rival =
                is_v1 && header.first_seq == search.after_seq && self.has_other_salt(&header);
            if header.shard != self.shard
                || !is_ours
                || header.first_seq <= search.after_seq && !is_rival
                || !offset.is_multiple_of(header.unit())
                || search.wasted > WASTED_MAX * self.file_bytes && header.end_bytes() > SMALL_BYTES
            {
                continue;
            }
            let may_count = is_v1 || self.is_current_salt(header.salt);
            let is_valid = may_count && self.is_valid(offset, &header, search)?;
            if is_valid {
                search.at = (offset + header.frame_bytes()).next_multiple_of(search.step);
            }
            return Ok(Some(Candidate { offset, header, is_valid, is_v1 }));
        }
        Ok(None)
    }

    /// Verifies a candidate, and charges the search for an invalid one.
    fn is_valid(&mut self, at: u64, header: &BatchHeader, search: &mut Search) -> Result<bool> {
        // The charge is what was read, not what the header states. Damaged batches then add up to
        // about one length of the file, however many there are, and only forged headers reach the
        // limit. Otherwise a few damaged lengths would hide the large batches that witness them.
        if header.end_bytes() > self.file_bytes - at {
            return Ok(false);
        }
        search.wasted += match self.walk_heads(at, header, |_| ())? {
            Walk::Astray { read_bytes } => read_bytes,
            Walk::Filled if self.verify(at)?.is_ok() => return Ok(true),
            Walk::Filled => header.end_bytes(),
        };
        Ok(false)
    }

    fn has_other_salt(&self, header: &BatchHeader) -> bool {
        self.salt.is_some_and(|salt| salt != header.salt)
    }

    /// Whether a header contains a secret that the author of a record cannot know: the log's tag
    /// or, if `state` is lost, the segment's salt. If both are unknown, the header is accepted,
    /// because refusing a log is safer than cutting it. A stand-alone batch is accepted only in a
    /// file of stand-alone batches.
    fn is_ours(&self, header: &BatchHeader, stated: &[u8; DIGEST_SIZE]) -> bool {
        match (header.salt, self.origin.tag) {
            (0, _) => self.salt == Some(0),
            (_, Some(log)) => log == log_of(stated),
            (salt, None) => self.salt.is_none_or(|known| known == salt),
        }
    }

    /// The first multiple of `step` at or after `from` that holds a batch's magic number.
    fn find_magic(&mut self, from: u64, step: u64) -> Result<Option<u64>> {
        let mut at = from.next_multiple_of(step);
        while at + HEADER_SIZE as u64 <= self.file_bytes {
            let data = self.skip_hole(at)?;
            if data > at {
                at = data.next_multiple_of(step);
                continue;
            }
            self.load(at, HEADER_SIZE)?;
            let bytes = self.window.after(at);
            if bytes.len() < HEADER_SIZE {
                return Ok(None);
            }
            let places = bytes.len() - (HEADER_SIZE - 1);
            let stride = usize::try_from(step).unwrap_or(usize::MAX);
            let mut candidates = (0..places).step_by(stride);
            if let Some(found) = candidates.find(|&i| bytes[i..].starts_with(&MAGIC)) {
                return Ok(Some(at + found as u64));
            }
            at = (at + places as u64).next_multiple_of(step);
        }
        Ok(None)
    }
}
