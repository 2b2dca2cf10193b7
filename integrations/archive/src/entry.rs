//! The bytes of an entry, format version 1. No I/O.
//!
//! An archive is a log of entries, numbered from 1. A *begin* entry has no records, and says that
//! an archiver, a timeline or an epoch of the log starts. A *data* entry has the log's
//! consumers, and may have batches and a new retention point.
//!
//! ```text
//! header, little-endian
//!  at bytes
//!   0    4  magic RWAR
//!   4    1  version
//!   5    1  0 for data; for a begin entry, its reason, counted from 1
//!   6    1  codec of the body: 0 none, 1 zstd
//!   7    1  cipher: 0
//!   8    8  number of the entry
//!  16    8  number of the last begin entry before it, or 0
//!  24    8  timeline, counted from 1
//!  32    8  number of the entry that began the timeline
//!  40    8  first record of the timeline, including the records that it inherits
//!  48    8  first record of the gap before that one, or 0
//!  56    8  the log's number of tail truncations
//!  64    8  the archiver's wall clock in nanoseconds, but not less than in the previous entry
//!  72    8  random number, so that two archivers never write the same bytes; in a begin entry,
//!           its last four bytes are LEAD if the log is known not to be a replica
//!  80    4  bytes of the body
//!  84    4  bytes of the body after decompression
//!  88   20  position of the record before the entry
//! 108   20  position of its last record; the same if it has none
//! 128   27  identity of the log
//! 155   32  digest of the previous entry, or zeros
//! 187   32  BLAKE3 of the body
//! 219    2  n
//! 221    n  the newest retention point that is valid at the last record; empty if there is none
//!       32  digest: BLAKE3 of the header so far
//!
//! start of the body of a data entry, if it has a table of consumers: a skippable zstd frame
//!        4  magic 0x184D2A51
//!        4  m
//!        m  a zstd frame with the table of the log's consumers, which has its own version
//!
//! body, after decompression, repeated
//!        4  m
//!        1  1 if the batches start a segment, else 0
//!        m  stand-alone batches
//!
//! body of a begin entry, if it has one: a skippable zstd frame
//!        4  magic 0x184D2A50
//!        4  m
//!        m  the log's history, which has its own version
//! ```
//!
//! A reader that does not know these frames skips them while it decompresses the body. So a body
//! with a frame always has codec 1.

use std::io::Read;

use ringwal::replication::{
    Batches, ConsumerTable, ConsumerTableError, History, LogIdentity, RetentionPoint,
};
use ringwal::{Position, Seq};

use crate::error::{Error, Result};
use crate::memory;

pub(crate) const VERSION: u8 = 1;
/// A header has at most this size.
pub(crate) const HEADER_BYTES_MAX: usize = 4096;
/// An entry takes no further batches once it has this size.
pub(crate) const ENTRY_BYTES: usize = 16 << 20;
/// The largest body, before and after decompression.
pub(crate) const BODY_BYTES_MAX: usize = Batches::BYTES_MAX + 2 * ENTRY_BYTES;
/// The length of an entry's start that includes its consumers, even if they do not compress.
pub(crate) const CONSUMERS_END_MAX: usize = 2 * HEADER_BYTES_MAX + ConsumerTable::BYTES_MAX;

const MAGIC: [u8; 4] = *b"RWAR";
const HISTORY_MAGIC: [u8; 4] = 0x184D_2A50_u32.to_le_bytes();
const CONSUMERS_MAGIC: [u8; 4] = 0x184D_2A51_u32.to_le_bytes();
const LEADER_MARK: u64 = u32::from_le_bytes(*b"LEAD") as u64;
const ZSTD_LEVEL: i32 = 1;
/// Log2 of the largest window that a compressed body may ask for.
const ZSTD_WINDOW_LOG_MAX: u32 = 23;

/// Why an archiver or a timeline began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reason {
    /// The archive was empty.
    First,
    /// An archiver continued where the previous one ended, or its log began a new epoch.
    Resume,
    /// `truncate_after` removed archived records from the log.
    Truncation,
    /// The log had earlier records than a timeline that was not complete yet. If the entries have
    /// no history, the log may also have lost archived records.
    Rewind,
    /// The log had freed the archive's last record. Later ones may be missing.
    Gap,
    /// Another log took the archive over.
    TakeOver,
    /// The archive was fenced.
    Fence,
}

/// The reasons in their stored order, with their names.
const REASONS: [(Reason, &str); 7] = [
    (Reason::First, "first"),
    (Reason::Resume, "resume"),
    (Reason::Truncation, "truncation"),
    (Reason::Rewind, "rewind"),
    (Reason::Gap, "gap"),
    (Reason::TakeOver, "take-over"),
    (Reason::Fence, "fence"),
];

impl Reason {
    /// The reason as one word, in lower case.
    pub fn name(self) -> &'static str {
        REASONS[self as usize].1
    }
}

/// The header of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    /// `None` for a data entry.
    pub(crate) reason: Option<Reason>,
    pub(crate) number: u64,
    pub(crate) previous_begin: u64,
    pub(crate) timeline: u64,
    pub(crate) timeline_entry: u64,
    pub(crate) start_seq: Seq,
    pub(crate) missing_from: Seq,
    pub(crate) cuts: u64,
    pub(crate) written_nanos: u64,
    pub(crate) nonce: u64,
    pub(crate) after: Position,
    pub(crate) last: Position,
    pub(crate) identity: LogIdentity,
    pub(crate) point: Option<RetentionPoint>,
    pub(crate) previous_digest: [u8; 32],
    /// Set by [`encode`].
    pub(crate) digest: [u8; 32],
}

/// What a begin entry says about its log. The default value means that nothing is known.
#[derive(Clone, Debug, Default)]
pub(crate) struct Begun {
    pub(crate) history: History,
    /// The log is known not to have been a replica.
    pub(crate) is_by_leader: bool,
}

/// What a header says about its body.
struct Body {
    at: usize,
    is_compressed: bool,
    stored_bytes: usize,
    plain_bytes: usize,
    hash: [u8; 32],
}

impl Header {
    /// Whether the timeline that this entry begins inherits records from the previous one.
    pub(crate) fn is_linked(&self) -> bool {
        self.after.seq() >= self.start_seq
    }

    pub(crate) fn is_fence(&self) -> bool {
        self.reason == Some(Reason::Fence)
    }

    /// The number of the newest begin entry up to this one.
    pub(crate) fn newest_begin(&self) -> u64 {
        if self.reason.is_some() { self.number } else { self.previous_begin }
    }

    /// Decodes the header of entry `number` from the start of its object.
    pub(crate) fn decode(number: u64, bytes: &[u8]) -> Result<Header> {
        decode_header(number, bytes).map(|(header, _)| header)
    }

    fn is_consistent(&self) -> bool {
        let after = self.after.seq();
        let last = self.last.seq();
        let is_valid =
            |it: &RetentionPoint| it.valid_from <= last && it.first_seq >= self.start_seq;
        (1..=self.number).contains(&self.timeline_entry)
            && (1..=self.timeline_entry).contains(&self.timeline)
            && self.previous_begin < self.number
            && (Seq::FIRST..=after.next()).contains(&self.start_seq)
            && self.missing_from < self.start_seq
            && (after..Seq::new(u64::MAX)).contains(&last)
            && self.point.iter().all(is_valid)
            && match self.reason {
                Some(_) => self.after == self.last,
                None => self.timeline_entry < self.number,
            }
    }
}

/// Encodes a data entry, and sets the header's digest.
pub(crate) fn encode(
    header: &mut Header,
    consumers: &ConsumerTable,
    batches: &[Batches],
) -> Result<Vec<u8>> {
    let mut plain = Vec::with_capacity(batches.iter().map(|it| 5 + it.as_bytes().len()).sum());
    for batches in batches {
        plain.extend((batches.as_bytes().len() as u32).to_le_bytes());
        plain.push(batches.starts_segment().into());
        plain.extend_from_slice(batches.as_bytes());
    }
    let frame = skippable(CONSUMERS_MAGIC, &compress(&consumers.to_bytes())?);
    Ok(seal(header, &[&frame, &compress(&plain)?], plain.len()))
}

/// Encodes an entry without a body, and sets the header's digest.
pub(crate) fn encode_header(header: &mut Header) -> Vec<u8> {
    seal(header, &[], 0)
}

fn compress(plain: &[u8]) -> Result<Vec<u8>> {
    // With a valid level, only an allocation can fail.
    zstd::bulk::compress(plain, ZSTD_LEVEL).map_err(|_| Error::Memory { bytes: plain.len() as u64 })
}

fn skippable(magic: [u8; 4], content: &[u8]) -> Vec<u8> {
    [&magic[..], &(content.len() as u32).to_le_bytes(), content].concat()
}

/// Encodes a begin entry with the log's history, and sets the header's digest.
pub(crate) fn encode_begin(header: &mut Header, history: &History, is_replica: bool) -> Vec<u8> {
    // The mark is in the nonce, because nothing may follow the history. An entry without it may be
    // a replica's.
    let mark = if is_replica { 0 } else { LEADER_MARK };
    header.nonce = mark << 32 | header.nonce & u64::from(u32::MAX);
    seal(header, &[&skippable(HISTORY_MAGIC, &history.to_bytes())], 0)
}

/// Decodes begin entry `number`. Its history is empty if it is absent or damaged.
pub(crate) fn decode_begin(number: u64, bytes: &[u8]) -> Result<(Header, Begun)> {
    let (header, body) = decode_header(number, bytes)?;
    let history = bytes[body.at..].strip_prefix(&HISTORY_MAGIC).and_then(|it| it.get(4..));
    let history = history.and_then(History::from_bytes).unwrap_or_default();
    let is_by_leader = header.nonce >> 32 == LEADER_MARK;
    Ok((header, Begun { history, is_by_leader }))
}

/// Decodes the consumers from the first [`CONSUMERS_END_MAX`] bytes of entry `number`, if it has
/// any. The table has a checksum of its own.
pub(crate) fn decode_consumers(number: u64, bytes: &[u8]) -> Result<Option<ConsumerTable>> {
    let (_, body) = decode_header(number, bytes)?;
    let frame = bytes[body.at..].strip_prefix(&CONSUMERS_MAGIC).filter(|_| body.is_compressed);
    let Some(mut rest) = frame else { return Ok(None) };
    let compressed = take(&mut rest).and_then(|len| rest.get(..u32::from_le_bytes(len) as usize));
    let table = compressed.and_then(|it| zstd::bulk::decompress(it, ConsumerTable::BYTES_MAX).ok());
    match ConsumerTable::from_bytes(&table.unwrap_or_default()) {
        Ok(table) => Ok(Some(table)),
        Err(ConsumerTableError::NewerVersion(found)) => Err(Error::Version { found: found.into() }),
        Err(_) => {
            Err(Error::Damaged { entry: number, problem: "has a damaged table of consumers" })
        }
    }
}

/// The entry whose body consists of these zstd frames.
fn seal(header: &mut Header, frames: &[&[u8]], plain_bytes: usize) -> Vec<u8> {
    let is_compressed = !frames.is_empty();
    let body_bytes = frames.iter().map(|frame| frame.len()).sum();
    let mut hasher = blake3::Hasher::new();
    for frame in frames {
        hasher.update(frame);
    }
    let point = header.point.as_ref().map(RetentionPoint::to_bytes).unwrap_or_default();

    let mut bytes = Vec::with_capacity(HEADER_BYTES_MAX + body_bytes);
    bytes.extend(MAGIC);
    bytes.extend([VERSION, header.reason.map_or(0, |it| it as u8 + 1), is_compressed.into(), 0]);
    let Header {
        number, previous_begin, timeline, timeline_entry, cuts, written_nanos, nonce, ..
    } = *header;
    let start_seq = header.start_seq.get();
    let missing_from = header.missing_from.get();
    let numbers = [
        number,
        previous_begin,
        timeline,
        timeline_entry,
        start_seq,
        missing_from,
        cuts,
        written_nanos,
        nonce,
    ];
    bytes.extend(numbers.into_iter().flat_map(u64::to_le_bytes));
    bytes.extend([body_bytes, plain_bytes].into_iter().flat_map(|len| (len as u32).to_le_bytes()));
    bytes.extend([header.after, header.last].into_iter().flat_map(Position::to_bytes));
    bytes.extend(header.identity.to_bytes());
    bytes.extend(header.previous_digest);
    bytes.extend(hasher.finalize().as_bytes());
    bytes.extend((point.len() as u16).to_le_bytes());
    bytes.extend(point);
    header.digest = blake3::hash(&bytes).into();
    bytes.extend(header.digest);
    frames.iter().for_each(|frame| bytes.extend_from_slice(frame));
    bytes
}

/// Decodes and verifies all of entry `number`.
pub(crate) fn decode(number: u64, bytes: &[u8]) -> Result<(Header, Vec<Batches>)> {
    let damaged = |problem| Error::Damaged { entry: number, problem };
    let (header, body) = decode_header(number, bytes)?;
    let stored = &bytes[body.at..];
    if stored.len() != body.stored_bytes {
        return Err(damaged("has the wrong size"));
    } else if blake3::hash(stored) != body.hash {
        return Err(damaged("fails its checksum"));
    }
    // The records will exist twice: decoded, and in the buffer of the log that they go to.
    memory::require(body.plain_bytes.saturating_mul(2))?;
    let batches = decode_body(stored, &body).ok_or(damaged("has an invalid body"))?;
    let continued = |last: Position, next: &Batches| {
        (next.first_seq() == last.seq().next()).then(|| next.last())
    };
    if batches.iter().try_fold(header.after, continued) != Some(header.last) {
        return Err(damaged("has other records than its header states"));
    }
    Ok((header, batches))
}

fn decode_body(stored: &[u8], body: &Body) -> Option<Vec<Batches>> {
    let mut reader: Box<dyn Read> = Box::new(stored);
    if body.is_compressed {
        let mut decoder = zstd::Decoder::with_buffer(stored).ok()?;
        decoder.window_log_max(ZSTD_WINDOW_LOG_MAX).ok()?;
        reader = Box::new(decoder);
    }
    let mut all = Vec::new();
    let mut left = body.plain_bytes;
    while left > 0 {
        let mut head = [0; 5];
        reader.read_exact(&mut head).ok()?;
        let [len @ .., starts_segment @ (0 | 1)] = head else { return None };
        let len = u32::from_le_bytes(len) as usize;
        left = left.checked_sub(head.len())?.checked_sub(len)?;
        let mut bytes = Vec::with_capacity(len);
        let read = reader.by_ref().take(len as u64).read_to_end(&mut bytes).ok()?;
        all.push(Batches::decode(bytes, starts_segment == 1).ok().filter(|_| read == len)?);
    }
    (reader.read(&mut [0]).ok()? == 0).then_some(all)
}

fn decode_header(number: u64, bytes: &[u8]) -> Result<(Header, Body)> {
    let damaged = |problem| Error::Damaged { entry: number, problem };
    match bytes.split_first_chunk() {
        Some((&MAGIC, [VERSION, ..])) => {}
        Some((&MAGIC, [found, ..])) if *found > VERSION && !is_only_version_damaged(bytes) => {
            return Err(Error::Version { found: (*found).into() });
        }
        _ => return Err(damaged("is not an entry of an archive")),
    }
    match parse(bytes).filter(|(header, _)| header.is_consistent()) {
        Some((header, _)) if header.number != number => Err(damaged("is a copy of another entry")),
        parsed => parsed.ok_or(damaged("has a damaged header")),
    }
}

fn is_only_version_damaged(bytes: &[u8]) -> bool {
    let mut header = bytes[..bytes.len().min(HEADER_BYTES_MAX)].to_vec();
    header[MAGIC.len()] = VERSION;
    parse(&header).is_some()
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (taken, left) = rest.split_first_chunk()?;
    *rest = left;
    Some(*taken)
}

fn parse(bytes: &[u8]) -> Option<(Header, Body)> {
    let rest = &mut &bytes[..];
    let [.., reason, codec @ (0 | 1), 0] = take::<8>(rest)? else { return None };
    let mut numbers = [0; 9];
    for number in &mut numbers {
        *number = u64::from_le_bytes(take(rest)?);
    }
    let [
        number,
        previous_begin,
        timeline,
        timeline_entry,
        start_seq,
        missing_from,
        cuts,
        written_nanos,
        nonce,
    ] = numbers;
    let [stored_bytes, plain_bytes] =
        [take(rest)?, take(rest)?].map(|it| u32::from_le_bytes(it) as usize);
    let [after, last] = [take(rest)?, take(rest)?].map(Position::from_bytes);
    let identity = take(rest)?;
    let previous_digest = take(rest)?;
    let hash = take(rest)?;
    let point_bytes = u16::from_le_bytes(take(rest)?).into();
    let point = rest.split_off(..point_bytes)?;
    let signed = &bytes[..bytes.len() - rest.len()];
    let digest = take(rest)?;
    if blake3::hash(signed) != digest || stored_bytes.max(plain_bytes) > BODY_BYTES_MAX {
        return None;
    }
    let header = Header {
        reason: if reason == 0 { None } else { Some(REASONS.get(usize::from(reason) - 1)?.0) },
        number,
        previous_begin,
        timeline,
        timeline_entry,
        start_seq: Seq::new(start_seq),
        missing_from: Seq::new(missing_from),
        cuts,
        written_nanos,
        nonce,
        after,
        last,
        identity: LogIdentity::from_bytes(identity),
        point: if point.is_empty() { None } else { Some(RetentionPoint::from_bytes(point)?) },
        previous_digest,
        digest,
    };
    let at = bytes.len() - rest.len();
    Some((header, Body { at, is_compressed: codec == 1, stored_bytes, plain_bytes, hash }))
}
