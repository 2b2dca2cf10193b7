//! What the committer tells its driver.

use std::time::Instant;

use crate::engine::commit::notifications::Notifications;

/// What a round of completions comes to.
#[must_use = "someone waits to hear of it"]
pub(crate) struct Round {
    pub(crate) notifications: Notifications,
    /// There is something left for the ring thread.
    pub(crate) is_left: bool,
    /// The next batch is among it, and has enough for the disk.
    pub(crate) next_is_full: bool,
    /// Records of tasks or tickets became durable, and none of a thread that could lead.
    pub(crate) wakes_tasks: bool,
}

/// What an appender's attempt to commit a batch came to.
pub(crate) enum Attempt {
    Done(Round),
    /// Another thread took the batch.
    Taken,
    /// The oldest batch is held until then.
    NotBefore(Instant),
    /// The ring thread has to look.
    ForTheRing,
}
