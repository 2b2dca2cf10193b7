//! Reads records from disk while the log is appended to and truncated.
//!
//! - `reader`, `missing`: the record iterator, and its errors for missing records.
//! - `of_log`: the methods of a log that create a reader, or read by location.
//! - `get`: reads one record by its sequence number.
//! - `by_time`: finds records by the time at which they were written.
//! - `replay`: callbacks during recovery; opening a log read-only.
//! - `tail/`: follows a log of this process or of another one.
//! - `stored_log`: what the files of a log say about it, whether or not it is open.
//! - `paced`: limits how much bulk reads and copies delay the appends.
//! - `appended`: reads a record that may not be written yet.
//! - `position`, `batches`: the identity of a record, and batches outside their log.
//! - `slot`: a record's location in 20 bytes.
//! - `neighbours`: reads the records of several slots with one call.

mod appended;
pub(crate) mod batches;
mod by_time;
mod get;
mod missing;
pub(crate) mod neighbours;
mod of_log;
pub(crate) mod paced;
pub(crate) mod position;
pub(crate) mod reader;
pub(crate) mod replay;
pub(crate) mod slot;
pub(crate) mod stored_log;
pub(crate) mod tail;
#[cfg(test)]
mod tests;
