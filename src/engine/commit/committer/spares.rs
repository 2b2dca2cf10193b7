//! The committer's part in spares: asking for them, taking them in, giving them back.
//!
//! 1. The first segment of a life is short and has zeros, so that the first record waits for its
//!    name alone. Later ones are reserved: zeros beside batches would hold them up. Where they were
//!    asked for, the spares have them that are prepared beside the first segment.
//! 2. While a segment gets its name, no spare is prepared ahead of need: the first record in it
//!    waits for that name, and both go through the journal of the file system. An append that waits
//!    for a segment gets one all the same.

use std::sync::Arc;

use crate::engine::commit::committer::Committer;
use crate::engine::commit::committer::in_flight::{InFlightOp, SegmentFile};
use crate::engine::commit::committer::replacement::is_deleted;
use crate::engine::commit::queue::WriteQueue;
use crate::engine::commit::shared_state::SharedState;
use crate::engine::metrics::trace::Event;
use crate::error::{Error, Result};
use crate::format::CutHistory;
use crate::io::{Blocks, FileId, FileOp};
use crate::mutation::mutated;
use crate::segment::name::spare_name;

impl Committer {
    /// The spare to prepare now, if any.
    pub(super) fn spare_request(&self, queue: &mut WriteQueue) -> Option<u64> {
        // The disk space of a deleted spare is for its replacement.
        if self.replacement.is_some() {
            return None;
        }
        queue.spare_request(self.is_time_for_spares(queue))
    }

    /// Whether the ring thread has a spare to prepare.
    pub(super) fn wants_spare(&self, queue: &WriteQueue) -> bool {
        queue.wants_spare(self.is_time_for_spares(queue))
    }

    fn is_time_for_spares(&self, queue: &WriteQueue) -> bool {
        queue.active_file().is_some_and(|file| self.pipeline.is_installed(file))
    }

    /// Starts a spare of `asked` bytes. The file is rounded up to whole units; what only the
    /// rounding brought is not offered, so a tiny segment still holds no more than it was asked to.
    pub(super) fn prepare(&mut self, shared: &SharedState, asked: u64) {
        self.next_file += 1;
        let file = self.next_file;
        let name = spare_name(self.config.shard, file);
        let reuse = shared.recycled().pop();
        // What is recycled has its blocks already.
        let asked = match &reuse {
            Some(_) => shared.queue().full_segment_bytes(asked),
            None => asked,
        };
        let mut salt = [0; 8];
        if let Err(error) = getrandom::fill(&mut salt) {
            let source = std::io::Error::other(error.to_string());
            return self.fail(Error::io("get random bytes for", &shared.dir, source));
        }
        // Salt 0 means a stand-alone batch.
        let salt = u64::from_le_bytes(salt).max(CutHistory::SALT_MIN);
        let salt = CutHistory::mark(self.config.cuts, salt);
        let bytes = asked.next_multiple_of(self.config.unit);
        let recycled = reuse.is_some();
        // What is held back must have its room, whatever other segments have.
        let is_for_all = !shared.queue().prepares_reserve();
        let blocks = match (self.config.blocks, self.files_made.0) {
            (Blocks::AsTheyCome, _) if is_for_all => Blocks::AsTheyCome,
            (_, 0) if is_for_all && !self.config.copies_on_write => Blocks::Written,
            (Blocks::Written, 1) => Blocks::Written,
            _ => Blocks::Reserved,
        };
        let segment = SegmentFile {
            name: name.clone(),
            salt,
            bytes,
            blocks,
            commits: None,
            never_written: 0..0,
            payload_bytes: 0,
        };
        self.files.insert(file, segment);
        self.submit(
            InFlightOp::Prepare { file, name: name.clone(), bytes: asked, recycled },
            FileOp::Prepare { file, name, reuse, bytes, blocks },
        );
    }

    pub(super) fn prepared(
        &mut self,
        shared: &SharedState,
        file: FileId,
        name: &str,
        (bytes, recycled, reserved): (u64, bool, bool),
        result: Result<()>,
    ) {
        match result {
            Ok(()) => {
                let mut metrics = shared.metrics();
                metrics.spares_prepared += 1;
                metrics.spares_recycled += u64::from(recycled);
                metrics.spares_reserved += u64::from(reserved);
                drop(metrics);
                self.files_made.1 += 1;
                if self.stopping {
                    return self.discard(file);
                }
                shared.queue().spare_ready(file, bytes);
                self.notifications.room = true;
                self.notifications.note(|| Event::SparePrepared { bytes, recycled });
                if std::mem::take(&mut self.is_full) {
                    self.notifications.note(|| Event::FullNoMore);
                }
            }
            Err(error) => {
                self.files.remove(&file);
                if is_deleted(&error) {
                    // Waiters retry, and so request another spare.
                    self.notifications.room = true;
                    self.notifications.note(|| Event::SpareDeleted);
                    return shared.queue().spare_given_up();
                }
                if !error.is_shortage() {
                    return self.fail(error);
                }
                shared.metrics().spares_refused += 1;
                self.notifications.room = true;
                if recycled {
                    // It could not grow to a full segment. Now its room is free for a shorter one.
                    return shared.queue().spare_given_up();
                }
                let refusal = refusal(error, shared.dir.join(name), bytes);
                if !std::mem::replace(&mut self.is_full, true) {
                    self.notifications.note(|| Event::Full { why: refusal.to_string() });
                }
                shared.queue().spare_refused(Arc::new(refusal));
            }
        }
    }

    /// D2: after a failure the spare stays; recovery removes it.
    pub(super) fn discard(&mut self, file: FileId) {
        if self.failure.is_some() && !mutated("discard_after_failure") {
            return;
        }
        if let Some(segment) = self.files.remove(&file) {
            self.submit(InFlightOp::Discard, FileOp::Discard { file, name: segment.name });
        }
    }
}

/// The answer to appends that need a segment for which there is no room.
fn refusal(error: Error, path: std::path::PathBuf, bytes: u64) -> Error {
    match error {
        Error::Io { source, .. } => Error::NoSpace { path, bytes, source },
        other => other,
    }
}
