//! Encodes and decodes batches: a header with its digest, and the records after it.
//!
//! Writing takes two steps, because the header is known only after the last record: [`push_record`]
//! copies a record into the frame, and [`seal`] writes the header. The caller collects the record
//! headers for the digest as it goes, which saves a pass over the frame. [`decode`] accepts a whole
//! batch or none of it.

mod error;
mod header;
mod heads;
mod place;

use super::{
    DIGEST_AT, DIGEST_SIZE, HEADER_SIZE, MAGIC, RECORD_HEAD_SIZE, RecordHead, VERSION, dense,
};
use crate::crc;
pub use crate::format::batch::error::BatchError;
pub use crate::format::batch::header::BatchHeader;
pub use crate::format::batch::heads::digest;
pub(crate) use crate::format::batch::heads::{HeadDigest, Heads, LONG_RUN_BYTES};
use crate::format::batch::heads::{digest_of_payload, is_filled};
pub use crate::format::batch::place::Place;
pub(crate) use crate::format::batch::place::{PlaceKey, log_of};

/// Copies a record into a frame at `at`. Returns the offset of the next one.
///
/// # Panics
///
/// If the frame is too small.
pub fn push_record(frame: &mut [u8], at: usize, head: RecordHead, bytes: &[u8]) -> usize {
    let body = at + RECORD_HEAD_SIZE;
    let end = body + bytes.len();
    frame[at..body].copy_from_slice(&head.to_bytes());
    frame[body..end].copy_from_slice(bytes);
    end
}

/// Completes a frame whose records begin at byte 64: writes the header with its digest, and zeroes
/// the padding. `heads` holds all record headers, in order. A salted batch needs a [`Place`]; a
/// stand-alone batch has none.
///
/// # Panics
///
/// If the header does not match `heads`, or unless the header has a salt exactly when `place` names
/// a log. Only debug builds compare `heads` with the frame; a mismatch produces an invalid batch.
pub fn seal(frame: &mut [u8], place: Option<&Place>, header: &BatchHeader, heads: &[u8]) {
    header.check().expect("a header that can be read again");
    assert_eq!(header.salt != 0, place.is_some(), "a place if and only if there is a salt");
    assert!(is_filled(header, heads), "the records fill the payload exactly");
    let end = to_index(header.end_bytes());
    let padded = to_index(header.frame_bytes());
    debug_assert!(
        Heads::new(&frame[HEADER_SIZE..end], header.records)
            .flat_map(|(head, _)| head)
            .eq(heads.iter().copied()),
        "the heads are those in the frame"
    );
    let unsigned = header.encode([0; DIGEST_SIZE]);
    let signed = header.encode(digest(place, &unsigned[..DIGEST_AT], heads));
    frame[..HEADER_SIZE].copy_from_slice(&signed);
    frame[end..padded].fill(0);
}

/// Verifies the digest and every CRC of the batch at the start of `bytes`, which were read at
/// `place`. The padding may be missing. Without a place, only a stand-alone batch can be valid. A
/// stand-alone batch may also have format 1.
///
/// To walk a segment, pass the rest of the file, and advance by [`BatchHeader::frame_bytes`]. That
/// includes the gap after a dense frame if `bytes` reach the next header, which lies within 64 KiB
/// of the frame's end. Otherwise the next call fails at the gap with [`BatchError::Magic`].
///
/// The walk ends with [`BatchError::Blank`], or at the end of the file: the last frame includes any
/// filler that reaches the end of `bytes`. A live writer may still overwrite that filler, so
/// continue such a walk later by decoding its last batch again.
///
/// The last block of a segment can still have records that `truncate_after` has removed, and part
/// of a batch. [`CutHistory::end_of`](super::CutHistory::end_of) and the name of the next segment
/// say where the live records end.
///
/// # Errors
///
/// The first defect.
pub fn decode<'a>(bytes: &'a [u8], place: Option<&Place>) -> Result<VerifiedBatch<'a>, BatchError> {
    let filler = dense::filler_bytes(bytes);
    if filler > 0 && BatchHeader::parse(&bytes[filler..]) == Err(BatchError::Blank) {
        return Err(BatchError::Blank);
    }
    let mut batch = decode_frame(bytes, place)?;
    // Programs construct headers, so the gap cannot have a field of its own.
    let header = &mut batch.header;
    if header.is_dense()
        && let Some(rest) = bytes.get(to_index(header.frame_bytes())..)
    {
        // The next call could not tell the end of a file from a gap of which it is given a part.
        let last_filler = if dense::filler_bytes(rest) == rest.len() { rest.len() } else { 0 };
        let next_seq = header.last_seq().saturating_add(1);
        let gap = gap_bytes(rest, header.salt, next_seq).unwrap_or(last_filler);
        header.payload_bytes = header.payload_bytes.saturating_add(gap as u32);
    }
    Ok(batch)
}

/// The size of the gap, which may be 0, between the start of `bytes` and the dense frame with
/// `salt` that begins with record `seq`. `None` unless that frame is the next one (G3 of `dense`).
pub(crate) fn gap_bytes(bytes: &[u8], salt: u64, seq: u64) -> Option<usize> {
    for (index, unit) in dense::units(bytes).iter().enumerate() {
        // The author of a record cannot know the salt, and a recycled file had another one.
        if unit.starts_with(&MAGIC)
            && let Ok((header, _)) = BatchHeader::parse(unit)
            && header.salt == salt
            && header.first_seq >= seq
        {
            // The search never passes a later batch, which may be the witness of a loss.
            let is_next = header.first_seq == seq && header.is_dense();
            return is_next.then_some(index * HEADER_SIZE);
        }
    }
    None
}

/// Like [`decode`], but ignores the bytes after the payload.
pub(super) fn decode_frame<'a>(
    bytes: &'a [u8],
    place: Option<&Place>,
) -> Result<VerifiedBatch<'a>, BatchError> {
    let (header, stated) = BatchHeader::parse(bytes).or_else(|error| {
        let older = BatchHeader::parse_as(bytes, VERSION - 1).ok();
        older.filter(|(header, _)| header.salt == 0).ok_or(error)
    })?;
    decode_keyed(bytes, header, stated, PlaceKey::of(&header, place, &stated)?)
}

/// [`decode`] for a parsed header, with the key of its digest.
pub(super) fn decode_keyed(
    bytes: &[u8],
    header: BatchHeader,
    stated: [u8; DIGEST_SIZE],
    key: Option<PlaceKey>,
) -> Result<VerifiedBatch<'_>, BatchError> {
    let needed = header.end_bytes();
    if (bytes.len() as u64) < needed {
        return Err(BatchError::Short { needed });
    }
    let payload = &bytes[HEADER_SIZE..to_index(needed)];
    let digest = digest_of_payload(key, &bytes[..DIGEST_AT], Heads::new(payload, header.records));
    if digest.ok_or(BatchError::Length)? != stated {
        return Err(BatchError::Digest);
    }
    check_records(&header, payload)?;
    Ok(VerifiedBatch { header, payload })
}

/// The second half of [`decode`], for a frame whose digest is verified: checks every CRC.
///
/// # Errors
///
/// [`BatchError::Short`] and [`BatchError::Record`].
pub(crate) fn decode_digested(bytes: &[u8], header: &BatchHeader) -> Result<(), BatchError> {
    let needed = header.end_bytes();
    let payload = bytes.get(HEADER_SIZE..to_index(needed)).ok_or(BatchError::Short { needed })?;
    check_records(header, payload)
}

fn check_records(header: &BatchHeader, payload: &[u8]) -> Result<(), BatchError> {
    let records = Heads::new(payload, header.records);
    let bodies = records.map(|(head, body)| (RecordHead::from_bytes(head).crc, body));
    crc::first_mismatch(bodies).map_or(Ok(()), |index| Err(BatchError::Record { index }))
}

/// A fully verified batch.
#[derive(Clone, Copy, Debug)]
pub struct VerifiedBatch<'a> {
    header: BatchHeader,
    payload: &'a [u8],
}

impl<'a> VerifiedBatch<'a> {
    /// Wraps bytes that [`decode`] has already verified.
    pub(crate) fn verified_before(header: BatchHeader, bytes: &'a [u8]) -> VerifiedBatch<'a> {
        VerifiedBatch { header, payload: &bytes[HEADER_SIZE..to_index(header.end_bytes())] }
    }

    /// The header.
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// The records with their headers.
    pub(crate) fn payload(&self) -> &'a [u8] {
        self.payload
    }

    /// The records, in order.
    pub fn records(&self) -> Records<'a> {
        Records { payload: self.payload, walk: Walk::new(&self.header) }
    }
}

/// A record in a verified batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordView<'a> {
    /// The sequence number.
    pub seq: u64,
    /// The byte offset of the record header in the frame.
    pub offset: u32,
    /// The payload.
    pub bytes: &'a [u8],
}

/// The records of a [`VerifiedBatch`], in order.
#[derive(Clone, Debug)]
pub struct Records<'a> {
    payload: &'a [u8],
    walk: Walk,
}

impl<'a> Iterator for Records<'a> {
    type Item = RecordView<'a>;

    fn next(&mut self) -> Option<RecordView<'a>> {
        self.walk.next_in(self.payload)
    }
}

/// A cursor over the records of a verified batch, for a reader that cannot keep the batch borrowed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Walk {
    seq: u64,
    at: usize,
    left: u32,
}

impl Walk {
    /// The position before the first record of a batch with this header.
    pub(crate) fn new(header: &BatchHeader) -> Walk {
        Walk { seq: header.first_seq, at: 0, left: header.records }
    }

    /// The number of records that follow.
    pub(crate) fn left(&self) -> u32 {
        self.left
    }

    /// The next record of the batch whose frame begins with `frame`.
    #[inline]
    pub(crate) fn next<'a>(&mut self, frame: &'a [u8]) -> Option<RecordView<'a>> {
        self.next_in(frame.get(HEADER_SIZE..)?)
    }

    #[inline]
    fn next_in<'a>(&mut self, payload: &'a [u8]) -> Option<RecordView<'a>> {
        let mut heads = Heads { payload, at: self.at, left: self.left };
        let (_, bytes) = heads.next()?;
        // Fits u32: no record starts in the last 64 of 2^32 bytes.
        let seq = self.seq;
        let offset = (HEADER_SIZE + self.at) as u32;
        self.seq = seq.wrapping_add(1);
        self.at = heads.at;
        self.left = heads.left;
        Some(RecordView { seq, offset, bytes })
    }
}

/// Encodes a stand-alone batch, which has no padding, salt or watermark. A concatenation of such
/// batches is a valid segment.
///
/// # Errors
///
/// [`BatchError::Count`] if there is no record or `first_seq` is 0; [`BatchError::Length`] if the
/// records do not fit into one batch.
///
/// ```
/// use ringwal::format::{decode, encode_stand_alone};
///
/// let bytes = encode_stand_alone([b"one".as_slice(), b"two"], 1, 0, 0)?;
/// let batch = decode(&bytes, None)?;
/// assert_eq!(batch.records().map(|record| record.bytes).collect::<Vec<_>>(), [b"one", b"two"]);
/// # Ok::<(), ringwal::format::BatchError>(())
/// ```
pub fn encode_stand_alone<'a>(
    records: impl IntoIterator<Item = &'a [u8]>,
    first_seq: u64,
    time_nanos: u64,
    shard: u16,
) -> Result<Vec<u8>, BatchError> {
    let mut frame = Vec::new();
    append_stand_alone(&mut frame, records, first_seq, time_nanos, shard, 0).map(|()| frame)
}

/// Like [`encode_stand_alone`], at the end of `frame`, and with `mark` in place of the watermark.
pub(crate) fn append_stand_alone<'a>(
    frame: &mut Vec<u8>,
    records: impl IntoIterator<Item = &'a [u8]>,
    first_seq: u64,
    time_nanos: u64,
    shard: u16,
    mark: u64,
) -> Result<(), BatchError> {
    let start = frame.len();
    let mut heads = Vec::new();
    let payload_at = start + HEADER_SIZE;
    frame.resize(payload_at, 0);
    let mut count: u32 = 0;
    for bytes in records {
        let end = frame.len() + RECORD_HEAD_SIZE + bytes.len();
        if u32::try_from(end - payload_at).is_err() {
            return Err(BatchError::Length);
        }
        let head = RecordHead::of(bytes).to_bytes();
        heads.extend_from_slice(&head);
        frame.extend_from_slice(&head);
        frame.extend_from_slice(bytes);
        // A record takes at least 8 bytes of a payload below 2^32, so the count cannot overflow.
        count += 1;
    }
    let payload_bytes = u32::try_from(frame.len() - payload_at).map_err(|_| BatchError::Length)?;
    let header = BatchHeader {
        unit_log2: 0,
        shard,
        first_seq,
        time_nanos,
        salt: 0,
        durable_seq: mark,
        records: count,
        payload_bytes,
    };
    header.check()?;
    seal(&mut frame[start..], None, &header, &heads);
    Ok(())
}

/// Converts a length below 2^33; a platform that can hold the batch has a `usize` for it.
fn to_index(bytes: u64) -> usize {
    usize::try_from(bytes).expect("a batch that fits the address space")
}

#[cfg(test)]
mod tests;
