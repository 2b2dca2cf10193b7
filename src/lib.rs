//! An embedded write-ahead log. An append returns its sequence number once the record and all
//! earlier records survive power loss.
//!
//! Concurrent appends from threads or async tasks share one write and one sync (group commit). The
//! log uses io_uring where it is available and `std::fs` elsewhere, with the same guarantee.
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
//! [`Log`] is the write-ahead log, and stores byte records. Built on it are an event log with
//! deduplication ([`wal::WalHandle`]), a key-value store ([`kv::DataWal`]), [`streams`], which keep
//! many logs in one, and [state machines](manual::machine), which make your own state durable.
//!
//! [Getting started](manual::getting_started) builds a small service. The rest of the [`manual`]
//! covers durability, recovery and tuning, and [`format`](mod@format) specifies the files.
//!
//! # Features
//!
//! - `uring` (default): the io_uring backend, on Linux.
//! - `machine`: `ringwal::machine`, for state machines whose commands and state serde encodes.
//! - `stream`: implements `futures_core::Stream` for [`Tail`].
//! - `tracing`: emits `tracing` events for opens, rotations, slow commits and failures.
//! - `metrics`: exports counters, gauges and histograms through the `metrics` crate, version 0.25.
//! - `sim`: a simulated disk, for [testing](manual::testing) power cuts and I/O errors.
//! - `datawal`: `ringwal::datawal`, a drop-in replacement for the crate datawal 0.1.
//! - `cli`: the `ringwal` command.
//! - `cli-support`: what the commands `ringwal` and `ringwal-archive` share; not for other use.
//! - `internals`: unstable, for this crate's own tools. Exposes the `io` module and the low-level
//!   parts of [`format`](mod@format).

// Labels each item on docs.rs with the feature that it needs.
#![cfg_attr(docsrs, feature(doc_cfg))]
// The standard streams belong to the application.
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

// A macro is visible only in the modules that are declared after it.
#[macro_use]
#[cfg(test)]
mod test_helpers;

#[doc(hidden)]
pub mod cli_support;
#[cfg(feature = "datawal")]
pub mod datawal;
pub mod error;
pub mod format;
#[cfg(feature = "internals")]
pub mod io;
pub mod kv;
#[cfg(feature = "machine")]
pub mod machine;
pub mod manual;
pub mod replication;
pub mod streams;
pub mod wal;

#[cfg_attr(not(feature = "internals"), allow(unreachable_pub, reason = "`io` exports some of it"))]
mod buf;
mod changes;
mod clock;
mod collections;
mod compaction;
mod crc;
mod engine;
mod filesystem;
#[cfg(not(feature = "internals"))]
#[allow(unreachable_pub, dead_code, unused_imports, reason = "it is public with the feature")]
mod io;
mod kind;
mod random;
mod segment;
mod seq;
mod shard;
mod shell;
mod sync;
mod sys;
mod wakers;

pub use engine::Log;
pub use engine::append::At;
pub use engine::append::batch::Batch;
pub use engine::append::permit::Permit;
pub use engine::append::records::{Pieces, Records};
pub use engine::append::ticket::Commit;
pub use engine::consumer::bookmark::Bookmark;
pub use engine::consumer::handle::Consumer;
pub use engine::consumer::listing::ConsumerInfo;
pub use engine::consumer::options::ConsumerOptions;
pub use engine::consumer::registry::Consumers;
pub use engine::consumer::replaced::DisplacedCursor;
pub use engine::copy::backup::BackupReport;
pub use engine::copy::rebuild::Rebuild;
pub use engine::copy::replace::Replaced;
pub use engine::copy::salvage::repair::Repair;
#[doc(hidden)]
pub use engine::copy::salvage::repair::{CopiedRecord, Repairing};
pub use engine::copy::salvage::{BadBlock, Island, LostRecords, Salvage};
#[cfg(feature = "internals")]
#[doc(hidden)]
pub use engine::copy::shards_backup::ShardsBackup;
#[cfg(feature = "internals")]
#[doc(hidden)]
pub use engine::dir::partial_dir::remove_unfinished;
pub use engine::maintenance::stats::{LogStats, SegmentStats};
pub use engine::maintenance::truncate::{Segment, Truncated};
pub use engine::manifest::checkpoint::Checkpoint;
pub use engine::metrics::stall::Stall;
pub use engine::metrics::{Histogram, Metrics, SlowCommit};
pub use engine::options::retention::Retention;
pub use engine::options::{Builder, Durability};
pub use engine::read::position::Position;
pub use engine::read::reader::Reader;
pub use engine::read::replay::{Replayed, Restore};
pub use engine::read::tail::{Tail, TailFrom, TailStopper};
pub use engine::record::{Record, RecordRef};
pub use engine::recovery::{Loss, Recovery, RecoveryPolicy, Verdict};
pub use error::{
    ConsumerError, Corruption, CorruptionKind, Error, MachineError, ReplicationError, Result,
    Witness,
};
#[cfg(all(feature = "internals", target_os = "linux"))]
#[doc(hidden)]
pub use filesystem::mount::mount_line;
pub use io::{Backend, BackendKind, Blocks, Refusal, Strategy};
#[cfg(any(test, feature = "sim"))]
pub use io::{SimDisk, SimFault};
pub use kind::{Kind, LABEL_BYTES};
#[cfg(feature = "internals")]
#[doc(hidden)]
pub use random::splitmix64;
pub use seq::Seq;

// Private items for the facades, which may not import the engine's modules directly.
pub(crate) use engine::append::admission::{Admission, Admitted, Attempted, Purpose, Queued};
pub(crate) use engine::append::records::Payload;
pub(crate) use engine::commit::shared_state::RecentWindow;
#[cfg(feature = "datawal")]
pub(crate) use engine::dir::log_dir::create_all;
pub(crate) use engine::dir::partial_dir::{PartialDir, with_temporary_name};
pub(crate) use engine::dir::target_dir;
#[cfg(feature = "machine")]
pub(crate) use engine::metrics::failure_gauge::SNAPSHOT_GAUGE;
pub(crate) use engine::metrics::failure_gauge::{COMPACTION_GAUGE, FailureGauge};
#[cfg(feature = "machine")]
pub(crate) use engine::metrics::trace::trace_snapshot_failure;
pub(crate) use engine::options::between;
pub(crate) use engine::options::setters::engine_setters;
pub(crate) use engine::read::neighbours::Neighbours;
pub(crate) use engine::read::neighbours::prefetch::Prefetch;
pub(crate) use engine::read::paced::IDLE_AFTER;
pub(crate) use engine::read::paced::slots::SlotPacer;
pub(crate) use engine::read::slot::Slot;
#[cfg(feature = "datawal")]
pub(crate) use io::{FileLock, copy_name};
pub(crate) use segment::name::EVENTS_DIR;
pub(crate) use sys::open_file;

#[cfg(test)]
use test_helpers::short_or_full;

/// The README's examples, run as doctests.
#[cfg(all(doctest, feature = "machine"))]
#[doc = include_str!("../README.md")]
struct Readme;
