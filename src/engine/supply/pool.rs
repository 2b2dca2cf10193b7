//! The recycled files of a log that may become [busy](super::busy): which it keeps, at what size,
//! and which becomes the next spare.
//!
//! If another program fills the disk, space that the log gives up never comes back. The log can
//! then continue only in the files that it has.
//!
//! - R1 It gives up only the *excess*: what its spares and recycled files have beyond the bytes
//!   that its options would keep. A large segment is freed later than usual ones in its place, so
//!   the difference in size is not excess either. Only a byte limit overrides this.
//! - R2 A file that is too large for the sizing, but that R1 keeps, is reused only if there is no
//!   space for a new one. So the segments return to the usual size on a disk that allows it.

use crate::engine::supply::busy::Sizing;
use crate::engine::supply::{Recycled, State, Supply};

impl Supply {
    /// Notes that the log has a segment or a spare of `bytes`.
    pub(super) fn count_segment(&mut self, bytes: u64) {
        if bytes > self.config.segment_bytes && bytes <= self.segment_bytes_max() {
            self.busy.large_bytes = self.busy.large_bytes.max(bytes);
            self.busy.was_large = true;
        }
    }

    /// Takes the sizes of the sealed segments that a truncation has left.
    pub(crate) fn recount_segments(&mut self, sealed: impl Iterator<Item = u64>) {
        self.busy.large_bytes = 0;
        let spares: Vec<u64> = self.spare_sizes().collect();
        for bytes in sealed.chain(spares).chain([self.active_bytes]) {
            self.count_segment(bytes);
        }
    }

    fn spare_sizes(&self) -> impl Iterator<Item = u64> {
        let started = match self.state {
            // An optional spare may come to nothing.
            _ if self.is_optional => self.reused.as_ref().map(|file| file.bytes),
            State::Preparing { spare, .. } => Some(spare.bytes),
            _ => None,
        };
        self.ready.iter().map(|it| it.bytes).chain(started)
    }

    fn largest_bytes(&self) -> u64 {
        self.busy.large_bytes.max(self.config.segment_bytes)
    }

    /// The bytes of recycled files and spares that are not excess (R1).
    fn kept_bytes(&self) -> u64 {
        let usual_bytes = self.config.segment_bytes;
        let files = (self.config.spares + self.config.recycled) as u64;
        files * usual_bytes + self.largest_bytes() - usual_bytes
    }

    /// The bytes of recycled files and spares. As in the options, a short file counts as full.
    fn pool_bytes(&self) -> u64 {
        let sizes = self.recycled.iter().map(|it| it.bytes).chain(self.spare_sizes());
        sizes.map(|bytes| bytes.max(self.config.segment_bytes)).sum()
    }

    pub(super) fn excess_bytes(&self) -> u64 {
        self.pool_bytes().saturating_sub(self.kept_bytes())
    }

    /// How many more files a truncation may recycle.
    pub(crate) fn free_slots(&self) -> usize {
        // A log that may be over its byte limit must be within it when the truncation returns.
        let may_be_over = self.gate.unused_bytes == Some(0) && self.gate.quota.is_none();
        let files = if may_be_over { self.config.recycled } else { self.sizing().recycled };
        let slots = files.saturating_sub(self.recycled.len());
        if !self.busy.was_large {
            return slots;
        }
        let missing_bytes = self.kept_bytes().saturating_sub(self.pool_bytes());
        slots.max(missing_bytes.div_ceil(self.config.segment_bytes) as usize)
    }

    /// Makes surplus what the recycled files have beyond the sizing or the byte limit.
    pub(crate) fn limit_recycled(&mut self) {
        if !self.may_become_busy() {
            return;
        }
        let Sizing { segment_bytes, recycled } = self.sizing();
        let usual_bytes = self.config.segment_bytes;
        // Shortening comes before removal, so that the bytes that stay are in files of usual size.
        for at in (0..self.recycled.len()).rev() {
            let needed_bytes = self.recycled[at].bytes.saturating_sub(self.excess_bytes());
            // Otherwise the file would become the largest segment, and so need its excess (R1).
            if needed_bytes <= self.largest_bytes() {
                self.shorten(at, needed_bytes.next_multiple_of(usual_bytes).max(segment_bytes));
            }
        }
        for at in (recycled..self.recycled.len()).rev() {
            if self.recycled[at].bytes.max(usual_bytes) <= self.excess_bytes() {
                self.busy.surplus_files.push(self.recycled.remove(at).name);
            }
        }
        self.fit_byte_limit(self.config.recycled);
    }

    /// B2. Retention itself frees the space for the first `covered` files.
    pub(super) fn fit_byte_limit(&mut self, covered: usize) {
        let Some(mut unused_bytes) = self.gate.unused_bytes else { return };
        let segment_bytes = self.sizing().segment_bytes;
        for at in 0..self.recycled.len() {
            // Each file grows to the full size when it is reused.
            let bytes = self.recycled[at].bytes.max(segment_bytes);
            if bytes > unused_bytes {
                if at >= covered {
                    self.busy.surplus_files.extend(self.recycled.drain(at..).map(|it| it.name));
                    return;
                }
                self.shorten(at, segment_bytes);
            }
            unused_bytes = unused_bytes.saturating_sub(bytes);
        }
    }

    fn shorten(&mut self, at: usize, bytes: u64) {
        let file = &mut self.recycled[at];
        if bytes < file.bytes {
            file.bytes = bytes;
            self.busy.surplus_ends.push((file.name.clone(), bytes));
        }
    }

    /// Chooses the file for a spare for which `needed_bytes` would do, and returns its size.
    pub(super) fn choose_file(&mut self, needed_bytes: u64) -> u64 {
        self.limit_recycled();
        let bytes = self.enlarged(needed_bytes);
        self.is_optional = bytes > needed_bytes;
        let full_bytes = bytes.max(self.config.segment_bytes);
        if let Some(at) = self.recycled.iter().position(|it| it.bytes <= full_bytes) {
            self.reused = Some(self.recycled.remove(at));
            return bytes;
        }
        let Some(&Recycled { bytes: large_bytes, .. }) = self.recycled.first() else {
            return bytes;
        };
        // R2. Only an attempt shows whether the disk has space, because of quotas.
        let recycled_bytes: u64 = self.recycled.iter().map(|it| it.bytes).sum();
        if !self.busy.is_short && self.gate.has_unused(recycled_bytes + full_bytes) {
            self.is_optional = true;
            return bytes;
        }
        self.reused = Some(self.recycled.remove(0));
        // The seal has trimmed the padding of the last batch, but not freed its block.
        let large_bytes =
            large_bytes.next_multiple_of(self.config.unit).min(self.segment_bytes_max());
        if self.gate.has_unused(large_bytes) { large_bytes } else { bytes }
    }

    /// Takes back the file of a spare that has failed. It may have grown part of the way.
    pub(super) fn take_back(&mut self, file: Option<Recycled>) {
        if let Some(file) = file {
            self.busy.surplus_ends.push((file.name.clone(), file.bytes));
            self.recycled.insert(0, file);
        }
    }

    /// Takes the names of all freed files, for removal.
    pub(crate) fn take_recycled(&mut self) -> Vec<String> {
        let recycled = self.recycled.drain(..).chain(self.reused.take()).map(|file| file.name);
        recycled.chain(self.busy.surplus_files.drain(..)).collect()
    }
}
