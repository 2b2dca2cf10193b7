//! The engine: one log, from its handle down to the ring thread.
//!
//! A part imports only parts in later rows. `tests/repo` checks that there is no cycle.
//!
//! | part | job |
//! |---|---|
//! | `scrub`, `try_replay` | verify at a limited rate; replay with the caller's error type |
//! | `sim`, `open` | open a log, on a simulated disk or a real one |
//! | `copy/` | write a new log: backup, salvage, rebuild, replica |
//! | `maintenance/` | checkpoint, truncate, rotate, restart, retention, statistics |
//! | `consumer/` | named consumers and feeds, and the segments that they hold |
//! | `batches` | batches outside their log |
//! | `position`, `helper_thread` | the identity of a record; blocking calls for async callers |
//! | `read/` | readers, replay and tails |
//! | `append/` | accept records, apply backpressure, wait for durability |
//! | `dir/` | create and check directories |
//! | `log`, `options` | the handle and its builder |
//! | `catalog/`, `record` | the segments that readers see; a record and its position |
//! | `commit/` | group commit: queue, policy, committer, ring thread |
//! | `metrics/` | counters, histograms and tracing events |
//! | `recovery/` | scan a directory, classify damage, repair |
//! | `manifest/` | the `state` file |

pub(crate) mod append;
pub(crate) mod batches;
mod catalog;
pub(crate) mod commit;
pub(crate) mod consumer;
pub(crate) mod copy;
pub(crate) mod dir;
mod helper_thread;
mod log;
pub(crate) mod maintenance;
pub(crate) mod manifest;
pub(crate) mod metrics;
mod open;
pub(crate) mod options;
pub(crate) mod position;
pub(crate) mod read;
pub(crate) mod record;
pub(crate) mod recovery;
mod scrub;
#[cfg(any(test, feature = "sim"))]
pub(crate) mod sim;
#[cfg(test)]
pub(crate) mod tests;
mod try_replay;

pub use log::Log;
