//! [`Position`]: the identity of a record, which differs between two histories of a log.

use crate::engine::record::Record;
use crate::format::RecordHead;
use crate::seq::Seq;

/// Identifies a record by its sequence number, the time of its batch and its checksum.
///
/// A [sequence number](Seq) can be reused, for example after a restore or a failover, but a
/// position is not. A record has the same position in every copy of the log. Positions detect
/// accidents, not forgery.
///
/// [`Consumer::commit`](crate::Consumer::commit) stores a position next to the log. To store it in
/// your own transaction instead, make a [`Bookmark`](crate::Bookmark) of it. A reader that is not a
/// consumer stores [`to_bytes`](Self::to_bytes), and resumes with
/// [`Log::tail_after`](crate::Log::tail_after).
///
/// ```
/// use ringwal::{Error, Log, Position, Seq};
///
/// let dir = tempfile::tempdir()?;
/// let log = Log::open(dir.path().join("log"))?;
/// log.append("one")?;
/// let stored = log.reader()?.next().expect("one record")?.position().to_bytes();
/// log.truncate_after(Seq::NONE)?;
/// log.append("one")?;
/// let resumed = log.tail_after(Position::from_bytes(stored));
/// assert!(matches!(resumed, Err(Error::Diverged { .. })));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Position {
    pub(crate) seq: Seq,
    pub(crate) time_nanos: u64,
    pub(crate) crc: u32,
}

impl Position {
    /// The size of an encoded position.
    pub const BYTES: usize = 20;

    /// The position of a record that is not in the log, such as the one before the first.
    pub(crate) fn unidentified(seq: Seq) -> Position {
        Position { seq, time_nanos: 0, crc: 0 }
    }

    /// A position that differs from that of every record, although the log may have that number.
    pub(crate) fn unmatched(seq: Seq, crc: u32) -> Position {
        Position { seq, time_nanos: u64::MAX, crc }
    }

    pub(crate) fn is_identified(&self) -> bool {
        *self != Position::unidentified(self.seq)
    }

    /// The record's sequence number.
    pub fn seq(&self) -> Seq {
        self.seq
    }

    /// The time of the record's batch, in nanoseconds since the Unix epoch; 0 for the position
    /// before a log's first record.
    pub fn time_nanos(&self) -> u64 {
        self.time_nanos
    }

    /// Encodes the sequence number, the time and the checksum, little-endian. The encoding is
    /// stable.
    pub fn to_bytes(self) -> [u8; Position::BYTES] {
        let mut bytes = [0; Position::BYTES];
        bytes[..8].copy_from_slice(&self.seq.get().to_le_bytes());
        bytes[8..16].copy_from_slice(&self.time_nanos.to_le_bytes());
        bytes[16..].copy_from_slice(&self.crc.to_le_bytes());
        bytes
    }

    /// Decodes the result of [`to_bytes`](Self::to_bytes).
    pub fn from_bytes(bytes: [u8; Position::BYTES]) -> Position {
        let seq = Seq::new(u64::from_le_bytes(std::array::from_fn(|at| bytes[at])));
        let time_nanos = u64::from_le_bytes(std::array::from_fn(|at| bytes[8 + at]));
        let crc = u32::from_le_bytes(std::array::from_fn(|at| bytes[16 + at]));
        Position { seq, time_nanos, crc }
    }
}

impl Record {
    /// The record's identity, for [`Consumer::commit`](crate::Consumer::commit). Each call
    /// computes the checksum of the payload.
    pub fn position(&self) -> Position {
        let crc = RecordHead::of(self.data()).crc;
        Position { seq: self.seq(), time_nanos: self.time_nanos(), crc }
    }
}
