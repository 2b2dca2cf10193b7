//! Closing a log, and quiescing it for truncation and rotation.

use std::sync::Arc;

use crate::engine::catalog::file_cache::FileCache;
use crate::engine::commit::committer::Shared;
use crate::engine::commit::queue::batch::Ended;
use crate::engine::commit::ring_thread::control::Control;
use crate::engine::housekeeping::file_check::BatchCheck;
use crate::engine::log::OpenLog;
use crate::engine::manifest::state_file::StateFile;
use crate::error::{Error, Result};
use crate::io::LockGuard;
use crate::kind::Kind;
use crate::segment::sample::SampleCheck;
use crate::seq::Seq;
use crate::sync::Mutex;
use crate::sync::channel::bounded;
use crate::sync::thread::{self, JoinHandle};
use crate::wakers::may_block;

impl OpenLog {
    /// Makes all records durable and seals their segments. Appends wait until the guard is dropped.
    pub(crate) fn quiesce(&self) -> Result<Frozen<'_>> {
        self.shared.check()?;
        self.shared.queue().freeze();
        let frozen = Frozen { shared: &self.shared };
        let (reply, answer) = bounded(1);
        self.shared.control(Control::Quiesce(reply));
        self.run_until(|| !answer.is_empty());
        match answer.recv() {
            Ok(result) => result.map(|()| frozen),
            // The ring thread is gone, so the log is closed or poisoned.
            Err(_) => Err(self.shared.check().err().unwrap_or(Error::Closed)),
        }
    }

    /// Seals the active segment, unless that would take away the space that a permit has reserved.
    /// The caller holds the `state` lock.
    pub(crate) fn seal_unless_permitted(&self) -> Result<()> {
        let mut queue = self.shared.queue();
        if queue.has_permits() {
            return Ok(());
        }
        queue.freeze();
        drop(queue);
        let _frozen = Frozen { shared: &self.shared };
        self.quiesce().map(drop)
    }

    /// Removes the files of freed segments that wait for reuse.
    pub(crate) fn empty_pool(&self) -> Result<()> {
        let recycled = self.shared.queue().supply.take_recycled();
        for name in recycled {
            match self.storage.remove(&name) {
                // Another program has deleted it.
                Err(error) if error.is_missing() => {}
                removed => removed?,
            }
        }
        Ok(())
    }

    /// A new check of the batches that were written since the log was opened.
    pub(crate) fn batch_check(&self) -> BatchCheck {
        let next_seq = self.recovery.last_seq.get().saturating_add(1);
        BatchCheck::new(SampleCheck::new(self.options.shard, next_seq))
    }

    pub(crate) fn close(&self) -> Result<()> {
        self.shared.require_own_process()?;
        // Do not lock `state` yet: a thread that holds it may be running user code that drops the
        // last handle.
        let mut running = self.running.lock();
        let Some(lock) = running.lock.take() else { return Ok(()) };
        let state = Arc::clone(&self.state);
        let files = Arc::clone(&self.files);
        let lock = Box::new(Release { state, files, _lock: lock });
        let current = thread::current().id();
        let is_ring_thread = |thread: &JoinHandle<()>| thread.thread().id() == current;
        let has_ring = running.thread.is_some() || self.shared.stepper.is_simulated();
        if running.thread.as_ref().is_some_and(is_ring_thread) || has_ring && may_block().is_err() {
            // A waker dropped the last handle, on the ring thread of this log or of another.
            // Waiting here could deadlock, so the ring thread finishes the close.
            self.shared.queue().freeze();
            self.shared.control(Control::Abandon(lock));
            return Ok(());
        }
        self.settle_if_ended();
        let mut state = self.state();
        let quiesced = self.quiesce().map(keep_frozen);
        let mut queue = self.shared.queue();
        let appended = queue.appended_seq();
        queue.end(Ended::Closed);
        drop(queue);
        // The ring thread answers the remaining waiters before it exits (O7).
        self.shared.control(Control::Stop);
        self.run_until(|| false);
        self.settle_if_ended();
        let joined = running.thread.take().map_or(Ok(()), JoinHandle::join);
        self.shared.wait_for_leader_sync();
        let marked = quiesced.and_then(|()| {
            self.empty_pool()?;
            self.storage.check_kept()?;
            self.clock.record_step(Seq::new(appended));
            // If this fails, the next open in this boot still finds the step.
            self.clock.store_steps(&*self.storage, state.current());
            let mut closed = state.current().clone();
            closed.last_seq = appended;
            closed.clean = true;
            match state.write(closed) {
                // All records are durable. The mark is only extra evidence for the last batch.
                Err(Error::NoSpace { .. }) => {}
                written => written?,
            }
            // After the mark, with which the next open reports the loss as well.
            self.batch_check().run(&self.shared, &*self.storage)?;
            if state.current().kind == Some(Kind::Events) {
                // The segment and its copy have the same durable records, so either may remain.
                let _best_effort = self.remove_padding_of_single_block(state.current());
            }
            self.leave_emergency_files()
        });
        // A ticket may keep this log in memory. On Windows a removed file can keep its name while
        // it is open, and the next open of the log would find it.
        self.files.retain(|_| false);
        // Releasing the lock joins other threads, and the upkeep thread may wait for `state`.
        drop(state);
        drop(lock);
        #[cfg(feature = "metrics")]
        self.shared.report();
        if joined.is_err() {
            let source =
                std::io::Error::other("the ring thread panicked; this is a bug in ringwal");
            return Err(Error::io("join the ring thread", &self.options.dir, source));
        }
        marked
    }
}

impl OpenLog {
    /// In a forked child, leaks what belongs to the parent: its threads, and all state that may
    /// have been locked at the fork. The fork has already closed the locked files.
    fn leave_to_the_parent(&mut self) {
        std::mem::forget(Arc::clone(&self.shared));
        let running = self.running.get_mut();
        std::mem::forget((running.thread.take(), running.lock.take()));
    }
}

/// Wraps the log's lock while the log closes.
#[derive(Debug)]
struct Release {
    state: Arc<Mutex<StateFile>>,
    files: Arc<FileCache>,
    _lock: Box<dyn LockGuard>,
}

impl LockGuard for Release {}

impl Drop for Release {
    fn drop(&mut self) {
        // This waits for a cancelled call that is still writing `state`. Any later call finds the
        // log closed, so every further change is the next writer's.
        self.files.closed_with(self.state.lock().current());
    }
}

/// Leaves a quiesced log frozen until it ends.
fn keep_frozen(frozen: Frozen<'_>) {
    std::mem::forget(frozen);
}

impl Drop for OpenLog {
    fn drop(&mut self) {
        if self.shared.is_forked() {
            return self.leave_to_the_parent();
        }
        // Only an explicit `close` reports the error.
        let _ = self.close();
    }
}

/// Keeps a quiesced log from accepting records until it is dropped.
pub(crate) struct Frozen<'a> {
    shared: &'a Shared,
}

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        let mut queue = self.shared.queue();
        queue.thaw();
        self.shared.notify_capacity(queue);
    }
}
