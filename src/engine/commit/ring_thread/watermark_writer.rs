//! Writes the durable watermark to `state` when the log becomes idle, or a caller waits for it.
//!
//! Recovery proves that a batch was acknowledged by what was written after it. Nothing follows the
//! last batch of a log that was not closed, so damage to it looks like a torn write. The ring
//! thread therefore stores the watermark after a pause, and from then on recovery detects damage to
//! any record up to it. A tail in another process needs the same proof, so a caller that waits for
//! a copy can request the write without the pause.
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
use crate::sync::{Mutex, now};

/// How long a due write is postponed while I/O is in flight or `state` is locked.
pub(super) const BUSY_RETRY: Duration = Duration::from_millis(100);
/// How long a requested write is postponed while a batch is queued or `state` is locked.
pub(super) const REQUESTED_RETRY: Duration = Duration::from_millis(2);

pub(crate) struct WatermarkWriter {
    state: Arc<Mutex<StateFile>>,
    /// The length of the pause; with `None`, only a request causes a write.
    after: Option<Duration>,
    /// The log has ended, or `state` can take no further write.
    is_over: bool,
    stored_seq: u64,
    /// The earliest time for another attempt, if the last one stored nothing.
    retry_at: Option<Instant>,
}

impl WatermarkWriter {
    pub(crate) fn new(
        state: Arc<Mutex<StateFile>>,
        after: Option<Duration>,
        stored: u64,
    ) -> WatermarkWriter {
        WatermarkWriter { state, after, is_over: false, stored_seq: stored, retry_at: None }
    }

    /// Whether the ring thread must learn of newly durable records.
    pub(crate) fn is_on(&self) -> bool {
        self.after.is_some() && !self.is_over
    }

    /// When the write is due, or `None` if `state` already has `durable_seq`. The last batch was
    /// written at `written_at`.
    pub(crate) fn due_at(&mut self, durable_seq: u64, written_at: Instant) -> Option<Instant> {
        if durable_seq <= self.stored_seq {
            // A truncation may have lowered the watermark.
            self.stored_seq = self.stored_seq.min(durable_seq);
            return None;
        }
        let after = self.after.filter(|_| !self.is_over)?;
        // The pause counts from the last write, not from the last sync, so that the wait for a
        // periodic sync does not add to it. Any later write would state the watermark itself.
        Some(written_at + after).max(self.retry_at)
    }

    /// When a requested write is due, or `None` if `state` already has the durable record `seq`.
    pub(crate) fn proof_due_at(&self, seq: u64) -> Option<Instant> {
        (seq > self.stored_seq && !self.is_over).then(|| self.retry_at.unwrap_or_else(now))
    }

    /// Writes the watermark, unless another thread has locked `state`.
    pub(crate) fn write(&mut self, shared: &Shared) {
        let Some(mut file) = self.state.try_lock() else {
            let is_requested = shared.proof_wanted() > self.stored_seq;
            self.retry_at = Some(now() + if is_requested { REQUESTED_RETRY } else { BUSY_RETRY });
            return;
        };
        if shared.check().is_err() || file.require_generations().is_err() {
            self.is_over = true;
            return;
        }
        // Read under the `state` lock, which a truncation holds from start to finish.
        let durable_seq = shared.watermarks.durable();
        let last_seq = file.current().last_seq.max(durable_seq);
        let state = State { last_seq, clean: false, ..file.current().clone() };
        if last_seq > file.current().last_seq {
            let written = file.write(state);
            if matches!(written, Err(Error::NoSpace { .. })) {
                self.retry_at = Some(now() + self.after.unwrap_or(BUSY_RETRY));
                shared.metrics().notes_refused += 1;
                return;
            }
            let written = shared.or_poison(written);
            shared.metrics().notes += u64::from(written.is_ok());
        }
        self.stored_seq = last_seq;
    }
}
