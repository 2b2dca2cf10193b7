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
//! | [`yield_policy`] | whether appenders under contention yield before they sleep |
//! | [`backlog`] | how many tasks that were woken still wait for their executor |
//! | [`backoff`] | how soon an attempt that was in vain is repeated; pure |
//! | [`shared_state`] | what every thread may lock, and in which order |
//! | [`sparse_index`], [`batch_cache`], [`truncations`] | what a commit records for readers |
//! | `queue/spares`, `committer/spares` | when a segment is prepared, how long it is, with what |
//!
//! The pure parts know no clock, no file and no thread, so they are tested by the million and serve
//! any driver. `engine/tests/handover` runs the commit path under model checkers.

mod backlog;
mod backoff;
pub(crate) mod batch_cache;
pub(crate) mod committer;
pub(crate) mod latch;
pub(crate) mod notifications;
pub(crate) mod pipeline;
pub(crate) mod policy;
pub(crate) mod queue;
pub(crate) mod ring_thread;
pub(crate) mod shared_state;
pub(crate) mod sparse_index;
#[cfg(any(test, feature = "sim"))]
pub(crate) mod stepped;
pub(crate) mod truncations;
pub(crate) mod watermarks;
pub(crate) mod yield_policy;

#[cfg(test)]
mod tests;
