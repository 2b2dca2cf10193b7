//! [`Horizon`]: what a call of `compact` has set out to do, so that a later call can finish it.
//!
//! In a busy log, some record has always just died, and a consumer holds its segment. A program
//! that repeated `compact` until no dead record remains would never finish, and each call would
//! copy the copies of the last one.
//!
//! A continued call therefore leaves out the segments that begin after the first call. It copies a
//! live record once, or twice if the first copy went into the segment that was active then.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::{Segment, Seq};

/// Identifies one open of one log in this process. A sequence number of any other open may belong
/// to another record. Later opens have higher numbers, and none has the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct OpenId(u64);

impl OpenId {
    pub(super) fn next() -> OpenId {
        static LAST: AtomicU64 = AtomicU64::new(0);
        OpenId(LAST.fetch_add(1, Ordering::Relaxed) + 1)
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Horizon {
    pub(super) open: OpenId,
    /// The end of the log at the first call.
    pub(super) end: Seq,
    /// A record of the last segment that had anything to erase then, or [`Seq::NONE`].
    pub(crate) erases_through: Seq,
}

impl Horizon {
    /// Whether `segment` had begun at the first call.
    pub(crate) fn covers(&self, segment: &Segment) -> bool {
        segment.first_seq <= self.end
    }

    /// The horizon of a sum of two results.
    pub(crate) fn later(self, other: Horizon) -> Horizon {
        std::cmp::max_by_key(self, other, |it| (it.open, it.end, it.erases_through))
    }
}

/// Results are compared by what they report, so one that reports nothing equals the default.
impl PartialEq for Horizon {
    fn eq(&self, _: &Horizon) -> bool {
        true
    }
}

impl Eq for Horizon {}
