//! Writes the durable watermark to `state`: every second, after a pause, or on request.
//!
//! Recovery proves that a batch was acknowledged by what was written after it. Nothing follows the
//! last batch of a log that was not closed, and a shortened or missing file takes the later batches
//! with it. The log therefore stores the watermark in another file, and from then on recovery
//! detects the loss of any record up to it. A tail in another process needs the same proof, so a
//! caller that waits for a copy can request the write at once. That is not needed for a copy that
//! reads the watermark which the log is [showing](super::showing).
//!
//! Each write costs one block and one sync, and no append waits for it. If it fails on a full disk
//! or a file size limit, the log continues and tries again later.

use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, Instant};

use crate::engine::commit::shared_state::SharedState;
use crate::engine::for_readers::proof::Needs;
use crate::engine::manifest::state_file::StateFile;
use crate::error::Error;
use crate::format::State;
use crate::sync::Mutex;

/// How often a log or replica stores its watermark while appends continue.
pub(crate) const STORE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a due write is postponed while a batch is in flight or `state` is locked.
const RETRY_AFTER: Duration = Duration::from_millis(100);
/// The same for a requested write, which also waits this long for a queued batch.
const REQUESTED_RETRY: Duration = Duration::from_millis(2);

pub(super) struct WatermarkWriter {
    state: Arc<Mutex<StateFile>>,
    /// The length of the pause; with `None`, only a request causes a write.
    after: Option<Duration>,
    /// Wakes the thread that runs this writer.
    waker: Waker,
    /// The log has ended, or `state` can take no further write.
    is_over: bool,
    /// The earliest time for another attempt, if the last one stored nothing.
    retry_at: Option<Instant>,
    /// Since when there are durable records that `state` does not cover.
    behind_since: Option<Instant>,
    /// The log shows its watermark, which answers the requests for any proof.
    pub(super) is_showing: bool,
}

impl WatermarkWriter {
    pub(super) fn new(
        state: Arc<Mutex<StateFile>>,
        after: Option<Duration>,
        waker: Waker,
    ) -> WatermarkWriter {
        WatermarkWriter {
            state,
            after,
            waker,
            is_over: false,
            retry_at: None,
            behind_since: None,
            is_showing: false,
        }
    }

    /// Returns when to call again. The caller must also do so after a wake-up.
    pub(super) fn write_if_due(&mut self, shared: &SharedState, now: Instant) -> Option<Instant> {
        if self.is_over {
            return None;
        }
        let durable = shared.watermarks.durable();
        let due_at =
            self.due_at(shared, durable, now).map(|at| at.max(self.retry_at.unwrap_or(at)));
        if due_at.is_some_and(|at| at <= now) {
            self.write(shared, now);
            return Some(now);
        }
        // While appends continue there is always a timer, so batches wake this thread only for a
        // request.
        let is_requested = self.wanted_seq(shared) > shared.proof.proven_seq();
        if is_requested || due_at.is_none() && self.after.is_some() {
            shared.watermarks.follow(durable + 1, self.waker.clone());
            if shared.watermarks.durable() != durable {
                return Some(now);
            }
        }
        due_at
    }

    /// The last record for whose proof in a batch or in `state` a caller waits.
    fn wanted_seq(&self, shared: &SharedState) -> u64 {
        let stored = shared.proof.wanted_seq(Needs::StoredProof);
        if self.is_showing { stored } else { stored.max(shared.proof.wanted_seq(Needs::AnyProof)) }
    }

    /// When `state` should get the watermark `durable`, if no further batch is written.
    fn due_at(&mut self, shared: &SharedState, durable: u64, now: Instant) -> Option<Instant> {
        if durable <= shared.proof.stored_seq() {
            self.behind_since = None;
            return None;
        }
        let behind_since = *self.behind_since.get_or_insert(now);
        // Read the queue first: a batch that has left it has recorded its time and its proof.
        let queue = shared.queue();
        let is_writing = queue.batches_in_flight > 0;
        let is_queued = !queue.is_empty();
        drop(queue);
        // The pause counts from the last write, not from the last sync, so that the wait for a
        // periodic sync does not add to it. Any later write would state the watermark itself.
        let written_at = shared.proof.written_at();
        let timer_at = self.after.map(|after| {
            let mut idle_at = written_at + after;
            if is_writing {
                idle_at = idle_at.max(now + after.min(RETRY_AFTER));
            }
            // A short pause is chosen for the sake of tails, which need no `state` while batches
            // follow each other. So it does not make such a log write more often.
            idle_at.min(behind_since + after.max(STORE_INTERVAL))
        });
        if self.wanted_seq(shared).min(durable) <= shared.proof.proven_seq() {
            return timer_at;
        }
        // The header of a later batch is proof too, so steady appends need no further write, whose
        // sync would compete with its batches. But a commit delay may hold a batch back for long.
        let requested_at = if is_writing {
            now + REQUESTED_RETRY
        } else if is_queued {
            written_at + REQUESTED_RETRY
        } else {
            now
        };
        Some(timer_at.map_or(requested_at, |at| at.min(requested_at)))
    }

    /// Writes the watermark, unless another thread has locked `state`.
    fn write(&mut self, shared: &SharedState, now: Instant) {
        let Some(mut file) = self.state.try_lock() else {
            let is_requested = self.wanted_seq(shared) > shared.proof.stored_seq();
            self.retry_at = Some(now + if is_requested { REQUESTED_RETRY } else { RETRY_AFTER });
            return;
        };
        // Check under the `state` lock. A close takes it after the log has ended and before it
        // releases the directory, so no write can follow that.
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
                self.retry_at = Some(now + self.after.unwrap_or(RETRY_AFTER));
                shared.metrics().notes_refused += 1;
                return;
            }
            if shared.or_poison(written).is_err() {
                self.is_over = true;
                return;
            }
            shared.metrics().notes += 1;
        }
        shared.proof.set_stored_seq(last_seq);
        // Records may have become durable during the write.
        self.behind_since = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::SimDisk;
    use crate::{Log, Seq};

    const PAUSE: Duration = Duration::from_secs(60);

    /// A log without threads, and a writer that the test runs.
    fn open(after: Option<Duration>) -> (Log, WatermarkWriter) {
        let log = Log::builder("sim").disk(&SimDisk::new(1)).open().unwrap();
        let state = Arc::clone(&log.inner.state);
        (log, WatermarkWriter::new(state, after, Waker::noop().clone()))
    }

    #[test]
    fn only_the_first_batch_after_a_pause_wakes_the_writer() {
        let (log, mut writer) = open(Some(PAUSE));
        let shared = log.shared();
        assert_eq!(writer.write_if_due(shared, Instant::now()), None);
        for round in 1..=2 {
            assert_eq!(shared.watermarks.following(), 1);
            log.append("one").unwrap();
            let due_at = writer.write_if_due(shared, Instant::now()).unwrap();
            assert_eq!(due_at, shared.proof.written_at() + PAUSE);
            assert_eq!(shared.watermarks.following(), 0);
            writer.write_if_due(shared, due_at);
            assert_eq!(log.metrics().notes, round);
            assert_eq!(writer.write_if_due(shared, due_at), None);
        }
    }

    #[test]
    fn a_log_that_never_pauses_stores_its_watermark_once_a_second() {
        for pause in [Duration::from_millis(10), STORE_INTERVAL] {
            let (log, mut writer) = open(Some(pause));
            let start = Instant::now();
            for tenth in 0..=30 {
                let now = start + STORE_INTERVAL * tenth / 10;
                log.append("more").unwrap();
                log.shared().proof.set_written_at(now);
                writer.write_if_due(log.shared(), now);
                assert_eq!(log.metrics().notes, u64::from(tenth / 10));
            }
            assert_eq!(log.inner.state().current().last_seq, 31);
        }
    }

    #[test]
    fn without_a_pause_only_a_request_that_no_batch_proves_causes_a_write() {
        let (log, mut writer) = open(None);
        let shared = log.shared();
        log.append("one").unwrap();
        log.append("two").unwrap();
        shared.proof.request(Needs::AnyProof, 1, 1);
        assert_eq!(writer.write_if_due(shared, Instant::now()), None);
        assert_eq!(shared.watermarks.following(), 0);
        shared.proof.request(Needs::AnyProof, 2, 2);
        writer.write_if_due(shared, Instant::now());
        assert_eq!(log.metrics().notes, 1);
    }

    #[test]
    fn a_log_that_shows_its_watermark_stores_it_only_for_a_copy_that_cannot_read_that() {
        let (log, mut writer) = open(None);
        writer.is_showing = true;
        log.append("one").unwrap();
        for (needs, notes) in [(Needs::AnyProof, 0), (Needs::StoredProof, 1)] {
            log.shared().proof.request(needs, 1, 1);
            writer.write_if_due(log.shared(), Instant::now());
            assert_eq!(log.metrics().notes, notes);
        }
    }

    #[test]
    fn a_number_that_is_used_again_is_stored_again_but_nothing_after_the_close() {
        let (log, mut writer) = open(Some(PAUSE));
        let mut notes_after_pause = || {
            writer.write_if_due(log.shared(), Instant::now() + PAUSE);
            log.metrics().notes
        };
        log.append("one").unwrap();
        log.append("two").unwrap();
        assert_eq!(notes_after_pause(), 1);
        log.truncate_after(Seq::FIRST).unwrap();
        log.append("another two").unwrap();
        assert_eq!(notes_after_pause(), 2);
        log.append("three").unwrap();
        log.close().unwrap();
        assert_eq!(notes_after_pause(), 2);
        assert!(writer.is_over && log.inner.state().current().clean);
    }
}
