//! Many streams in one log, with one sync for all of them: a Raft log for each group, a queue for
//! each partition, a journal for each tenant.
//!
//! A separate log for each would cost three threads, its own descriptors and its own flushes.
//! Here, all streams share one [`Log`](crate::Log), and appends at the same time share a flush,
//! whichever streams they go to. A stream begins with its first record.
//!
//! ```
//! use ringwal::streams::{StreamBatch, Streams};
//!
//! let dir = tempfile::tempdir()?;
//! let streams = Streams::open(dir.path().join("log"))?;
//!
//! let orders = streams.stream("orders")?; // or a number: streams.stream(7)?
//! assert_eq!(orders.append("order 17 paid")?, 0); // durable when this returns
//! let (index, commit) = orders.submit("order 18 paid")?; // on its way
//! assert_eq!(orders.read(index)?.data(), b"order 18 paid"); // and readable
//! commit.wait()?;
//!
//! let mut batch = StreamBatch::new(); // all or none, across streams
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
//! A [`Stream`] has records with dense indexes from 0 on, and up to 4 KiB of metadata of your own.
//! Five changes make its history:
//!
//! | change | afterwards |
//! |---|---|
//! | [`append`](Stream::append) | one more record, at `range().end` |
//! | [`truncate_after(i)`](Stream::truncate_after) | `i` is the last record, and `i + 1` the next |
//! | [`truncate_before(i)`](Stream::truncate_before) | `i` is the first record, or the next one |
//! | [`set_meta`](Stream::set_meta) | other metadata |
//! | [`delete`](Stream::delete) | as if nobody had ever written to it |
//!
//! Each takes effect at once: whoever reads after the call has returned sees it, durable or not. A
//! [`StreamBatch`] makes several changes, of any streams, all or none.
//!
//! # What is durable when
//!
//! All changes of all streams are one sequence, in the order in which they took effect, and the log
//! makes it durable from the front. So:
//!
//! 1. When a change is acknowledged, every change before it is durable, also of other streams.
//! 2. After a crash, the streams are as they were after one of the changes: the last acknowledged
//!    one or a later one.
//! 3. *A truncation needs no sync of its own.* A crash that undoes it also undoes every change
//!    after it. So a record that it removed never comes back beside one that was appended after it.
//!    The same holds for metadata and deletions. A truncation is safe from a crash once a later
//!    change is durable. To be sure sooner, for example because a snapshot elsewhere is deleted
//!    next, call [`Streams::flush`].
//!
//! | to wait for it | call |
//! |---|---|
//! | on this thread | `append`; [`Streams::write`] for a batch |
//! | later | `submit`, and [`Commit::wait`](crate::Commit::wait) |
//! | in a task | `append_async`; [`Streams::submit_async`] for a batch, and `.await` the ticket |
//! | in a callback | `submit` or `submit_async`, and [`Commit::on_done`](crate::Commit::on_done) |
//!
//! After the first failed write or sync, every call fails with
//! [`Error::Poisoned`](crate::Error::Poisoned), also those that only read: which of the last
//! changes exist is known when the log was opened again.
//!
//! # A Raft log
//!
//! One stream for each group, the vote in its metadata:
//!
//! | Raft | here |
//! |---|---|
//! | save the vote | [`StreamBatch::set_meta`], `submit_async`, and await the ticket |
//! | append entries | [`StreamBatch::append`] each, `submit_async`, and `on_done` of the ticket |
//! | remove entries that conflict | [`StreamBatch::truncate_after`]; no need to wait |
//! | purge | [`StreamBatch::truncate_before`], with the purged position in the metadata |
//! | read entries | [`Stream::entries`] |
//!
//! Entries can be read when `submit_async` returns, and are durable when `on_done` calls. A purge
//! may lie beyond the last entry, as after a snapshot was installed. `entries` shows one state of
//! the stream, whatever happens while it is read.
//!
//! ```
//! use ringwal::streams::{StreamBatch, Streams};
//!
//! # let dir = tempfile::tempdir()?;
//! let streams = Streams::open(dir.path().join("raft"))?;
//! let group = 7;
//! let log = streams.stream(group)?;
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
//! streams.submit(&purge)?;
//! assert_eq!(log.range()?, 100..100);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # How it works
//!
//! | file | purpose |
//! |---|---|
//! | `builder` | options and their bounds |
//! | `handle`, `stream`, `batch` | what a program calls |
//! | `id`, `record` | what a stream is called; the bytes of a change |
//! | `open`, `shared` | the open log: with its compactor, and what all handles share |
//! | `state` | the bounds of a stream, and the place of each record |
//! | `write`, `share` | the way of a change into the log; how much of the queue a stream fills |
//! | `read` | entries, by their places |
//! | `replay`, `mend` | from the records of a log to its streams; also if some are lost |
//! | `compact`, `live` | freeing space; how much of each segment is live |
//! | `stats` | which stream holds what |
//!
//! Threading: every method takes `&self` and may be called from any thread. Appends to different
//! streams share the engine's batches; those to one stream wait for each other only until they have
//! their indexes. The `_async` forms block no thread, in any runtime.
//!
//! Memory: about 30 bytes for each record that the streams have, 520 for each stream, and
//! `cache_bytes` for the newest records.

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
