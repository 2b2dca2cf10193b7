//! `Streams`, the handle of an open log of streams.

use std::path::{Path, PathBuf};
use std::sync::Arc;

#[cfg(doc)]
use crate::Log;
use crate::streams::compact::Compacted;
use crate::streams::damaged::DamagedEntry;
use crate::streams::open::OpenStreams;
use crate::streams::shared::{Shared, StreamCell};
use crate::streams::write::Write;
use crate::streams::{Stream, StreamBatch, StreamId, StreamsBuilder, StreamsStats};
use crate::wakers::budget::cooperate;
use crate::{Backend, BackupReport, Commit, Durability, Error, Metrics, Recovery, Result};

/// An open log of streams; see [the module](crate::streams).
///
/// A handle is cheap to clone and may be shared between threads. The log closes on
/// [`close`](Self::close), or when all its handles, streams and
/// [`Entries`](crate::streams::Entries) are dropped.
///
/// ```
/// use ringwal::streams::Streams;
///
/// let dir = tempfile::tempdir()?;
/// let streams = Streams::open(dir.path().join("log"))?;
/// streams.stream(7)?.append("to group 7")?;
/// streams.stream("orders")?.append("order 17")?;
/// streams.close()?;
///
/// let streams = Streams::open(dir.path().join("log"))?;
/// assert_eq!(streams.ids()?, [7.into(), "orders".into()]);
/// assert_eq!(streams.find(7)?.read(0)?.data(), b"to group 7");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct Streams {
    pub(super) open: Arc<OpenStreams>,
    durability: Durability,
}

impl Streams {
    /// Opens the log of streams in `dir` with default options, or creates it there. Opening reads
    /// the whole log once to index its records.
    ///
    /// # Errors
    ///
    /// As [`Log::open`]; [`Error::OtherKind`] or [`Error::NotALog`] if the directory holds another
    /// kind of log, which is left unchanged.
    pub fn open(dir: impl AsRef<Path>) -> Result<Streams> {
        Streams::builder(dir).open()
    }

    /// A builder for the log of streams in `dir`.
    pub fn builder(dir: impl AsRef<Path>) -> StreamsBuilder {
        StreamsBuilder::new(PathBuf::from(dir.as_ref()))
    }

    pub(crate) fn new(shared: Shared) -> Result<Streams> {
        let durability = shared.log.durability();
        Ok(Streams { open: Arc::new(OpenStreams::new(shared)?), durability })
    }

    /// Returns the stream with this number or name. It need not exist: its first record or metadata
    /// creates it.
    ///
    /// # Errors
    ///
    /// [`Error::StreamName`] when the name is empty or too long, [`Error::Closed`],
    /// [`Error::Poisoned`].
    pub fn stream(&self, id: impl Into<StreamId>) -> Result<Stream> {
        let id = id.into();
        id.check()?;
        self.open.check_usable()?;
        Ok(Stream::new(&self.open, &id, self.durability))
    }

    /// Returns a handle whose changes, and those of its streams, are acknowledged at another
    /// durability. With [`Durability::Written`], a change requests no sync: it survives a process
    /// crash, and becomes durable with the next sync, at the latest after
    /// [`sync_after`](crate::Builder::sync_after). `Queued` is treated as `Written`. The handle's
    /// [reads](Stream::read) wait for the same level.
    ///
    /// ```
    /// use ringwal::Durability;
    /// use ringwal::streams::Streams;
    ///
    /// let dir = tempfile::tempdir()?;
    /// let streams = Streams::open(dir.path().join("log"))?;
    /// streams.at(Durability::Written).stream(7)?.set_meta("read up to 17")?.wait()?;
    /// streams.stream(7)?.append("one")?; // now both are durable
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn at(&self, durability: Durability) -> Streams {
        Streams { open: Arc::clone(&self.open), durability: durability.max(Durability::Written) }
    }

    /// Returns the stream with this number or name, if it exists.
    ///
    /// # Errors
    ///
    /// [`Error::NoStream`], and as [`stream`](Self::stream).
    pub fn find(&self, id: impl Into<StreamId>) -> Result<Stream> {
        let stream = self.stream(id)?;
        match stream.exists()? {
            true => Ok(stream),
            false => Err(stream.no_stream()),
        }
    }

    /// The streams that exist: those with a record, with metadata, or truncated before an index.
    /// Numbers come first, then names.
    ///
    /// # Errors
    ///
    /// [`Error::Closed`] or [`Error::Poisoned`].
    pub fn ids(&self) -> Result<Vec<StreamId>> {
        self.open.log.require_own_process()?;
        let mut ids: Vec<StreamId> = self.open.all().map(|stream| stream.id.clone()).collect();
        ids.sort_unstable();
        self.open.check_usable()?;
        Ok(ids)
    }

    /// Applies a batch atomically, and blocks until it is durable.
    ///
    /// # Errors
    ///
    /// As [`Log::append`]. [`Error::BatchEmpty`], [`Error::BatchTooLarge`].
    pub fn write(&self, batch: &StreamBatch) -> Result<()> {
        self.open.write(&HeldBatch::new(&self.open, batch)?.writes(), self.durability).map(drop)
    }

    /// Applies a batch atomically, and returns a [`Commit`] without waiting for the disk. The
    /// changes [take effect](crate::streams#a-stream) immediately. Blocks only under backpressure.
    ///
    /// # Errors
    ///
    /// As [`write`](Self::write). The `Commit` reports later failures.
    pub fn submit(&self, batch: &StreamBatch) -> Result<Commit> {
        Ok(self.open.submit(&HeldBatch::new(&self.open, batch)?.writes(), self.durability)?.1)
    }

    /// The async form of [`submit`](Self::submit). It resolves before the changes are durable:
    /// await the `Commit` too, or use [`Commit::on_done`]. A future that is dropped before it
    /// resolves changes nothing.
    ///
    /// # Errors
    ///
    /// As [`submit`](Self::submit).
    pub async fn submit_async(&self, batch: &StreamBatch) -> Result<Commit> {
        cooperate().await;
        let held = HeldBatch::new(&self.open, batch)?;
        Ok(self.open.submit_async(&held.writes(), self.durability).await?.1)
    }

    /// Blocks until every change so far, of any stream and by any thread, is durable.
    ///
    /// # Errors
    ///
    /// [`Error::Closed`] or [`Error::Poisoned`].
    pub fn flush(&self) -> Result<()> {
        self.open.log.flush().map(drop)
    }

    /// The async form of [`flush`](Self::flush).
    ///
    /// # Errors
    ///
    /// As [`flush`](Self::flush).
    pub async fn flush_async(&self) -> Result<()> {
        self.open.log.flush_async().await.map(drop)
    }

    /// Frees the disk space of truncated records while reads and writes continue. This call
    /// compacts the oldest segments if a tenth of them is garbage; [background
    /// compaction](crate::streams#disk-space) waits for two fifths, unless disk space is short.
    /// Live records are copied forward, into emergency segments if the disk is full.
    ///
    /// It also removes the records of deleted streams from every file of the log, and reports
    /// whether [any remain](Compacted::deleted_remain). A log frees only its oldest segments, so
    /// **each call after a deletion can copy all live records**. Call it when records must go. A
    /// service need not call it on a timer, because background compaction bounds the log's size.
    ///
    /// It [stops early](crate::manual::retention#calling-compact) at a consumer, and beside
    /// unfinished [`Entries`](crate::streams::Entries), for which it waits up to a second.
    /// [`continue_compaction`](Self::continue_compaction) then finishes it.
    ///
    /// A crash at any moment leaves the same streams.
    ///
    /// # Errors
    ///
    /// [`Error::Corrupt`], naming the stream and index, if a live record is damaged: its segment
    /// and all later ones stay until it is truncated; see [`damaged`](Self::damaged).
    /// [`Error::NoSpace`], [`Error::Closed`], [`Error::Poisoned`].
    pub fn compact(&self) -> Result<Compacted> {
        self.open.compact(Compacted::default())
    }

    /// Continues the call of [`compact`](Self::compact) that returned `earlier`. It copies nothing
    /// out of the segments that began after that call, and
    /// [`deleted_remain`](Compacted::deleted_remain) concerns only the streams that were deleted by
    /// then. So this loop ends although other streams keep being deleted, and it copies each live
    /// record at most twice:
    ///
    /// ```
    /// let dir = tempfile::tempdir()?;
    /// let streams = ringwal::streams::Streams::open(dir.path())?;
    /// let tenant = streams.stream("tenant 7")?;
    /// tenant.append("an address")?;
    /// tenant.delete()?;
    /// let mut done = streams.compact()?;
    /// while done.deleted_remain {
    ///     std::thread::sleep(std::time::Duration::from_secs(1));
    ///     done = streams.continue_compaction(done)?;
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// A consumer that has stopped, or a file that is kept as evidence, keeps the loop waiting.
    ///
    /// With a default result, or one from another log or an earlier open, it acts as `compact`.
    ///
    /// # Errors
    ///
    /// As [`compact`](Self::compact).
    pub fn continue_compaction(&self, earlier: Compacted) -> Result<Compacted> {
        self.open.compact(earlier)
    }

    /// The damaged live records that stopped the last compaction, in log order. No later segment is
    /// freed until each of them is truncated or replaced.
    pub fn damaged(&self) -> Vec<DamagedEntry> {
        self.open.accounts.lock().damaged.iter().map(|(_, entry)| entry.clone()).collect()
    }

    /// The error of the last background compaction, if it failed. Compaction retries after one
    /// second, doubling up to about four minutes. The delay stays at one second while the disk is
    /// full or the log exceeds its [space bound](crate::streams#disk-space).
    pub fn compaction_failure(&self) -> Option<Arc<Error>> {
        self.open.compaction_failure()
    }

    /// Disk use by stream and by segment. This visits the index entry of every live record.
    ///
    /// # Errors
    ///
    /// [`Error::Closed`] or [`Error::Poisoned`].
    pub fn stats(&self) -> Result<StreamsStats> {
        self.open.log.require_own_process()?;
        let stats = self.open.stats();
        self.open.check_usable()?;
        Ok(stats)
    }

    /// Backs up the log into the new directory `target`, which opens as a log of streams; see
    /// [`Log::backup_to`].
    ///
    /// # Errors
    ///
    /// As [`Log::backup_to`].
    pub fn backup_to(&self, target: impl AsRef<Path>) -> Result<BackupReport> {
        self.open.log.backup_to(target)
    }

    /// Acknowledges the losses in [`Recovery::losses`]; see [`Log::acknowledge_loss`].
    ///
    /// # Errors
    ///
    /// As [`Log::acknowledge_loss`].
    pub fn acknowledge_loss(&self) -> Result<usize> {
        self.open.log.acknowledge_loss()
    }

    /// The metrics of the engine since the log was opened.
    pub fn metrics(&self) -> Metrics {
        self.open.log.metrics()
    }

    /// Whether the log accepts writes; see [`Log::health`](crate::Log::health).
    ///
    /// # Errors
    ///
    /// As [`Log::health`](crate::Log::health). Reads and truncations still work on a full disk.
    pub fn health(&self) -> Result<()> {
        self.open.log.health()
    }

    /// The error that has poisoned the log, if any; see [`Log::failure`](crate::Log::failure).
    pub fn failure(&self) -> Option<Arc<Error>> {
        self.open.log.failure()
    }

    /// The age of the oldest unfinished disk operation or callback; see
    /// [`Log::stalled_for`](crate::Log::stalled_for).
    pub fn stalled_for(&self) -> std::time::Duration {
        self.open.log.stalled_for()
    }

    /// The I/O backend in use, and why it was chosen.
    pub fn backend(&self) -> &Backend {
        self.open.log.backend()
    }

    /// Opens or creates a named consumer of the underlying log. It returns the changes of all
    /// streams, and the copies that compaction makes; [`Step`](crate::streams::Step) decodes them.
    ///
    /// # Errors
    ///
    /// As [`Consumers::open`](crate::Consumers::open).
    pub fn consumer(&self, name: &str) -> Result<crate::Consumer> {
        self.open.log.consumer(name)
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
        self.open.log.consumer_after(name, bookmark)
    }

    /// The named consumers of the underlying log.
    pub fn consumers(&self) -> crate::Consumers {
        self.open.log.consumers()
    }

    /// The report of the recovery at open.
    pub fn recovery(&self) -> &Recovery {
        self.open.log.recovery()
    }

    /// The log's directory.
    pub fn dir(&self) -> &Path {
        self.open.log.dir()
    }

    /// Makes everything durable and releases the log, for all handles. Closing again does nothing.
    ///
    /// # Errors
    ///
    /// [`Error::Poisoned`] if the log had already failed. It is still released.
    pub fn close(&self) -> Result<()> {
        self.open.close()
    }

    /// Runs one step of a log on a simulated disk; see [`Log::step`].
    #[cfg(any(test, feature = "sim"))]
    pub fn step(&self) -> bool {
        self.open.log.step()
    }
}

/// A batch with the stream of each change. Consecutive changes of a stream share one hold on it.
struct HeldBatch<'b> {
    shared: &'b Shared,
    batch: &'b StreamBatch,
    streams: Vec<Arc<StreamCell>>,
}

impl<'b> HeldBatch<'b> {
    fn new(shared: &'b Shared, batch: &'b StreamBatch) -> Result<HeldBatch<'b>> {
        shared.check_usable()?;
        let mut streams: Vec<Arc<StreamCell>> = Vec::with_capacity(batch.len());
        for (id, _) in &batch.changes {
            streams.push(match streams.last() {
                Some(last) if last.id == *id => Arc::clone(last),
                _ => shared.streams.hold(id),
            });
        }
        Ok(HeldBatch { shared, batch, streams })
    }

    /// Pairs each change with its stream.
    fn writes(&self) -> Vec<Write<'_>> {
        let changes = self.batch.changes.iter().map(|(_, change)| change);
        self.streams.iter().zip(changes).map(|(stream, change)| Write { stream, change }).collect()
    }
}

impl Drop for HeldBatch<'_> {
    fn drop(&mut self) {
        self.streams.chunk_by(Arc::ptr_eq).for_each(|same| self.shared.release(&same[0]));
    }
}
