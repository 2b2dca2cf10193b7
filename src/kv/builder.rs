//! The options of a key-value log and their limits.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

#[cfg(doc)]
use crate::Error;
use crate::kv::record::RECORD_BYTES_MAX;
use crate::kv::{DataReader, DataWal};
use crate::{
    Builder, Durability, Kind, Log, RecoveryPolicy, Result, Slot, between, engine_setters,
};

const SEGMENT_BYTES_DEFAULT: u64 = 32 << 20;
const COMPACT_PERCENT: RangeInclusive<u64> = 10..=90;
const COMPACT_PERCENT_DEFAULT: u8 = 50;
const RESERVE_SEGMENTS: RangeInclusive<u64> = 0..=8;
const RESERVE_SEGMENTS_DEFAULT: usize = 2;

#[cfg(test)]
type OnRecord<'a> = &'a mut dyn FnMut(crate::RecordRef, &[u8]) -> Result<()>;

/// The options of a store: the engine's, and its own.
#[derive(Clone, Debug)]
pub(crate) struct StoreOptions {
    engine: Builder,
    pub(crate) delete_missing: bool,
    pub(crate) compact_percent: Option<u8>,
}

impl StoreOptions {
    pub(crate) fn dir(&self) -> &Path {
        &self.engine.options.dir
    }

    pub(crate) fn engine(&self) -> Builder {
        self.engine.clone()
    }

    /// The engine's options for a new store in `dir`.
    pub(crate) fn engine_in(&self, dir: &Path) -> Builder {
        let mut builder = self.engine().create_if_missing(true);
        builder.options.dir = dir.to_path_buf();
        builder
    }

    pub(crate) fn durability(&self) -> Durability {
        self.engine.options.durability
    }

    pub(crate) fn segment_bytes(&self) -> u64 {
        self.engine.options.segment_bytes
    }

    fn validate(&self) -> Result<()> {
        self.durability().require_written()?;
        between("segment_bytes", self.segment_bytes(), Slot::SEGMENT_BYTES)?;
        let count = self.engine.options.emergency_segments.unwrap_or(0) as u64;
        between("reserve_segments", count, RESERVE_SEGMENTS)?;
        let percent = self.compact_percent.map_or(*COMPACT_PERCENT.start(), u64::from);
        between("compact_above_percent", percent, COMPACT_PERCENT)
    }
}

/// Sets the options of a key-value log and opens it.
///
/// ```
/// use ringwal::kv::DataWal;
///
/// let dir = tempfile::tempdir()?;
/// let store = DataWal::builder(dir.path().join("store"))
///     .segment_bytes(1 << 20)
///     .compact_above_percent(Some(30))
///     .open()?;
/// store.put("key", "survives a loss of power once this returns")?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until it is opened"]
pub struct DataWalBuilder {
    options: StoreOptions,
}

impl DataWalBuilder {
    pub(crate) fn new(dir: PathBuf) -> DataWalBuilder {
        let engine = Log::builder(dir)
            .kind(Some(Kind::Kv))
            .segment_bytes(SEGMENT_BYTES_DEFAULT)
            .record_bytes_max(RECORD_BYTES_MAX)
            .emergency_segments(RESERVE_SEGMENTS_DEFAULT)
            // A recycled file would be overwritten under a reader that still has it open.
            .recycle_segments(0);
        let compact_percent = Some(COMPACT_PERCENT_DEFAULT);
        let options = StoreOptions { engine, delete_missing: false, compact_percent };
        DataWalBuilder { options }
    }

    fn engine(mut self, set: impl FnOnce(Builder) -> Builder) -> DataWalBuilder {
        self.options.engine = set(self.options.engine);
        self
    }

    engine_setters! {
        /// The durability of a put or delete when it returns. [`Durability::Synced`], the default,
        /// survives a power loss; [`Durability::Written`] survives only a process crash.
        /// [`DataWal::at`] overrides it per call. The level also selects how the store writes, and
        /// its format, so open the store as `Written` if most of its writes are unsynced.
        durability(durability: Durability);
        /// The size of a segment, 4 KiB to 2 GiB; 32 MiB by default.
        segment_bytes(bytes: u64);
        /// How long a batch waits for more records.
        batch_delay(delay: std::time::Duration);
        /// How recovery treats damage to acknowledged data; [`RecoveryPolicy::Strict`] by default.
        recovery(policy: RecoveryPolicy);
        /// The shard, if the directory holds several stores.
        shard(shard: crate::shard::ShardId);
    }

    /// Whether deleting a key that does not exist still writes a record; false by default.
    pub fn delete_missing(mut self, write: bool) -> DataWalBuilder {
        self.options.delete_missing = write;
        self
    }

    /// The percentage of garbage at which background compaction starts at the latest, 10 to 90; 50
    /// by default. `None` leaves compaction to [`DataWal::compact`]. Garbage is everything on disk
    /// but the live records: overwritten values, deletes, batch headers and padding. Compaction
    /// also waits until the garbage would fill a segment.
    ///
    /// This also [bounds disk use](crate::kv#disk-space). Above 50 percent, the bound's factor for
    /// the live bytes rises to `100 / (100 - percent)`. Compaction starts a third of the live bytes
    /// below the bound if that comes first, so by default at 40 percent.
    pub fn compact_above_percent(mut self, percent: Option<u8>) -> DataWalBuilder {
        self.options.compact_percent = percent;
        self
    }

    /// The number of emergency segments for deletes and compaction, 0 to 8; 2 by default. On a
    /// full disk, puts fail with [`Error::NoSpace`], but deletes, batches of only deletes, and
    /// [`compact`](DataWal::compact) [use these segments]. One is for
    /// compaction only, so with fewer than 2, a full store refuses deletes too. So can one whose
    /// old segments a consumer holds.
    ///
    /// Each takes about nine eighths of the largest segment so far, also while the store is closed.
    /// Only the one for compaction grows with a value or a batch that is larger than
    /// [`segment_bytes`](Self::segment_bytes). Puts get no new segment until every used one is
    /// replaced; [`Stats::reserve_segments`] reports how many are ready.
    ///
    /// [`Stats::reserve_segments`]: crate::kv::Stats::reserve_segments
    /// [use these segments]: crate::manual::full_disks#a-key-value-store-or-streams
    pub fn reserve_segments(self, count: usize) -> DataWalBuilder {
        self.engine(|engine| engine.emergency_segments(count))
    }

    /// Opens the store, or creates it; see [`DataWal::open`].
    ///
    /// # Errors
    ///
    /// [`Error::Option`], and as [`DataWal::open`].
    pub fn open(self) -> Result<DataWal> {
        self.options.validate()?;
        DataWal::open_on(self.options, |engine, replay| engine.open_replaying(replay))
    }

    /// Opens the store on a log that `open` opens.
    #[cfg(test)]
    pub(crate) fn open_by(
        self,
        open: impl FnOnce(Builder, OnRecord<'_>) -> Result<Log>,
    ) -> Result<DataWal> {
        DataWal::open_on(self.options, open)
    }

    /// Opens the store read-only; see [`DataReader::open`].
    ///
    /// # Errors
    ///
    /// As [`DataReader::open`].
    pub fn read_only(self) -> Result<DataReader> {
        DataReader::open_with(self.options)
    }
}
