//! Async checkpoints and votes: the blocking write of `state` runs on a helper thread.
//!
//! Each call writes and syncs `state`, and may have to wait for a truncation.
//!
//! A future may be dropped while the thread waits for the `state` lock. The thread then skips the
//! write, because a later call may have completed and a vote must never go back. A write that has
//! begun does not keep the log open: closing waits for it.

use crate::engine::Log;
use crate::engine::maintenance::truncate::Truncated;
use crate::engine::manifest::state_file::StateFile;
use crate::error::Result;
use crate::seq::Seq;

impl Log {
    /// The async version of [`checkpoint`](Self::checkpoint). If the future is dropped early, the
    /// checkpoint may or may not be stored, but it never replaces a later one.
    ///
    /// # Errors
    ///
    /// As [`checkpoint`](Self::checkpoint).
    pub async fn checkpoint_async(&self, seq: Seq, payload: impl AsRef<[u8]>) -> Result<()> {
        let payload = payload.as_ref().to_vec();
        self.on_a_thread(move |log, file| log.checkpoint_in(file, seq, &payload)).await
    }

    /// The async version of [`checkpoint_and_truncate`](Self::checkpoint_and_truncate). It cancels
    /// like [`checkpoint_async`](Self::checkpoint_async).
    ///
    /// # Errors
    ///
    /// As [`checkpoint`](Self::checkpoint).
    pub async fn checkpoint_and_truncate_async(
        &self,
        seq: Seq,
        payload: impl AsRef<[u8]>,
    ) -> Result<Truncated> {
        let payload = payload.as_ref().to_vec();
        let truncate =
            move |log: &Log, file: &mut _| log.checkpoint_and_truncate_in(file, seq, &payload);
        self.on_a_thread(truncate).await
    }

    /// The async version of [`truncate_before`](Self::truncate_before). If the future is dropped
    /// early, the segments may or may not be freed.
    ///
    /// # Errors
    ///
    /// As [`truncate_before`](Self::truncate_before).
    pub async fn truncate_before_async(&self, seq: Seq) -> Result<Truncated> {
        self.on_a_thread(move |log, file| log.truncate_keeping_window(file, seq)).await
    }

    /// The async version of [`save_vote`](Self::save_vote). It cancels like
    /// [`checkpoint_async`](Self::checkpoint_async).
    ///
    /// # Errors
    ///
    /// As [`save_vote`](Self::save_vote).
    pub async fn save_vote_async(&self, vote: impl AsRef<[u8]>) -> Result<()> {
        let vote = vote.as_ref().to_vec();
        self.on_a_thread(move |log, file| log.save_vote_in(file, &vote)).await
    }

    /// Runs a call that changes `state` on a helper thread.
    async fn on_a_thread<T: Send + 'static>(
        &self,
        call: impl FnOnce(&Log, &mut StateFile) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.require_own_process()?;
        if self.shared().stepper.is_simulated() {
            return call(self, &mut self.inner.state());
        }
        let log = self.second_handle();
        let run = move |is_dropped: &dyn Fn() -> bool| {
            let mut file = log.inner.state();
            (!is_dropped()).then(|| call(&log, &mut file))
        };
        self.inner.helper.run(self.dir().to_path_buf(), run).await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::error::Error;
    use crate::io::BackendKind;
    use crate::wakers::{block_on, poll_once, run_callback};

    #[test]
    fn a_call_that_panics_leaves_nobody_waiting() {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::builder(dir.path()).backend(BackendKind::Std).open().unwrap();
        let ended = block_on(log.on_a_thread(|_, _| -> Result<()> { panic!("on purpose") }));
        assert!(ended.unwrap_err().to_string().contains("defect"));
    }

    #[test]
    fn a_vote_whose_future_was_dropped_replaces_no_later_one() {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::builder(dir.path()).backend(BackendKind::Std).open().unwrap();
        for has_begun in [false, true] {
            // Hold the lock, as a truncation would.
            let mut state = log.inner.state();
            let mut dropped = Box::pin(log.save_vote_async("term 7"));
            assert!(poll_once(&mut dropped).is_pending());
            spin_until!(!has_begun || log.inner.helper.load() == (1, 0));
            drop(dropped);
            log.save_vote_in(&mut state, b"term 8").unwrap();
            drop(state);
            spin_until!(log.inner.helper.load() == (0, 0));
            assert_eq!(log.vote(), b"term 8");
        }
    }

    #[test]
    fn a_callback_may_drop_the_last_handle_while_state_is_locked() {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::builder(dir.path()).backend(BackendKind::Std).open().unwrap();
        let state = Arc::clone(&log.inner.state);
        // Hold the lock, as the housekeeping thread does while it writes the watermark.
        let locked = state.lock();
        let (done, is_done) = std::sync::mpsc::channel();
        let dropper = std::thread::spawn(move || {
            run_callback(|| drop(log));
            done.send(()).unwrap();
        });
        let outcome = is_done.recv_timeout(std::time::Duration::from_secs(30));
        drop(locked);
        dropper.join().unwrap();
        outcome.unwrap();
    }

    #[test]
    fn tasks_make_checkpoints_and_votes_that_last() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Log::builder(dir.path()).backend(BackendKind::Std).segment_bytes(4096).open();
        let log = open().unwrap();
        (0..9).for_each(|n| {
            log.append([n; 2000]).unwrap();
        });
        block_on(log.checkpoint_async(Seq::new(3), "three")).unwrap();
        block_on(log.save_vote_async("term 7")).unwrap();
        let freed = block_on(log.checkpoint_and_truncate_async(Seq::new(8), "eight")).unwrap();
        assert!(freed.segments > 0);
        let early = block_on(log.checkpoint_async(Seq::new(7), ""));
        assert!(matches!(early, Err(Error::OutOfRange { .. })));
        let long = block_on(log.save_vote_async([0; Log::VOTE_BYTES_MAX + 1]));
        assert!(matches!(long, Err(Error::RecordTooLarge { .. })));
        log.close().unwrap();
        let log = open().unwrap();
        let last = log.last_checkpoint().unwrap();
        assert_eq!(
            (last.seq.get(), &last.payload[..], log.vote()),
            (8, &b"eight"[..], b"term 7".to_vec())
        );
        log.truncate_after(Seq::new(8)).unwrap();
        log.restart_at(Seq::new(50), "").unwrap();
        drop(log);
        assert_eq!(open().unwrap().vote(), b"term 7", "it outlives every record");
    }
}
