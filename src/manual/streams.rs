//! Many streams in one log: what it costs, how space comes back, and who holds the disk.
//!
//! The page of the module [`streams`](crate::streams) has the calls, and says what is durable when.
//! This chapter is for who runs it.
//!
//! # One log or many?
//!
//! | you have | take |
//! |---|---|
//! | many small logs on one disk: Raft groups, partitions, tenants | one [`Streams`] |
//! | a few logs with different disks, retention or backups | a [`Log`](crate::Log) each |
//!
//! A log of its own has threads, descriptors, a prepared segment and a flush of its own; with a
//! hundred of them the flushes compete for the disk. Streams share all of that, and one thing more:
//! after a failed write, all of them stop together.
//!
//! # A worked example
//!
//! A service keeps a journal for each tenant, and a position up to which it was processed. Both go
//! into one stream; the position is its metadata.
//!
//! ```
//! use ringwal::streams::{StreamBatch, Streams};
//!
//! # let dir = tempfile::tempdir()?;
//! # let dir = dir.path().join("journals");
//! let streams = Streams::open(&dir)?;
//! std::thread::scope(|scope| {
//!     for tenant in 0..20_u64 {
//!         let streams = &streams;
//!         scope.spawn(move || -> ringwal::Result<()> {
//!             let journal = streams.stream(tenant)?;
//!             for n in 0..10 {
//!                 journal.append(format!("event {n}"))?; // 20 threads share each flush
//!             }
//!             Ok(())
//!         });
//!     }
//! });
//!
//! // The first six events of tenant 7 are processed: note it, and give up four, in one step.
//! let mut batch = StreamBatch::new();
//! batch.set_meta(7, "6")?.truncate_before(7, 4)?;
//! streams.write(&batch)?;
//! streams.close()?;
//!
//! let streams = Streams::open(&dir)?; // after a restart, or a crash
//! let journal = streams.find(7)?;
//! let next: u64 = std::str::from_utf8(&journal.meta()?)?.parse()?;
//! for entry in journal.entries(next..)? {
//!     println!("to do: {}", String::from_utf8_lossy(entry?.data()));
//! }
//! assert_eq!((next, journal.range()?), (6, 4..10));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # How space comes back
//!
//! A truncation or a deletion takes effect at once, and its space comes back later. A log frees
//! segments at its old end alone. When at most half of the bytes in the oldest segments are live, a
//! background thread appends those again and removes the segments. So a byte is copied only if that
//! frees another one, and a stream that nobody truncates is carried along instead of keeping
//! everything behind it. When the thread has caught up, about half of a log or more is live; right
//! after a burst with many truncations it was a ninth to a fifth (31 of 151 to 269 MB).
//!
//! [`Streams::stats`] says which stream has how much, and how much of each segment is live.
//! [`StreamsStats::of`](crate::streams::StreamsStats::of) says it of a log in another process, and
//! so does `ringwal stat --streams DIR`. If a log grows, look for the stream with the most
//! `live_bytes`: only truncating it helps.
//!
//! No segment is removed while [`Entries`](crate::streams::Entries) from before its compaction have
//! records left. Read them to their end, or drop them.
//!
//! # A full disk
//!
//! Two segments are held back: one for truncations, one for copies. So on a full disk appends fail
//! with [`NoSpace`](crate::Error::NoSpace) and change nothing, but streams can still be truncated.
//! Once a tenth of the oldest segments is dead, the space comes back, and appends go on.
//!
//! - A truncation that is synced alone takes a block, so thousands of small ones can use up their
//!   segment. From then on only a truncation that brings that tenth about is taken. If one is
//!   refused, call `compact`; then truncate further, or truncate many streams in one batch.
//! - Drop `Entries` first: copies may use up the reserve while they keep the originals.
//! - A live record that is larger than a segment does not fit into the reserve. It stops the
//!   compaction until it is truncated or the disk has room. To rule that out, keep
//!   [`record_bytes_max`](crate::streams::StreamsBuilder::record_bytes_max) below `segment_bytes`.
//!
//! # Measured
//!
//! Records of 100 bytes, on 2026-12-25, on two processors and ext4. Durable appends, as multiples
//! of the same load on one plain log, in the first second of new logs (`cargo bench --bench
//! streams -- rates`):
//!
//! | | 1 stream | 100 streams | 10,000 streams | 100 logs |
//! |---|---|---|---|---|
//! | 16 threads | 0.89 | 0.97 | 1.00 | 0.26 |
//! | 64 threads | 0.93 | 1.02 | 0.91 | 0.14 |
//! | 1,000 tasks | 0.81 | 0.86 | 0.75 | 0.14 |
//!
//! Tasks are bound by the processors, and each stream has a lock and memory of its own to touch.
//!
//! An open log takes 20 to 30 bytes of memory for each live record, and 520 for each stream.
//! Opening takes 0.15 to 0.3 us for each live record, and 2 us for each stream with a single one
//! (`cargo bench --bench streams -- open`).
//!
//! # One greedy stream
//!
//! A stream may fill up to a quarter of the engine's queue with changes that are not durable yet
//! ([`queue_shares`](crate::streams::StreamsBuilder::queue_shares)). Then its appends wait, and
//! those of other streams go on.
//!
//! # Names
//!
//! The number or name of a stream is in each of its records: 2 bytes for a small number with a
//! small index, and for a name its length. Give many streams numbers.
//!
//! # Other programs
//!
//! `ringwal dump DIR` prints what each record of the log says, with its stream and its index, and
//! [`Step::of`](crate::streams::Step::of) does so in Rust. `--stream ID --index N` chooses among
//! them. `ringwal verify DIR` names the streams and indexes that damage has hit, and
//! [`salvage`](super::salvage) saves the rest. One process at a time may write.
//!
//! [`Streams`]: crate::streams::Streams
//! [`Streams::stats`]: crate::streams::Streams::stats
