//! Named consumers: durable cursors that keep their uncommitted records from being freed.
//!
//! | file | job |
//! |---|---|
//! | `registry` | opens, resets and removes the consumers of a log |
//! | `listing` | lists them, with their lag and their limits |
//! | `activity` | shows who runs each one, and how long its records have waited |
//! | `handle` | an open consumer: reads and commits |
//! | `sink` | opens a consumer after a bookmark |
//! | `restart` | what `ringwal tail` must know before it moves a sink's consumer |
//! | `bookmark` | a cursor that a sink stores, and where its record is |
//! | `feed` | a consumer for a copy of the log: batches and retention points |
//! | `confirmed` | what the cursor of a copy confirms |
//! | `directory` | what a copy must know about the log |
//! | `handover` | moves cursors between a leader and its replica |
//! | `table` | reads the consumers for a copy of the log, and writes them into it |
//! | `replaced` | keeps the consumers of a log that is being replaced |
//! | `owner` | decides who may move a cursor, and which consumers count as a sink |
//! | `place` | moves a cursor, for everything but a commit |
//! | `precedence` | decides between two cursors of one name |
//! | `hold` | decides which segments a truncation must keep |
//! | `full_disk` | finds the consumer to name when the disk is full |
//! | `compare` | compares a cursor with the log |
//! | `limits` | measures a cursor against its limits |
//! | `view` | the log as a consumer sees it |
//! | `moves` | what a commit or a copy of the log makes of a cursor |
//! | `cursor_file` | reads, locks and writes cursor files |
//! | `options` | the start and the limits of a consumer |
//! | `unlimited` | suspends the limits of all consumers |
//! | `gauges` | exports each consumer's lag |
//!
//! - C1 Only the process that holds a consumer's lock writes its cursor file. The log's writer only
//!   reads it, so the limits apply when the consumer is dead.
//! - C2 A truncation keeps every record after the position of a consumer that is within its limits.
//!   After a cut, it keeps every record after the cut as well.
//! - C3 A truncation syncs a cursor file, and reads it from the disk, before it relies on it.
//! - C4 "Lost" is not stored. A consumer is lost if the record after its position was freed.
//! - C5 A consumer resumes only after its position was compared with the log's history. A cursor
//!   may have no trail, so a truncation that frees exactly up to its record compares that first.
//! - C6 After a cursor is created or moved back, its owner waits for the truncation in progress,
//!   which may not have seen it, and then checks the position again.
//! - C7 In a log that refuses appends when it is full, no consumer has limits, and one that is lost
//!   holds every record.
//! - C8 A cursor that cannot be read holds every record. So does one whose file has vanished.

pub(crate) mod activity;
pub(crate) mod bookmark;
mod compare;
pub(crate) mod confirmed;
pub(crate) mod cursor_file;
pub(crate) mod directory;
pub(crate) mod feed;
pub(crate) mod full_disk;
#[cfg(feature = "metrics")]
pub(crate) mod gauges;
pub(crate) mod handle;
pub(crate) mod handover;
pub(crate) mod hold;
pub(crate) mod limits;
pub(crate) mod listing;
mod moves;
pub(crate) mod options;
pub(crate) mod owner;
mod place;
mod precedence;
pub(crate) mod registry;
pub(crate) mod replaced;
mod restart;
mod sink;
mod table;
pub(crate) mod unlimited;
mod view;
