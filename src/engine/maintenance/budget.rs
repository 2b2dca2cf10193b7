//! Counts a log's files against the byte limit of its retention.
//!
//! 1. The limit counts every file of the log except the ballast, and space for the next spare. A
//!    recycled file takes that space. A busy log keeps more of them only in space that is unused.
//! 2. A quota is renewed under the `state` lock, when every freed file is gone or recycled.
//! 3. A round of retention takes time in proportion to the number of segments, so a long log frees
//!    space for a proportional number of spares in each round.

use crate::engine::Log;
use crate::engine::commit::committer::Committer;
use crate::engine::options::LogOptions;
use crate::engine::recovery::SegmentInfo;
use crate::engine::supply::gate::{Allowance, Quota};
use crate::error::Result;
use crate::io::{Access, Backend, Storage};
use crate::segment::name::is_auxiliary;
use crate::seq::Seq;

/// A file occupies whole blocks of at least this size.
pub(super) const BLOCK_BYTES: u64 = 4096;

/// One round of retention frees space for this part of the log (invariant 3).
const AHEAD_PART: u64 = 64;

/// Why a quota is used up if nothing prevents freeing. Only a log without a thread reports that.
pub(super) const NOT_APPLIED: &str = "retention has not run since; call apply_retention";

/// A byte limit, and what it leaves for segments and spares.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    limit: u64,
    for_segments: u64,
}

impl Budget {
    /// Measures the log's other files; `None` without a byte limit.
    pub(crate) fn of(options: &LogOptions, storage: &dyn Storage) -> Result<Option<Budget>> {
        Budget::measure(options, storage, || storage.list())
    }

    /// Like [`of`](Self::of), but may count a new file some seconds late.
    pub(super) fn recent(options: &LogOptions, storage: &dyn Storage) -> Result<Option<Budget>> {
        Budget::measure(options, storage, || storage.list_recent(options.shard))
    }

    fn measure(
        options: &LogOptions,
        storage: &dyn Storage,
        list: impl FnOnce() -> Result<Vec<String>>,
    ) -> Result<Option<Budget>> {
        let Some(limit) = options.retention.bytes else { return Ok(None) };
        let mut for_segments = limit;
        for name in list()?.iter().filter(|it| is_auxiliary(options.shard, it)) {
            // A file that cannot be opened is most likely small, or gone.
            let bytes = storage.open(name, Access::Read).and_then(|file| file.bytes());
            let bytes = bytes.unwrap_or(0).next_multiple_of(BLOCK_BYTES);
            for_segments = for_segments.saturating_sub(bytes);
        }
        Ok(Some(Budget { limit, for_segments }))
    }

    /// The quota of a log that has only these sealed segments.
    pub(crate) fn quota(
        self,
        options: &LogOptions,
        backend: &Backend,
        segments: &[SegmentInfo],
    ) -> Quota {
        let sealed_bytes = segments.iter().map(|it| padded(backend, it.bytes)).sum();
        Quota {
            limit: self.limit,
            free_bytes: self.for_segments.saturating_sub(sealed_bytes),
            segment_bytes: options.segment_bytes,
            block_bytes: padded(backend, 1),
            spare_bytes_max: self.spare_bytes_max(options, backend),
            reason: NOT_APPLIED.to_owned(),
        }
    }

    /// The largest spare that fits next to the ready ones of an empty log.
    fn spare_bytes_max(self, options: &LogOptions, backend: &Backend) -> u64 {
        let ready_bytes = padded(backend, options.segment_bytes) * options.spare_segments as u64;
        self.for_segments.saturating_sub(ready_bytes)
    }
}

/// The disk space of a segment of `bytes`.
fn padded(backend: &Backend, bytes: u64) -> u64 {
    bytes.next_multiple_of(backend.unit_bytes.max(BLOCK_BYTES))
}

struct Usage {
    /// The disk space of all segments and spares.
    used_bytes: u64,
    /// How much of it a round frees ahead of need.
    ahead_bytes: u64,
}

impl Log {
    /// Whether the log has so many segments that one round of retention serves several spares.
    pub(super) fn is_long(&self) -> bool {
        self.shared().segments().len() as u64 >= AHEAD_PART
    }

    /// The disk space of the next full segment.
    fn full_segment_bytes(&self) -> u64 {
        padded(self.backend(), self.options().segment_bytes)
    }

    /// Under the committer's lock, each file is either sealed or the committer's.
    fn usage(&self, committer: &Committer) -> Usage {
        let segment_bytes = self.full_segment_bytes();
        let granted = self.shared().queue().supply.granted_bytes();
        let segments = self.shared().segments();
        let sealed: u64 = segments.iter().map(|it| padded(self.backend(), it.bytes)).sum();
        // Segments can be far smaller or larger than `segment_bytes`, so both measures must agree.
        let whole = (segments.len() as u64).min(sealed / segment_bytes);
        let unsealed = granted + committer.unsealed_sizes(true).sum::<u64>();
        Usage { used_bytes: sealed + unsealed, ahead_bytes: whole / AHEAD_PART * segment_bytes }
    }

    /// The first record to keep so that the next spare fits `budget`, and whether it would still
    /// not fit. That spare has `unmet_bytes` if it is larger than a segment.
    pub(super) fn excess_before(&self, budget: Budget, unmet_bytes: Option<u64>) -> (Seq, bool) {
        let padded = |bytes: u64| padded(self.backend(), bytes);
        let segment_bytes = self.full_segment_bytes();
        // Nothing is freed for a spare that even an empty log has no space for.
        let bytes_max = budget.spare_bytes_max(self.options(), self.backend());
        let can_fit = |bytes: &u64| *bytes <= bytes_max;
        let spare_bytes = unmet_bytes.map(padded).filter(can_fit).unwrap_or(0).max(segment_bytes);
        let committer = self.shared().committer();
        let Usage { used_bytes, ahead_bytes } = self.usage(&committer);
        let mut total = used_bytes + spare_bytes;
        if total <= budget.for_segments {
            return (Seq::NONE, false);
        }
        // The part is of the log that remains, which may be much shorter.
        let ahead_bytes_max = budget.for_segments / segment_bytes / AHEAD_PART * segment_bytes;
        let goal = budget.for_segments - ahead_bytes.min(ahead_bytes_max);
        let mut first_kept = Seq::NONE;
        for segment in self.shared().segments().iter() {
            if total <= goal || segment.last_seq == Seq::NONE {
                break;
            }
            total -= padded(segment.bytes);
            first_kept = segment.last_seq.next();
        }
        (first_kept, total > budget.for_segments)
    }

    /// Lets new spares use what is left of `budget` (invariants 2 and 3). A log that refuses
    /// appends when it is full gives the `reason` for that.
    pub(super) fn renew_quota(&self, budget: Budget, reason: Option<String>) {
        let segment_bytes = self.full_segment_bytes();
        let committer = self.shared().committer();
        let Usage { used_bytes, ahead_bytes } = self.usage(&committer);
        let credit_bytes = match budget.for_segments.checked_sub(used_bytes + segment_bytes) {
            _ if !self.is_long() => 0,
            Some(free_bytes) => free_bytes,
            // A consumer or the checkpoint keeps the log over its limit, and would most likely do
            // so at the next spare too. If not, the log grows by a small part more than it had to.
            None => ahead_bytes,
        };
        let free_bytes = budget.for_segments.saturating_sub(used_bytes);
        let quota = reason.map(|reason| Quota {
            free_bytes,
            reason,
            ..budget.quota(self.options(), self.backend(), &[])
        });
        let supply = &mut self.shared().queue().supply;
        supply.allow(Allowance { unused_bytes: free_bytes, credit_bytes, segment_bytes, quota });
        if supply.has_surplus() {
            self.shared().wake_ring();
        }
    }
}
