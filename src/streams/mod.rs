//! Many independent streams in one log, with shared group commit: a Raft log per group, a queue per
//! partition, a journal per tenant.
//!
//! A separate log for each would cost four threads, file descriptors and its own syncs. Here all
//! streams share one [`Log`](crate::Log), so concurrent appends share a sync even if they go to
//! different streams. A stream is created by its first write.
//!
//! ```
//! use ringwal::streams::{StreamBatch, Streams};
//!
//! let dir = tempfile::tempdir()?;
//! let streams = Streams::open(dir.path().join("log"))?;
//!
//! let orders = streams.stream("orders")?; // or a number: streams.stream(7)?
//! assert_eq!(orders.append("order 17 paid")?, 0); // durable when this returns
//! let (index, commit) = orders.submit("order 18 paid")?; // queued
//! assert_eq!(orders.read(index)?.data(), b"order 18 paid"); // waits until it is durable
//! commit.wait()?;
//!
//! let mut batch = StreamBatch::new(); // atomic across streams
//! batch.append("debits", "10 from A")?.append("credits", "10 to B")?;
//! streams.write(&batch)?;
//!
//! orders.truncate_before(1)?;
//! assert_eq!(orders.range()?, 1..2);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # A stream
//!
//! A [`Stream`] has records with consecutive indexes starting at 0, and up to 4 KiB of user
//! metadata. There are five kinds of change:
//!
//! | change | afterwards |
//! |---|---|
//! | [`append`](Stream::append) | one more record, at `range().end` |
//! | [`truncate_after(i)`](Stream::truncate_after) | `i` is the last record, and `i + 1` the next |
//! | [`truncate_before(i)`](Stream::truncate_before) | `i` is the first record, or the next one |
//! | [`set_meta`](Stream::set_meta) | the metadata is replaced |
//! | [`delete`](Stream::delete) | the stream does not exist |
//!
//! A change takes effect as soon as it is queued, and [`range`](Stream::range) shows it then.
//! [`read`](Stream::read), the iterators and [`meta`](Stream::meta) return only what is durable,
//! and wait for that. A [`StreamBatch`] applies several changes, to any streams, atomically.
//!
//! # Durability
//!
//! The changes of all streams form one sequence, and the durable ones are always a prefix of it.
//! Therefore:
//!
//! 1. When a change is acknowledged, every earlier change of any stream is durable.
//! 2. Recovery restores the state after the last acknowledged change, or after a later one.
//! 3. A crash that undoes a submitted change also undoes every later one. So a truncated record
//!    never reappears together with one that was appended afterwards.
//!
//! | to wait for it | call |
//! |---|---|
//! | on this thread | `append`, a truncation or `delete`; [`Streams::write`] for a batch |
//! | later | `submit` or `set_meta`, and [`Commit::wait`](crate::Commit::wait) |
//! | in a task | an `_async` method; after [`Streams::submit_async`], `.await` the `Commit` too |
//! | in a callback | `submit` or `submit_async`, and [`Commit::on_done`](crate::Commit::on_done) |
//!
//! After a failed write or sync, every call fails with [`Error::Poisoned`](crate::Error::Poisoned),
//! including reads: which of the last changes survived is unknown until the log is closed and
//! opened again.
//!
//! # A Raft log
//!
//! One stream for each group, the vote in its metadata:
//!
//! | Raft | here |
//! |---|---|
//! | save the vote | [`StreamBatch::set_meta`], `submit_async`, and await the `Commit` |
//! | append entries | [`StreamBatch::append`] each, `submit_async`, and `Commit::on_done` |
//! | remove entries that conflict | [`StreamBatch::truncate_after`], and await the `Commit` |
//! | purge | [`StreamBatch::truncate_before`], with the purged log id in the metadata |
//! | read | [`Stream::with_queued_reads`], and `entries` or `meta` of that handle |
//!
//! That handle reads entries when `submit_async` returns; they are durable when the `on_done`
//! callback runs. A purge may go beyond the last entry, as it does after a snapshot is installed.
//! `entries` reads a consistent snapshot of the stream.
//!
//! ```
//! use ringwal::streams::{StreamBatch, Streams};
//!
//! # let dir = tempfile::tempdir()?;
//! let streams = Streams::open(dir.path().join("raft"))?;
//! let group = 7;
//! let log = streams.stream(group)?.with_queued_reads();
//! log.set_meta("term 3, voted for node 2")?.wait()?;
//!
//! let mut batch = StreamBatch::new(); // entries of a new leader, which replace those from 5 on
//! batch.truncate_after(group, 4)?;
//! for entry in ["5", "6", "7"] {
//!     batch.append(group, entry)?;
//! }
//! let commit = streams.submit(&batch)?;
//! let (sender, flushed) = std::sync::mpsc::channel();
//! commit.on_done(move |outcome| sender.send(outcome.is_ok()).unwrap());
//! assert!(flushed.recv()?);
//!
//! let mut purge = StreamBatch::new(); // a snapshot up to 99 was installed
//! purge.truncate_before(group, 100)?.set_meta(group, "term 3, purged up to 99")?;
//! streams.write(&purge)?;
//! assert_eq!(log.range()?, 100..100);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Disk space
//!
//! A background thread frees truncated records. It copies the live records of the oldest segments
//! forward once two fifths of those segments are garbage, or a tenth if disk space is short. That
//! [bounds the log's size](crate::manual::retention#the-size-bound).
//!
//! - Near the bound, all changes get backpressure, including truncations: they proceed only as
//!   compaction makes progress. Writes that are already in progress can exceed the bound by their
//!   own size.
//! - A change that finds the disk full waits for a compaction and retries. It fails with
//!   [`NoSpace`](crate::Error::NoSpace) only if compaction cannot free enough; see
//!   [Plan disk space](crate::manual::production#plan-disk-space).
//! - Preallocated files come on top of the bound: the unused end of the active segment, one spare,
//!   two emergency segments for a full disk, and [recycled
//!   segments](StreamsBuilder::recycle_segments).
//! - The bound excludes segments that unfinished [`Entries`] pin, and is not enforced while
//!   [compaction fails](Streams::compaction_failure). Neither blocks writers.
//!
//! # Concurrency and memory
//!
//! Every method takes `&self` and may be called from any thread. Appends to one stream are
//! serialized only until they have their indexes. The `_async` methods block no thread, and depend
//! on no particular [runtime](crate::manual::tasks#runtimes).
//!
//! An open log takes about 30 bytes per live record, 350 bytes per stream, and `cache_bytes` for
//! the newest records.

// | file | purpose |
// |---|---|
// | `builder` | options and their bounds |
// | `handle`, `stream`, `batch` | the public API |
// | `id`, `record` | stream identifiers; the record format |
// | `open`, `shared` | the open log with its compactor; the state that handles share |
// | `table` | the streams in memory, by id |
// | `state` | the bounds of a stream, and the location of each record |
// | `write`, `share` | the write path; each stream's share of the queue |
// | `read` | the read path |
// | `replay`, `mend` | rebuilding the streams from the log; repair after lost records |
// | `compact`, `plan`, `damaged` | compaction: its steps, its extent, and damage that stops it |
// | `live` | the live bytes of each segment |
// | `stats` | disk use by stream and by segment |

mod batch;
mod builder;
mod compact;
mod damaged;
mod handle;
mod id;
mod live;
mod mend;
mod open;
mod plan;
mod read;
mod record;
mod replay;
mod share;
mod shared;
mod state;
mod stats;
mod stream;
mod table;
mod write;

pub use batch::{META_BYTES_MAX, StreamBatch};
pub use builder::StreamsBuilder;
pub use compact::Compacted;
pub use damaged::DamagedEntry;
pub use handle::Streams;
pub use id::{NAME_BYTES_MAX, StreamId};
pub use mend::CutStream;
pub use read::{Entries, Entry};
pub use record::Step;
pub use stats::{SegmentUse, StreamStats, StreamsStats};
pub use stream::Stream;
