//! The pool: which files of freed segments a log keeps for its next spares.
//!
//! If another program fills the disk, space that the log gives up never comes back, and the log can
//! continue only in the files that it has. So it keeps `recycle_segments` of them however full the
//! disk is, and only the extra files of a [busy](super::busy) log come and go. A short file must
//! grow when it is reused, and is removed if it cannot. That applies to the first segments, and to
//! one that a large record has left partly empty. A log with emergency files removes its whole pool
//! if those need to grow (E3).
//!
//! A file that the log may no longer keep becomes *surplus*. The ring thread removes it.

use std::time::Instant;

use crate::engine::supply::busy::RECYCLED_MAX;
use crate::engine::supply::gate::Allowance;
use crate::engine::supply::{Recycled, State, Supply};

impl Supply {
    pub(crate) fn may_become_busy(&self) -> bool {
        self.busy.is_possible()
    }

    /// A segment of `bytes` has been sealed.
    pub(crate) fn sealed(&mut self, bytes: u64, now: Instant) {
        // A short segment, as after `Log::rotate`, says nothing about the rate.
        if bytes > self.config.segment_bytes / 2 {
            self.busy.filled(now);
        }
    }

    /// Takes a measurement of the free disk space, once a second and at each truncation.
    pub(crate) fn set_free_bytes(&mut self, free_bytes: u64) {
        let extra_files = self.pool.recycled.len().saturating_sub(self.config.recycled);
        let extra_bytes = extra_files as u64 * self.config.segment_bytes;
        self.busy.set_space_bytes(free_bytes.saturating_add(extra_bytes));
    }

    /// Gives up the extra files if the log has become idle, or the disk has filled.
    pub(crate) fn review(&mut self, now: Instant) {
        if self.busy.is_idle(now) {
            self.busy.end();
        }
        self.limit_pool(0);
    }

    /// Takes the result of a round of retention.
    pub(crate) fn allow(&mut self, allowance: Allowance) {
        self.gate.renew(allowance);
        self.limit_pool(0);
    }

    /// How many files the log may keep, apart from its byte limit.
    pub(crate) fn files_max(&self) -> usize {
        let extra_files = self.busy.extra_bytes_max() / self.config.segment_bytes;
        let files = extra_files.saturating_add(self.config.recycled as u64).min(RECYCLED_MAX);
        self.config.recycled.max(files as usize)
    }

    /// Whether to recycle a freed segment of `bytes`, after a truncation has recycled `others`.
    pub(crate) fn wants_file(&self, bytes: u64, others: usize) -> bool {
        let files = self.pool.recycled.len() + others;
        // A large record gets a larger segment. The bounds count each file as one segment, so it is
        // kept only where no bound applies.
        let is_large = bytes > self.config.segment_bytes;
        if is_large && self.gate.unused_bytes().is_some() {
            return false;
        }
        // A truncation that brings a log back within its byte limit must not leave extra files for
        // the ring thread to remove later.
        if is_large || self.gate.may_be_over_limit() {
            return files < self.config.recycled;
        }
        files < self.files_max()
    }

    /// Segments were freed, and the files in `recycled` were kept.
    pub(crate) fn space_freed(&mut self, recycled: Vec<Recycled>) {
        let was_disk_full = self.gate.is_disk_full();
        self.gate.freed(recycled.iter().map(|it| it.bytes).sum());
        self.pool.recycled.extend(recycled);
        self.limit_pool(0);
        // Little disk space may be free, so new files start small again. A spare of the refused
        // size might never fit beside the active segment.
        if self.has_emergency_segments() {
            if self.refusals.cause.take().is_some() {
                self.grown_bytes = 0;
            }
        } else if was_disk_full || self.refusals.is_full && self.refusals.was_by_disk {
            self.grown_bytes = 0;
        }
    }

    /// Makes the files surplus that the log may no longer keep (B1, B2). The gate has already
    /// counted `counted_files` of them, which are about to become spares.
    pub(super) fn limit_pool(&mut self, counted_files: usize) {
        let mut files_max = self.files_max() as u64;
        if let Some(unused_bytes) = self.gate.unused_bytes() {
            // A short file counts as a whole segment, because it grows when it is reused.
            let fitting = counted_files as u64 + unused_bytes / self.config.segment_bytes;
            files_max = files_max.min(fitting).max(self.config.recycled as u64);
        }
        let recycled = &mut self.pool.recycled;
        while recycled.len() as u64 > files_max {
            // The shortest goes, because on a full disk it could not grow into a spare.
            let shortest = (0..recycled.len()).min_by_key(|&at| recycled[at].bytes);
            let file = recycled.remove(shortest.expect("the pool is not empty"));
            self.pool.surplus_files.push(file.name);
        }
    }

    /// Whether the ring thread has files to remove.
    pub(crate) fn has_surplus(&self) -> bool {
        !self.pool.surplus_files.is_empty() || !self.pool.surplus_spares.is_empty()
    }

    /// Makes surplus every spare that is a recycled file, including one in preparation.
    pub(crate) fn clear_spares(&mut self) {
        self.pool.surplus_spares.extend(self.ready.extract_if(.., |it| it.is_recycled));
        self.pool.is_clearing = true;
    }

    /// Whether the spares that were [cleared](Self::clear_spares) are gone, which ends that.
    pub(crate) fn finish_clearing(&mut self) -> bool {
        self.pool.is_clearing &= self.has_surplus() || self.state != State::Idle;
        !self.pool.is_clearing
    }

    /// Takes the names of all freed files, for removal.
    pub(crate) fn take_recycled(&mut self) -> Vec<String> {
        let recycled = self.pool.recycled.drain(..).map(|file| file.name);
        recycled.chain(self.pool.surplus_files.drain(..)).collect()
    }
}
