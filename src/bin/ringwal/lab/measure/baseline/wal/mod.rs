//! The baseline WAL: the simple group-commit log that an application might write for itself. It has
//! one file of framed records, and one write and sync per batch.
//!
//! ```text
//! blocking threads    group.rs     a mutex, two condition variables, a leader that writes
//! tickets and tasks   channel.rs   a channel, a writer thread, a oneshot per record
//! ```
//!
//! It has no rotation, truncation, torn-tail handling, direct I/O or choice of strategy. Equal
//! throughput therefore means that those features of the log cost nothing.
//!
//! 1. A record is acknowledged only after the write and the sync that cover it.
//! 2. After a failure, every waiter gets the error and no further record is acknowledged.
//! 3. After each measurement the file is read back and verified, like the log.

pub(crate) mod channel;
pub(crate) mod file;
pub(crate) mod group;
