//! Writes the durable watermark to `state` when the log becomes idle.
//!
//! Recovery proves that a batch was acknowledged by what was written after it. Nothing follows the
//! last batch of a log that was not closed, so damage to it looks like a torn write. The ring
//! thread therefore stores the watermark after a pause, and from then on recovery detects damage to
//! any record up to it.
//!
//! Each pause costs one write and one sync of one slot. While the stored watermark is current the
//! ring thread has no timer for it, so the next inline commit wakes that thread.
//!
//! The write is optional. If it fails on a full disk or a file size limit, the log continues and
//! retries after the next pause.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::engine::commit::committer::Shared;
use crate::engine::manifest::state_file::StateFile;
use crate::error::Error;
use crate::format::State;
use crate::mutation::mutated;
use crate::sync::Mutex;

pub(crate) struct WatermarkWriter {
    state: Arc<Mutex<StateFile>>,
    /// The length of the pause; `None` disables the writer.
    after: Option<Duration>,
    stored_seq: u64,
    /// The last observed watermark, and when it was first observed.
    seen: Option<(u64, Instant)>,
}

impl WatermarkWriter {
    pub(crate) fn new(
        state: Arc<Mutex<StateFile>>,
        after: Option<Duration>,
        stored: u64,
    ) -> WatermarkWriter {
        WatermarkWriter { state, after, stored_seq: stored, seen: None }
    }

    /// Whether the ring thread must learn of newly durable records.
    pub(crate) fn is_on(&self) -> bool {
        self.after.is_some()
    }

    /// When the write is due, or `None` if `state` already has `durable_seq`.
    pub(crate) fn due_at(&mut self, durable_seq: u64, now: Instant) -> Option<Instant> {
        let after = self.after?;
        if durable_seq <= self.stored_seq {
            // A truncation may have lowered the watermark.
            self.stored_seq = self.stored_seq.min(durable_seq);
            return None;
        }
        let (_, since) = *self.seen.insert(match self.seen {
            Some((seq, since)) if seq == durable_seq => (seq, since),
            _ => (durable_seq, now),
        });
        Some(since + after)
    }

    /// Writes the watermark. If another thread is updating `state`, skips the write: that update
    /// stores the watermark too.
    pub(crate) fn write(&mut self, shared: &Shared) {
        self.seen = None;
        let Some(mut file) = self.state.try_lock() else { return };
        if shared.check().is_err() || file.require_generations().is_err() {
            self.after = None;
            return;
        }
        // Read under the `state` lock, which a truncation holds from start to finish.
        let durable_seq = shared.watermarks.durable();
        let last_seq = file.current().last_seq.max(durable_seq);
        let state = State { last_seq, clean: false, ..file.current().clone() };
        if last_seq > file.current().last_seq && !mutated("forget_the_note") {
            let written = file.write(state);
            let is_refused = matches!(written, Err(Error::NoSpace { .. }));
            if is_refused && !mutated("end_for_a_note") {
                // Retry after the next pause.
                shared.metrics().notes_refused += 1;
                return;
            }
            let written = shared.or_poison(written);
            shared.metrics().notes += u64::from(written.is_ok());
        }
        self.stored_seq = last_seq;
    }
}
