//! Statistics of a log, from its batch headers. A writer may be active.
//!
//! 1. Only headers are used, and they are not verified. [`Builder::verify`] checks the records.
//! 2. A refresh reads only the headers that were written since the last one.
//! 3. Nothing is changed, and no lock is taken. A segment that a writer removes during the scan is
//!    left out.
//! 4. An *outline* skips from each segment's first header to its last. If the search for that one
//!    fails, it walks all the headers, so it reports no record as missing that the full walk finds.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::engine::consumer::hold::Intent;
use crate::engine::consumer::registry::Consumers;
use crate::engine::maintenance::truncate::Truncated;
use crate::engine::manifest::checkpoint::Checkpoint;
use crate::engine::manifest::state_file::StateOnDisk;
use crate::engine::metrics::Histogram;
use crate::engine::options::Builder;
use crate::engine::read::paced::paced;
use crate::engine::read::tail::Span;
use crate::engine::recovery::live::{check_same_log, read_state, retry_until_stable};
use crate::engine::recovery::lost::losses_among;
use crate::engine::recovery::{Loss, known, list};
#[cfg(doc)]
use crate::error::Error;
use crate::error::{Corruption, CorruptionKind, Result, Witness};
use crate::filesystem::encryption::no_log_in;
use crate::format::{BatchHeader, HEADER_SIZE, State};
use crate::io::{Access, Storage, StorageFile};
use crate::kind::Kind;
use crate::segment::headers::Headers;
use crate::segment::name::{Role, count_truncated, is_spare, segments_among};
use crate::segment::seek::{Boundary, Seek, Shape, first_header};
use crate::segment::window::Window;
use crate::seq::Seq;
use crate::shard::ShardId;

/// The walk reads through smaller batches, because a request for each of their headers would take a
/// disk longer than reading the whole file. A cloud volume transfers this much in one round trip.
const SKIPPED_BYTES_MIN: u64 = 128 << 10;

/// A callback that gets the header of each batch, with its file and its offset.
type OnHeader<'f> = dyn FnMut(&Path, u64, &BatchHeader) + 'f;

/// Statistics of a log, from its batch headers and its `state` file; see [`Builder::stats`].
///
/// ```
/// use ringwal::{Log, Seq};
///
/// let dir = tempfile::tempdir()?;
/// let log = Log::open(dir.path().join("log"))?;
/// log.append("one")?;
/// let mut stats = Log::builder(log.dir()).stats()?;
/// assert_eq!((stats.records(), stats.batch_records.count()), (1, 1));
/// log.append("two")?;
/// log.checkpoint(Seq::new(2), "")?;
/// stats.refresh()?; // reads only what is new
/// assert_eq!((stats.records(), stats.checkpoint.is_some()), (2, true));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
#[non_exhaustive]
pub struct LogStats {
    /// The log's kind, if its `state` names one.
    pub kind: Option<Kind>,
    /// The first live record.
    pub first_seq: Seq,
    /// The last record; the one before `first_seq` if there are none. If a writer is active, it may
    /// not be durable yet.
    pub last_seq: Seq,
    /// The segments, oldest first.
    pub segments: Vec<SegmentStats>,
    /// The number of spare files (preallocated future segments), and their size in bytes.
    pub spares: (u64, u64),
    /// The last checkpoint.
    pub checkpoint: Option<Checkpoint>,
    /// Whether the log was closed cleanly, and has not been opened since.
    pub is_closed: bool,
    /// Whether the `state` file is missing or unreadable.
    pub is_state_lost: bool,
    /// Whether the log is a replica that has not been promoted.
    pub is_replica: bool,
    /// Whether the log is a replica that lacks live records, and so cannot be promoted yet.
    pub is_incomplete: bool,
    /// Unacknowledged losses from earlier opens.
    pub losses: Vec<Loss>,
    /// Records per batch.
    pub batch_records: Histogram,
    /// Bytes per batch, without padding.
    pub batch_bytes: Histogram,
    storage: Arc<dyn Storage>,
    shard: ShardId,
    /// The last valid `state`, to detect a log that was replaced.
    last_state: Option<State>,
    /// The number of tail truncations.
    cuts: u64,
    /// The first live record and the last durable record, according to `state`.
    stored_first_seq: Seq,
    stored_last_seq: Seq,
    is_outline: bool,
    /// Whether a scan has reached the end since the last cut, so that further batches are new.
    has_caught_up: bool,
    /// The last record that the newest cut has kept.
    last_kept: Option<Seq>,
    /// The bytes that an outline may still read through in this refresh, before it skips again.
    walk_bytes_left: u64,
}

/// One segment of [`LogStats`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SegmentStats {
    /// The file.
    pub path: PathBuf,
    /// The first record.
    pub first_seq: Seq,
    /// The last record; the one before `first_seq` if there is none yet.
    pub last_seq: Seq,
    /// The number of batches.
    pub batches: u64,
    /// The number of records.
    pub records: u64,
    /// The bytes of the records, without their heads.
    pub record_bytes: u64,
    /// The bytes of padding between batches.
    pub padding_bytes: u64,
    /// The bytes of all batches with their padding. That of the last batch counts only while the
    /// segment is active.
    pub bytes: u64,
    /// The length of the file, including preallocated space.
    pub file_bytes: u64,
    /// When the first batch was written, in nanoseconds since the Unix epoch; 0 without a batch.
    pub first_time_nanos: u64,
    /// When the last batch was written.
    pub last_time_nanos: u64,
    /// The earliest time of a batch; 0 without a batch. The times of an import can be in any order.
    pub min_time_nanos: u64,
    /// The latest time of a batch.
    pub max_time_nanos: u64,
    /// The end of the last batch, without its padding.
    batches_end: u64,
    name: String,
    headers: Headers,
    /// Whether a later segment exists, so that this one is complete.
    is_sealed: bool,
}

impl Builder {
    /// Collects statistics from every batch header. That can take as long as reading the files, but
    /// checks no record. Changes nothing, takes no lock, and works while the log is being written.
    ///
    /// # Errors
    ///
    /// [`Error::NotALog`], [`Error::UnsupportedVersion`], [`Error::Io`].
    pub fn stats(self) -> Result<LogStats> {
        self.stats_of_each(|_, _, _| ())
    }

    /// [`stats`](Self::stats), and calls `on_header` with the file, the offset and the header of
    /// each batch, in order.
    ///
    /// # Errors
    ///
    /// As [`stats`](Self::stats).
    pub fn stats_of_each(
        self,
        mut on_header: impl FnMut(&Path, u64, &BatchHeader),
    ) -> Result<LogStats> {
        self.collect_stats(false, &mut on_header)
    }

    /// Like [`stats`](Self::stats), from the first and the last header of each segment. Only for
    /// the command.
    ///
    /// The histograms have only the batches that a refresh sees. A segment's `batches`,
    /// `record_bytes`, `padding_bytes` and earliest and latest time leave out the skipped batches,
    /// so nothing may be deleted on their evidence.
    ///
    /// # Errors
    ///
    /// As [`stats`](Self::stats).
    #[doc(hidden)]
    pub fn outline(self) -> Result<LogStats> {
        self.collect_stats(true, &mut |_, _, _| ())
    }

    fn collect_stats(self, is_outline: bool, on_header: &mut OnHeader<'_>) -> Result<LogStats> {
        let shard = self.options.shard;
        let storage: Arc<dyn Storage> = self.same_log()?;
        // The first scan of an outline reads too little to delay an append, and pacing would
        // prefetch what it skips.
        let storage = if is_outline { storage } else { paced(storage, shard) };
        let mut stats = LogStats {
            kind: None,
            first_seq: Seq::FIRST,
            last_seq: Seq::NONE,
            segments: Vec::new(),
            spares: (0, 0),
            checkpoint: None,
            is_closed: false,
            is_state_lost: false,
            is_replica: false,
            is_incomplete: false,
            losses: Vec::new(),
            batch_records: Histogram::default(),
            batch_bytes: Histogram::default(),
            storage,
            shard,
            last_state: None,
            cuts: 0,
            stored_first_seq: Seq::FIRST,
            stored_last_seq: Seq::NONE,
            is_outline,
            has_caught_up: false,
            last_kept: None,
            walk_bytes_left: 0,
        };
        stats.read(on_header)?;
        if is_outline {
            stats.storage = paced(stats.storage, shard);
        }
        Ok(stats)
    }
}

impl LogStats {
    /// The number of records in the log.
    pub fn records(&self) -> u64 {
        self.segments.iter().map(|segment| segment.records).sum()
    }

    /// The records that the headers do not reach, although a later segment or `state` proves that
    /// they existed. Either segments are missing or headers are damaged; [`Builder::verify`] finds
    /// out which.
    pub fn missing(&self) -> Vec<RangeInclusive<Seq>> {
        let ends = self.segments.iter().map(|segment| segment.last_seq.next());
        let begins = self.segments.iter().map(|segment| segment.first_seq);
        let begins = begins.chain([self.stored_last_seq.next()]);
        let gaps = std::iter::once(self.stored_first_seq).chain(ends).zip(begins);
        gaps.filter(|(first, next)| first < next).map(|(first, next)| first..=next.prev()).collect()
    }

    /// Updates the statistics. The histograms still include batches that have been truncated.
    ///
    /// # Errors
    ///
    /// As [`Builder::stats`]; [`Error::Io`] if the log was moved, replaced or rolled back.
    pub fn refresh(&mut self) -> Result<()> {
        self.read(&mut |_, _, _| ())
    }

    /// Refreshes an outline. If the log has been cut since the last call, returns the last record
    /// that the newest cut has kept. Only for the command.
    ///
    /// After about `walk_bytes_max`, it skips the batches of the remaining segments. Otherwise a
    /// log that grows faster than it can be read would make each refresh longer than the last.
    ///
    /// # Errors
    ///
    /// As [`refresh`](Self::refresh).
    #[doc(hidden)]
    pub fn refresh_outline(&mut self, walk_bytes_max: u64) -> Result<Option<Seq>> {
        let cuts = self.cuts;
        self.walk_bytes_left = walk_bytes_max;
        self.refresh()?;
        Ok(if self.cuts == cuts { None } else { self.last_kept })
    }

    /// What [`Log::truncate_before`](crate::Log::truncate_before) would free, once the last segment
    /// is sealed: whole segments that have only records before `seq`, and that no consumer holds.
    /// This reads the consumers' cursors, and assumes that they hold nothing if it cannot.
    pub fn freed_before(&self, seq: Seq) -> Truncated {
        let is_before = |segment: &&SegmentStats| segment.records > 0 && segment.last_seq < seq;
        let span = |it: &SegmentStats| Span {
            first_seq: it.first_seq,
            last_seq: it.last_seq,
            bytes: it.batches_end,
        };
        let before: Vec<_> = self.segments.iter().take_while(is_before).map(span).collect();
        let released = Consumers::of_files(Arc::clone(&self.storage), self.shard)
            .released(&before, Intent::Estimate);
        let count = released.map_or(before.len(), |released| released.segments);
        let bytes = before[..count].iter().map(|span| span.bytes).sum();
        let kept = self.segments.get(count).map(|segment| segment.first_seq);
        let first_seq = kept.unwrap_or(self.last_seq.next());
        Truncated { segments: count, bytes, first_seq, held_segments: before.len() - count }
    }

    /// Reads the new headers. A concurrent truncation looks like missing records, so those need
    /// confirmation.
    fn read(&mut self, on_header: &mut OnHeader<'_>) -> Result<()> {
        let storage = Arc::clone(&self.storage);
        let mut on_header = Some(on_header);
        let mut gaps = Vec::new();
        retry_until_stable(&*storage, self.shard, || {
            self.scan(on_header.take().unwrap_or(&mut |_, _, _| ()))?;
            let before = std::mem::replace(&mut gaps, self.missing());
            // Every gap needs confirmation, so a new one goes first.
            let is_new = |gap: &&RangeInclusive<Seq>| {
                before.get(before.partition_point(|old| old.start() < gap.start())) != Some(gap)
            };
            let gap = gaps.iter().find(is_new).or(gaps.last());
            let gap = gap.cloned().map(|gap| {
                let kind = CorruptionKind::Missing;
                let witness = Witness::Itself;
                Corruption::new(storage.dir(), 0, gap.into_inner(), kind, witness)
            });
            Ok(((), gap))
        })
    }

    fn scan(&mut self, on_header: &mut OnHeader<'_>) -> Result<()> {
        let storage = Arc::clone(&self.storage);
        let names = list(&*storage)?;
        let state = match read_state(&*storage, self.shard, &names)? {
            StateOnDisk::Valid(file) => {
                let now = file.current();
                if let Some(before) = &self.last_state {
                    check_same_log(&*storage, self.shard, before, now)?;
                }
                self.last_state = Some(now.clone());
                Some(known(now))
            }
            StateOnDisk::Missing | StateOnDisk::Unreadable => None,
        };
        self.take_state(state.as_ref());
        self.losses = losses_among(storage.dir(), self.shard, &names);
        let role = Role::of(self.shard, |marker| names.contains(marker));
        self.is_incomplete = role == Role::IncompleteReplica;
        self.is_replica = role != Role::Log;
        self.spares = (0, 0);
        for name in names.iter().filter(|name| is_spare(self.shard, name)) {
            if let Some(file) = or_gone(storage.open(name, Access::Read))? {
                self.spares = (self.spares.0 + 1, self.spares.1 + file.bytes()?);
            }
        }
        let segments = segments_among(self.shard, names);
        let newest = segments.last().map_or(0, |(first_seq, _)| *first_seq);
        self.is_closed = state.as_ref().is_some_and(|state| state.is_closed_with(newest));
        if state.is_none() && segments.is_empty() {
            return Err(no_log_in(storage.dir(), "it has neither a segment nor a state file"));
        }
        let live = live_segments(segments, state.as_ref());
        let is_live = |seq: Seq| live.binary_search_by_key(&seq.get(), |(first, _)| *first).is_ok();
        self.segments.retain(|old| is_live(old.first_seq));
        let tag = state.as_ref().map(State::log_tag);
        for (index, (first_seq, name)) in live.iter().enumerate() {
            let next = live.get(index + 1).map(|(next, _)| *next);
            let at = self.segments.partition_point(|old| old.first_seq.get() < *first_seq);
            if self.segments.get(at).is_none_or(|old| old.name != *name) {
                let headers = Headers::new(self.shard.get(), tag, *first_seq);
                let path = storage.dir().join(name);
                self.segments.insert(at, SegmentStats::new(path, name, headers));
            }
            let cut = state.as_ref().and_then(|state| state.cuts.end_of(*first_seq));
            let limit = next.map_or(u64::MAX, |next| next - 1).min(cut.unwrap_or(u64::MAX));
            if !self.read_segment(at, limit, next.is_some(), on_header)? {
                self.segments.remove(at);
            }
        }
        let first = self.segments.first().map(|segment| segment.first_seq);
        let last = self.segments.iter().rev().find(|segment| segment.records > 0);
        let stored = state.as_ref().map(|state| Seq::new(state.first_seq));
        self.stored_first_seq = stored.or(first).unwrap_or(Seq::FIRST);
        // The first record is later than `state` says if the oldest segments are missing.
        self.first_seq =
            first.map_or(self.stored_first_seq, |first| first.max(self.stored_first_seq));
        self.last_seq = last.map_or(self.first_seq.prev(), |last| last.last_seq);
        self.has_caught_up = true;
        Ok(())
    }

    fn take_state(&mut self, state: Option<&State>) {
        let cuts = state.map_or(0, |state| state.cuts.count());
        if cuts != self.cuts {
            // Segments may have been replaced by others with the same names.
            self.segments.clear();
            self.has_caught_up = false;
            // Only an outline does not count the remaining batches again.
            if !self.is_outline {
                self.batch_records = Histogram::default();
                self.batch_bytes = Histogram::default();
            }
        }
        self.cuts = cuts;
        self.last_kept = state.and_then(|state| state.cuts.newest()).map(Seq::new);
        let last_seq = state.map_or(0, |state| {
            state.checkpoint.as_ref().map_or(0, |last| last.seq).max(state.last_seq)
        });
        self.stored_last_seq = Seq::new(last_seq);
        self.is_state_lost = state.is_none();
        self.kind = state.and_then(|state| state.kind);
        self.checkpoint = state.and_then(Checkpoint::of);
    }

    /// Reads the new headers of one segment. Returns false if its file is gone.
    fn read_segment(
        &mut self,
        at: usize,
        limit: u64,
        is_sealed: bool,
        on_header: &mut OnHeader<'_>,
    ) -> Result<bool> {
        let segment = &mut self.segments[at];
        if segment.is_sealed {
            return Ok(true);
        }
        let Some(file) = or_gone(self.storage.open(&segment.name, Access::Read))? else {
            return Ok(false);
        };
        segment.file_bytes = file.bytes()?;
        let skips = self.is_outline && (!self.has_caught_up || self.walk_bytes_left == 0);
        let mut window = Window::default();
        let mut walked_bytes = 0;
        while segment.headers.next_seq() <= limit
            && let Some((offset, header)) = segment.headers.next_in(&*file, &mut window)?
        {
            segment.add(&header, limit);
            segment.batches_end = offset + header.end_bytes();
            on_header(&segment.path, offset, &header);
            if !skips {
                self.batch_records.record(u64::from(header.records));
                self.batch_bytes.record(header.end_bytes());
            } else if offset == 0 {
                let stored = self.stored_last_seq.get();
                let last_seq = match (is_sealed, self.is_closed) {
                    (true, _) => limit,
                    (false, true) => stored,
                    (false, false) => segment.last_durable(&*file).max(stored),
                };
                if segment.skip_to(&*file, last_seq.min(limit)) {
                    continue;
                }
            }
            if header.frame_bytes() < SKIPPED_BYTES_MIN && header.last_seq() < limit {
                // The reads grow with the walk, so that a refresh reads little beyond the end.
                let with_next_header = header.frame_bytes() as usize + HEADER_SIZE;
                let ahead_bytes = walked_bytes.min(segment.file_bytes.saturating_sub(offset));
                // An unreadable block matters only if it has a header, whose own read then fails.
                let _unread = window.load(&*file, offset, with_next_header, ahead_bytes);
                walked_bytes += header.frame_bytes();
            }
        }
        self.walk_bytes_left = self.walk_bytes_left.saturating_sub(walked_bytes);
        // No batch will follow the last padding of a finished segment, so it counts as unused.
        let is_finished = is_sealed || self.is_closed;
        let end = if is_finished { segment.batches_end } else { segment.bytes };
        let trimmed = segment.bytes.saturating_sub(end.min(segment.file_bytes));
        segment.bytes -= trimmed;
        segment.padding_bytes = segment.padding_bytes.saturating_sub(trimmed);
        segment.is_sealed = is_sealed;
        Ok(true)
    }
}

impl SegmentStats {
    fn new(path: PathBuf, name: &str, headers: Headers) -> SegmentStats {
        let first_seq = Seq::new(headers.next_seq());
        SegmentStats {
            path,
            first_seq,
            last_seq: first_seq.prev(),
            batches: 0,
            records: 0,
            record_bytes: 0,
            padding_bytes: 0,
            bytes: 0,
            file_bytes: 0,
            first_time_nanos: 0,
            last_time_nanos: 0,
            min_time_nanos: 0,
            max_time_nanos: 0,
            batches_end: 0,
            name: name.to_owned(),
            headers,
            is_sealed: false,
        }
    }

    /// A search of the batches after the last header. `end_seq` follows their last record, or is
    /// `u64::MAX` if that is unknown.
    fn seek<'f>(&self, file: &'f dyn StorageFile, end_seq: u64) -> Option<Seek<'f>> {
        let shape = Shape::of(&first_header(file, self.first_seq.get())?);
        let start = Boundary { offset: self.headers.offset(), seq: self.headers.next_seq() };
        Some(Seek::new(file, shape, start, Boundary { offset: self.file_bytes, seq: end_seq }))
    }

    /// The last record that the headers at the end of an active segment call durable, or 0. A skip
    /// must not go further: a crash can leave a hole there, at which the log then ends.
    fn last_durable(&self, file: &dyn StorageFile) -> u64 {
        let mut durable_seq = 0;
        if let Some(seek) = self.seek(file, u64::MAX) {
            seek.end_of(|header| {
                durable_seq = durable_seq.max(header.durable_seq);
                true
            });
        }
        durable_seq
    }

    /// Skips the batches before that of record `seq`. Returns whether it has found that batch.
    fn skip_to(&mut self, file: &dyn StorageFile, seq: u64) -> bool {
        if seq < self.headers.next_seq() {
            return false;
        }
        let Some(seek) = self.seek(file, seq.saturating_add(1)) else { return false };
        let found = seek.record(seq);
        if found.header.is_none() {
            return false;
        }
        self.records += found.at.seq - self.headers.next_seq();
        self.last_seq = Seq::new(found.at.seq).prev();
        self.bytes = found.at.offset;
        self.batches_end = found.at.offset;
        self.headers.skip_to(found.at);
        true
    }

    /// Adds the records of a batch up to `limit`.
    fn add(&mut self, header: &BatchHeader, limit: u64) {
        let last_seq = header.last_seq().min(limit);
        let heads = u64::from(header.records) * crate::format::RECORD_HEAD_SIZE as u64;
        if self.batches == 0 {
            self.first_time_nanos = header.time_nanos;
            self.min_time_nanos = header.time_nanos;
        }
        self.min_time_nanos = self.min_time_nanos.min(header.time_nanos);
        self.max_time_nanos = self.max_time_nanos.max(header.time_nanos);
        self.batches += 1;
        self.records += last_seq - header.first_seq + 1;
        self.record_bytes += u64::from(header.payload_bytes) - heads;
        self.padding_bytes += self.headers.offset() - self.bytes - header.end_bytes();
        self.last_seq = Seq::new(last_seq);
        self.last_time_nanos = header.time_nanos;
        self.bytes = self.headers.offset();
    }
}

/// Drops the segments that are truncated but whose files still exist.
pub(super) fn live_segments(
    mut segments: Vec<(u64, String)>,
    state: Option<&State>,
) -> Vec<(u64, String)> {
    let Some(state) = state else { return segments };
    let dead = count_truncated(&segments, state.first_seq);
    segments.drain(..dead);
    if let (true, Some(cut)) = (state.cutting, state.cuts.newest()) {
        segments.retain(|(first_seq, _)| *first_seq <= cut);
    }
    segments
}

/// `None` if a writer has removed the file meanwhile.
pub(super) fn or_gone<T>(opened: Result<T>) -> Result<Option<T>> {
    match opened {
        Ok(file) => Ok(Some(file)),
        Err(error) if error.is_missing() => Ok(None),
        Err(error) => Err(error),
    }
}
