//! Sequence numbers: records are numbered from 1, without gaps.

use std::fmt;

/// The sequence number of a record.
///
/// Records are numbered consecutively from 1. Zero is [`Seq::NONE`], the value of the watermarks of
/// an empty log.
///
/// **A number can be reused for another record.** A log continues after its last surviving record,
/// so it assigns numbers again whenever it loses its end:
///
/// - after a failed commit or a crash, for the records that were not durable;
/// - after [`truncate_after`](crate::Log::truncate_after), or when recovery discards damaged
///   records;
/// - after a restore from a backup or an archive, or a failover to a replica that was behind.
///
/// [Salvage](crate::Builder::salvage) also renumbers records. Do not deduplicate by the number
/// alone: put an id in the record, or use its [`Position`](crate::Position).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Seq(u64);

impl Seq {
    /// Before the first record.
    pub const NONE: Seq = Seq(0);
    /// The first record of a log.
    pub const FIRST: Seq = Seq(1);

    /// Wraps a number.
    #[inline]
    pub const fn new(number: u64) -> Seq {
        Seq(number)
    }

    /// Returns the number.
    #[inline]
    pub const fn get(self) -> u64 {
        self.0
    }

    /// The next sequence number, saturating at `u64::MAX`.
    #[inline]
    pub const fn next(self) -> Seq {
        Seq(self.0.saturating_add(1))
    }

    /// The previous sequence number, saturating at [`Seq::NONE`].
    #[inline]
    pub const fn prev(self) -> Seq {
        Seq(self.0.saturating_sub(1))
    }
}

impl From<u64> for Seq {
    fn from(number: u64) -> Seq {
        Seq(number)
    }
}

impl From<Seq> for u64 {
    fn from(seq: Seq) -> u64 {
        seq.0
    }
}

impl fmt::Display for Seq {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
