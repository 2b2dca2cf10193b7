//! The end of a log for its waiters: the one place that answers them after a failure or a close.
//!
//! The first failure poisons the log (D2). Nothing is retried, because the content of a file is
//! unknown after a failed write or sync.

use std::sync::Arc;

use crate::engine::commit::committer::Shared;
use crate::engine::commit::queue::batch::Ended;
use crate::engine::metrics::trace::trace_failure;
use crate::error::Error;
use crate::sync::now;
use crate::wakers::run_callback;

impl Shared {
    /// Poisons the log because a thread panicked inside the committer, which is a bug.
    pub(crate) fn panicked(&self, thread: &str) {
        let source = std::io::Error::other(format!("{thread} panicked; this is a bug in ringwal"));
        self.give_up(Error::io("commit to", &self.dir, source));
    }

    /// Poisons the log, and forgets the operations in flight because they will never complete.
    pub(crate) fn give_up(&self, error: Error) {
        let mut committer = self.committer();
        self.poison(error);
        committer.ops.clear();
        committer.outbox.clear();
        committer.finished.clear();
        committer.retained.clear();
        self.queue().write_off_in_flight();
    }

    /// Answers every waiter of a log whose queue has ended (O7). Only the ring thread calls it,
    /// with no lock held.
    pub(crate) fn answer_waiters(&self) {
        let mut committer = self.committer();
        if self.has_failed() {
            // No completion may follow that would return the retained buffers.
            committer.conclude(self, now());
        }
        let mut notifications = committer.take_notifications();
        let mut latches = committer.pipeline.abandon();
        latches.extend(committer.unregistered.take());
        latches.extend(self.queue().drop_batches());
        drop(committer);

        // This reports the metrics first, because a program may export them at its first error.
        let events = std::mem::take(&mut notifications.events);
        self.notify(notifications);
        let queue = self.queue();
        let cause = match queue.ended().expect("a failure and a close both end the queue") {
            Ended::Closed => Arc::new(Error::Closed),
            Ended::Poisoned(cause) => cause,
        };
        self.notify_end(queue);
        for latch in &latches {
            latch.fail_blocked(&cause);
        }
        self.watermarks.fail(&cause);

        // These come last, because they may wait for a lock that a blocked caller holds, such as
        // that of stdout.
        for latch in &latches {
            latch.fail(&cause);
        }
        for event in events {
            run_callback(|| event.emit(&self.dir));
        }
        if let Some(failure) = self.failure() {
            run_callback(|| trace_failure(&self.dir, failure));
        }
    }
}
