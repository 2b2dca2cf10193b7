//! The queue's part in spares: when one is asked for, how long it is, and what a refusal is worth.
//!
//! ```text
//! 256 KiB   1 MiB ... 16 MiB   32 MiB
//! first ──> growth ──────────> full ──> full ──> ...   each is prepared while the one before fills
//! ```
//!
//! 1. The first segment of a life is short, and the next one is `GROWTH` times as long, until they
//!    are full. One spare is held ready, as long as the next segment may be. So a log that takes
//!    little has little room, and a hundred such logs do not fill the disk.
//! 2. If the user asked for more than one spare, so many full ones are held ready.

use std::sync::Arc;

use crate::engine::commit::queue::WriteQueue;
use crate::engine::commit::queue::limits::Limits;
use crate::error::Error;
use crate::io::FileId;

/// How many times as long as the one before it a segment may be.
const GROWTH: u64 = 4;

impl WriteQueue {
    /// Whether [`spare_request`](Self::spare_request) would have an answer.
    pub(crate) fn wants_spare(&self, is_time: bool) -> bool {
        if self.preparing || self.ended.is_some() {
            return false;
        }
        let held = self.limits.spares;
        let least = match &self.active {
            Some(active) if held == 1 => self.grown_from(active.capacity),
            _ => self.limits.segment_bytes,
        };
        let ready = self.spares.iter().filter(|(_, capacity)| *capacity >= least).count();
        let is_short = !self.reserve_is_whole() || ready < held;
        is_time && is_short && self.refusal.is_none() || self.wanted.is_some()
    }

    /// The bytes of a segment that the driver should prepare now, if any: one that an append waits
    /// for, or one ahead if `is_time` for that and there are fewer than the log holds.
    pub(crate) fn spare_request(&mut self, is_time: bool) -> Option<u64> {
        if !self.wants_spare(is_time) {
            return None;
        }
        self.preparing = true;
        self.is_asked_for = self.wanted.is_some();
        if let Some(bytes) = self.reserve_request() {
            return Some(bytes);
        }
        Some(self.next_segment_bytes().max(self.wanted.take().unwrap_or(0)))
    }

    /// Asks for the first segment of this life before a record comes. Not if there is a reserve:
    /// that is prepared first, and takes long for a log that may only be read.
    pub(crate) fn want_first(&mut self) {
        self.wanted = self.reserve_is_whole().then_some(0);
    }

    /// Whether that segment is still to come.
    pub(crate) fn awaits_first(&self) -> bool {
        self.ended.is_none() && (self.preparing || self.wanted.is_some())
    }

    fn next_segment_bytes(&self) -> u64 {
        let Limits { first_segment_bytes, segment_bytes, .. } = self.limits;
        self.grown_from(self.grown_bytes).max(first_segment_bytes).min(segment_bytes)
    }

    /// The bytes of a segment that may follow one of `bytes`.
    fn grown_from(&self, bytes: u64) -> u64 {
        bytes.saturating_mul(GROWTH).min(self.limits.segment_bytes)
    }

    /// The bytes of a recycled segment, which has its room, if so many were asked for.
    pub(crate) fn full_segment_bytes(&self, asked: u64) -> u64 {
        asked.max(self.limits.segment_bytes)
    }

    /// A spare of `capacity` bytes is there.
    pub(crate) fn spare_ready(&mut self, file: FileId, capacity: u64) {
        self.preparing = false;
        self.refusal = None;
        if self.reserve_ready(file, capacity) {
            return;
        }
        self.grown_bytes = self.grown_bytes.max(capacity);
        // Whoever asked once more while it was prepared gets it, too.
        self.wanted = self.wanted.filter(|&bytes| bytes > capacity);
        self.spares.push((file, capacity));
    }

    /// There is no room for a spare.
    pub(crate) fn spare_refused(&mut self, cause: Arc<Error>) {
        self.preparing = false;
        if self.reserve_refused() {
            return;
        }
        self.refusals += 1;
        (self.refusal, self.is_answer) = (Some(cause), self.is_asked_for);
    }

    /// A spare did not come about, but another one may.
    pub(crate) fn spare_given_up(&mut self) {
        (self.preparing, self.reserve.preparing) = (false, None);
    }

    /// How often a spare was refused so far.
    pub(crate) fn refusals(&self) -> u64 {
        self.refusals
    }

    /// How many refusals are no answer to an append that asks for a segment now. That includes one
    /// still to come if a spare is on its way: its room was asked for earlier, perhaps before there
    /// was any.
    pub(crate) fn refusals_before_now(&self) -> u64 {
        self.refusals + u64::from(self.preparing)
    }

    /// Why a spare was refused last, unless one was prepared since.
    pub(crate) fn refusal(&self) -> Option<Arc<Error>> {
        self.refusal.clone()
    }

    /// The last refusal, told once to a caller that does not wait. Of a spare that nobody had asked
    /// for it is no answer: there may be room by now.
    pub(crate) fn take_refusal(&mut self) -> Option<Arc<Error>> {
        self.refusal.take().filter(|_| self.is_answer)
    }

    /// How many spares are ready.
    #[cfg(feature = "metrics")]
    pub(crate) fn spares_ready(&self) -> usize {
        self.spares.len()
    }

    /// All spares, for removal at close.
    pub(crate) fn take_spares(&mut self) -> Vec<FileId> {
        self.spares.drain(..).chain(self.reserve.drain()).map(|(file, _)| file).collect()
    }
}
