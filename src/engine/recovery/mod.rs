//! Recovery: turns the files of a directory into a log that accepts appends, or reports what is
//! lost.
//!
//! It reads and classifies everything before it changes anything:
//!
//! 1. The *scan* ([`scan`]) lists the directory, loads `state`, and reads the segments in order.
//!    The decision tables ([`table`]) classify what it finds, under a policy that gives up no
//!    copy of older data ([`compacted`]). An event log has its own default ([`shortened`]).
//! 2. If a table refuses, or the log's kind or label is not the requested one
//!    ([`identity`](crate::engine::manifest::identity)), recovery fails and the directory is
//!    unchanged. The same holds if only a temporary copy of a file is left ([`copies`]).
//! 3. The *repair* ([`repair`]) executes the scan's plan, and makes each step durable before the
//!    next: save the bytes that will be cut ([`Loss`], [`torn`]); create a missing `state`, or
//!    overwrite a torn slot; remove spares and truncated segments; [`trim`] segments to their last
//!    block; remove a last segment without batches; record finished cuts and tolerated damage in
//!    `state`. After a crash between steps, the next recovery produces the same log.
//! 4. The last segment, `state` and the directory are synced before they are trusted, so a replayed
//!    record cannot disappear. The two files are then read from the disk, because the page cache
//!    may have bytes that a failed writeback has lost ([`Uncached`](crate::io::Uncached)). Earlier
//!    segments were durable when the last one was named, so they may come from the cache.
//! 5. Memory is bounded by one scan window ([`crate::segment::window`]), whatever the files
//!    contain. Each segment is read and verified once, except for the blocks around a torn or
//!    damaged end. A fast open leaves out sealed segments ([`skip`]).
//!
//! Threading: one thread. A repair requires the log's lock; [`live`] and [`same_log`] have the
//! rules for reading without it.
//!
//! Recovery does not return records after damage; [`crate::engine::copy::salvage`] does.

mod checkpoint;
mod compacted;
mod copies;
pub(crate) mod cursors;
pub(crate) mod live;
pub(crate) mod lost;
mod lost_state;
mod older_state;
mod recover;
mod recovered;
pub(crate) mod repair;
mod report;
pub(crate) mod same_log;
mod scan;
mod segment_end;
mod shortened;
mod skip;
pub(crate) mod snapshot;
mod table;
#[cfg(test)]
mod tests;
pub(crate) mod torn;
mod trim;
mod two_writers;

pub use lost::Loss;
pub use report::{Recovery, RecoveryPolicy, Verdict};

pub(crate) use copies::refuse_orphaned_marker;
pub(crate) use lost_state::lost_state;
pub(crate) use older_state::{distrust_end, older_state};
pub(crate) use recover::{RecoveryOptions, recover, recover_showing};
pub(crate) use recovered::{OnBatch, Recovered, RecoveredBatch, SegmentInfo, list};
pub(crate) use repair::known;
pub(crate) use segment_end::sealed_damage;
pub(crate) use skip::Skip;
pub(crate) use two_writers::are_rivals;
