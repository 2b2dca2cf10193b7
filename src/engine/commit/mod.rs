//! Group commit: the path of a record from its batch to its acknowledgement.
//!
//! ```text
//!  append ──> queue ────────> committer ──> io ──> disk
//!             assigns seq     seals, submits        │
//!               │  ^             │  ^               │ completion
//!         (owner: by whom;    (pipeline: what may   │
//!          policy: when)       be acknowledged)     v
//!  append <── latch <──────── watermarks <───── committer
//!             wakes           published first
//! ```
//!
//! | file | job |
//! |---|---|
//! | [`queue`] | assigns a record its sequence number, batch and segment offset; pure |
//! | [`owner`] | liveness: which thread writes a batch, starts a sync, and answers waiters; pure |
//! | [`pipeline`] | safety: the batches in flight, and what may be acknowledged; pure |
//! | [`policy`] | speed: the heuristics, which say only when |
//! | [`committer`] | seals and writes a batch, publishes the watermarks, wakes appenders |
//! | [`ring_thread`] | the background thread that runs the committer when no appender does |
//! | [`latch`], [`watermarks`] | what appenders wait on |
//! | [`cache_mode`] | whether writes go through the page cache |
//! | [`notifications`] | the wake-ups that wait until no lock is held |
//! | [`shared_state`] | the state that any thread may lock, and the lock order |
//!
//! The pure parts use no clock, file or thread, so tests run them deterministically. The one
//! exception is the [supply](crate::engine::supply), which the queue contains.
//! `engine/tests/model_check` runs the whole path under model checkers. The files that batches are
//! written to come from the [supply](crate::engine::supply).
//!
//! Terms used throughout:
//!
//! - An *appender* is a thread or task that appends. A *leader* is an appender thread that writes
//!   its own batch instead of waking the ring thread.
//! - A *flush* is the write and sync of one batch, not the request to the drive that the manual
//!   calls so. The *commit delay* keeps a batch open so that more appends share its flush.
//! - A *separate sync* is not part of a batch's write. A dense log has no other kind (O6).
//! - *Capacity* is queue memory, *free space* is the unused part of a segment, and *disk space* is
//!   that of the file system.
//! - A *spare* is a preallocated file. *Installing* it renames it durably to a segment, and
//!   *sealing* a segment trims and closes it.

pub(crate) mod cache_mode;
pub(crate) mod committer;
pub(crate) mod latch;
pub(crate) mod notifications;
pub(crate) mod owner;
pub(crate) mod pipeline;
pub(crate) mod policy;
pub(crate) mod queue;
pub(crate) mod ring_thread;
pub(crate) mod shared_state;
pub(crate) mod watermarks;

#[cfg(test)]
mod tests;
