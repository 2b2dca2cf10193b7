//! The first failure poisons the log (D2). Nothing is retried, because the content of a file is
//! unknown after a failed write or sync.
//!
//! [`SharedState::poison`](crate::engine::commit::shared_state::SharedState::poison) wakes the
//! waiters once no lock is held.

use std::sync::Arc;

use crate::engine::commit::committer::Committer;
use crate::error::Error;

impl Committer {
    /// Poisons the log with `error`, unless it has already failed.
    pub(crate) fn fail(&mut self, error: Error) {
        if self.failure.is_some() {
            return;
        }
        let cause = Arc::new(error);
        let mut latches = self.pipeline.abandon();
        latches.extend(self.unregistered.take());
        self.notifications.failure = Some((Arc::clone(&cause), latches));
        self.failure = Some(cause);
    }

    pub(crate) fn failure(&self) -> Option<&Arc<Error>> {
        self.failure.as_ref()
    }

    /// Fails, and forgets the operations in flight because they will never complete.
    pub(super) fn give_up(&mut self, error: Error) {
        self.fail(error);
        self.ops.clear();
        self.outbox.clear();
        self.finished.clear();
        self.retained.clear();
    }
}
