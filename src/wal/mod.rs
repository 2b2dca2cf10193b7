//! The event log: [`SignalEvent`]s with deduplication, a checkpoint, and replay of the events after
//! it.
//!
//! Each event is one record of a [`Log`](crate::Log), and has that record's sequence number. The
//! files are in `<dir>/wal/`.
//!
//! ```
//! use std::time::Duration;
//! use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
//!
//! let dir = tempfile::tempdir()?;
//! let config = WalConfig {
//!     dir: dir.path().to_path_buf(),
//!     segment_size: 1 << 20,
//!     batch_size: 1000,
//!     batch_timeout: Duration::from_millis(10),
//!     dedup_window: Duration::from_secs(60),
//! };
//! let (wal, events, _report) = WalHandle::open(config.clone())?;
//! assert!(events.is_empty());
//! let event = SignalEvent { entity_id: 7, signal_type: 1, weight: 0.5, timestamp_nanos: 99 };
//! assert_eq!(wal.append(event)?, 1);
//! assert_eq!(wal.append(event)?, 0); // a duplicate
//! wal.shutdown()?;
//!
//! let (wal, events, report) = WalHandle::open(config)?;
//! assert_eq!(events, [event]);
//! println!("{report}");
//! wal.checkpoint(1)?; // nothing to replay from here on
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Guarantees:
//!
//! 1. `append` returns a sequence number once the event and all earlier events are durable. Numbers
//!    are consecutive and start at 1.
//! 2. Of equal events that arrive within `dedup_window`, the first gets a sequence number. The
//!    others get 0, once the first is durable. This holds across threads, restarts, crashes
//!    and truncations. The [manual](crate::manual::events#deduplication) has the limits.
//! 3. Opening returns the events after the checkpoint, each once, in order. If the last segment has
//!    been shortened, the lost events are reported until the caller acknowledges the loss. Any
//!    other damage is an error, as is a lost `state` file. [`WalBuilder::recovery`] selects another
//!    policy.
//!
//! Any number of threads may share a handle. To read a log that another process writes, use
//! [`reader`], [`checkpoint`] and [`segment`]. [`format`](mod@format) has the encoding of events.

pub mod checkpoint;
pub mod dedup;
pub mod format;
pub mod reader;
pub mod segment;

mod append;
mod builder;
mod events;
mod handle;
mod replay;
#[cfg(test)]
mod tests;
mod ticket;

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

pub use append::{At, Permit};
pub use builder::WalBuilder;
pub use checkpoint::CheckpointManager;
pub use events::Events;
pub use handle::{Opened, WalHandle};
pub use ticket::EventCommit;

use crate::Recovery;

/// An event.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct SignalEvent {
    /// The entity that the event is about.
    pub entity_id: u64,
    /// The kind of event, in the caller's own numbering.
    pub signal_type: u8,
    /// The weight of the event.
    pub weight: f32,
    /// The caller's timestamp. The log does not interpret it.
    pub timestamp_nanos: u64,
}

/// The configuration of an event log. [`WalHandle::builder`] has further options.
///
/// The defaults are 32 MiB segments, at most 4,096 events per batch, a batch timeout of 10 ms, and
/// a deduplication window of one minute. `dir` has no default.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WalConfig {
    /// The base directory. The log is in its subdirectory `wal/`. Both are created if missing.
    pub dir: PathBuf,
    /// The segment size, from 128 bytes to 64 GiB. A segment holds at least one batch, even if the
    /// batch is larger. With the default value, a [busy log](crate::manual::retention#busy-logs)
    /// recycles more files.
    pub segment_size: u64,
    /// Maximum number of events in a batch, 1 to 1,048,576.
    pub batch_size: usize,
    /// Maximum time that an event waits for others to join its batch. This is an upper bound, not a
    /// fixed delay: an event waits while earlier batches are written, and then for about one
    /// typical sync.
    pub batch_timeout: Duration,
    /// How long the log remembers an event to detect duplicates; zero turns detection off.
    pub dedup_window: Duration,
}

impl Default for WalConfig {
    fn default() -> WalConfig {
        WalConfig {
            dir: PathBuf::new(),
            segment_size: 32 << 20,
            batch_size: 4096,
            batch_timeout: Duration::from_millis(10),
            dedup_window: Duration::from_secs(60),
        }
    }
}

/// The subdirectory that holds the engine's log.
pub(crate) const LOG_DIR: &str = crate::EVENTS_DIR;

impl WalConfig {
    /// The directory of the engine's log.
    pub(crate) fn log_dir(&self) -> PathBuf {
        self.dir.join(LOG_DIR)
    }
}

/// The result of recovering an event log. `Display` prints it as a few lines.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WalReport {
    /// The recovery report: how the log ended, and what was cut off.
    pub recovery: Recovery,
    /// The last checkpoint; 0 if there is none.
    pub checkpoint_seq: u64,
    /// The sequence number of the first returned event, or of the next event if none was returned.
    pub replayed_from: u64,
    /// The number of returned events: those after the checkpoint.
    pub events_replayed: u64,
    /// The number of events that the log remembers to detect duplicates.
    pub events_remembered: u64,
    /// The bytes after the last batch that were cut off.
    pub bytes_cut: u64,
    /// The number of acknowledged events known to be lost, in this or an earlier open. Excludes
    /// losses that the caller has acknowledged ([`WalHandle::acknowledge_loss`]).
    /// [`Recovery::losses`] names the files that hold the bytes.
    pub events_lost: u64,
}

impl fmt::Display for WalReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.recovery)?;
        writeln!(f, "replayed: {} after checkpoint {}", self.events_replayed, self.checkpoint_seq)?;
        write!(f, "dedup:    {} remembered", self.events_remembered)
    }
}
