//! The builder of a log of streams: the options of the engine, and two of its own.

use std::path::PathBuf;
use std::time::Duration;

#[cfg(doc)]
use crate::Error;
use crate::compaction::Mode;
use crate::replication::ShardId;
use crate::streams::Streams;
use crate::streams::shared::{Shared, StreamsOptions};
use crate::{
    Builder, Durability, Kind, Log, RecoveryPolicy, Result, Slot, between, engine_setters,
};

const CACHE_BYTES_DEFAULT: usize = 64 << 20;
const RESERVE_SEGMENTS: usize = 2;
/// A stream may fill one part in so many of the queue.
const QUEUE_SHARES_DEFAULT: u64 = 4;
const QUEUE_SHARES: (u64, u64) = (1, 1024);

/// Sets the options of a log of streams and opens it.
///
/// ```
/// use ringwal::streams::Streams;
///
/// let dir = tempfile::tempdir()?;
/// let streams = Streams::builder(dir.path().join("log"))
///     .segment_bytes(1 << 20)
///     .queue_bytes(32 << 20)
///     .cache_bytes(8 << 20)
///     .open()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until it is opened"]
pub struct StreamsBuilder {
    engine: Builder,
    cache_bytes: usize,
    queue_shares: u64,
}

impl StreamsBuilder {
    pub(crate) fn new(dir: PathBuf) -> StreamsBuilder {
        StreamsBuilder {
            engine: Log::builder(dir).reserve_segments(RESERVE_SEGMENTS),
            cache_bytes: CACHE_BYTES_DEFAULT,
            queue_shares: QUEUE_SHARES_DEFAULT,
        }
    }

    engine_setters! {
        /// The durability of an acknowledged change. [`Durability::Written`] survives the death of
        /// the process and not a loss of power; `Queued` is refused.
        durability(durability: Durability);
        /// The bytes of a segment, 4 KiB to 2 GiB; 32 MiB by default.
        segment_bytes(bytes: u64);
        /// How many freed segments are kept to become spares.
        recycle_segments(count: usize);
        /// The most bytes of a record, with its index and the name of its stream. Metadata is a
        /// record too, which a truncation repeats: leave 8 bytes for its index to grow.
        record_bytes_max(bytes: usize);
        /// The most records of a batch.
        batch_records(count: usize);
        /// How long a batch waits for more records.
        batch_delay(delay: Duration);
        /// How recovery treats damage to acknowledged data; [`RecoveryPolicy::Strict`] by default.
        recovery(policy: RecoveryPolicy);
        /// The log among several in the directory.
        shard(shard: ShardId);
    }

    fn engine(self, set: impl FnOnce(Builder) -> Builder) -> StreamsBuilder {
        StreamsBuilder { engine: set(self.engine), ..self }
    }

    /// The memory for the newest records of all streams; 64 MiB by default. They are read without
    /// a look at the disk. The copies that compaction makes count as new. Records that are on their
    /// way to the disk are kept in any case, so this may be exceeded by `queue_bytes`.
    pub fn cache_bytes(mut self, bytes: usize) -> StreamsBuilder {
        self.cache_bytes = bytes;
        self
    }

    /// Into how many shares `queue_bytes` are divided, 1 to 1024; 4 by default. A stream's appends
    /// and metadata wait while its changes that are not durable yet fill a share, and never while
    /// they fill less than half of one. Other streams go on. The change that fills the share may
    /// exceed it. Truncations count but never wait for it, nor does metadata in a batch of them.
    pub fn queue_shares(mut self, shares: u64) -> StreamsBuilder {
        self.queue_shares = shares;
        self
    }

    /// Opens the streams, or creates the log; see [`Streams::open`].
    ///
    /// # Errors
    ///
    /// [`Error::Option`], and as [`Streams::open`].
    pub fn open(self) -> Result<Streams> {
        let (engine, options) = self.checked()?;
        let shared = Shared::open(engine, options, |log, replay| log.open_replaying(replay))?;
        Streams::new(shared, Mode::Thread)
    }

    /// Opens the streams on a simulated disk, or creates the log there; see
    /// [`Builder::open_sim`]. Only [`Streams::compact`] frees space there.
    ///
    /// # Errors
    ///
    /// As [`open`](Self::open).
    #[cfg(feature = "sim")]
    pub fn open_sim(self, disk: &crate::SimDisk) -> Result<Streams> {
        self.open_sim_in(Mode::Off, disk)
    }

    /// Like [`open_sim`](Self::open_sim), but with automatic compaction. There is no thread: a
    /// write compacts the log itself if the log exceeds its space limit or disk space is short.
    ///
    /// # Errors
    ///
    /// As [`open`](Self::open).
    #[cfg(feature = "sim")]
    pub fn open_sim_compacting(self, disk: &crate::SimDisk) -> Result<Streams> {
        self.open_sim_in(Mode::Inline, disk)
    }

    #[cfg(feature = "sim")]
    fn open_sim_in(self, mode: Mode, disk: &crate::SimDisk) -> Result<Streams> {
        let (engine, options) = self.checked()?;
        let shared =
            Shared::open(engine, options, |log, replay| log.open_sim_replaying(disk, replay))?;
        Streams::new(shared, mode)
    }

    /// The options, once all are in their ranges.
    pub(crate) fn checked(self) -> Result<(Builder, StreamsOptions)> {
        let engine = self.engine.kind(Some(Kind::Streams));
        let options = &engine.options;
        between("segment_bytes", options.segment_bytes, Slot::SEGMENT_BYTES)?;
        between("queue_shares", self.queue_shares, QUEUE_SHARES)?;
        options.durability.require_written()?;
        let options = StreamsOptions {
            cache_bytes: self.cache_bytes,
            share_bytes: options.queue_bytes as u64 / self.queue_shares,
            segment_bytes: options.segment_bytes,
        };
        Ok((engine, options))
    }
}
