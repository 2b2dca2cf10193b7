//! Which writes may use an emergency segment.
//!
//! A log frees disk space by writing: a delete, or a copy of live records. Without space set aside
//! for that, a full log could never shrink. `committer/emergency` provides the segments.
//!
//! - E1 A delete or a copy gets an emergency segment only if no normal spare can be prepared.
//! - E2 An emergency segment in use rejects lower write classes until the set is complete again.
//!   Then it becomes a normal segment.

use crate::engine::commit::queue::WriteQueue;
use crate::engine::commit::queue::capacity::Purpose;
use crate::io::FileId;

impl WriteQueue {
    /// Takes a ready segment of at least `need` bytes, preferring a normal spare.
    pub(super) fn take_spare(&mut self, need: u64, purpose: Purpose) -> Option<(FileId, u64)> {
        let emergency = &mut self.emergency;
        let normal = self.spares.extract_if(.., |&mut (_, size)| size >= need).next();
        let fits = |&mut (_, size, class): &mut _| size >= need && class <= purpose;
        let taken = normal.map(|(file, size)| (file, size, Purpose::Keep));
        let Some((file, size, class)) =
            taken.or_else(|| emergency.ready.extract_if(.., fits).next())
        else {
            let least = &mut emergency.needs[purpose as usize];
            *least = Some(least.map_or(need, |least| least.min(need)));
            if purpose > emergency.offered_class {
                // That error does not say whether this write can have an emergency segment.
                self.last_spare_error = None;
            }
            return None;
        };
        // The other writes that wait may fit in this segment. If not, they state their need again.
        emergency.min_class = class;
        emergency.needs = [None; 3];
        Some((file, size))
    }

    /// Called when no normal spare can be prepared. Offers the need of each waiting write class to
    /// `serve`, compaction first, until one is served.
    pub(crate) fn serve_emergency<T>(
        &mut self,
        serve: impl Fn(Purpose, u64) -> Option<T>,
    ) -> Option<T> {
        let emergency = &mut self.emergency;
        emergency.offered_class = Purpose::Keep;
        [Purpose::Compact, Purpose::Delete].into_iter().find_map(|class| {
            let need = emergency.needs[class as usize].take()?;
            emergency.offered_class = emergency.offered_class.max(class);
            serve(class, need)
        })
    }

    /// Accepts a prepared emergency segment for `class` and the classes above it.
    pub(crate) fn emergency_ready(&mut self, file: FileId, size: u64, class: Purpose) {
        self.preparing = false;
        self.last_spare_error = None;
        self.emergency.ready.push((file, size, class));
    }

    /// The set of emergency segments is complete again: E2.
    pub(crate) fn end_emergency(&mut self) {
        self.emergency.min_class = Purpose::Keep;
        self.spares.extend(self.emergency.drain());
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
        if self.limits.has_emergency_segments && self.last_spare_error.take().is_some() {
            self.grown_bytes = 0;
        }
    }
}
