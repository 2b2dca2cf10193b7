//! The first failure of a log, which is its last one (D2): nothing is retried on the same file,
//! because nobody knows what a failed write or sync left there.
//!
//! [`SharedState::poison`](crate::engine::commit::shared_state::SharedState::poison) tells everyone
//! who waits, once no lock is held.

use std::sync::Arc;

use crate::engine::commit::committer::Committer;
use crate::error::Error;

impl Committer {
    /// Ends the log with this error, unless it has ended with another one.
    pub(crate) fn fail(&mut self, error: Error) {
        if self.failure.is_some() {
            return;
        }
        let cause = Arc::new(error);
        // What was collected for this round was not published.
        self.notifications.acknowledged.clear();
        self.notifications.failure = Some((Arc::clone(&cause), self.pipeline.abandon()));
        self.failure = Some(cause);
    }

    pub(crate) fn failure(&self) -> Option<&Arc<Error>> {
        self.failure.as_ref()
    }

    /// Nothing that was in flight will complete.
    pub(super) fn give_up(&mut self, error: Error) {
        self.fail(error);
        self.tasks.clear();
        self.outbox.clear();
        self.finished.clear();
        self.retained.clear();
    }
}
