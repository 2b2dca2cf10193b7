//! The garbage that background compaction cannot free yet, or could not free in time.
//!
//! 1. Copying records out of a segment that a consumer holds would free nothing, and the consumer
//!    would then hold the copies too. So background compaction ends at the first *held* segment,
//!    and the space limit counts only the segments before it.
//! 2. A log can be far above its bound through no fault of its writers: at the open, if it was not
//!    compacted before, or once a consumer returns. Throttling them until all of that *backlog* is
//!    gone would nearly stop the service. So the limit does not count it.
//! 3. Garbage becomes backlog only at the open, or while compaction has nothing else to do. Writers
//!    that outpace it are therefore always throttled.
//!
//! Threading: any thread. The lock is a leaf.

use crate::sync::plain::Mutex;
use crate::{Segment, Seq};

/// The first segment that a compaction must leave to a consumer, if there is one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Held(pub(super) Option<Seq>);

impl Held {
    /// Whether a consumer holds this segment or an earlier one.
    pub(crate) fn contains(self, segment: &Segment) -> bool {
        self.0.is_some_and(|held| segment.first_seq >= held)
    }
}

#[derive(Debug, Default)]
pub(super) struct Backlog(Mutex<State>);

#[derive(Clone, Copy, Debug, Default)]
struct State {
    /// The first segment that a consumer held at the last look.
    held_from: Option<Seq>,
    /// The size of the backlog at first, and the last record of the log at that time.
    bytes: u64,
    last_seq: Seq,
}

impl Backlog {
    pub(super) fn held_from(&self) -> Option<Seq> {
        self.0.lock().held_from
    }

    pub(super) fn set_held_from(&self, segment: Option<Seq>) {
        self.0.lock().held_from = segment;
    }

    /// Makes a backlog of `bytes` of garbage, which precede the record after `last_seq`.
    pub(super) fn set(&self, bytes: u64, last_seq: Seq) {
        let mut state = self.0.lock();
        state.bytes = bytes;
        state.last_seq = last_seq;
    }

    /// The bytes that count against the limit, given the first record and the size of each segment.
    pub(super) fn counted_bytes(&self, segments: &[(Seq, u64)]) -> u64 {
        let State { held_from, bytes, last_seq } = *self.0.lock();
        let mut released = 0;
        let mut old = 0;
        for &(first_seq, size) in segments {
            if held_from.is_none_or(|held| first_seq < held) {
                released += size;
                old += if first_seq <= last_seq { size } else { 0 };
            }
        }
        released - old.min(bytes)
    }
}
