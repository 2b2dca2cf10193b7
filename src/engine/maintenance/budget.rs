//! Counts a log's files against the byte limit of its retention.
//!
//! 1. The limit counts every file of the log, and space for the next spare. A recycled file takes
//!    that space.
//! 2. A quota is renewed under the `state` lock, when every freed file is gone or recycled.

use crate::engine::Log;
use crate::engine::commit::spare_gate::Quota;
use crate::engine::options::LogOptions;
use crate::engine::recovery::SegmentInfo;
use crate::error::Result;
use crate::io::{Access, Backend, Storage};
use crate::segment::name::is_auxiliary;
use crate::seq::Seq;

/// A file occupies whole blocks of at least this size.
const BLOCK_BYTES: u64 = 4096;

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
        let Some(limit) = options.retention.bytes else { return Ok(None) };
        let mut for_segments = limit;
        for name in storage.list()?.iter().filter(|it| is_auxiliary(options.shard, it)) {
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
            reason: NOT_APPLIED.to_owned(),
        }
    }
}

/// The disk space of a segment of `bytes`.
fn padded(backend: &Backend, bytes: u64) -> u64 {
    bytes.next_multiple_of(backend.unit_bytes.max(BLOCK_BYTES))
}

impl Log {
    /// The first record to keep so that the next spare fits `budget`, and whether it would still
    /// not fit. That spare has `unmet_bytes` if it is larger than a segment.
    pub(super) fn excess_before(&self, budget: Budget, unmet_bytes: Option<u64>) -> (Seq, bool) {
        let padded = |bytes: u64| padded(self.backend(), bytes);
        let segment_bytes = padded(self.options().segment_bytes);
        // Nothing is freed for a spare that even an empty log has no space for.
        let ready_bytes = segment_bytes * self.options().spare_segments as u64;
        let can_fit = |bytes: &u64| bytes + ready_bytes <= budget.for_segments;
        let mut total = unmet_bytes.map(padded).filter(can_fit).unwrap_or(0).max(segment_bytes);
        // Under the committer's lock, each file is either sealed or the committer's.
        let committer = self.shared().committer();
        total += committer.unsealed_bytes(segment_bytes);
        let sizes = |it: &SegmentInfo| (it.last_seq, padded(it.bytes));
        let segments: Vec<_> = self.shared().segments().iter().map(sizes).collect();
        drop(committer);
        total += segments.iter().map(|(_, bytes)| bytes).sum::<u64>();
        let mut first_kept = Seq::NONE;
        for (last_seq, bytes) in segments {
            if total <= budget.for_segments || last_seq == Seq::NONE {
                break;
            }
            total -= bytes;
            first_kept = last_seq.next();
        }
        (first_kept, total > budget.for_segments)
    }

    /// Lets the committer use what is left of `budget`: invariant 2.
    pub(super) fn renew_quota(&self, budget: Budget, reason: String) {
        let segment_bytes = padded(self.backend(), self.options().segment_bytes);
        let mut committer = self.shared().committer();
        let quota = budget.quota(self.options(), self.backend(), &self.shared().segments());
        let free_bytes = quota.free_bytes.saturating_sub(committer.unsealed_bytes(segment_bytes));
        committer.spare_gate.quota = Some(Quota { free_bytes, reason, ..quota });
    }
}
