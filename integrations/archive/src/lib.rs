#![doc = include_str!("../README.md")]

// entry     the bytes of an entry, without I/O
// store     the requests to the store, and `Archive`
// history   finds entries by sequence number or time, across timelines
// begin     decides how an archiver continues an archive; fencing
// writer    turns a log's batches into entries
// archiver  runs a writer on a thread of its own
// restore, standby, status, verify, prune   the other operations

mod archiver;
mod begin;
mod entry;
mod error;
mod history;
mod mutation;
mod prune;
mod restore;
mod standby;
mod status;
mod store;
#[cfg(test)]
mod tests;
mod verify;
mod writer;

pub use archiver::{Archiver, ArchiverBuilder, ArchiverStatus, DEFAULT_NAME};
pub use entry::Reason;
pub use error::{Error, Result};
pub use object_store;
pub use prune::Pruned;
pub use restore::{Plan, Restore, Target};
pub use standby::Standby;
pub use status::{Lag, Status, Timeline};
pub use store::Archive;
pub use verify::Verified;
