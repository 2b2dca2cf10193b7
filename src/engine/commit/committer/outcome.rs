//! The results that the committer returns to the thread that runs it.

use std::time::Instant;

use crate::engine::commit::notifications::Notifications;

/// The result of a round of completions.
#[must_use = "waiters hang unless the notifications are delivered"]
pub(crate) struct Round {
    pub(crate) notifications: Notifications,
    /// Work remains for the ring thread.
    pub(crate) needs_ring: bool,
    /// That work includes a closed or large batch.
    pub(crate) next_is_full: bool,
    /// The last synced batch had only tasks and tickets, and no thread that could lead.
    pub(crate) wakes_tasks: bool,
}

/// The result of an appender's attempt to lead.
pub(crate) enum InlineCommit {
    Done(Round),
    /// Another thread took the batch.
    Taken,
    /// The oldest batch is delayed until this time.
    NotBefore(Instant),
    /// The ring thread must take over.
    NeedsRing,
}
