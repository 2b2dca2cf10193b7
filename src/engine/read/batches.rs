//! [`Batches`]: a run of batches outside their log, in the form in which they are shipped and
//! archived.

use std::fmt;
use std::ops::RangeInclusive;

use crate::engine::read::position::Position;
use crate::engine::record::Record;
use crate::format::{self, BatchError, BatchHeader, RecordHead, VerifiedBatch};
use crate::seq::Seq;

/// One or more consecutive, verified batches from one segment of a log.
///
/// The encoding is a concatenation of [stand-alone batches](format::encode_stand_alone). Their
/// field `durable_seq` is 1 if their log may have dense segments, and otherwise 0.
#[derive(Clone, PartialEq, Eq)]
pub struct Batches {
    bytes: Vec<u8>,
    first_seq: Seq,
    last: Position,
    starts_segment: bool,
}

impl Batches {
    /// A bound on the encoded size: one record of the largest size that a log accepts, and a batch
    /// of the largest size.
    pub const BYTES_MAX: usize = (1 << 30) + (96 << 20);

    /// Verifies bytes that [`as_bytes`](Self::as_bytes) returned.
    ///
    /// # Errors
    ///
    /// The first defect. [`BatchError::Count`] if there is no batch, or if one does not continue
    /// the previous one.
    pub fn decode(bytes: Vec<u8>, starts_segment: bool) -> Result<Batches, BatchError> {
        let mut rest = bytes.as_slice();
        let mut ends = None::<(Seq, VerifiedBatch<'_>)>;
        while !rest.is_empty() {
            // Unlike `decode`, this rejects format 1.
            let (header, _) = BatchHeader::parse(rest)?;
            let batch = format::decode(rest, None)?;
            let continues =
                ends.is_none_or(|(_, it)| it.header().last_seq() == header.first_seq - 1);
            if !continues || header.unit() != 1 || header.last_seq() == u64::MAX {
                return Err(BatchError::Count);
            }
            ends = Some((ends.map_or(Seq::new(header.first_seq), |(first, _)| first), batch));
            rest = &rest[header.end_bytes() as usize..];
        }
        let (first_seq, batch) = ends.ok_or(BatchError::Count)?;
        let last = batch.records().last().ok_or(BatchError::Count)?;
        let last = position_in(batch, last.seq, last.bytes);
        Ok(Batches { bytes, first_seq, last, starts_segment })
    }

    /// An empty run that `first` will begin.
    pub(crate) fn starting_with(first: &Record) -> Batches {
        let first_seq = first.seq();
        let last = Position::unidentified(first.seq().prev());
        let starts_segment = first.record_ref().segment() == first_seq;
        Batches { bytes: Vec::new(), first_seq, last, starts_segment }
    }

    /// Appends the next batch of the segment, from a log that may have dense segments or not.
    pub(crate) fn push(&mut self, batch: &[Record], is_dense: bool) {
        let (Some(first), Some(last)) = (batch.first(), batch.last()) else { return };
        let records = batch.iter().map(Record::data);
        format::append_stand_alone(
            &mut self.bytes,
            records,
            first.seq().get(),
            first.time_nanos(),
            0,
            // The watermark of a stand-alone batch has no other use. So this reaches a replica
            // through the protocol and through an archive, and changes neither.
            u64::from(is_dense),
        )
        .expect("the records of a valid batch form a valid batch");
        self.last = last.position();
    }

    /// Whether their log may have dense segments, so that a replica should have them too.
    pub(crate) fn is_dense(&self) -> bool {
        self.iter().next().is_some_and(|batch| batch.header().durable_seq == 1)
    }

    /// The encoded batches.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The first record.
    pub fn first_seq(&self) -> Seq {
        self.first_seq
    }

    /// The position of the last record.
    pub fn last(&self) -> Position {
        self.last
    }

    /// Whether the first record is the first of its segment. A replica starts a segment at the same
    /// record, so that it can free exactly what its leader frees.
    pub fn starts_segment(&self) -> bool {
        self.starts_segment
    }

    /// The batches, in order.
    pub fn iter(&self) -> impl Iterator<Item = VerifiedBatch<'_>> {
        let mut rest = self.bytes.as_slice();
        std::iter::from_fn(move || {
            let (header, _) = BatchHeader::parse(rest).ok()?;
            let batch = VerifiedBatch::verified_before(header, rest);
            rest = &rest[header.end_bytes() as usize..];
            Some(batch)
        })
    }

    /// The position of every record, in order.
    pub fn positions(&self) -> impl Iterator<Item = Position> {
        self.iter()
            .flat_map(|batch| batch.records().map(move |it| position_in(batch, it.seq, it.bytes)))
    }

    /// Keeps only the records in `range`, which may split a batch. `None` if no record is left.
    pub fn within(self, range: RangeInclusive<Seq>) -> Option<Batches> {
        if range.contains(&self.first_seq) && range.contains(&self.last.seq) {
            return Some(self);
        }
        let mut bytes = Vec::new();
        for batch in self.iter() {
            let mut kept =
                batch.records().filter(|it| range.contains(&Seq::new(it.seq))).peekable();
            let Some(first_seq) = kept.peek().map(|first| first.seq) else { continue };
            let records = kept.map(|it| it.bytes);
            let BatchHeader { time_nanos, durable_seq: mark, .. } = *batch.header();
            format::append_stand_alone(&mut bytes, records, first_seq, time_nanos, 0, mark).ok()?;
        }
        Batches::decode(bytes, self.starts_segment && range.contains(&self.first_seq)).ok()
    }
}

fn position_in(batch: VerifiedBatch<'_>, seq: u64, record: &[u8]) -> Position {
    let time_nanos = batch.header().time_nanos;
    Position { seq: Seq::new(seq), time_nanos, crc: RecordHead::of(record).crc }
}

impl fmt::Debug for Batches {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Batches({}..={}, {} bytes)", self.first_seq, self.last.seq, self.bytes.len())
    }
}
