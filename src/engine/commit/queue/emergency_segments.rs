//! Emergency segments: spares that only deletes and compaction may use.
//!
//! A log frees disk space by writing: a delete, or a copy of live records. Without spares set aside
//! for that, a full log could never shrink.
//!
//! | write class | normal spares | emergency segments |
//! |---|---|---|
//! | normal | all | none |
//! | delete | all | all but the last |
//! | compaction | all | all |
//!
//! - E1 Missing emergency segments are prepared before normal spares.
//! - E2 An emergency segment in use rejects lower write classes until the set is complete again.
//!   Then it becomes a normal segment.
//! - E3 Compaction may use any disk space that is left. The segment that it freed is smaller than
//!   an emergency segment, so each failed allocation is retried at half the size.

use crate::engine::commit::queue::WriteQueue;
use crate::engine::commit::queue::capacity::{Purpose, ReserveLimits};
use crate::io::FileId;

impl WriteQueue {
    /// Takes a ready segment of at least `need` bytes, preferring a normal spare.
    pub(super) fn take_spare(&mut self, need: u64, purpose: Purpose) -> Option<(FileId, u64)> {
        let Some(at) = self.spares.iter().position(|&(_, size)| size >= need) else {
            let taken = self.emergency.take(need, purpose);
            if purpose == Purpose::Compact {
                self.emergency.compaction_needs = taken.is_none().then_some(need);
            }
            return taken;
        };
        self.emergency.min_class = Purpose::Keep;
        Some(self.spares.remove(at))
    }

    pub(super) fn has_all_emergency_segments(&self) -> bool {
        let ReserveLimits { segments, bytes } = self.limits.reserve;
        self.emergency.ready.iter().filter(|&&(_, size)| size >= bytes).count() >= segments
    }

    /// The size of the next emergency segment to prepare, if one is missing.
    pub(super) fn emergency_request(&mut self) -> Option<u64> {
        let bytes = self.emergency.shorter.take().unwrap_or(self.limits.reserve.bytes);
        self.emergency.preparing = (!self.has_all_emergency_segments()).then_some(bytes);
        self.emergency.preparing
    }

    /// Accepts a prepared spare if it was requested as an emergency segment.
    pub(super) fn emergency_ready(&mut self, file: FileId, size: u64) -> bool {
        self.emergency.compaction_needs = None;
        if self.emergency.preparing.take().is_none() {
            return false;
        }
        self.emergency.ready.push((file, size));
        if self.has_all_emergency_segments() {
            self.emergency.min_class = Purpose::Keep;
        }
        true
    }

    /// Handles a failed allocation. Returns whether a smaller one is requested instead (E3).
    pub(super) fn emergency_refused(&mut self) -> bool {
        let Some(refused) = self.emergency.preparing.take() else { return false };
        let need = self.emergency.compaction_needs.filter(|&need| need < refused);
        self.emergency.shorter = need.map(|need| need.max(refused / 2));
        // Other requests must not keep retrying the emergency segment.
        (self.emergency.compaction_needs, self.wanted) = (need, need);
        need.is_some()
    }

    pub(crate) fn prepares_emergency_segment(&self) -> bool {
        self.emergency.preparing.is_some()
    }

    /// The number of ready emergency segments, and their total size.
    pub(crate) fn emergency_segments(&self) -> (u64, u64) {
        let bytes = self.emergency.ready.iter().map(|&(_, bytes)| bytes).sum();
        (self.emergency.ready.len() as u64, bytes)
    }

    /// Whether the active segment rejects normal writes (E2).
    pub(crate) fn writes_to_emergency_segment(&self) -> bool {
        self.active.is_some() && !self.emergency.accepts(Purpose::Keep)
    }

    /// Requests the missing emergency segments, although no append is blocked.
    pub(crate) fn request_emergency_segments(&mut self) {
        self.wanted.get_or_insert(0);
    }

    /// Files were removed, so a failed allocation may now succeed. Little disk space may be free,
    /// so segment sizes start small again.
    pub(crate) fn space_freed(&mut self) {
        if self.limits.reserve.segments > 0 && self.last_spare_error.take().is_some() {
            self.grown_bytes = 0;
        }
    }
}
