//! ringwal is a write-ahead log engine. Many threads append records, and an append returns its
//! sequence number once that record and every record before it survive a loss of power.
//!
//! Threads that append at the same time share one write and one sync (group commit). Usually one of
//! them, the leader, commits the batch with blocking calls. One ring thread per log commits all
//! other batches through io_uring. Where io_uring is refused, the backend on `std::fs` gives the
//! same guarantee.
//!
//! ```
//! use ringwal::Log;
//!
//! let dir = tempfile::tempdir()?;
//! let log = Log::open(dir.path().join("log"))?;
//! std::thread::scope(|scope| {
//!     for worker in 0..4 {
//!         let log = &log;
//!         scope.spawn(move || log.append(format!("from worker {worker}")));
//!     }
//! });
//! assert_eq!(log.durable_seq().get(), 4);
//! log.close()?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Start at [`Log`], at [`wal`] for events that may arrive twice, at [`kv`] for keys and values, or
//! at [`streams`] for many logs in one. The [`manual`] explains acknowledgements, recovery and
//! tuning; [`format`](mod@format) describes the bytes on disk.
//!
//! # Features
//!
//! - `uring` (default): the io_uring backend, on Linux.
//! - `stream`: a [`Tail`] is a `futures_core::Stream`.
//! - `tracing`: events for the crate `tracing`: opening, rotations, slow commits, failures.
//! - `metrics`: counters, gauges and histograms for the crate `metrics`.
//! - `sim`: a simulated disk, for tests of power cuts and failing I/O.
//! - `datawal`: `ringwal::datawal`, a drop-in replacement for the crate datawal 0.1.
//! - `cli`: the command `ringwal`.
//! - `internals`: for this crate's own tools, and unstable. It makes the module `io` and the
//!   low-level parts of [`format`](mod@format) public.

// Each item tells on docs.rs which feature it needs.
#![cfg_attr(docsrs, feature(doc_cfg))]

/// Reports a skipped test by name. It bypasses the harness, which hides what passing tests print.
#[cfg(test)]
macro_rules! skipped {
    ($($reason:tt)*) => {{
        let line = format!("SKIPPED {}\n", format_args!($($reason)*));
        std::io::Write::write_all(&mut std::io::stderr(), line.as_bytes()).unwrap();
    }};
}

#[cfg(feature = "datawal")]
pub mod datawal;
pub mod error;
pub mod format;
#[cfg(feature = "internals")]
pub mod io;
pub mod kv;
pub mod manual;
pub mod replication;
pub mod streams;
pub mod wal;

#[cfg_attr(
    not(feature = "internals"),
    allow(unreachable_pub, reason = "`io` makes it public with the feature `internals`")
)]
mod buf;
mod clock;
mod compaction;
mod crc;
mod engine;
mod filesystem;
#[cfg(not(feature = "internals"))]
#[allow(dead_code, unreachable_pub, unused_imports, reason = "public with the feature `internals`")]
mod io;
mod kind;
mod mutation;
mod segment;
mod seq;
mod sync;
mod sys;
mod wakers;

pub use engine::Log;
pub use engine::append::At;
pub(crate) use engine::append::admission::{Admission, Admitted, Attempted, Purpose, Queued};
pub use engine::append::batch::Batch;
pub use engine::append::permit::Permit;
pub(crate) use engine::append::records::Payload;
pub use engine::append::records::{Pieces, Records};
pub use engine::append::ticket::Commit;
pub use engine::copy::backup::BackupReport;
pub use engine::copy::rebuild::Rebuild;
pub use engine::copy::salvage::{BadBlock, Island, LostRecords, Salvage};
#[cfg(feature = "datawal")]
pub(crate) use engine::dir::log_dir::create_all;
#[cfg(feature = "internals")]
#[doc(hidden)]
pub use engine::dir::partial_dir::remove_unfinished;
pub(crate) use engine::dir::partial_dir::{PartialDir, with_temporary_name};
pub(crate) use engine::dir::target_dir;
pub use engine::maintenance::stats::{LogStats, SegmentStats};
pub use engine::maintenance::truncate::{Segment, Truncated};
pub use engine::manifest::checkpoint::Checkpoint;
pub use engine::metrics::{Histogram, Metrics, SlowCommit};
pub(crate) use engine::options::between;
pub(crate) use engine::options::setters::engine_setters;
pub use engine::options::{Builder, Durability};
pub use engine::read::reader::Reader;
pub use engine::read::replay::{Replayed, Restore};
pub(crate) use engine::read::slot::Slot;
pub use engine::read::tail::{Tail, TailFrom, TailStopper};
pub use engine::record::{Record, RecordRef};
pub use engine::recovery::{Loss, Recovery, RecoveryPolicy, Verdict};
pub use error::{Corruption, CorruptionKind, Error, Result, Witness};
#[cfg(feature = "datawal")]
pub(crate) use io::FileLock;
pub use io::{Backend, BackendKind, Blocks, Refusal, Strategy};
#[cfg(any(test, feature = "sim"))]
pub use io::{SimDisk, SimFault};
pub use kind::{Kind, LABEL_BYTES};
pub use seq::Seq;

/// The README's examples, run as doctests.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
