//! Sequence numbers: records are numbered from 1, without gaps.

use std::fmt;

/// The sequence number of a record.
///
/// Records are numbered consecutively from 1. Zero is [`Seq::NONE`], the value of the watermarks of
/// an empty log. A number is reused only after an explicit
/// [`truncate_after`](crate::Log::truncate_after).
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
