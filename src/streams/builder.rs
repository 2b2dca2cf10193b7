//! The options of a log of streams and their limits.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

#[cfg(doc)]
use crate::Error;
use crate::shard::ShardId;
use crate::streams::Streams;
use crate::streams::shared::{Shared, StreamsOptions};
use crate::{
    Builder, Durability, Kind, Log, RecoveryPolicy, Result, Slot, between, engine_setters,
};

const CACHE_BYTES_DEFAULT: usize = 64 << 20;
const EMERGENCY_SEGMENTS: usize = 2;
/// By default, one stream may fill a quarter of the queue.
const QUEUE_SHARES_DEFAULT: u64 = 4;
const QUEUE_SHARES: RangeInclusive<u64> = 1..=1024;

/// Sets the options of a log of streams and opens it.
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
            engine: Log::builder(dir).emergency_segments(EMERGENCY_SEGMENTS),
            cache_bytes: CACHE_BYTES_DEFAULT,
            queue_shares: QUEUE_SHARES_DEFAULT,
        }
    }

    engine_setters! {
        /// The durability of an acknowledged change. [`Durability::Written`] survives a process
        /// crash but not a power loss. `Queued` is refused. The level also selects how the log
        /// writes, and its format.
        durability(durability: Durability);
        /// The size of a segment, 4 KiB to 2 GiB; 32 MiB by default.
        segment_bytes(bytes: u64);
        /// How many freed segment files are kept for reuse.
        recycle_segments(count: usize);
        /// The maximum size of a record, including its index and its stream's name. Metadata is
        /// stored as a record too, and `truncate_before` rewrites it, so leave 8 bytes for its
        /// index to grow.
        record_bytes_max(bytes: usize);
        /// The maximum number of records in a batch.
        batch_records(count: usize);
        /// How long a batch waits for more records.
        batch_delay(delay: Duration);
        /// How recovery treats damage to acknowledged data; [`RecoveryPolicy::Strict`] by default.
        recovery(policy: RecoveryPolicy);
        /// Selects one of several logs in the directory.
        shard(shard: ShardId);
    }

    fn engine(self, set: impl FnOnce(Builder) -> Builder) -> StreamsBuilder {
        StreamsBuilder { engine: set(self.engine), ..self }
    }

    /// The size of the cache for the newest records of all streams; 64 MiB by default. Cached
    /// records are read without disk I/O. Copies made by compaction count as new. Records that are
    /// not written yet are always kept, so the cache may exceed this by `queue_bytes`.
    pub fn cache_bytes(mut self, bytes: usize) -> StreamsBuilder {
        self.cache_bytes = bytes;
        self
    }

    /// Limits each stream to `queue_bytes / shares` of changes that are not durable yet; 1 to 1024,
    /// 4 by default. A stream's appends and metadata wait when its share is full, and never when it
    /// is less than half full. Other streams are not affected. The change that fills a share may
    /// exceed it. Truncations count towards the share but never wait for it, and neither does
    /// metadata in a batch of truncations.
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
        Streams::new(Shared::open(engine, options)?)
    }

    /// Validates the options.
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
