//! Writes a log from records that already have sequence numbers and times.
//!
//! 1. Each pushed batch becomes one batch of the new log, with the given time. Records are numbered
//!    consecutively from the caller's first sequence number.
//! 2. The new log has its own id, so batches of another log are never valid in it. Only the restore
//!    of a log with the mark of a salvage keeps that log's id, as a backup does.
//! 3. Batches are not padded. Nothing is appended after them, because every open starts a new
//!    segment.
//! 4. The new log has a history whose newest epoch inherits its records. Its copies can therefore
//!    be compared with it even if they are made before its first open.
//! 5. Segments are small compared with the log, because space is freed only in whole segments. A
//!    full spool in one segment would accept nothing until its sink had taken every record.
//!
//! Threading: one thread.

use std::path::Path;
use std::time::Instant;

use crate::engine::copy::backup::BackupReport;
use crate::engine::copy::gather::{WRITE_BYTES, write_gathered};
use crate::engine::copy::new_log::{NewDir, complete, store_history};
use crate::engine::manifest::history_file::new_epoch;
use crate::engine::manifest::summary::LogIdentity;
use crate::engine::options::{Builder, LogOptions};
use crate::error::{Error, Result};
use crate::format::consumer_table::ConsumerTable;
use crate::format::layout::Layout;
use crate::format::{
    self, BatchHeader, CutHistory, EpochReason, HEADER_SIZE, History, Lineage, Place,
    RECORD_HEAD_SIZE, RecordHead, State, seal,
};
use crate::io::{Access, Storage, StorageFile};
use crate::random::random_bytes;
use crate::segment::name::segment_filename;
use crate::seq::Seq;
use crate::shard::ShardId;

/// A segment ends once it has this fraction of the bytes written so far: invariant 5. The size of
/// the log is not known in advance, and neither is its byte limit.
const SEGMENT_PART: u64 = 16;
/// The size below which only `segment_bytes` ends a segment.
const SEGMENT_BYTES_MIN: u64 = 64 << 10;

/// A bulk loader: writes a new log from records that already have sequence numbers and times, as in
/// an import or a partial copy.
///
/// The directory appears, complete and durable, when [`finish`](Rebuild::finish) returns. Dropping
/// the value before that deletes everything.
///
/// ```
/// use ringwal::{Log, Seq};
///
/// let dir = tempfile::tempdir()?;
/// let mut log = Log::builder(dir.path().join("log")).rebuild(Seq::new(17))?;
/// log.push(1_700_000_000_000_000_000, ["order 17 paid", "order 17 sent"])?; // one atomic batch
/// let made = log.finish()?;
/// assert_eq!((made.first_seq.get(), made.last_seq.get()), (17, 18));
///
/// let log = Log::open(dir.path().join("log"))?;
/// assert_eq!(log.append("order 17 returned")?, Seq::new(19));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
#[doc(alias = "import", alias = "bulk load")]
#[must_use = "the new log is deleted unless `finish` is called"]
pub struct Rebuild {
    storage: Box<dyn Storage>,
    /// `None` on a simulated disk.
    dir: Option<NewDir>,
    state: State,
    segment_bytes: u64,
    segment: Option<OpenSegment>,
    /// The size of all segments so far.
    written_bytes: u64,
    next_seq: u64,
    frame: Frame,
    start: Instant,
    /// The batch time of the last record.
    end_nanos: u64,
    /// The id and the history of the log that this one restores.
    source: Option<([u8; 16], History)>,
    consumers: ConsumerTable,
}

/// The segment that is being written.
#[derive(Debug)]
struct OpenSegment {
    file: Box<dyn StorageFile>,
    first_seq: u64,
    salt: u64,
    /// Its batches, including those that are not written yet.
    layout: Layout,
}

impl Builder {
    /// Starts a new log whose first record is `first_seq`. The directory must be missing or empty.
    /// Only the options `shard`, `kind`, `label` and `segment_bytes` apply. The first segments are
    /// smaller than that, so that a small log can free its space in steps.
    ///
    /// # Errors
    ///
    /// [`Error::NotEmpty`], [`Error::NoSpace`], [`Error::Io`]; [`Error::OutOfRange`] if `first_seq`
    /// is 0 or `u64::MAX`.
    pub fn rebuild(self, first_seq: Seq) -> Result<Rebuild> {
        self.rebuild_below(first_seq, None, None)
    }

    /// [`rebuild`](Self::rebuild) for a copy of the log in `source`. With `inner`, the log goes
    /// into a subdirectory of that name.
    pub(crate) fn rebuild_below(
        self,
        first_seq: Seq,
        source: Option<&Path>,
        inner: Option<&str>,
    ) -> Result<Rebuild> {
        #[cfg(any(test, feature = "sim"))]
        if let (Some(disk), None) = (&self.options.disk, source) {
            if let Some(found) = disk.list()?.pop() {
                return Err(Error::NotEmpty { path: self.options.dir, found });
            }
            disk.sync_parent()?;
            return Rebuild::new(Box::new(disk.clone()), &self.options, first_seq);
        }
        self.options.require_real("write a copy to")?;
        let dir = NewDir::begin(&self.options.dir, source)?;
        let storage = Box::new(dir.paced(dir.storage(inner)?, self.options.shard));
        Ok(Rebuild { dir: Some(dir), ..Rebuild::new(storage, &self.options, first_seq)? })
    }
}

impl Rebuild {
    /// Starts a new log in an empty storage.
    pub(crate) fn new(
        storage: Box<dyn Storage>,
        options: &LogOptions,
        first_seq: Seq,
    ) -> Result<Rebuild> {
        let min = Seq::FIRST;
        let max = Seq::new(u64::MAX - 1);
        if first_seq < min || first_seq > max {
            return Err(Error::OutOfRange { op: "rebuild", seq: first_seq, min, max });
        }
        let state = State::new(random_bytes()?, options.shard.get(), first_seq.get());
        Ok(Rebuild {
            storage,
            dir: None,
            state: options.identity.completed(&state),
            segment_bytes: options.segment_bytes,
            segment: None,
            written_bytes: 0,
            next_seq: first_seq.get(),
            frame: Frame::default(),
            start: Instant::now(),
            end_nanos: 0,
            source: None,
            consumers: ConsumerTable::default(),
        })
    }

    /// The sequence number of the next record.
    pub fn next_seq(&self) -> Seq {
        Seq::new(self.next_seq)
    }

    /// Adds the records as one atomic batch with the given time, in nanoseconds since the Unix
    /// epoch. Returns the sequence number of the last record.
    ///
    /// # Errors
    ///
    /// [`Error::BatchEmpty`], [`Error::BatchTooLarge`] and [`Error::SeqsUsedUp`] reject only this
    /// batch. After [`Error::NoSpace`] or [`Error::Io`], drop the value. Batches are written
    /// together, so a later call may be the one that fails.
    pub fn push<R: AsRef<[u8]>>(
        &mut self,
        time_nanos: u64,
        records: impl IntoIterator<Item = R>,
    ) -> Result<Seq> {
        self.require_own_process()?;
        let count = self.frame.fill_next(records)?;
        if count > u64::MAX - self.next_seq {
            return Err(Error::SeqsUsedUp { last_seq: self.next_seq().prev() });
        }
        self.add(time_nanos, count)?;
        Ok(self.next_seq().prev())
    }

    /// Seals the batch. Writes the gathered ones if they are enough, or if they fill the segment.
    fn add(&mut self, time_nanos: u64, count: u64) -> Result<()> {
        let segment = match self.segment.take() {
            Some(segment) => segment,
            None => self.begin_segment()?,
        };
        let segment = self.segment.insert(segment);
        let header = BatchHeader {
            unit_log2: 0,
            shard: self.state.shard,
            first_seq: self.next_seq,
            time_nanos,
            salt: segment.salt,
            // The whole log is durable before it gets its name.
            durable_seq: self.next_seq - 1,
            records: 0,
            payload_bytes: 0,
        };
        let place = Place { log: Some(self.state.log_tag()), segment: segment.first_seq };
        let bytes = self.frame.seal(Some(&place), header).len() as u64;
        segment.layout.place(segment.layout.next_offset(), bytes);
        self.written_bytes += bytes;
        self.next_seq += count;
        self.end_nanos = time_nanos;
        let share = (self.written_bytes / SEGMENT_PART).max(SEGMENT_BYTES_MIN);
        if segment.layout.next_offset() >= share.min(self.segment_bytes) {
            self.end_segment()
        } else if self.frame.sealed_bytes >= WRITE_BYTES {
            self.write()
        } else {
            Ok(())
        }
    }

    /// Writes the gathered batches, which all belong to the open segment.
    fn write(&mut self) -> Result<()> {
        let Some(segment) = &self.segment else { return Ok(()) };
        let bytes = self.frame.sealed_bytes as u64;
        self.frame.write_sealed(&*segment.file, &segment.layout).map_err(|error| {
            error.or_no_space(self.storage.dir().join(self.name_of(segment.first_seq)), bytes)
        })
    }

    fn end_segment(&mut self) -> Result<()> {
        self.write()?;
        self.segment = None;
        Ok(())
    }

    fn begin_segment(&self) -> Result<OpenSegment> {
        let name = self.name_of(self.next_seq);
        let file = self.storage.open(&name, Access::Create);
        let file = file.map_err(|error| error.or_no_space(self.storage.dir().join(&name), 0))?;
        let salt = CutHistory::new_salt(self.state.cuts.count(), random_bytes()?);
        Ok(OpenSegment { file, first_seq: self.next_seq, salt, layout: Layout::new(1, false) })
    }

    fn require_own_process(&self) -> Result<()> {
        match &self.dir {
            Some(dir) => dir.partial.require_own_process(),
            None => Ok(()),
        }
    }

    fn name_of(&self, first_seq: u64) -> String {
        segment_filename(ShardId(self.state.shard), first_seq)
    }

    /// Sets the new log's checkpoint at record `seq`, with the given time in nanoseconds since the
    /// Unix epoch. A later call replaces it.
    ///
    /// # Errors
    ///
    /// [`Error::OutOfRange`] if `seq` is not written yet, [`Error::RecordTooLarge`] for a payload
    /// over [`PAYLOAD_BYTES_MAX`](crate::Checkpoint::PAYLOAD_BYTES_MAX).
    pub fn checkpoint(
        &mut self,
        seq: Seq,
        time_nanos: u64,
        payload: impl AsRef<[u8]>,
    ) -> Result<()> {
        self.require_own_process()?;
        let payload = payload.as_ref().to_vec();
        let bytes = payload.len() as u64;
        let limit = format::PAYLOAD_MAX as u64;
        if bytes > limit {
            return Err(Error::RecordTooLarge { bytes, limit });
        }
        let min = Seq::NONE;
        let max = self.next_seq().prev();
        if seq > max {
            return Err(Error::OutOfRange { op: "checkpoint", seq, min, max });
        }
        self.set_checkpoint(Some(format::Checkpoint { seq: seq.get(), time_nanos, payload }));
        Ok(())
    }

    /// Sets the new log's [vote](crate::Log::save_vote).
    ///
    /// # Errors
    ///
    /// [`Error::RecordTooLarge`] above [`VOTE_BYTES_MAX`](crate::Log::VOTE_BYTES_MAX).
    pub fn save_vote(&mut self, vote: impl AsRef<[u8]>) -> Result<()> {
        self.require_own_process()?;
        let bytes = vote.as_ref().len() as u64;
        let limit = format::VOTE_MAX as u64;
        if bytes > limit {
            return Err(Error::RecordTooLarge { bytes, limit });
        }
        self.state.vote = vote.as_ref().to_vec();
        Ok(())
    }

    /// Makes the new log no more accessible than `source`, the file or directory that its records
    /// come from. Any other source, such as a pipe, makes the log
    /// [private](Self::make_private). This has no effect outside Unix.
    pub fn permissions_from(&mut self, source: impl AsRef<Path>) {
        if let Some(dir) = &mut self.dir {
            dir.source = Some(source.as_ref().to_path_buf());
        }
    }

    /// Gives a new directory mode 0700, and closes an existing one that admits every user, or else
    /// its files, for records that have no source with permissions. It has no effect outside Unix.
    pub fn make_private(&mut self) {
        // No file has this path, so it counts as a pipe does.
        self.permissions_from("");
    }

    /// Declares that the records are those of the log `source`, with their numbers and times. The
    /// new log then continues that log's `history`, which may be empty, so that the followers,
    /// consumers and archives of the old log can be compared with it.
    ///
    /// Call this before the first [`push`](Self::push). Otherwise the restore of a salvaged log
    /// counts as another log if it ever loses its history.
    pub fn restores(&mut self, source: LogIdentity, history: History) {
        // With a new id, only the history would have the mark, and relate the two logs.
        match Lineage::new(source.id, history.origin()).marked_id() {
            Some(id) if self.written_bytes == 0 => self.state.log_id = id,
            Some(_) => self.mark_salvaged(),
            None => {}
        }
        self.source = Some((source.id, history));
    }

    /// Gives the new log the consumers of the log that its records come from, which must have the
    /// same numbers and times there. A consumer past the new log's end gets [`Error::Diverged`],
    /// and one before its first record is lost. A later call replaces the table.
    pub fn keep_consumers(&mut self, consumers: ConsumerTable) {
        self.consumers = consumers;
    }

    /// Gives the new log's id the mark of a salvage. The written batches stay valid. Only for the
    /// commands.
    #[doc(hidden)]
    pub fn mark_salvaged(&mut self) {
        format::history::lineage::mark(&mut self.state.log_id);
    }

    /// [`keep_consumers`](Self::keep_consumers) for records that may have been renumbered. Only for
    /// the commands.
    #[doc(hidden)]
    pub fn keep_consumers_of_edited(&mut self, mut consumers: ConsumerTable) {
        // A cursor that knows its record notices another one in its place. One that knows only a
        // number could skip records.
        let cursors = consumers.cursors.values_mut().flatten();
        for cursor in cursors.filter(|it| (it.time_nanos, it.crc) == (0, 0)) {
            cursor.seq = cursor.seq.min(self.state.first_seq - 1);
        }
        self.keep_consumers(consumers);
    }

    /// Continues the `history` of a log whose records these are, with their numbers. Unlike a
    /// restore, the new log is its own origin, so call this once its id is final. Only for the
    /// commands.
    #[doc(hidden)]
    pub fn keep_epochs(&mut self, history: History) {
        let id = self.state.log_id;
        // It gets the epoch of a restore. The original may still be in use, and without that epoch,
        // an archiver of the new log would take the original's archive unasked.
        self.source = Some((id, history.with_origin(id)));
    }

    /// Sets the checkpoint without checking it.
    pub(crate) fn set_checkpoint(&mut self, checkpoint: Option<format::Checkpoint>) {
        self.state.checkpoint = checkpoint;
    }

    /// Syncs the log, reads it back, and gives the directory its name.
    ///
    /// # Errors
    ///
    /// [`Error::NoSpace`], [`Error::Io`]. The unfinished log is deleted.
    pub fn finish(mut self) -> Result<BackupReport> {
        self.require_own_process()?;
        let first_seq = self.state.first_seq;
        let last_seq = self.next_seq - 1;
        self.end_segment()?;
        self.state.generation = 1;
        self.state.last_seq = last_seq;
        self.state.clean = true;
        self.state.set_whole_from(last_seq);
        let (reason, (origin, mut history)) = match self.source.take() {
            Some(source) => (EpochReason::Restore, source),
            None => (EpochReason::Open, (self.state.log_id, History::default())),
        };
        history.begin(new_epoch(reason, Seq::new(last_seq), Some(self.end_nanos))?, origin);
        store_history(&*self.storage, &mut self.state, &history)?;
        self.consumers.write_into(&*self.storage, &self.state)?;
        let shard = ShardId(self.state.shard);
        let records = self.next_seq - first_seq;
        let back =
            complete(&*self.storage, shard, Some(&self.state), first_seq..=last_seq, records)?;
        if let Some(dir) = self.dir.take() {
            dir.finish()?;
        }
        Ok(BackupReport {
            first_seq: Seq::new(first_seq),
            last_seq: Seq::new(last_seq),
            records,
            segments: back.segments,
            bytes: back.bytes,
            losses: Vec::new(),
            elapsed: self.start.elapsed(),
        })
    }
}

/// A reusable buffer for one batch, which may follow sealed ones that are not written yet.
#[derive(Debug, Default)]
pub(super) struct Frame {
    bytes: Vec<u8>,
    /// The size of the sealed batches, with which `bytes` begins.
    sealed_bytes: usize,
    heads: Vec<u8>,
}

impl Frame {
    /// Replaces the content with a batch of these records. Returns their number.
    pub(super) fn fill<R: AsRef<[u8]>>(
        &mut self,
        records: impl IntoIterator<Item = R>,
    ) -> Result<u64> {
        self.sealed_bytes = 0;
        self.fill_next(records)
    }

    /// Like [`fill`](Self::fill), but keeps the sealed batches.
    fn fill_next<R: AsRef<[u8]>>(&mut self, records: impl IntoIterator<Item = R>) -> Result<u64> {
        // A rejected batch may have left its beginning.
        self.bytes.truncate(self.sealed_bytes);
        self.bytes.extend([0; HEADER_SIZE]);
        self.heads.clear();
        for record in records {
            let record = record.as_ref();
            let bytes =
                (self.bytes.len() - self.sealed_bytes + RECORD_HEAD_SIZE + record.len()) as u64;
            if bytes > BATCH_BYTES_MAX {
                return Err(Error::BatchTooLarge { bytes, limit: BATCH_BYTES_MAX });
            }
            let head = RecordHead::of(record).to_bytes();
            self.heads.extend(head);
            self.bytes.extend(head);
            self.bytes.extend(record);
        }
        match self.heads.len() / RECORD_HEAD_SIZE {
            0 => Err(Error::BatchEmpty),
            count => Ok(count as u64),
        }
    }

    /// Returns the unpadded batch. The sizes in `header` are replaced by those of the records.
    pub(super) fn seal(&mut self, place: Option<&Place>, header: BatchHeader) -> &[u8] {
        let start = std::mem::replace(&mut self.sealed_bytes, self.bytes.len());
        let batch = &mut self.bytes[start..];
        // Both fit, because `fill` limits the frame to 2^32 bytes.
        let records = (self.heads.len() / RECORD_HEAD_SIZE) as u32;
        let payload_bytes = (batch.len() - HEADER_SIZE) as u32;
        let header = BatchHeader { unit_log2: 0, records, payload_bytes, ..header };
        seal(batch, place, &header, &self.heads);
        batch
    }

    /// Like [`seal`](Self::seal), in format 1, to rewrite a segment from before an upgrade.
    pub(super) fn seal_v1(&mut self, place: Option<&Place>, header: BatchHeader) -> &[u8] {
        let start = self.sealed_bytes;
        self.seal(place, header);
        crate::format::v1::reseal(&mut self.bytes[start..], &self.heads);
        &self.bytes[start..]
    }

    /// Writes the sealed batches, which are the newest ones of `layout`.
    fn write_sealed(&mut self, file: &dyn StorageFile, layout: &Layout) -> Result<()> {
        if self.sealed_bytes == 0 {
            return Ok(());
        }
        self.bytes.truncate(self.sealed_bytes);
        write_gathered(&mut self.bytes, file, layout)?;
        self.sealed_bytes = 0;
        // The caller needs the memory of a large batch to read the next one.
        self.bytes.shrink_to(FRAME_KEPT_BYTES);
        Ok(())
    }
}

/// The memory that stays allocated for the next batch.
const FRAME_KEPT_BYTES: usize = 8 << 20;

/// The largest batch, in bytes. Its lengths are stored in 32 bits.
const BATCH_BYTES_MAX: u64 = u32::MAX as u64;
