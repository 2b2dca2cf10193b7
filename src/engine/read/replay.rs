//! Replay, which passes each record to a callback during recovery so that an index is rebuilt in
//! one pass; and opening a log read-only.
//!
//! 1. Records arrive in order, after their whole batch is verified, as slices of the read buffer.
//!    Nothing is copied or kept after the call.
//! 2. Replayed records are valid only if the open succeeds, because later damage can make it fail.
//!    If it succeeds, the log contains exactly these records.

use std::path::Path;
use std::sync::Arc;

use crate::engine::Log;
use crate::engine::catalog::file_cache::FileCache;
use crate::engine::catalog::state_watch::StateWatch;
use crate::engine::manifest::checkpoint::Checkpoint;
use crate::engine::manifest::identity::Mode;
use crate::engine::options::Builder;
use crate::engine::read::paced::{paced, writer_of};
use crate::engine::read::reader::Reader;
use crate::engine::record::{CutCount, RecordRef};
use crate::engine::recovery::live::retry_until_stable;
use crate::engine::recovery::same_log::SameLog;
use crate::engine::recovery::snapshot::DirSnapshot;
use crate::engine::recovery::{self, OnBatch, Recovered, RecoveredBatch, Recovery};
use crate::error::{Error, Result};
use crate::format::{LogTime, State};
use crate::io::Storage;
use crate::io::paced::Pacer;
use crate::seq::Seq;

/// A record replayed while the log opens; see
/// [`open_replaying_records`](Builder::open_replaying_records).
///
/// ```
/// use ringwal::Log;
///
/// let dir = tempfile::tempdir()?;
/// let log = Log::open(dir.path().join("log"))?;
/// let covered = log.append("one")?;
/// log.append("two")?;
/// log.checkpoint(covered, "")?;
/// log.close()?;
///
/// let mut found = Vec::new();
/// Log::builder(dir.path().join("log")).open_replaying_records(|record| {
///     if !record.is_checkpointed() {
///         found.push((record.seq().get(), record.time_nanos(), record.data().to_vec()));
///     }
///     Ok(())
/// })?;
/// assert!(matches!(&found[..], [(2, time_nanos, data)] if *time_nanos > 0 && data == b"two"));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Replayed<'r> {
    data: &'r [u8],
    record_ref: RecordRef,
    time_nanos: u64,
    checkpoint_seq: Seq,
    /// The log time that the last writer stored. A read-only replay has none.
    pub(crate) log_time: &'r LogTime,
}

impl<'r> Replayed<'r> {
    /// The record's sequence number.
    pub fn seq(&self) -> Seq {
        self.record_ref.seq
    }

    /// The verified payload, borrowed from the read buffer.
    pub fn data(&self) -> &'r [u8] {
        self.data
    }

    /// The record's location, for [`Log::read`].
    pub fn record_ref(&self) -> RecordRef {
        self.record_ref
    }

    /// The time at which the record's batch was written; see
    /// [`Record::time_nanos`](crate::Record::time_nanos).
    pub fn time_nanos(&self) -> u64 {
        self.time_nanos
    }

    /// Whether the last checkpoint covers the record.
    pub fn is_checkpointed(&self) -> bool {
        self.seq() <= self.checkpoint_seq
    }
}

/// One step in restoring a state machine while its log opens; see
/// [`open_restoring`](Builder::open_restoring).
///
/// ```
/// use ringwal::{Log, Restore};
///
/// # let dir = tempfile::tempdir()?;
/// # let dir = dir.path().join("log");
/// // The state machine is a sum; a snapshot of it is small enough for the checkpoint itself.
/// fn open(dir: &std::path::Path) -> ringwal::Result<(Log, u8)> {
///     let mut sum = 0;
///     let log = Log::builder(dir).open_restoring(|step| {
///         match step {
///             Restore::Checkpoint(checkpoint) => sum = checkpoint.payload[0],
///             Restore::Record(record) => sum += record.data()[0],
///         }
///         Ok(())
///     })?;
///     Ok((log, sum))
/// }
///
/// let (log, mut sum) = open(&dir)?;
/// for n in [1, 2, 3] {
///     let seq = log.append([n])?;
///     sum += n;
///     if n == 2 {
///         log.checkpoint(seq, [sum])?;
///     }
/// }
/// log.close()?;
/// assert_eq!(open(&dir)?.1, 6); // the checkpoint's 3, and one record
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug)]
pub enum Restore<'r> {
    /// The last checkpoint. It precedes the records, and is omitted if the log has none.
    Checkpoint(&'r Checkpoint),
    /// A record that the checkpoint does not cover.
    Record(Replayed<'r>),
}

/// A callback that gets the checkpoint, and then every record, in order.
pub(crate) type OnStep<'f> = dyn FnMut(Restore<'_>) -> Result<()> + 'f;

/// A callback that gets every record, in order.
pub(crate) type OnRecord<'f> = dyn FnMut(Replayed<'_>) -> Result<()> + 'f;

/// Adapts `replay` to skip the checkpoint.
pub(crate) fn records_only<'f>(
    replay: &'f mut OnRecord<'_>,
) -> impl FnMut(Restore<'_>) -> Result<()> + 'f {
    |step| match step {
        Restore::Checkpoint(_) => Ok(()),
        Restore::Record(record) => replay(record),
    }
}

/// Adapts `restore` to skip the records that the checkpoint covers.
pub(crate) fn after_checkpoint<'f>(
    restore: &'f mut OnStep<'_>,
) -> impl FnMut(Restore<'_>) -> Result<()> + 'f {
    |step| match step {
        Restore::Record(record) if record.is_checkpointed() => Ok(()),
        step => restore(step),
    }
}

/// Fails unless the log in `dir` has every record that its checkpoint does not cover.
pub(crate) fn require_no_gap(dir: &Path, state: &State) -> Result<()> {
    // Without a checkpoint the state starts empty, and so depends on every record from the first.
    let covered = Seq::new(state.checkpoint.as_ref().map_or(0, |last| last.seq));
    let last_seq = Seq::new(state.first_seq).prev();
    if last_seq <= covered {
        return Ok(());
    }
    Err(Error::CheckpointGap { path: dir.to_path_buf(), first_seq: covered.next(), last_seq })
}

/// Passes the checkpoint of `state` to `restore`.
pub(crate) fn emit_checkpoint(restore: &mut OnStep<'_>, state: &State) -> Result<()> {
    match Checkpoint::of(state) {
        Some(checkpoint) => restore(Restore::Checkpoint(&checkpoint)),
        None => Ok(()),
    }
}

/// Passes the live records of a batch to `replay`.
pub(crate) fn emit(
    replay: &mut OnStep<'_>,
    batch: &RecoveredBatch<'_>,
    log_time: &LogTime,
) -> Result<()> {
    let RecoveredBatch { segment, batch, counts, checkpoint_seq } = batch;
    let segment = *segment;
    let checkpoint_seq = *checkpoint_seq;
    let time_nanos = batch.header().time_nanos;
    let cuts = CutCount(batch.cuts());
    for record in batch.records() {
        if counts.contains(&record.seq) {
            let offset = batch.offset() + u64::from(record.offset);
            let seq = Seq::new(record.seq);
            let data = record.bytes;
            let bytes = data.len() as u32;
            let record_ref = RecordRef { seq, segment, offset, bytes, cuts };
            let record = Replayed { data, record_ref, time_nanos, checkpoint_seq, log_time };
            replay(Restore::Record(record))?;
        }
    }
    Ok(())
}

impl Builder {
    /// Opens the log like [`open`](Self::open), and passes every record to `replay`, in order,
    /// while recovery verifies it. This rebuilds an index in one pass. Discard the result if the
    /// open fails. An error from `replay` aborts the open and changes nothing on disk;
    /// [`try_open_replaying`](Self::try_open_replaying) lets it have your own error type.
    ///
    /// ```
    /// use ringwal::Log;
    ///
    /// let dir = tempfile::tempdir()?;
    /// Log::open(dir.path().join("log"))?.append("one")?;
    /// let mut index = Vec::new();
    /// let log = Log::builder(dir.path().join("log")).open_replaying(|record_ref, data| {
    ///     index.push((record_ref, data.len()));
    ///     Ok(())
    /// })?;
    /// assert_eq!(log.read(index[0].0)?.data(), b"one");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// As [`open`](Self::open), and any error of `replay`.
    pub fn open_replaying(
        self,
        mut replay: impl FnMut(RecordRef, &[u8]) -> Result<()>,
    ) -> Result<Log> {
        self.open_replaying_records(|record| replay(record.record_ref(), record.data()))
    }

    /// Like [`open_replaying`](Self::open_replaying), but also passes each record's time and
    /// whether the last checkpoint covers it.
    ///
    /// # Errors
    ///
    /// As [`open`](Self::open), and any error of `replay`.
    pub fn open_replaying_records(
        self,
        mut replay: impl FnMut(Replayed<'_>) -> Result<()>,
    ) -> Result<Log> {
        self.open_showing(&mut records_only(&mut replay))
    }

    /// Opens the log like [`open`](Self::open), and restores a state machine during recovery:
    /// `restore` receives the last checkpoint, if any, and then every later record in order.
    /// Discard the result if the open fails. An error from `restore` aborts the open and changes
    /// nothing on disk. See [`Restore`] for an example.
    ///
    /// With [`fast_open`](Self::fast_open), the segments that the checkpoint covers are not read.
    ///
    /// # Errors
    ///
    /// As [`open`](Self::open), and any error of `restore`. [`Error::CheckpointGap`], before
    /// `restore` is called, if the log lacks records after the checkpoint, or has no checkpoint and
    /// does not begin at record 1. A [`retention`](Self::retention) with
    /// [`beyond_checkpoint`](crate::Retention::beyond_checkpoint) allows such a gap.
    pub fn open_restoring(self, mut restore: impl FnMut(Restore<'_>) -> Result<()>) -> Result<Log> {
        self.restoring().open_showing(&mut after_checkpoint(&mut restore))
    }

    /// Opens the log like [`read_only`](Self::read_only), and passes every record to `replay`, in
    /// order.
    ///
    /// The reader sees a point-in-time snapshot. It keeps the oldest segments open, using up to a
    /// quarter of the process's file descriptors. On Unix, records that a live writer truncates
    /// therefore stay readable, and use disk space until the reader is dropped. Reading a removed
    /// segment that was not kept open returns an error that says so.
    ///
    /// # Errors
    ///
    /// As [`read_only`](Self::read_only), and any error of `replay`. [`Error::Corrupt`] if the log
    /// is damaged; `replay` has then received the records before the damage.
    pub fn read_only_replaying(
        self,
        mut replay: impl FnMut(RecordRef, &[u8]) -> Result<()>,
    ) -> Result<Reader> {
        let mut reader = self.clone().read_snapshot(&mut replay)?;
        if reader.recovery().and_then(Recovery::damage).is_none() {
            return Ok(reader);
        }
        // A live writer can cause a false finding. `replay` must not see records twice, so a
        // separate scan confirms it.
        let confirmed = self.verify()?;
        if let Some(damage) = confirmed.corruption {
            return Err(Error::Corrupt(damage));
        }
        reader.retract_damage(confirmed.tolerated);
        Ok(reader)
    }

    fn read_snapshot(
        self,
        replay: &mut dyn FnMut(RecordRef, &[u8]) -> Result<()>,
    ) -> Result<Reader> {
        let storage = self.same_log()?;
        let watch = StateWatch::open(&*storage, self.options.shard)?;
        let listed = Arc::new(self.with_listed::<Arc<dyn Storage>>(storage));
        let storage = Arc::new(DirSnapshot::of(listed, self.options.shard)?);
        let replay = &mut |record: Replayed<'_>| replay(record.record_ref(), record.data());
        let replay = &mut records_only(replay);
        // Callers confirm any damage, so one scan is enough here.
        let shard = self.options.shard;
        let policy = self.options.policy;
        let on_batch: &mut OnBatch<'_> = &mut |batch| emit(replay, &batch, &LogTime::default());
        let identity = &self.options.identity;
        let mode = Mode::ReadOnly;
        let scanned = paced(Arc::clone(&storage) as _, shard);
        let recovered = recovery::recover(&*scanned, shard, policy, identity, mode, on_batch)?;
        Ok(self.reader_of(storage, watch, recovered))
    }

    /// Like [`read_only_replaying`](Self::read_only_replaying), but damage goes into the reader's
    /// report, and is confirmed by [`retry_until_stable`]. Each attempt calls `begin` and then
    /// replays all records.
    pub(crate) fn read_only_snapshot(
        self,
        begin: &mut dyn FnMut(),
        replay: &mut dyn FnMut(RecordRef, &[u8]) -> Result<()>,
    ) -> Result<Reader> {
        retry_until_stable(&*self.options.storage(), self.options.shard, || {
            begin();
            let reader = self.clone().read_snapshot(&mut *replay)?;
            let damage = reader.recovery().and_then(Recovery::damage);
            Ok((reader, damage))
        })
    }

    /// Opens the log like [`read_only`](Self::read_only), and passes every record to `replay`, in
    /// order. Each attempt calls `begin` and then replays all records. Unlike
    /// [`read_only_replaying`](Self::read_only_replaying), it opens one segment at a time.
    pub(crate) fn read_only_std(
        self,
        begin: &mut dyn FnMut(),
        replay: &mut OnRecord<'_>,
    ) -> Result<Reader> {
        let storage = self.options.storage();
        let replay = &mut records_only(replay);
        let on_batch: &mut OnBatch<'_> = &mut |batch| emit(replay, &batch, &LogTime::default());
        self.read_only_on(storage, Mode::ReadOnly, begin, on_batch)
    }

    /// [`read_only`](Self::read_only) on any storage.
    pub(crate) fn read_only_on(
        self,
        storage: Arc<dyn Storage>,
        mode: Mode,
        begin: &mut dyn FnMut(),
        on_batch: &mut OnBatch<'_>,
    ) -> Result<Reader> {
        let shard = self.options.shard;
        let policy = self.options.policy;
        let storage = SameLog::of(storage, shard)?;
        let scanned = paced(Arc::clone(&storage) as _, shard);
        let listed = self.with_listed::<&dyn Storage>(&*scanned);
        let (recovered, watch) = retry_until_stable(&*storage, shard, || {
            begin();
            let watch = StateWatch::open(&*storage, shard)?;
            let identity = &self.options.identity;
            let skip = self.options.skip;
            let how = recovery::RecoveryOptions { shard, policy, identity, mode, skip };
            let on_state = &mut |_: &State| Ok(());
            let recovered = recovery::recover_showing(&listed, how, on_state, on_batch)?;
            let damage = recovered.report.damage();
            Ok(((recovered, watch), damage))
        })?;
        Ok(self.reader_of(storage, watch, recovered))
    }

    fn reader_of(
        &self,
        storage: Arc<dyn Storage>,
        watch: Option<Arc<StateWatch>>,
        recovered: Recovered,
    ) -> Reader {
        let shard = self.options.shard;
        let pacer = writer_of(&*storage, shard).map(Pacer::new);
        let files = FileCache::new(storage, shard, recovered.origin).after(&recovered.report);
        let mut reader = Reader::of_segments(files, &self.options, watch, recovered);
        reader.pacer = pacer;
        reader
    }
}
