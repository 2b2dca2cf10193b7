//! The handle of an open event log.

use std::path::Path;
use std::sync::Arc;

use crate::clock::Clock;
use crate::wal::dedup::LiveWindow;
use crate::wal::replay::EventReplay;
use crate::wal::ticket::DUPLICATE;
use crate::wal::{LOG_DIR, SignalEvent, WalBuilder, WalConfig, WalReport};
use crate::{Backend, BackupReport, Error, Log, Loss, Metrics, Result, Seq, Truncated};

/// The result of opening an event log: the handle, the events after the checkpoint in order, and a
/// report.
pub type Opened = (WalHandle, Vec<SignalEvent>, WalReport);

/// An open event log. Share it between threads in an `Arc`; their appends share batches.
///
/// Dropping the handle makes everything durable and closes the log, as [`shutdown`](Self::shutdown)
/// does, but reports no error.
///
/// ```
/// use std::sync::Arc;
/// use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
///
/// let dir = tempfile::tempdir()?;
/// let config = WalConfig { dir: dir.path().to_path_buf(), ..WalConfig::default() };
/// let wal = Arc::new(WalHandle::open(config)?.0);
/// let producers = [1, 2, 3].map(|entity_id| {
///     let wal = Arc::clone(&wal);
///     let event = SignalEvent { entity_id, signal_type: 0, weight: 1.0, timestamp_nanos: 5 };
///     std::thread::spawn(move || wal.append(event))
/// });
/// let mut seqs = producers.map(|producer| producer.join().unwrap().unwrap());
/// seqs.sort();
/// assert_eq!(seqs, [1, 2, 3]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct WalHandle {
    pub(super) log: Log,
    /// `None` if deduplication is off.
    pub(super) window: Option<Arc<LiveWindow>>,
}

impl WalHandle {
    /// Opens the log below `config.dir`, or creates it there. Returns the events after the last
    /// checkpoint, in order, and a report.
    ///
    /// # Errors
    ///
    /// [`Error::Option`] naming the field that is out of its range; [`Error::Locked`] while
    /// another handle has it open; [`Error::NotALog`] when a record is not an event, or when
    /// `config.dir` itself holds the files of an event log or of a format 1 log; [`Error::Corrupt`]
    /// when the log is damaged ([`WalBuilder::recovery`]); otherwise as
    /// [`Builder::open`](crate::Builder::open).
    pub fn open(config: WalConfig) -> Result<Opened> {
        WalHandle::builder(config).open()
    }

    /// Returns a builder for the options that `config` has no field for.
    pub fn builder(config: WalConfig) -> WalBuilder {
        WalBuilder::new(config)
    }

    /// The handle of an open log, with the result of its replay.
    pub(crate) fn from_replay(log: Log, replay: EventReplay) -> Opened {
        let EventReplay { window, events, .. } = replay;
        let window = window.map(|events| {
            let clock = Clock::start_at(events.restored(log.appended_seq(), log.log_nanos()));
            let window = Arc::new(LiveWindow { events, clock });
            log.set_window(Arc::<LiveWindow>::downgrade(&window));
            window
        });
        let checkpoint_seq = log.last_checkpoint().map_or(Seq::NONE, |last| last.seq);
        let recovery = log.recovery().clone();
        let report = WalReport {
            checkpoint_seq: checkpoint_seq.get(),
            replayed_from: log.first_seq().max(checkpoint_seq.next()).get(),
            events_replayed: events.len() as u64,
            events_remembered: window.as_ref().map_or(0, |window| window.events.len() as u64),
            bytes_cut: recovery.bytes_cut,
            events_lost: recovery.losses.iter().map(Loss::records).fold(0, u64::saturating_add),
            recovery,
        };
        (WalHandle { log, window }, events, report)
    }

    /// Blocks until every event appended so far is durable, whatever
    /// [`Durability`](crate::Durability) it requested. Returns the last one's sequence number.
    ///
    /// # Errors
    ///
    /// As [`Log::flush`].
    pub fn flush(&self) -> Result<u64> {
        self.log.flush().map(u64::from)
    }

    /// [`flush`](Self::flush) without blocking a thread.
    ///
    /// # Errors
    ///
    /// As [`Log::flush`].
    pub async fn flush_async(&self) -> Result<u64> {
        self.log.flush_async().await.map(u64::from)
    }

    /// Blocks until event `seq` is durable. If it has not been appended yet, the call waits for
    /// another thread to append it.
    ///
    /// A duplicate's sequence number, 0, does not identify the original event, so for 0 this call
    /// waits for every event appended so far, like [`flush`](Self::flush).
    ///
    /// # Errors
    ///
    /// As [`Log::wait_durable`].
    pub fn wait_durable(&self, seq: u64) -> Result<()> {
        match seq {
            DUPLICATE => self.flush().map(drop),
            seq => self.log.wait_durable(Seq::new(seq)),
        }
    }

    /// [`wait_durable`](Self::wait_durable) without blocking a thread.
    ///
    /// # Errors
    ///
    /// As [`Log::wait_durable`].
    pub async fn wait_durable_async(&self, seq: u64) -> Result<()> {
        match seq {
            DUPLICATE => self.flush_async().await.map(drop),
            seq => self.log.wait_durable_async(Seq::new(seq)).await,
        }
    }

    /// Runs one step of a log on a simulated disk; see [`Log::step`].
    #[cfg(any(test, feature = "sim"))]
    pub fn step(&self) -> bool {
        self.log.step()
    }

    /// Durably records that the caller has applied all events up to `seq`, so the next open returns
    /// only later ones. A crash during the call leaves either the old or the new checkpoint.
    ///
    /// # Errors
    ///
    /// [`Error::OutOfRange`] when `seq` is not durable or lies before the last checkpoint; then
    /// nothing changes. Otherwise as [`append`](Self::append).
    pub fn checkpoint(&self, seq: u64) -> Result<()> {
        self.log.checkpoint(Seq::new(seq), [])
    }

    /// [`checkpoint`](Self::checkpoint) without blocking a thread.
    ///
    /// # Errors
    ///
    /// As [`checkpoint`](Self::checkpoint).
    pub async fn checkpoint_async(&self, seq: u64) -> Result<()> {
        self.log.checkpoint_async(Seq::new(seq), []).await
    }

    /// Atomically sets the [`checkpoint`](Self::checkpoint) to `seq` and
    /// [truncates](Self::truncate_before) the events that it covers: after a crash, both have
    /// happened or neither has. Does not block appends.
    ///
    /// # Errors
    ///
    /// As [`checkpoint`](Self::checkpoint).
    pub fn checkpoint_and_truncate(&self, seq: u64) -> Result<Truncated> {
        self.log.checkpoint_and_truncate(Seq::new(seq), [])
    }

    /// [`checkpoint_and_truncate`](Self::checkpoint_and_truncate) without blocking a thread, in any
    /// runtime.
    ///
    /// # Errors
    ///
    /// As [`checkpoint`](Self::checkpoint).
    pub async fn checkpoint_and_truncate_async(&self, seq: u64) -> Result<Truncated> {
        self.log.checkpoint_and_truncate_async(Seq::new(seq), []).await
    }

    /// Frees the segments that contain only events before `seq`, oldest first. Events after the
    /// checkpoint and the active segment are kept.
    ///
    /// So are the segments with events in the deduplication window, unless the disk is full,
    /// because the next open needs them to detect duplicates. [`Truncated::held_segments`] counts
    /// them, and a later call frees them.
    ///
    /// # Errors
    ///
    /// [`Error::OutOfRange`] when `seq` is beyond the next event; otherwise as
    /// [`append`](Self::append).
    pub fn truncate_before(&self, seq: u64) -> Result<Truncated> {
        self.log.truncate_before(self.truncation_point(seq)?)
    }

    /// [`truncate_before`](Self::truncate_before) without blocking a thread.
    ///
    /// # Errors
    ///
    /// As [`truncate_before`](Self::truncate_before).
    pub async fn truncate_before_async(&self, seq: u64) -> Result<Truncated> {
        self.log.truncate_before_async(self.truncation_point(seq)?).await
    }

    /// Checks `seq`, and limits it to the first event after the checkpoint.
    fn truncation_point(&self, seq: u64) -> Result<Seq> {
        self.log.require_own_process()?;
        let seq = Seq::new(seq);
        let max = self.log.durable_seq().next();
        if seq > max {
            let min = Seq::FIRST;
            return Err(Error::OutOfRange { op: "truncate_before", seq, min, max });
        }
        let checkpoint = self.log.last_checkpoint().map_or(Seq::NONE, |last| last.seq);
        Ok(seq.min(checkpoint.next()))
    }

    /// Like [`truncate_before`](Self::truncate_before), but also frees events after the checkpoint,
    /// which are then never replayed, and events in the deduplication window, whose duplicates are
    /// then detected only until the log is closed.
    ///
    /// # Errors
    ///
    /// As [`truncate_before`](Self::truncate_before).
    pub fn discard_before(&self, seq: u64) -> Result<Truncated> {
        self.log.discard_before(Seq::new(seq)).map_err(|error| match error {
            // Name the method that the caller used.
            Error::OutOfRange { seq, min, max, .. } => {
                Error::OutOfRange { op: "discard_before", seq, min, max }
            }
            other => other,
        })
    }

    /// Acknowledges lost events ([`WalReport::events_lost`]), so that later opens no longer report
    /// them. Returns the number of losses; see [`Log::acknowledge_loss`].
    ///
    /// # Errors
    ///
    /// As [`Log::acknowledge_loss`].
    pub fn acknowledge_loss(&self) -> Result<usize> {
        self.log.acknowledge_loss()
    }

    /// Copies the event log into the new directory `target`, which opens as an event log. The copy
    /// has the last checkpoint and every event that is durable at the time of the call, with the
    /// same sequence numbers. Does not block appends; see [`Log::backup_to`].
    ///
    /// ```
    /// use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
    ///
    /// let dir = tempfile::tempdir()?;
    /// let config = WalConfig { dir: dir.path().join("events"), ..WalConfig::default() };
    /// let copied = WalConfig { dir: dir.path().join("monday"), ..WalConfig::default() };
    /// let (wal, _, _) = WalHandle::open(config)?;
    /// let event = SignalEvent { entity_id: 7, signal_type: 1, weight: 1.0, timestamp_nanos: 5 };
    /// wal.append(event)?;
    /// wal.backup_to(&copied.dir)?;
    /// assert_eq!(WalHandle::open(copied)?.1, [event]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// As [`Log::backup_to`].
    pub fn backup_to(&self, target: impl AsRef<Path>) -> Result<BackupReport> {
        self.log.backup_below(target.as_ref(), Some(LOG_DIR))
    }

    /// Makes everything durable and closes the log.
    ///
    /// If the last segment is a single block, a copy that ends with its last batch replaces it, so
    /// a test that shortens the file tears a batch. The padding stays unless the file system is
    /// known to rename atomically, so it stays on NFS, SMB, FUSE and Windows. It also stays on a
    /// full disk, and if the copy cannot have the same owner and mode. Like every segment, the copy
    /// has only the ACL that the directory gives it.
    ///
    /// # Errors
    ///
    /// [`Error::Poisoned`] if the log has failed. It is closed even then.
    pub fn shutdown(self) -> Result<()> {
        self.log.close()
    }

    /// The sequence number of the last durable event; 0 if there is none.
    pub fn durable_seq(&self) -> u64 {
        self.log.durable_seq().get()
    }

    /// The number of events evicted before their `dedup_window` expired, because the window
    /// exceeded [`dedup_entries`](WalBuilder::dedup_entries). Without that option, only an open
    /// evicts any, if the log has more recent events than the window holds.
    #[doc(alias = "evictions")]
    pub fn dedup_forgotten_early(&self) -> u64 {
        self.window.as_ref().map_or(0, |window| window.events.forgotten_early())
    }

    /// The number of events that the log remembers to detect duplicates.
    pub fn dedup_entries(&self) -> usize {
        self.window.as_ref().map_or(0, |window| window.events.len())
    }

    /// Opens or creates a named consumer of the underlying log. Each record is one event;
    /// [`EventRecord`](crate::wal::format::EventRecord) decodes it.
    ///
    /// # Errors
    ///
    /// As [`Consumers::open`](crate::Consumers::open).
    pub fn consumer(&self, name: &str) -> Result<crate::Consumer> {
        self.log.consumer(name)
    }

    /// Like [`consumer`](Self::consumer), right after the last record that a sink has processed.
    ///
    /// # Errors
    ///
    /// As [`Consumers::open_after`](crate::Consumers::open_after).
    pub fn consumer_after(
        &self,
        name: &str,
        bookmark: impl Into<crate::Bookmark>,
    ) -> Result<crate::Consumer> {
        self.log.consumer_after(name, bookmark)
    }

    /// The named consumers of the underlying log.
    pub fn consumers(&self) -> crate::Consumers {
        self.log.consumers()
    }

    /// The directory of the engine's log: `<dir>/wal`.
    pub fn log_dir(&self) -> &Path {
        self.log.dir()
    }

    /// The I/O backend in use, why it was chosen, and which alternatives were unavailable.
    pub fn backend(&self) -> &Backend {
        self.log.backend()
    }

    /// The metrics of the engine since the log was opened.
    pub fn metrics(&self) -> Metrics {
        self.log.metrics()
    }

    /// Whether the log accepts writes; see [`Log::health`](crate::Log::health).
    ///
    /// # Errors
    ///
    /// As [`Log::health`](crate::Log::health).
    pub fn health(&self) -> Result<()> {
        self.log.health()
    }

    /// The error that has poisoned the log, if any; see [`Log::failure`](crate::Log::failure).
    pub fn failure(&self) -> Option<Arc<Error>> {
        self.log.failure()
    }

    /// The age of the oldest unfinished disk operation or callback; see
    /// [`Log::stalled_for`](crate::Log::stalled_for).
    pub fn stalled_for(&self) -> std::time::Duration {
        self.log.stalled_for()
    }
}
