//! The engine: one log, from its handle down to the ring thread.
//!
//! A part imports only parts in later rows. `tests/repo` checks that there is no cycle.
//!
//! | part | job |
//! |---|---|
//! | `try_replay` | replay with the caller's error type |
//! | `sim` | single steps of a simulated log, and calls for this project's tests |
//! | `open` | opens a log, on a real or a simulated disk |
//! | `copy/` | write a new log: backup, salvage, rebuild, replica |
//! | `maintenance/` | checkpoint, truncate, rotate, restart, retention, statistics, scrub |
//! | `consumer/` | named consumers and feeds, and the segments that they hold |
//! | `read/` | readers, replay and tails; positions, and batches outside their log |
//! | `for_facades` | what the store, the streams, the event log and state machines need of a log |
//! | `append/` | accept records, apply backpressure, wait for durability |
//! | `dir/` | create and check directories |
//! | `log`, `options` | the handle and its builder |
//! | `helper_thread` | runs blocking calls for async callers |
//! | `stepped` | runs the ring thread's rounds on the caller's thread, for a simulated disk |
//! | `housekeeping/` | the thread that stores the watermark, checks the files and frees memory |
//! | `catalog/`, `record` | the segments that readers see; a record and its address |
//! | `commit/` | group commit: queue, owner, pipeline, policy, committer, ring thread |
//! | `supply/` | spares: when they are prepared, their size, and what a full disk refuses |
//! | `for_readers/` | what an open log keeps in memory for its readers |
//! | `metrics/` | counters, histograms and tracing events |
//! | `recovery/` | scan a directory, classify damage, repair |
//! | `manifest/` | the files `state` and `history` |

pub(crate) mod append;
mod catalog;
pub(crate) mod commit;
pub(crate) mod consumer;
pub(crate) mod copy;
pub(crate) mod dir;
mod for_facades;
pub(crate) mod for_readers;
mod helper_thread;
mod housekeeping;
mod log;
pub(crate) mod maintenance;
pub(crate) mod manifest;
pub(crate) mod metrics;
mod open;
pub(crate) mod options;
pub(crate) mod read;
pub(crate) mod record;
pub(crate) mod recovery;
#[cfg(any(test, feature = "sim"))]
pub(crate) mod sim;
#[cfg(any(test, feature = "sim"))]
mod stepped;
pub(crate) mod supply;
#[cfg(test)]
pub(crate) mod tests;
mod try_replay;

pub use log::Log;
