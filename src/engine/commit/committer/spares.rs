//! Preparing, accepting and discarding spares.
//!
//! 1. The first segment after opening is small and zero-filled, so its first record waits only for
//!    the install. Later spares are only preallocated, because writing zeros slows concurrent
//!    flushes. With `Blocks::Written`, spares prepared while the first segment is active are
//!    zero-filled too.
//! 2. No spare is prepared ahead of need during an install. The segment's first record is waiting
//!    for that install, and both operations use the file system's journal. A blocked append still
//!    gets its spare.
//! 3. If retention limits the log's size, each spare closes the gate for the next one, unless
//!    retention has freed space for several.
//! 4. A spare that exceeds the gate's quota is refused like one on a full disk, but only after a
//!    round of retention that began after the request. So an append sees every earlier commit.

use std::sync::Arc;

use crate::engine::commit::committer::Committer;
use crate::engine::commit::committer::in_flight::{InFlightOp, PreparedSpare, SegmentFile};
use crate::engine::commit::committer::replacement::is_deleted;
use crate::engine::commit::queue::WriteQueue;
use crate::engine::commit::queue::capacity::Purpose;
use crate::engine::commit::shared_state::SharedState;
use crate::engine::metrics::trace::Event;
use crate::error::{Error, Result};
use crate::format::CutHistory;
use crate::io::{Blocks, FileId, FileOp};
use crate::segment::name::spare_name;

impl Committer {
    /// The size of the spare to prepare now, if any.
    pub(super) fn spare_request(&self, queue: &mut WriteQueue) -> Option<u64> {
        // The disk space of a deleted spare is for its replacement.
        if self.replacement.is_some() || self.spare_gate.is_closed {
            return None;
        }
        queue.spare_request(self.may_prepare_ahead(queue))
    }

    pub(super) fn wants_spare(&self, queue: &WriteQueue) -> bool {
        !self.spare_gate.is_closed && queue.wants_spare(self.may_prepare_ahead(queue))
    }

    /// The disk space of the spares and of the segments that are not sealed yet. A segment that is
    /// being sealed counts as at least `segment_bytes`.
    pub(crate) fn unsealed_bytes(&self, segment_bytes: u64) -> u64 {
        let sealing = self.ops.iter().map(|(_, op)| match op {
            InFlightOp::Seal { bytes, .. } => segment_bytes.max(*bytes),
            _ => 0,
        });
        self.files.values().map(|file| file.bytes).chain(sealing).sum()
    }

    fn may_prepare_ahead(&self, queue: &WriteQueue) -> bool {
        queue.active_file().is_some_and(|file| self.pipeline.is_installed(file))
    }

    /// Handles a request for a spare of `asked` bytes: invariant 4.
    pub(super) fn request_spare(&mut self, shared: &SharedState, asked: u64) {
        let gate = &mut self.spare_gate;
        gate.unmet_bytes = (!gate.allows(asked)).then_some(asked);
        if gate.unmet_bytes.is_some() && gate.keeper.is_some() {
            gate.close();
        } else {
            self.prepare_within_quota(shared, asked);
        }
    }

    /// Opens the gate after a round of retention, and answers the request that waited for it.
    pub(crate) fn open_gate(&mut self, shared: &SharedState) {
        self.spare_gate.is_closed = false;
        let is_running = !self.stopping && self.failure.is_none();
        if let Some(asked) = self.spare_gate.unmet_bytes.take().filter(|_| is_running) {
            self.prepare_within_quota(shared, asked);
        }
    }

    fn prepare_within_quota(&mut self, shared: &SharedState, asked: u64) {
        if let Some(quota) = &mut self.spare_gate.quota {
            let Some(free_bytes) = quota.after(asked) else {
                let path = shared.dir.clone();
                let full =
                    Error::LogFull { path, limit: quota.limit, reason: quota.reason.clone() };
                return self.refuse_spare(shared, full);
            };
            quota.free_bytes = free_bytes;
        }
        match shared.emergency.names() {
            [] => self.prepare(shared, asked),
            _ => self.fill_emergency_files(shared, asked),
        }
    }

    /// Fails the appends that need the requested spare.
    pub(super) fn refuse_spare(&mut self, shared: &SharedState, cause: Error) {
        if !std::mem::replace(&mut self.is_full, true) {
            self.notifications.trace(|| Event::Full { why: cause.to_string() });
        }
        self.notifications.wake_waiters = true;
        shared.queue().spare_refused(Arc::new(cause));
    }

    /// Starts preparing a spare of `asked` bytes. The file is rounded up to whole units, but the
    /// queue uses only `asked` bytes, so that tiny segment sizes are honoured.
    pub(super) fn prepare(&mut self, shared: &SharedState, asked: u64) {
        self.spare_gate.admit(asked);
        self.next_file += 1;
        let file = self.next_file;
        let name = spare_name(self.config.shard, file);
        let reuse = self.may_recycle(shared, asked).then(|| shared.recycled().pop()).flatten();
        // A recycled file already has its blocks, so it skips the growth of segments.
        let asked = if reuse.is_some() { asked.max(self.config.segment_bytes) } else { asked };
        let blocks = match (self.config.blocks, self.files_made.installed) {
            (Blocks::AsTheyCome, _) => Blocks::AsTheyCome,
            (_, 0) if !self.config.copies_on_write => Blocks::Written,
            (Blocks::Written, 1) => Blocks::Written,
            _ => Blocks::Reserved,
        };
        let recycled = reuse.is_some();
        let bytes = asked.next_multiple_of(self.config.unit);
        let spare = PreparedSpare { file, bytes: asked, recycled, class: Purpose::Keep };
        let op = FileOp::Prepare { file, name, reuse, bytes, blocks };
        self.submit_prepare(shared, spare, blocks, op);
    }

    pub(super) fn submit_prepare(
        &mut self,
        shared: &SharedState,
        spare: PreparedSpare,
        blocks: Blocks,
        op: FileOp,
    ) {
        let mut salt = [0; 8];
        if let Err(error) = getrandom::fill(&mut salt) {
            let source = std::io::Error::other(error.to_string());
            return self.fail(Error::io("get random bytes for", &shared.dir, source));
        }
        // Salt 0 marks a stand-alone batch.
        let salt = u64::from_le_bytes(salt).max(CutHistory::SALT_MIN);
        let segment = SegmentFile {
            name: spare_name(self.config.shard, spare.file),
            salt: CutHistory::mark(self.config.cuts, salt),
            bytes: spare.bytes.next_multiple_of(self.config.unit),
            blocks,
            commits: None,
            never_written: 0..0,
            payload_bytes: 0,
        };
        self.files.insert(spare.file, segment);
        self.submit(InFlightOp::Prepare(spare), op);
    }

    pub(super) fn prepared(
        &mut self,
        shared: &SharedState,
        PreparedSpare { file, bytes, recycled, class }: PreparedSpare,
        reserved: bool,
        result: Result<()>,
    ) {
        self.notifications.wake_waiters = true;
        if let Err(error) = result {
            self.files.remove(&file);
            if is_deleted(&error) {
                return self.spare_deleted(shared);
            }
            if !error.is_shortage() {
                return self.fail(error);
            }
            shared.metrics().spares_refused += 1;
            if recycled {
                // The recycled file could not grow to full size. Its removal has freed disk space
                // for a smaller spare.
                return shared.queue().spare_abandoned();
            }
            let cause = self.no_space(shared, (file, bytes), error);
            return match class {
                Purpose::Keep => self.use_emergency_file_or_refuse(shared, cause),
                _ => self.refuse_spare(shared, cause),
            };
        }
        let mut metrics = shared.metrics();
        metrics.spares_prepared += 1;
        metrics.spares_recycled += u64::from(recycled);
        metrics.spares_reserved += u64::from(reserved);
        drop(metrics);
        self.files_made.prepared += 1;
        if self.stopping {
            return self.discard(file);
        }
        self.notifications.trace(|| Event::SparePrepared { bytes, recycled });
        if class != Purpose::Keep {
            return shared.queue().emergency_ready(file, bytes, class);
        }
        shared.queue().spare_ready(file, bytes);
        if std::mem::take(&mut self.is_full) {
            self.notifications.trace(|| Event::SpaceAvailable);
        }
    }

    /// Another program has deleted the spare. Waiters retry, and so request another.
    pub(super) fn spare_deleted(&mut self, shared: &SharedState) {
        self.notifications.wake_waiters = true;
        self.notifications.trace(|| Event::SpareDeleted);
        shared.queue().spare_abandoned();
    }

    /// The error for appends that need a spare for which disk space or another resource is short.
    pub(super) fn no_space(
        &self,
        shared: &SharedState,
        spare: (FileId, u64),
        error: Error,
    ) -> Error {
        let path = shared.dir.join(spare_name(self.config.shard, spare.0));
        let bytes = spare.1;
        match error {
            Error::Io { source, .. } => Error::NoSpace { path, bytes, source },
            other => other,
        }
    }

    /// Removes a spare. After a failure it is left for recovery to remove (D2).
    pub(super) fn discard(&mut self, file: FileId) {
        if self.failure.is_some() {
            return;
        }
        if let Some(segment) = self.files.remove(&file) {
            self.submit(InFlightOp::Discard, FileOp::Discard { file, name: segment.name });
        }
    }
}
