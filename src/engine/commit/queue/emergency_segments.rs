//! Emergency segments: spares that only deletes and compaction may use.
//!
//! A log gives room back by writing: a delete, or the copy of what is to stay. So a log that is
//! full to the last block could never be emptied. Some spares are therefore not for everybody.
//!
//! ```text
//! purpose     spares   reserve
//! Keep        any      none
//! Delete      any      all but the last one
//! Compact     any      any
//! ```
//!
//! - E1 While the reserve is not whole, what is prepared goes there first.
//! - E2 A segment of the reserve that was taken takes no record of less purpose, until the reserve
//!   is whole again: from then on it is a segment like any other.
//! - E3 Compaction gets whatever room there is. The segment that it has freed is shorter than one
//!   of the reserve, so where that is refused, half as much is asked for, and so on.

use crate::engine::commit::queue::WriteQueue;
use crate::engine::commit::queue::capacity::{Purpose, ReserveLimits};
use crate::io::FileId;
use crate::mutation::mutated;

impl WriteQueue {
    /// The next segment for records of so many bytes, if one is ready.
    pub(super) fn take_spare(&mut self, need: u64, purpose: Purpose) -> Option<(FileId, u64)> {
        let Some(at) = self.spares.iter().position(|&(_, size)| size >= need) else {
            let taken = self.reserve.take(need, purpose);
            if purpose == Purpose::Compact && !mutated("compact_into_whole_segments") {
                self.reserve.compaction_needs = taken.is_none().then_some(need);
            }
            return taken;
        };
        self.reserve.least = Purpose::Keep;
        Some(self.spares.remove(at))
    }

    pub(super) fn reserve_is_whole(&self) -> bool {
        let ReserveLimits { segments, bytes } = self.limits.reserve;
        self.reserve.ready.iter().filter(|&&(_, size)| size >= bytes).count() >= segments
    }

    /// The bytes of a segment to prepare for the reserve, if it is not whole.
    pub(super) fn reserve_request(&mut self) -> Option<u64> {
        let bytes = self.reserve.shorter.take().unwrap_or(self.limits.reserve.bytes);
        self.reserve.preparing = (!self.reserve_is_whole()).then_some(bytes);
        self.reserve.preparing
    }

    /// Takes in what was prepared, if it is for the reserve.
    pub(super) fn reserve_ready(&mut self, file: FileId, capacity: u64) -> bool {
        self.reserve.compaction_needs = None;
        if self.reserve.preparing.take().is_none() {
            return false;
        }
        self.reserve.ready.push((file, capacity));
        if self.reserve_is_whole() {
            self.reserve.least = Purpose::Keep;
        }
        true
    }

    /// What was being prepared did not come about. Returns whether less is asked for instead (E3).
    pub(super) fn reserve_refused(&mut self) -> bool {
        let Some(refused) = self.reserve.preparing.take() else { return false };
        let need = self.reserve.compaction_needs.filter(|&need| need < refused);
        self.reserve.shorter = need.map(|need| need.max(refused / 2));
        // Nobody else's wish waits for the reserve.
        (self.reserve.compaction_needs, self.wanted) = (need, need);
        need.is_some()
    }

    /// Whether what is being prepared is for the reserve.
    pub(crate) fn prepares_reserve(&self) -> bool {
        self.reserve.preparing.is_some()
    }

    /// How many segments are held back, and their bytes.
    pub(crate) fn reserve(&self) -> (u64, u64) {
        let bytes = self.reserve.ready.iter().map(|&(_, bytes)| bytes).sum();
        (self.reserve.ready.len() as u64, bytes)
    }

    /// Whether the active segment is one of the reserve that not all may use (E2).
    pub(crate) fn writes_to_reserve(&self) -> bool {
        self.active.is_some() && !self.reserve.lets_in(Purpose::Keep)
    }

    /// Asks for what the reserve lacks, although no record waits.
    pub(crate) fn want_reserve(&mut self) {
        self.wanted.get_or_insert(0);
    }

    /// Something was removed: what was refused may have room now. That may be little, so segments
    /// grow anew.
    pub(crate) fn room_came_back(&mut self) {
        if self.limits.reserve.segments > 0 && self.refusal.take().is_some() {
            self.grown_bytes = 0;
        }
    }
}
