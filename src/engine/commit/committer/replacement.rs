//! Replaces a spare that another program, such as a temp cleaner, has deleted.
//!
//! The first batches of a segment are written while its spare is being renamed. If the spare was
//! deleted, they go to an unlinked file and the rename fails. None of them is acknowledged yet
//! (P2), so the committer keeps their bytes until the rename succeeds, and otherwise starts over:
//!
//! ```text
//! drain I/O ─> close the old file ─> prepare a new one ─> rewrite ─> sync ─> install
//! ```
//!
//! The new file has the same [`FileId`], and holds every completed batch durably before it is
//! installed, so the state of the pipeline stays valid. Closing the old file first frees its disk
//! space for the new one. If the new file is deleted too, the sequence repeats. Any other error
//! poisons the log, because the records already have their sequence numbers.

use crate::buf::{AlignedBuf, BUF_ALIGN};
use crate::engine::commit::committer::Committer;
use crate::engine::commit::committer::in_flight::{
    BatchWrite, InFlightOp, SegmentFile, SpareReplacement, SpareStep, WriteRequest,
};
use crate::engine::commit::shared_state::SharedState;
use crate::engine::metrics::trace::Event;
use crate::error::Result;
use crate::io::{FailureKind, FileId, FileOp, IoQueue, Op};
use crate::segment::name::spare_name;

impl Committer {
    /// Retains a written batch if its segment is not installed yet; otherwise returns the buffer.
    ///
    /// Retained batches count against `queue_bytes`. A small one is copied to a buffer of its own
    /// size, so that a slow rename does not exhaust the queue with nearly empty buffers.
    pub(super) fn retain_until_installed(
        &mut self,
        shared: &SharedState,
        write: &BatchWrite,
        mut buf: AlignedBuf,
    ) -> Option<AlignedBuf> {
        let BatchWrite { file, offset, stats, .. } = *write;
        if self.pipeline.is_installed(file) {
            return Some(buf);
        }
        // In the new file this may be the first write to its last block, which needs filler (G4).
        let parts = self.files[&file].layout.whole_write(offset..offset + stats.written_bytes);
        parts.fill(&mut buf);
        let len = parts.len();
        if len.next_multiple_of(BUF_ALIGN) <= buf.len() / 2 {
            let mut copy = AlignedBuf::mapped(len);
            copy[..len].copy_from_slice(&buf[..len]);
            shared.queue().pool.exchange(buf, &copy);
            buf = copy;
        }
        self.retained.push(WriteRequest { file, offset, buf, len, sync: None });
        None
    }

    /// Takes the retained batches that will not be rewritten: their segment is installed, or the
    /// log has failed.
    pub(super) fn take_released(&mut self, shared: &SharedState) -> Vec<WriteRequest> {
        let is_released = |write: &mut WriteRequest| {
            shared.has_failed() || self.pipeline.is_installed(write.file)
        };
        self.retained.extract_if(.., is_released).collect()
    }

    pub(super) fn begin_replacement(&mut self, file: FileId, first_seq: u64) {
        assert!(self.replacement.is_none(), "P3: one segment is installed at a time");
        self.replacement = Some(SpareReplacement { file, first_seq, next: SpareStep::Close });
        self.notifications.trace(|| Event::SpareDeleted);
    }

    /// Starts the next step once no segment I/O is in flight.
    pub(super) fn continue_replacement(&mut self, replacement: SpareReplacement) {
        if self.has_segment_io() {
            return;
        }
        let SpareReplacement { file, first_seq, next } = replacement;
        let segment = self.files.get_mut(&file).expect("a file stays until its seal");
        let name = spare_name(self.config.shard, file);
        let next = match next {
            SpareStep::Close => {
                segment.commits = None;
                self.submit(InFlightOp::Replace, FileOp::Discard { file, name });
                Some(SpareStep::Prepare)
            }
            SpareStep::Prepare => {
                let SegmentFile { bytes, blocks, .. } = *segment;
                let prepare = FileOp::Prepare { file, name, reuse: None, bytes, blocks };
                self.submit(InFlightOp::Replace, prepare);
                Some(SpareStep::Rewrite)
            }
            SpareStep::Rewrite => {
                let mut writes: Vec<_> =
                    self.retained.extract_if(.., |it| it.file == file).collect();
                writes.sort_unstable_by_key(|write| write.offset);
                let mut writes = writes.into_iter().peekable();
                while let Some(mut write) = writes.next() {
                    // These writes run in any order, so no filler may overlap the next frame.
                    if let Some(next) = writes.peek() {
                        write.len = write.len.min((next.offset - write.offset) as usize);
                    }
                    let WriteRequest { offset, len, .. } = write;
                    self.submit(InFlightOp::Rewrite { file, offset, len }, write);
                }
                Some(SpareStep::Sync)
            }
            SpareStep::Sync => {
                self.submit(InFlightOp::Replace, Op::Sync { file });
                Some(SpareStep::Install)
            }
            SpareStep::Install => {
                self.install(file, first_seq);
                None
            }
        };
        self.replacement = next.map(|next| SpareReplacement { next, ..replacement });
    }

    /// Handles the completion of the close, the prepare or the sync.
    pub(super) fn replacement_step_done(
        &mut self,
        shared: &SharedState,
        result: Result<()>,
        io: &impl IoQueue,
    ) {
        let replacement = self.replacement.as_mut().expect("a replacement outlasts its steps");
        let was_prepare = replacement.next == SpareStep::Rewrite;
        match result {
            Ok(()) if was_prepare => {
                let file = replacement.file;
                let commits = self.commit_file(file, io);
                self.files.get_mut(&file).expect("a file stays until its seal").commits = commits;
            }
            Ok(()) => {}
            Err(error) if was_prepare && FailureKind::of(&error) == FailureKind::Deleted => {
                replacement.next = SpareStep::Prepare;
            }
            Err(error) => shared.poison(error),
        }
    }
}
