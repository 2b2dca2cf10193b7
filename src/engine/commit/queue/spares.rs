//! When the queue requests a spare, how large it is, and which appends see a failure to prepare it.
//!
//! ```text
//! 256 KiB   1 MiB ... 16 MiB   32 MiB
//! first ──> growth ──────────> full ──> full ──> ...   each is prepared while the one before fills
//! ```
//!
//! 1. The first segment after opening is small, and each later one is [`GROWTH`] times larger, up
//!    to the full size. One spare of the next size is kept ready. A small log therefore uses little
//!    disk space.
//! 2. If more than one spare is configured, that many full-size spares are kept ready.

use std::sync::Arc;

use crate::engine::commit::queue::WriteQueue;
use crate::engine::commit::queue::limits::Limits;
use crate::error::Error;
use crate::io::FileId;

/// The size ratio of consecutive segments.
const GROWTH: u64 = 4;

impl WriteQueue {
    /// Whether [`spare_request`](Self::spare_request) would return a request.
    pub(crate) fn wants_spare(&self, ahead: bool) -> bool {
        if self.preparing || self.ended.is_some() {
            return false;
        }
        let target = self.limits.spares;
        let min_bytes = match &self.active {
            Some(active) if target == 1 => self.grown_from(active.size),
            _ => self.limits.segment_bytes,
        };
        let ready = self.spares.iter().filter(|(_, size)| *size >= min_bytes).count();
        // After a failure, only a blocked append triggers another attempt.
        ahead && ready < target && self.last_spare_error.is_none() || self.wanted.is_some()
    }

    /// The size of the spare to prepare now, if any: one that an append is blocked on or, if
    /// `ahead` allows it, one to replenish the ready spares.
    pub(crate) fn spare_request(&mut self, ahead: bool) -> Option<u64> {
        if !self.wants_spare(ahead) {
            return None;
        }
        self.preparing = true;
        self.on_demand = self.wanted.is_some();
        Some(self.next_segment_bytes().max(self.wanted.take().unwrap_or(0)))
    }

    /// Requests the first segment before any append. A log with emergency segments skips this: they
    /// would be prepared first, which is slow, and the log may only be read.
    pub(crate) fn request_first_segment(&mut self) {
        self.wanted = (!self.limits.has_emergency_segments).then_some(0);
    }

    pub(crate) fn is_first_segment_pending(&self) -> bool {
        self.ended.is_none() && (self.preparing || self.wanted.is_some())
    }

    fn next_segment_bytes(&self) -> u64 {
        let Limits { first_segment_bytes, segment_bytes, .. } = self.limits;
        self.grown_from(self.grown_bytes).max(first_segment_bytes).min(segment_bytes)
    }

    /// The size of the segment after one of `bytes`.
    fn grown_from(&self, bytes: u64) -> u64 {
        bytes.saturating_mul(GROWTH).min(self.limits.segment_bytes)
    }

    pub(crate) fn spare_ready(&mut self, file: FileId, size: u64) {
        self.preparing = false;
        self.last_spare_error = None;
        self.grown_bytes = self.grown_bytes.max(size);
        // This spare also satisfies smaller requests that arrived during its preparation.
        self.wanted = self.wanted.filter(|&bytes| bytes > size);
        self.spares.push((file, size));
    }

    /// A spare could not be prepared for lack of disk space or another resource.
    pub(crate) fn spare_refused(&mut self, cause: Arc<Error>) {
        self.preparing = false;
        self.spare_errors += 1;
        self.last_spare_error = Some(cause);
        self.error_is_on_demand = self.on_demand;
    }

    /// Abandons a spare that does not fit on the disk, if the blocked append can use a smaller one.
    /// Emergency segments grow with the spare, so a large one needs three times its size.
    pub(crate) fn retry_smaller_spare(&mut self) -> bool {
        let refused = self.next_segment_bytes();
        if self.limits.has_emergency_segments && self.on_demand {
            self.grown_bytes = 0;
        }
        let is_smaller = self.next_segment_bytes() < refused;
        self.preparing &= !is_smaller;
        is_smaller
    }

    /// A spare could not be prepared, but another attempt may succeed.
    pub(crate) fn spare_abandoned(&mut self) {
        self.preparing = false;
    }

    pub(crate) fn spare_errors(&self) -> u64 {
        self.spare_errors
    }

    /// How many spare errors an append that requests a segment now must ignore. This includes a
    /// future error of the spare in preparation, whose allocation may predate freed disk space.
    pub(crate) fn stale_spare_errors(&self) -> u64 {
        self.spare_errors + u64::from(self.preparing)
    }

    /// The latest spare error, unless a spare was prepared since.
    pub(crate) fn last_spare_error(&self) -> Option<Arc<Error>> {
        self.last_spare_error.clone()
    }

    /// Takes the latest spare error, for a caller that does not wait. The error of a spare prepared
    /// ahead of need is dropped, because disk space may have been freed since.
    pub(crate) fn take_spare_error(&mut self) -> Option<Arc<Error>> {
        self.last_spare_error.take().filter(|_| self.error_is_on_demand)
    }

    #[cfg(feature = "metrics")]
    pub(crate) fn spares_ready(&self) -> usize {
        self.spares.len()
    }

    /// Takes all spares, for removal at close.
    pub(crate) fn take_spares(&mut self) -> Vec<FileId> {
        self.spares.drain(..).chain(self.emergency.drain()).map(|(file, _)| file).collect()
    }
}
