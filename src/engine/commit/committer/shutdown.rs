//! What a committer does beside committing batches: it comes to rest, goes on from somewhere else,
//! and ends.

use crate::engine::commit::committer::Committer;
use crate::engine::commit::committer::in_flight::InFlightOp;
use crate::engine::commit::committer::memory::release_buffers;
use crate::engine::commit::shared_state::SharedState;
use crate::format::CutHistory;
use crate::mutation::mutated;

impl Committer {
    /// Someone waits for stable storage up to `seq`.
    pub(crate) fn want_durable(&mut self, seq: u64) {
        self.pipeline.want_durable(seq);
    }

    /// Goes on after `seq`. Nothing may be in flight.
    pub(crate) fn reset(&mut self, shared: &SharedState, seq: u64, cuts: u64) {
        self.pipeline.reset(seq);
        self.config.cuts = cuts;
        // Those that are left are spares: what they become begins after the cut.
        for file in self.files.values_mut() {
            file.salt = CutHistory::mark(cuts, file.salt);
        }
        // First: who sees the watermark set back sees why.
        shared.queue().reset_seq(seq + 1, cuts);
        shared.watermarks.reset(seq);
    }

    /// Up to where everything is durable.
    pub(crate) fn durable_seq(&self) -> u64 {
        self.pipeline.durable_seq()
    }

    /// Whether anything is in flight.
    pub(crate) fn is_busy(&self) -> bool {
        !self.tasks.is_empty()
    }

    /// Whether any operation is in flight that changes a segment.
    pub(super) fn moves(&self) -> bool {
        let moving =
            |task: &InFlightOp| !matches!(task, InFlightOp::Prepare { .. } | InFlightOp::Discard);
        self.tasks.iter().any(|(_, task)| moving(task))
    }

    /// Retires the active segment, once the queue is empty. Returns whether all segments are
    /// sealed and all records durable.
    pub(crate) fn quiesce(&mut self, shared: &SharedState) -> bool {
        if !shared.queue().is_empty() || self.moves() {
            return false;
        }
        self.pipeline.retire();
        self.act();
        let rests = self.pipeline.is_idle() && !self.moves();
        let mut queue = shared.queue();
        queue.policy.idle_file = self.idle_file();
        if rests {
            queue.leave_segment();
        }
        rests
    }

    /// Nothing more will be asked: gives the spares back.
    pub(crate) fn stop(&mut self, shared: &SharedState) {
        self.stopping = true;
        // Handles and tickets may outlive the close.
        release_buffers(shared);
        let spares = shared.queue().take_spares();
        for file in spares {
            if mutated("leave_spares") {
                continue;
            }
            self.discard(file);
        }
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping
    }

    /// It was stopped, and nothing is in flight any more.
    pub(crate) fn has_ended(&self) -> bool {
        self.stopping && self.tasks.is_empty()
    }

    /// Closes all files.
    pub(crate) fn close_files(&mut self) {
        self.files.clear();
    }
}
