//! The builder of an event log: the options beyond [`WalConfig`], and their validation.

use std::ops::RangeInclusive;
use std::path::Path;

use crate::shard::ShardId;
use crate::wal::dedup::{Bound, DedupWindow, ENTRIES_DEFAULT, ENTRIES_MAX};
use crate::wal::format::{EVENT_BATCH_BYTES, EVENT_SIZE, HEADER_SIZE};
use crate::wal::replay::EventReplay;
use crate::wal::{LOG_DIR, Opened, WalConfig, WalHandle};
use crate::{
    BackupReport, Builder, Durability, Error, Kind, Log, Rebuild, RecoveryPolicy, Replayed, Result,
    Salvage, Seq, between, engine_setters,
};

/// The engine's bounds on the segment size, in bytes.
const SEGMENT_SIZES: RangeInclusive<u64> = 128..=64 << 30;
/// The engine's bounds on the number of events in a batch.
const BATCH_SIZES: RangeInclusive<u64> = 1..=1 << 20;

const BATCH_BYTES_MIN: usize = 1 << 20;
const QUEUE_BYTES_MIN: usize = 16 << 20;

/// Sets the options for which [`WalConfig`] has no field, and opens the event log.
///
/// ```
/// use ringwal::BackendKind;
/// use ringwal::wal::{WalConfig, WalHandle};
///
/// let dir = tempfile::tempdir()?;
/// let config = WalConfig { dir: dir.path().to_path_buf(), ..WalConfig::default() };
/// let (wal, events, report) =
///     WalHandle::builder(config).backend(BackendKind::Std).dedup_entries(10_000).open()?;
/// assert!(events.is_empty() && report.events_replayed == 0);
/// wal.shutdown()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until it is opened"]
pub struct WalBuilder {
    config: WalConfig,
    engine: Builder,
    dedup_bound: Bound,
}

impl WalBuilder {
    pub(crate) fn new(config: WalConfig) -> WalBuilder {
        let events = config.batch_size.min(*BATCH_SIZES.end() as usize);
        let batch_bytes = BATCH_BYTES_MIN.max(events * EVENT_BATCH_BYTES);
        let mut engine = Log::builder(config.log_dir())
            .batch_bytes(batch_bytes)
            .queue_bytes(QUEUE_BYTES_MIN.max(2 * batch_bytes))
            .kind(Some(Kind::Events));
        engine.options.identity.tolerates_shortened = true;
        WalBuilder { config, engine, dedup_bound: Bound::Refusing(ENTRIES_DEFAULT) }
    }

    /// Limits the deduplication window to `count` events, 1 to 268,435,456. If more arrive within
    /// `dedup_window`, the oldest are evicted early, and their duplicates are accepted as new;
    /// [`WalHandle::dedup_forgotten_early`] counts the evictions.
    ///
    /// By default, the window grows to [`ENTRIES_DEFAULT`] events, and then refuses new ones with
    /// [`Error::DedupWindowFull`]. Each event takes about 48 bytes of memory until it expires.
    pub fn dedup_entries(mut self, count: usize) -> WalBuilder {
        self.dedup_bound = Bound::Forgetting(count);
        self
    }

    /// Lowers the default limit of the window, which a test could not afford to reach.
    #[cfg(test)]
    pub(super) fn refusing_beyond(self, count: usize) -> WalBuilder {
        WalBuilder { dedup_bound: Bound::Refusing(count), ..self }
    }

    /// How opening treats damage to acknowledged events. By default, it tolerates only a
    /// [shortened last segment](crate::manual::events#recovery), and reports the loss until
    /// [`acknowledge_loss`](WalHandle::acknowledge_loss). [`RecoveryPolicy::Strict`] refuses that
    /// too.
    ///
    /// Use [`RecoveryPolicy::TolerateTail`] for a single open, if no copy can repair the log. It
    /// also accepts a lost `state` file, which has the checkpoint, and then replays every event.
    ///
    /// To test your recovery, shut the log down and shorten its last segment to 32 bytes. Removing
    /// a few bytes may remove only padding. A file that ends exactly with a batch is refused if it
    /// is long enough to be a full segment, because a later one may be missing.
    pub fn recovery(mut self, policy: RecoveryPolicy) -> WalBuilder {
        self.engine.options.identity.tolerates_shortened = false;
        self.engine(|engine| engine.recovery(policy))
    }

    engine_setters! {
        /// The durability of an acknowledged event; [`WalHandle::at`] overrides it for one call.
        /// The level also selects how the log writes, and its format.
        durability(durability: Durability);
        /// Opening reads only the segments with events after the checkpoint or within the
        /// deduplication window.
        fast_open(fast: bool);
        /// Selects one of several logs in the directory; [`ShardId::SINGLE`] by default.
        shard(shard: ShardId);
        /// Frees old segments automatically, by the size of the log and by age.
        retention(retention: crate::Retention);
    }

    fn engine(self, set: impl FnOnce(Builder) -> Builder) -> WalBuilder {
        WalBuilder { engine: set(self.engine), ..self }
    }

    /// Copies the event log into the new directory `target`. This takes no lock, so the log may be
    /// open in another process. See [`WalHandle::backup_to`].
    ///
    /// # Errors
    ///
    /// As [`Builder::backup_to`].
    pub fn backup_to(self, target: impl AsRef<Path>) -> Result<BackupReport> {
        self.located().engine.backup_below(target.as_ref(), Some(LOG_DIR))
    }

    /// Finds every event that can be verified, including those after damage; see
    /// [`Builder::salvage`]. The new directory also keeps its log in `wal/`.
    ///
    /// # Errors
    ///
    /// As [`Builder::salvage`].
    pub fn salvage(self) -> Result<Salvage> {
        self.located().engine.salvage_below(Some(LOG_DIR))
    }

    /// Creates a new event log from records that already have sequence numbers and times; see
    /// [`Builder::rebuild`].
    ///
    /// # Errors
    ///
    /// As [`Builder::rebuild`].
    pub fn rebuild(mut self, first_seq: Seq) -> Result<Rebuild> {
        self.engine.options.dir = self.config.dir;
        self.engine.rebuild_below(first_seq, None, Some(LOG_DIR))
    }

    /// Opens the log; see [`WalHandle::open`].
    ///
    /// # Errors
    ///
    /// As [`WalHandle::open`].
    pub fn open(self) -> Result<Opened> {
        let builder = self.located();
        builder.check_place()?;
        builder.open_by(|engine, replay| engine.open_replaying_records(replay))
    }

    /// Checks the options and opens the log with `open`, which replays its records while it
    /// verifies them.
    pub(crate) fn open_by(
        self,
        open: impl FnOnce(Builder, &mut dyn FnMut(Replayed<'_>) -> Result<()>) -> Result<Log>,
    ) -> Result<Opened> {
        self.validate()?;
        let mut engine = self.engine;
        // The field always has a value, so only another one than the default counts as set.
        if self.config.segment_size != engine.options.segment_bytes {
            engine = engine.segment_bytes(self.config.segment_size);
        }
        let options = &mut engine.options;
        let smallest_bytes = options.first_segment_bytes.min(options.segment_bytes);
        let batch_bytes = HEADER_SIZE + self.config.batch_size * EVENT_BATCH_BYTES;
        options.identity.unfilled_bytes_max = smallest_bytes.saturating_sub(batch_bytes as u64);
        let engine = engine
            .batch_records(self.config.batch_size)
            .record_bytes_max(EVENT_SIZE)
            .hold_max(self.config.batch_timeout)
            .replaying_recent(self.config.dedup_window);
        let detects_duplicates = !self.config.dedup_window.is_zero();
        let window = detects_duplicates
            .then(|| DedupWindow::bounded(self.config.dedup_window, self.dedup_bound));
        let mut replay = EventReplay::new(engine.options.dir.clone(), window);
        let log = open(engine, &mut |record| replay.take(record))?;
        Ok(WalHandle::from_replay(log, replay))
    }

    /// Uses the base directory itself if it is named `wal` and holds the event log. A follower that
    /// is given such a directory cannot know whether the base or its subdirectory is meant.
    fn located(mut self) -> WalBuilder {
        let base = &self.config.dir;
        let shard = self.engine.options.shard;
        let state = |dir: &Path| Log::builder(dir).shard(shard).consumers().state();
        if !self.engine.options.is_simulated()
            && base.ends_with(LOG_DIR)
            && state(base).is_ok_and(|it| it.kind == Some(Kind::Events))
            && matches!(state(&self.config.log_dir()), Err(Error::NotALog { .. }))
        {
            self.engine.options.dir.clone_from(base);
        }
        self
    }

    /// Refuses to start an empty log if the directory itself holds an event log. A log of format 1
    /// does not state its kind, so its replicas and restores lack the subdirectory.
    fn check_place(&self) -> Result<()> {
        let outer = || Log::builder(&self.config.dir).shard(self.engine.options.shard).consumers();
        let may_be_events = |kind| matches!(kind, None | Some(Kind::Events));
        // After a failed look, the open reports the cause.
        if self.engine.options.is_simulated()
            || self.engine.options.dir.try_exists().unwrap_or(true)
            || !outer().state().is_ok_and(|it| may_be_events(it.kind))
        {
            return Ok(());
        }
        let reason = format!(
            "an event log keeps its files in the subdirectory `{LOG_DIR}`; move the files of this \
             directory there, or open its parent"
        );
        Err(Error::NotALog { path: self.config.dir.clone(), reason })
    }

    fn validate(&self) -> Result<()> {
        if self.config.dir.as_os_str().is_empty() {
            let expected = "the path of a directory".to_owned();
            return Err(Error::Option { name: "dir", value: "empty".to_owned(), expected });
        }
        between("segment_size", self.config.segment_size, SEGMENT_SIZES)?;
        between("batch_size", self.config.batch_size as u64, BATCH_SIZES)?;
        between("dedup_entries", self.dedup_bound.entries() as u64, 1..=ENTRIES_MAX as u64)
    }
}
