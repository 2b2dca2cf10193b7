//! Keeps the [emergency files](crate::io::EmergencyFiles) complete, and turns one into a spare when
//! the disk is full.
//!
//! ```text
//! request ─> fill the files ─> prepare a normal spare ─> ready
//!                 │ no space          │ no space
//!                 └───────────────────┴─> rename a file ─> prepare it ─> ready, for one class
//!                                              │ no delete or copy waits, or no file fits
//!                                              └─> refused
//! ```
//!
//! An ordinary write therefore gets a segment only while the log could copy any one segment, and
//! delete a segment's worth of keys, without further disk space.

use std::sync::Arc;

use crate::engine::commit::committer::Committer;
use crate::engine::commit::committer::in_flight::{EmergencySpare, InFlightOp, PreparedSpare};
use crate::engine::commit::committer::replacement::is_deleted;
use crate::engine::commit::queue::capacity::Purpose;
use crate::engine::commit::shared_state::SharedState;
use crate::error::{Error, Result};
use crate::io::{Blocks, Cover, FileOp};
use crate::segment::name::spare_name;
use crate::sys::SHORTAGES;

impl Committer {
    /// The cover for the log's segments and spares, and one more of `added` bytes.
    pub(crate) fn cover(&self, shared: &SharedState, added: u64) -> Cover {
        let sealing = self.ops.iter().filter_map(|(_, op)| match op {
            InFlightOp::Seal { bytes, .. } => Some(*bytes),
            _ => None,
        });
        let open = self.files.values().map(|file| file.bytes).chain(sealing).chain([added]);
        let sealed = shared.segments();
        let segments = sealed.iter().map(|it| it.bytes).chain(open);
        Cover::of(self.config.segment_bytes, self.config.unit, segments)
    }

    /// Whether the files cover a recycled file, which becomes a full spare however little is asked.
    pub(super) fn may_recycle(&self, shared: &SharedState, asked: u64) -> bool {
        let with_full = || self.cover(shared, asked.max(self.config.segment_bytes));
        shared.emergency.names().is_empty() || shared.emergency.suffice_for(with_full())
    }

    /// Sizes the files for a log with another spare of `asked` bytes, and then prepares that spare.
    pub(super) fn fill_emergency_files(&mut self, shared: &SharedState, asked: u64) {
        let files = Arc::clone(&shared.emergency);
        let (next, remove) = match self.may_recycle(shared, asked) {
            true => (self.cover(shared, asked.max(self.config.segment_bytes)), Vec::new()),
            // A recycled file may hold the space that is missing.
            false => (self.cover(shared, asked), std::mem::take(&mut *shared.recycled())),
        };
        let now = self.cover(shared, 0);
        self.submit(InFlightOp::Fill { asked }, FileOp::Fill { files, now, next, remove });
    }

    pub(super) fn filled(&mut self, shared: &SharedState, asked: u64, result: Result<()>) {
        if self.stopping || self.failure.is_some() {
            return;
        }
        if shared.emergency.suffice_for(self.cover(shared, 0)) {
            shared.queue().end_emergency();
            self.notifications.wake_waiters = true;
        }
        match result {
            Ok(()) => self.prepare(shared, asked),
            Err(error) if error.is_shortage() => {
                shared.metrics().spares_refused += 1;
                let cause = self.no_space(shared, (self.next_file + 1, asked), error);
                self.use_emergency_file_or_refuse(shared, cause);
            }
            Err(error) => self.fail(error),
        }
    }

    /// Handles the refusal of a normal spare.
    pub(super) fn use_emergency_file_or_refuse(&mut self, shared: &SharedState, cause: Error) {
        let is_running = !self.stopping && self.failure.is_none();
        // Without a descriptor, an emergency file could not be opened either.
        let helps = is_running
            && matches!(&cause, Error::NoSpace { source, .. }
                if !source.raw_os_error().is_some_and(|errno| SHORTAGES.contains(&errno)));
        if helps && shared.queue().retry_smaller_spare() {
            self.notifications.wake_waiters = true;
            return;
        }
        let serve = |class, need| {
            let taken = helps.then(|| shared.emergency.take(need, class == Purpose::Compact));
            Some((taken.flatten()?, class, need))
        };
        let served = shared.queue().serve_emergency(serve);
        let Some(((from, file_bytes), class, need)) = served else {
            return self.refuse_spare(shared, cause);
        };
        // If the segment could fill its whole file, the next emergency file would have to be larger
        // still. Sealing frees the rest.
        let bytes = self.cover(shared, 0).largest.min(self.config.segment_bytes);
        let bytes = bytes.min(file_bytes).max(need);
        self.next_file += 1;
        let spare = EmergencySpare { file: self.next_file, bytes, file_bytes, class };
        let to = spare_name(self.config.shard, spare.file);
        self.submit(InFlightOp::Rename(spare), FileOp::Rename { from, to });
    }

    pub(super) fn renamed(
        &mut self,
        shared: &SharedState,
        EmergencySpare { file, bytes, file_bytes, class }: EmergencySpare,
        result: Result<()>,
    ) {
        let name = spare_name(self.config.shard, file);
        match result {
            _ if self.failure.is_some() => {}
            Ok(()) => {
                let reuse = Some(name.clone());
                let blocks = Blocks::Reserved;
                let op = FileOp::Prepare { file, name, reuse, bytes: file_bytes, blocks };
                let spare = PreparedSpare { file, bytes, recycled: false, class };
                self.submit_prepare(shared, spare, blocks, op);
            }
            Err(error) if is_deleted(&error) => self.spare_deleted(shared),
            Err(error @ Error::Io { op: "rename", .. }) if error.is_shortage() => {
                self.refuse_spare(shared, self.no_space(shared, (file, bytes), error));
            }
            Err(error) => self.fail(error),
        }
    }
}
