//! Keeps segment files open for readers, and reads single records from them.
//!
//! 1. Files are keyed by their segment's first sequence number, never by name alone, so a recycled
//!    file is not mistaken for its earlier segment.
//! 2. Bytes are trusted only after their checksum matches.
//! 3. A read is valid only if the segment is still live *afterwards*: a recycled file may hold
//!    another record of the same length at the same offset.
//! 4. The file of a truncated segment is closed, to free its disk space. A writer cannot do that
//!    in the cache of a tail in another process, or of a closed log, so those keep only one file.
//! 5. Once the log is closed, its readers learn of the next writer's truncations from `state`, as
//!    readers in another process do.
//!
//! Threading: any thread may read; a cache hit takes a shared lock.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use crate::engine::catalog::segments::Segments;
use crate::engine::catalog::state_watch::{StateWatch, Truncation};
use crate::engine::record::{Record, RecordRef};
use crate::engine::recovery::same_log::continues;
use crate::engine::recovery::{Recovery, SegmentInfo, sealed_damage};
use crate::error::{Corruption, CorruptionKind, Error, Result, Witness};
use crate::format::{RECORD_HEAD_SIZE, RecordHead, State};
use crate::io::{Access, Storage, StorageFile};
use crate::segment::end::{Measure, batches_end};
use crate::segment::name::{replica_name, segment_filename};
use crate::segment::reader::{Origin, Scan, SegmentScanner};
use crate::segment::window::Slice;
use crate::seq::Seq;
use crate::shard::ShardId;
use crate::sync::Process;
use crate::sync::plain::RwLock;
use crate::sys;

/// How many segments an open log keeps open for readers.
const FILES_MAX: usize = 64;
/// A cache takes at most this part of the process's descriptors.
const DESCRIPTORS_PART: u64 = 4;

/// A longer read first checks the length of the file.
const LONG_BYTES: u64 = 1 << 20;

/// Bytes, and the segment and the file that they are from.
pub(crate) struct Read {
    pub(crate) data: Vec<u8>,
    segment: SegmentInfo,
    file: Option<Arc<dyn StorageFile>>,
}

/// The open segments, by their first record.
pub(crate) struct FileCache {
    pub(crate) storage: Arc<dyn Storage>,
    pub(crate) origin: Origin,
    /// Recovery did not read the segments before this record.
    unverified_before: Seq,
    /// The first segment may start with records before this one, which `state` marks as truncated.
    pub(crate) truncated_before: Seq,
    shard: ShardId,
    keeps_one: bool,
    is_of_replica: bool,
    open: RwLock<Vec<(Seq, Arc<dyn StorageFile>)>>,
    /// The results of [`measure`](Self::measure), by first and last record.
    sizes: RwLock<BTreeMap<(Seq, Seq, Measure), u64>>,
    block_bytes: OnceLock<u64>,
    /// The number of calls to `retain`, to detect a truncation during an open.
    releases: AtomicU64,
    /// The `state` with which the log was closed, and a watch that the next read opens.
    closed: OnceLock<(State, OnceLock<Arc<StateWatch>>)>,
    pub(crate) process: Process,
}

impl FileCache {
    /// An empty cache: it opens segments on demand, and keeps the last [`FILES_MAX`].
    pub(crate) fn new(storage: Arc<dyn Storage>, shard: ShardId, origin: Origin) -> FileCache {
        FileCache {
            // This only decides whether files are pinned.
            is_of_replica: storage.real_path(&replica_name(shard)).try_exists().unwrap_or(false),
            storage,
            origin,
            unverified_before: Seq::NONE,
            truncated_before: Seq::NONE,
            shard,
            keeps_one: false,
            open: RwLock::default(),
            sizes: RwLock::default(),
            block_bytes: OnceLock::new(),
            releases: AtomicU64::new(0),
            closed: OnceLock::new(),
            process: Process::current(),
        }
    }

    /// Keeps only the last file, for a tail in another process: invariant 4.
    pub(crate) fn keeping_one(self) -> FileCache {
        FileCache { keeps_one: true, ..self }
    }

    /// Whether a truncation leaves this cache's file open: invariant 4.
    pub(crate) fn misses_truncations(&self) -> bool {
        self.keeps_one || self.closed.get().is_some()
    }

    /// Notes which segments `recovery` skipped, and where the log begins.
    pub(crate) fn after(self, recovery: &Recovery) -> FileCache {
        let unverified_before = recovery.unverified_before.unwrap_or(Seq::NONE);
        FileCache { unverified_before, truncated_before: recovery.first_seq, ..self }
    }

    /// Notes that the log is about to release its lock, with this `state`: invariant 5.
    pub(crate) fn closed_with(&self, state: &State) {
        self.closed.get_or_init(|| (state.clone(), OnceLock::new()));
    }

    /// The watch on `state`, if a writer may change the log without telling `segments`.
    fn watch<'a>(&'a self, segments: &'a Segments) -> Result<Option<&'a StateWatch>> {
        if let Segments::Fixed(_, watch) = segments {
            return Ok(watch.as_deref());
        }
        let Some((state, watch)) = self.closed.get() else { return Ok(None) };
        if watch.get().is_none()
            && let Some(opened) = StateWatch::since(&*self.storage, state)?
        {
            watch.get_or_init(|| opened);
        }
        Ok(watch.get().map(Arc::as_ref))
    }

    /// The truncation by another writer that removed `seq`, if any.
    pub(crate) fn truncated_elsewhere(
        &self,
        segments: &Segments,
        seq: Seq,
    ) -> Result<Option<Truncation>> {
        self.watch(segments)?.map_or(Ok(None), |watch| watch.truncated(seq))
    }

    /// The last record that survives the tail truncations by another writer.
    pub(crate) fn left_elsewhere(&self, segments: &Segments) -> Result<Seq> {
        let left = self.watch(segments)?.map_or(Ok(None), StateWatch::left)?;
        Ok(Seq::new(left.unwrap_or(u64::MAX)))
    }

    /// Fails if the log was closed, and has changed since. Call this before reporting damage that
    /// no truncation explains: the log may have been restored or created anew, or the next recovery
    /// may have discarded records that were never durable.
    pub(crate) fn require_unchanged(&self) -> Result<()> {
        let Some((closed, _)) = self.closed.get() else { return Ok(()) };
        match StateWatch::open(&*self.storage, self.shard) {
            Ok(Some(now)) if now.state()?.0 == *closed => Ok(()),
            _ => Err(Error::Closed),
        }
    }

    /// Fails if the log was closed, and another one has taken its place. A segment that was opened
    /// before this call is then not known to be the log's own.
    fn require_same_log(&self) -> Result<()> {
        let Some((closed, _)) = self.closed.get() else { return Ok(()) };
        let is_same = match StateWatch::open(&*self.storage, self.shard) {
            Ok(Some(now)) => continues(&*self.storage, closed, &now.state()?.0)?,
            // A replacement never leaves a log without a `state`.
            Ok(None) => true,
            Err(Error::Replacing { .. }) => false,
            Err(error) => return Err(error),
        };
        is_same.ok_or(Error::Closed)
    }

    /// The sealed segment that should contain `seq`, if recovery skipped it.
    pub(crate) fn unverified(&self, segments: &Segments, seq: Seq) -> Option<SegmentInfo> {
        let (segment, _) = segments.find(seq).filter(|_| seq < self.unverified_before)?;
        (seq <= segment.last_seq).then_some(segment)
    }

    /// The damage that explains why no segment has the name in `record_ref`. A fast open does not
    /// notice a missing segment, and assigns its records to the one before it.
    fn missing_segment(&self, segments: &Segments, record_ref: RecordRef) -> Result<Option<Error>> {
        let find = || self.unverified(segments, record_ref.seq);
        let Some(before) = find().filter(|it| it.first_seq < record_ref.segment) else {
            return Ok(None);
        };
        let file = self.get(&before, || find().is_some())?;
        let first_seq = before.first_seq.get();
        let mut scanner = SegmentScanner::new(file, self.shard.get(), self.origin, first_seq)?;
        while scanner.expected_seq() <= record_ref.seq.get() {
            if let Scan::End(stop) = scanner.next_batch()? {
                // A truncation during the scan is not damage.
                let is_live = find().as_ref() == Some(&before)
                    && self.truncated_elsewhere(segments, record_ref.seq)?.is_none();
                self.require_unchanged()?;
                return Ok(is_live.then(|| sealed_damage(self.storage.dir(), &before, &stop)));
            }
        }
        Ok(None)
    }

    /// The file of a segment. It stays cached only if the segment is still live after the open;
    /// otherwise nothing would ever close it.
    pub(crate) fn get(
        &self,
        segment: &SegmentInfo,
        is_live: impl Fn() -> bool,
    ) -> Result<Arc<dyn StorageFile>> {
        let found = {
            let open = self.open.read();
            open.iter().find(|(first, _)| *first == segment.first_seq).map(|(_, file)| file.clone())
        };
        if let Some(file) = found {
            return Ok(file);
        }
        let releases = self.releases.load(Ordering::Acquire);
        let file: Arc<dyn StorageFile> = self.open(&segment.name)?.into();
        self.require_same_log()?;
        // A slow reader can then finish a segment that the replica frees. A leader's files are not
        // pinned, because on a full disk it depends on reusing them.
        if self.is_of_replica {
            let _verified_regardless = file.pin();
        }
        // `open` frees descriptors only for this cache. If it took them all, a listing or a cursor
        // would fail instead, at the same segment in each attempt.
        let share = sys::descriptors_max().map_or(u64::MAX, |most| most / DESCRIPTORS_PART);
        let first_seq = segment.first_seq;
        let files_max =
            if self.misses_truncations() { 1 } else { share.clamp(1, FILES_MAX as u64) as usize };
        {
            let mut open = self.open.write();
            if self.releases.load(Ordering::Acquire) != releases {
                // The segment may have been truncated, and its name reused.
                return Ok(file);
            }
            let excess = (open.len() + 1).saturating_sub(files_max);
            open.drain(..excess);
            open.push((first_seq, Arc::clone(&file)));
            debug_assert!(open.len() <= FILES_MAX);
        }
        if !is_live() {
            self.retain(|kept| kept != first_seq);
        }
        Ok(file)
    }

    /// Opens a file. If descriptors run out, it closes the cached files and tries again.
    fn open(&self, name: &str) -> Result<Box<dyn StorageFile>> {
        match self.storage.open(name, Access::Read) {
            Err(error) if error.is_shortage() => {
                let mut open = self.open.write();
                if open.is_empty() {
                    return Err(error);
                }
                open.clear();
                drop(open);
                self.storage.open(name, Access::Read)
            }
            opened => opened,
        }
    }

    /// Whether recovery has skipped the segment, and knows only the length of its file.
    pub(crate) fn is_skipped(&self, segment: &SegmentInfo) -> bool {
        // After a cut, this open may have written a segment with such a number.
        segment.first_seq < self.unverified_before && segment.payload_bytes.is_none()
    }

    /// [`Storage::block_bytes`], which is too slow to ask for each segment.
    pub(crate) fn block_bytes(&self) -> u64 {
        *self.block_bytes.get_or_init(|| self.storage.block_bytes())
    }

    /// The size of a segment that nobody has scanned; 0 if it has been freed.
    pub(crate) fn measure(&self, first_seq: Seq, last_seq: Seq, measure: Measure) -> Result<u64> {
        if let Some(&bytes) = self.sizes.read().get(&(first_seq, last_seq, measure)) {
            return Ok(bytes);
        }
        let file = match self.open(&segment_filename(self.shard, first_seq.get())) {
            Err(error) if error.is_missing() => return Ok(0),
            opened => opened?,
        };
        let bytes = match measure.unread(file.bytes()?, self.block_bytes()) {
            Some(bytes) => bytes,
            None => batches_end(&*file, last_seq.get())?,
        };
        self.sizes.write().insert((first_seq, last_seq, measure), bytes);
        Ok(bytes)
    }

    /// Closes the files of segments that are not live.
    pub(crate) fn retain(&self, is_live: impl Fn(Seq) -> bool) {
        self.sizes.write().retain(|(first_seq, ..), _| is_live(*first_seq));
        let mut open = self.open.write();
        self.releases.fetch_add(1, Ordering::AcqRel);
        open.retain(|(first_seq, _)| is_live(*first_seq));
    }

    /// The bytes of the record as they are on disk, without verifying them.
    pub(crate) fn read_unverified(
        &self,
        segments: &Segments,
        record_ref: RecordRef,
    ) -> Result<Vec<u8>> {
        let gone = || Error::Truncated { seq: record_ref.seq, first_seq: segments.first_seq() };
        let find = || segments.find(record_ref.seq).map(|(segment, _)| segment);
        let Some(segment) = find().filter(|it| it.first_seq == record_ref.segment) else {
            return Err(gone());
        };
        let file = self.get(&segment, || find().is_some())?;
        let offset = record_ref.offset.saturating_add(RECORD_HEAD_SIZE as u64);
        read_bytes(&*file, offset, u64::from(record_ref.bytes))
    }

    /// Reads the bytes at a location, from the record header on, and checks that its record is
    /// still live. It does not verify them.
    pub(crate) fn read_live(&self, segments: &Segments, record_ref: RecordRef) -> Result<Read> {
        let seq = record_ref.seq;
        let gone = || Error::Truncated { seq, first_seq: segments.first_seq() };
        let mark = segments.mark();
        let find = || {
            let (segment, last) = segments.find(seq)?;
            let is_still_live = seq <= last && seq <= segments.left_since(mark);
            // After a tail truncation, another segment may start at the same sequence number.
            let counts = segment.cuts.zip(record_ref.cuts.0);
            let is_other = counts.is_some_and(|(is, was)| is != was);
            (segment.first_seq == record_ref.segment && is_still_live && !is_other)
                .then_some(segment)
        };
        let Some(segment) = find() else {
            return Err(self.missing_segment(segments, record_ref)?.unwrap_or_else(gone));
        };
        let need = RECORD_HEAD_SIZE as u64 + u64::from(record_ref.bytes);
        let (file, read) = match self.get(&segment, || find().is_some()) {
            Ok(file) => {
                let read = read_bytes(&*file, record_ref.offset, need);
                (Some(file), read)
            }
            Err(error) => (None, Err(error)),
        };
        let watched = self.truncated_elsewhere(segments, seq)?;
        if let Some(Truncation { first_seq, is_cut }) = watched {
            // A file that still has its name, or was removed, was not recycled.
            let is_kept = match &file {
                Some(file) => !is_cut && !file.is_renamed()?,
                None => false,
            };
            if read.is_err() || !is_kept {
                return Err(Error::Truncated { seq, first_seq });
            }
        }
        // A file is recycled only after its segment has left the list. So if the segment is still
        // there, the bytes that were read are its own (invariant 3).
        if find().is_none() {
            return Err(gone());
        }
        Ok(Read { data: read?, segment, file })
    }

    /// Reads and verifies one record of `segments`.
    pub(crate) fn read(&self, segments: &Segments, record_ref: RecordRef) -> Result<Record> {
        let seq = record_ref.seq;
        let Read { data, segment, file } = self.read_live(segments, record_ref)?;
        if is_record(&data, record_ref.bytes) {
            let data = Slice::after(data, RECORD_HEAD_SIZE);
            return Ok(Record { data, record_ref, time_nanos: 0 });
        }
        self.require_unchanged()?;
        let path = self.storage.dir().join(&segment.name);
        if let Some(file) = file
            && self.is_at_other_position(file, &segment, record_ref)?
        {
            return Err(Error::NotThere { seq, path, offset: record_ref.offset });
        }
        let kind = CorruptionKind::Damaged;
        let damage = Corruption::new(path, record_ref.offset, (seq, seq), kind, Witness::Itself);
        Err(Error::Corrupt(damage))
    }

    /// Whether the record is intact in its segment, but not at the location in `record_ref`.
    fn is_at_other_position(
        &self,
        file: Arc<dyn StorageFile>,
        segment: &SegmentInfo,
        record_ref: RecordRef,
    ) -> Result<bool> {
        let first_seq = segment.first_seq.get();
        let mut scanner = SegmentScanner::new(file, self.shard.get(), self.origin, first_seq)?;
        while let Scan::Batch(batch) = scanner.next_batch()? {
            let mut views = batch.records();
            if let Some(view) = views.find(|view| view.seq == record_ref.seq.get()) {
                let offset = batch.offset() + u64::from(view.offset);
                return Ok(
                    (offset, view.bytes.len()) != (record_ref.offset, record_ref.bytes as usize)
                );
            }
        }
        Ok(false)
    }
}

/// Reads `len` bytes at `offset`, or as many as there are.
fn read_bytes(file: &dyn StorageFile, offset: u64, len: u64) -> Result<Vec<u8>> {
    // A forged length must not allocate more memory than the file's size.
    let len = if len > LONG_BYTES { len.min(file.bytes()?) } else { len };
    let mut data = vec![0; usize::try_from(len).unwrap_or(usize::MAX)];
    let read = file.read_at(&mut data, offset)?;
    data.truncate(read);
    Ok(data)
}

/// Whether `bytes` is a valid header and payload of a record of length `len`.
pub(crate) fn is_record(bytes: &[u8], len: u32) -> bool {
    bytes.split_first_chunk().is_some_and(|(head, record)| {
        let head = RecordHead::from_bytes(*head);
        head.len == len && head.matches(record)
    })
}

impl fmt::Debug for FileCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileCache").field("dir", &self.storage.dir()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
