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
    /// The salt in the header at the start of the file, whose batch may be damaged.
    first_salt: Option<u64>,
}

impl Search {
    /// A search for every batch in a file.
    pub(crate) fn of_all() -> Search {
        Search { at: 0, after_seq: 0, step: 1, wasted: 0, first_salt: None }
    }
}

/// A header of this log, and whether its batch is valid in this incarnation of the segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate {
    pub(crate) offset: u64,
    pub(crate) header: BatchHeader,
    pub(crate) is_valid: bool,
    /// The log wrote this header to this segment, whatever has happened to the payload since.
    pub(crate) is_authentic: bool,
    /// A batch of format 1 is valid with any salt, so the caller must judge the salt.
    pub(crate) is_v1: bool,
}

/// What a file holds from a stop on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Beyond {
    /// Of the valid batches after the missing one, that with the highest durable watermark.
    pub(crate) batch: Option<LaterBatch>,
    /// The highest durable watermark in an authentic header.
    pub(crate) durable_seq: u64,
    /// The last header that is authentic or valid, and its offset.
    pub(crate) last: Option<(u64, BatchHeader)>,
    /// A header counts more cuts than the scanner knows of.
    pub(crate) has_newer_salt: bool,
}

impl SegmentScanner {
    /// Searches the file from a stop on for the missing batch and those that were written after it.
    pub(crate) fn search_beyond(&mut self, stop: &Stop) -> Result<Beyond> {
        self.search_up_to(stop, u64::MAX)
    }

    /// Like [`search_beyond`](Self::search_beyond), in a segment whose live records end at `limit`.
    /// A cut leaves later batches in its block. If they counted, damage to the last live batch
    /// would seem to lie in the middle of the log, where it cannot be tolerated.
    pub(crate) fn search_up_to(&mut self, stop: &Stop, limit: u64) -> Result<Beyond> {
        let step = self.unit.unwrap_or(1);
        let after_seq = stop.expected_seq.saturating_sub(1);
        let mut search = Search { at: stop.offset, after_seq, step, ..Search::of_all() };
        let mut beyond = Beyond::default();
        while let Some(found) = self.next_candidate(&mut search)? {
            let Candidate { offset, header, is_valid, is_authentic, is_v1 } = found;
            if is_authentic {
                beyond.durable_seq = beyond.durable_seq.max(header.durable_seq);
            }
            beyond.has_newer_salt |=
                !is_v1 && self.cuts.lacks(self.segment, header.salt as u16, false);
            if is_authentic || is_valid {
                beyond.last = Some((offset, header));
            }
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
            let is_best = beyond.batch.is_none_or(|best| durable_seq > best.durable_seq);
            if is_valid && is_best && first_seq > stop.expected_seq && header.first_seq <= limit {
                beyond.batch = Some(LaterBatch { offset, first_seq, last_seq, durable_seq });
            }
        }
        self.window.forget();
        Ok(beyond)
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
            if header.shard != self.shard
                || !is_ours
                || header.first_seq <= search.after_seq
                || !offset.is_multiple_of(header.unit())
            {
                continue;
            }
            let may_count = is_v1 || self.is_current_salt(header.salt);
            let is_valid = may_count && self.is_valid(offset, &header, search)?;
            if is_valid {
                search.at = (offset + header.frame_bytes()).next_multiple_of(search.step);
            }
            if offset == 0 && header.first_seq == self.segment {
                search.first_salt = Some(header.salt);
            }
            let is_authentic = self.is_authentic(&header, is_v1, search);
            return Ok(Some(Candidate { offset, header, is_valid, is_authentic, is_v1 }));
        }
        Ok(None)
    }

    /// Whether the log wrote a header that [is ours](Self::is_ours) to this segment.
    fn is_authentic(&self, header: &BatchHeader, is_v1: bool, search: &Search) -> bool {
        // The digest cannot decide this. It also covers the record heads, and in a batch of small
        // records every sector has some. But the watermark lies between the salt and the tag, in
        // one sector, so no torn write changes it alone. The author of a record knows neither of
        // them.
        let is_possible = header.durable_seq < header.first_seq && header.first_seq >= self.segment;
        if header.salt == 0 || !is_possible {
            return false;
        }
        if let Some(salt) = self.salt {
            return header.salt == salt;
        }
        if is_v1 || self.origin.tag.is_none() {
            return search.first_salt == Some(header.salt);
        }
        // The first batch is damaged, so the salt is unknown. The log gives these record numbers
        // to another segment only after a cut, which shows in the salt's count.
        self.is_current_salt(header.salt)
            || self.cuts.lacks(self.segment, header.salt as u16, false)
    }

    /// Verifies a candidate, and charges the search for an invalid one.
    fn is_valid(&mut self, at: u64, header: &BatchHeader, search: &mut Search) -> Result<bool> {
        // The charge is what was read, not what the header states. Damaged batches then add up to
        // about one length of the file, however many there are, and only forged headers reach the
        // limit. Otherwise a few damaged lengths would hide the large batches that witness them.
        let is_exhausted = search.wasted > WASTED_MAX * self.file_bytes;
        if is_exhausted && header.end_bytes() > SMALL_BYTES {
            return Ok(false);
        }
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
