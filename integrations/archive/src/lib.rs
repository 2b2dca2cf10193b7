#![doc = include_str!("../README.md")]

// entry, pack   the bytes of an entry and of a pack, without I/O
// request   `Archive`, and its requests to the store, with timeouts and retries
// store     the names of objects, and how they are created and listed
// download  finds entries in packs or on their own, and downloads many at a time
// history   finds entries by sequence number or time, across timelines
// target    the end that a restore is asked for
// bounds    finds the records at which a restore ends, or an excerpt begins
// excerpt   a restore that begins at a chosen record
// begin     decides how an archiver continues an archive; fencing
// consumers which table of the log's consumers an entry has, and a copy takes
// writer    turns a log's batches into entries
// archiver  runs a writer on a thread of its own
// restore, standby, status, verify, prune, packer   the other operations

mod archiver;
mod begin;
mod bounds;
mod cause;
mod clock;
mod consumers;
mod dating;
mod descriptors;
mod divergence;
mod download;
mod earlier;
mod entry;
mod error;
mod excerpt;
mod history;
mod loader;
mod memory;
mod other_files;
mod pack;
mod packer;
mod prune;
mod request;
mod restore;
mod runtime;
mod standby;
mod status;
mod store;
mod target;
#[cfg(test)]
mod tests;
mod turn;
mod verify;
mod writer;

pub use archiver::{Archiver, ArchiverBuilder, ArchiverStatus, DEFAULT_NAME};
pub use entry::Reason;
pub use error::{Error, Result};
pub use excerpt::{Start, has_excerpts};
pub use object_store;
pub use prune::Pruned;
pub use restore::{Plan, Restore};
pub use standby::Standby;
pub use status::{Lag, Status, Timeline};
pub use store::Archive;
pub use target::Target;
pub use verify::Verified;
