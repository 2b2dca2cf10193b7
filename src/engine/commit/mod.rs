//! The way of an appended record, from its batch to its acknowledgement.
//!
//! ```text
//!  append ──> queue ───────> committer ──> io ──> disk
//!             number, place  seals, submits         │
//!               │  ^            │  ^                │ completion
//!            (policy:        (pipeline: what may    │
//!         when, by whom)      be acknowledged)      v
//!  append <── latch <──────── watermarks <───── committer
//!             wakes           published first
//! ```
//!
//! | file | what it does |
//! |---|---|
//! | [`queue`] | gives a record its number, its batch and its bytes in the segment; pure |
//! | [`policy`] | decides when the oldest batch goes to the disk, and who takes it there; pure |
//! | [`pipeline`] | what is in flight, and what may be acknowledged; pure |
//! | [`committer`] | takes a batch, has it written, publishes that and tells its appenders |
//! | [`ring_thread`] | the thread that drives it as a rule; an appender may |
//! | [`latch`], [`watermarks`] | what appenders wait for, and how they are woken |
//! | [`crowd`] | what many appenders do before they fall asleep |
//! | [`backlog`] | how many tasks that were woken still wait for their executor |
//! | [`backoff`] | how soon an attempt that was in vain is repeated; pure |
//! | [`board`] | what every thread may lock, and in which order |
//! | `queue/spares`, `committer/spares` | when a segment is prepared, how long it is, with what |
//!
//! The pure parts know no clock, no file and no thread, so they are tested by the million and serve
//! any driver. `handover` runs the threads that meet here under checkers of schedules.

mod backlog;
mod backoff;
pub(crate) mod board;
pub(crate) mod committer;
pub(crate) mod crowd;
#[cfg(all(test, any(ringwal_loom, ringwal_shuttle)))]
pub(crate) mod handover;
pub(crate) mod latch;
pub(crate) mod notifications;
pub(crate) mod pipeline;
pub(crate) mod policy;
pub(crate) mod queue;
pub(crate) mod ring_thread;
#[cfg(any(test, feature = "sim"))]
pub(crate) mod stepped;
pub(crate) mod watermarks;

#[cfg(test)]
mod tests;
