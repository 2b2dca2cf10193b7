//! How far a compaction may go beside consumers and readers.
//!
//! No compaction copies records out of a segment that a consumer holds.
//!
//! Background compaction copies at most 1.5 bytes for each byte of garbage, so the writes limit
//! what it costs. A call of `compact` may copy every live record to remove a single dead one, and
//! the program may repeat it at once. So it has two more rules:
//!
//! 1. It stops at a consumer that is open, even if that is over its limits. The copies of one call
//!    can exceed any lag limit, and the next call would lose a follower that is busy reading them.
//!    So would a background compaction after the next deletion, which therefore does not count
//!    those copies against an open consumer. On a full disk, the limits apply as always, or no
//!    write would succeed again.
//! 2. It copies nothing while a pin keeps a retired segment. The originals of further copies would
//!    stay too, so each call beside one iterator would add all live bytes to the log.
//!
//! Threading: the thread that compacts.

use std::time::Duration;

use crate::compaction::backlog::Held;
use crate::compaction::space::{Caller, Space};
use crate::{Result, Segment, Seq};

/// A read that ends this soon after a segment was retired does not stop a compaction.
const SHORT_READ: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(1);

impl Space {
    /// The segments that `caller` must leave to consumers (rule 1).
    pub(crate) fn held_for(&self, caller: Caller) -> Result<Held> {
        if caller == Caller::Compactor {
            return Ok(self.held());
        }
        self.first_held(self.retired.before(), caller).map(Held)
    }

    /// The first record of the oldest segment from `seq` on that `caller` must leave to a consumer.
    pub(super) fn first_held(&self, seq: Seq, caller: Caller) -> Result<Option<Seq>> {
        let mut spared = match caller {
            Caller::Program => Seq::new(u64::MAX),
            Caller::Compactor => *self.called_through.lock(),
        };
        if spared != Seq::NONE && self.throttle.is_disk_full(&self.log) {
            spared = Seq::NONE;
        }
        self.log.first_held_segment(seq, spared)
    }

    /// The segments that a compaction must retire to remove record `seq`, which is sealed first.
    /// They end before the first that `caller` must leave to a consumer.
    pub(crate) fn seal_through(&self, seq: Seq, caller: Caller) -> Result<Vec<Segment>> {
        let last_sealed = self.sealed_segments().last().and_then(|it| it.last_seq);
        let is_sealed = seq < last_sealed.map_or(self.retired.before(), Seq::next);
        if !is_sealed && self.held_for(caller)?.0.is_none() {
            self.log.rotate()?;
            if caller == Caller::Compactor {
                self.find_held();
            }
        }
        // Listed first, so that none is sealed after the look at the consumers.
        let mut segments = self.sealed_segments();
        let held = self.held_for(caller)?;
        segments.retain(|it| it.first_seq <= seq && !held.contains(it));
        Ok(segments)
    }

    /// Whether `caller` may compact further segments (rule 2).
    ///
    /// In a service whose reads overlap, some pin keeps each segment at the moment when it is
    /// retired. Without a wait for those reads, every call would end after its first segment.
    pub(crate) fn may_continue(&self, caller: Caller) -> Result<bool> {
        if caller == Caller::Compactor {
            return Ok(true);
        }
        while let Some(retired_at) = self.retired.pinned_since() {
            self.log.check()?;
            // Throttled writers wait for the compactor, which cannot run during this call.
            let may_wait = !self.throttle.is_engaged() && !self.log.is_simulated();
            if !may_wait || retired_at.elapsed() >= SHORT_READ {
                return Ok(false);
            }
            std::thread::park_timeout(POLL);
        }
        Ok(true)
    }
}
