//! Writes the segments of a replica, by the rules that recovery and tails rely on.
//!
//! 1. A segment gets its name after its first batches, and all earlier records, are durable.
//! 2. No write shares a block with durable data. Either each batch of a segment is padded to the
//!    unit, or the segment is dense like its leader's, or it is *packed*: it has no padding, and
//!    ends at its first sync.
//! 3. Each batch states the durable watermark at the time it was written.
//! 4. A writer never appends to a segment that it did not create.
//! 5. A record counts as durable only while its segment and the directory still have their names.
//!    The earlier segments, and a sample of the batches, are checked about once a second.
//!
//! A replica is written from batches, not copied as files. The leader's segments are preallocated
//! and recycled, and their padding suits the leader's disk.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use crate::engine::copy::gather::{WRITE_BYTES, write_gathered};
use crate::engine::copy::replica::recycled::RecycledFiles;
use crate::engine::housekeeping::file_check::CHECK_INTERVAL;
use crate::engine::housekeeping::showing::ShownWatermark;
use crate::engine::options::LogOptions;
use crate::engine::read::batches::Batches;
use crate::engine::read::position::Position;
use crate::engine::read::tail::Span;
use crate::error::{Error, Result};
use crate::filesystem::Filesystem;
use crate::format::layout::Layout;
use crate::format::shown::Shown;
use crate::format::{BatchHeader, CutHistory, HEADER_SIZE, Place, RECORD_HEAD_SIZE, State, seal};
use crate::io::{Access, Storage, StorageFile, ballast};
use crate::random::random_bytes;
use crate::segment::name::{segment_filename, spare_name};
use crate::segment::sample::{SAMPLED_SEGMENTS_MAX, Sample, SampleCheck};
use crate::shard::ShardId;

/// A segment that takes small writes is extended with this many zeros at a time.
const ZERO_BYTES: u64 = 256 << 10;

#[derive(Debug)]
pub(super) struct SegmentWriter {
    storage: Arc<dyn Storage>,
    shard: ShardId,
    unit: u64,
    overwrites_in_place: bool,
    /// The segments, oldest first. The last one may still have its temporary name.
    pub(super) segments: Vec<Span>,
    pub(super) written: Position,
    pub(super) durable: Position,
    active: Option<Active>,
    /// The name of the active segment, which the storage checks.
    kept: Option<String>,
    /// When the earlier segments were last checked.
    checked_at: Instant,
    last_batch: Option<Sample>,
    samples: SampleCheck,
    buffer: Vec<u8>,
    recycled: RecycledFiles,
    shown: ShownWatermark,
}

#[derive(Debug)]
struct Active {
    file: Box<dyn StorageFile>,
    /// That of a spare, until the segment `is_named`.
    name: String,
    place: Place,
    salt: u64,
    /// Its frames, including those in the buffer. A packed segment has blocks of one byte.
    layout: Layout,
    /// The end of the zeros that follow the batches, if there are any.
    zeros_end: u64,
    /// The end of the old content, if the file is recycled.
    stale_end: u64,
    is_named: bool,
}

impl SegmentWriter {
    pub(super) fn new(
        storage: Arc<dyn Storage>,
        options: &LogOptions,
        segments: Vec<Span>,
        last: Position,
    ) -> SegmentWriter {
        let filesystem = Filesystem::of(storage.dir_file());
        let shard = options.shard;
        SegmentWriter {
            recycled: RecycledFiles::new(Arc::clone(&storage), options, &filesystem),
            shown: ShownWatermark::new(&storage, shard),
            storage,
            shard,
            unit: filesystem.cached_unit(),
            overwrites_in_place: !filesystem.copy_on_write,
            segments,
            written: last,
            durable: last,
            active: None,
            kept: None,
            checked_at: Instant::now(),
            last_batch: None,
            samples: SampleCheck::new(shard, last.seq.get().saturating_add(1)),
            buffer: Vec::new(),
        }
    }

    /// Writes batches that continue the replica, without a sync.
    pub(super) fn append(&mut self, batches: &Batches, state: &State) -> Result<()> {
        assert_eq!(batches.first_seq(), self.written.seq.next(), "a replica has no gaps");
        assert!(self.buffer.is_empty(), "a writer is not used after a failed write");
        assert!(!state.cutting, "a cut is finished before the next batch is written");
        let layout = if batches.is_dense() && state.is_dense() {
            Layout::new(self.unit, true)
        } else if self.should_pack(batches) {
            Layout::new(1, false)
        } else {
            Layout::new(self.unit, false)
        };
        let pads_more = |active: &Active| active.layout.unit() > layout.unit();
        if batches.starts_segment() || self.active.as_ref().is_some_and(pads_more) {
            self.sync()?;
            self.end_segment()?;
        }
        let mut active = match self.active.take() {
            Some(active) => active,
            None => self.begin_segment(state, layout)?,
        };
        assert!(!active.is_packed() || !active.is_named, "a packed segment ends at its first sync");
        let mut frames = batches.as_bytes();
        let mut heads = Vec::new();
        for batch in batches.iter() {
            let header = BatchHeader {
                unit_log2: active.layout.unit().ilog2() as u8,
                shard: self.shard.get(),
                salt: active.salt,
                durable_seq: self.durable.seq.get(),
                ..*batch.header()
            };
            let frame;
            (frame, frames) = frames.split_at(header.end_bytes() as usize);
            heads.clear();
            for record in batch.records() {
                heads.extend_from_slice(&frame[record.offset as usize..][..RECORD_HEAD_SIZE]);
            }
            let at = self.buffer.len();
            let segment = active.place.segment;
            let offset = active.layout.next_offset();
            active.layout.place(offset, header.end_bytes());
            self.last_batch = Some(Sample { segment, offset, first_seq: header.first_seq });
            if header.frame_bytes() >= WRITE_BYTES as u64 {
                let reserved =
                    self.buffer.try_reserve_exact((header.frame_bytes() + self.unit) as usize);
                reserved.map_err(|_| self.out_of_memory(header.frame_bytes()))?;
            }
            self.buffer.resize(at + HEADER_SIZE, 0);
            self.buffer.extend_from_slice(&frame[HEADER_SIZE..]);
            self.buffer.resize(at + header.frame_bytes() as usize, 0);
            seal(&mut self.buffer[at..], Some(&active.place), &header, &heads);
            if self.buffer.len() >= WRITE_BYTES || frames.is_empty() {
                self.write_buffer(&active)?;
            }
        }
        self.buffer.shrink_to(4 * WRITE_BYTES);
        if active.is_named && self.overwrites_in_place {
            active.prepare(batches.as_bytes().len() as u64)?;
        }
        self.written = batches.last();
        let segment = self.segments.last_mut().expect("the active segment is never freed");
        segment.last_seq = self.written.seq;
        segment.bytes = active.layout.next_offset();
        self.active = Some(active);
        Ok(())
    }

    /// Writes the buffer, which has the newest frames of `active`, and empties it.
    fn write_buffer(&mut self, active: &Active) -> Result<()> {
        let written = write_gathered(&mut self.buffer, &*active.file, &active.layout);
        // The free space does not show every quota, and is measured only once a second.
        if written.as_ref().is_err_and(Error::is_disk_full) && self.recycled.clear() {
            // A file system may reuse the blocks only once the removal is durable.
            self.storage.sync_dir()?;
            return write_gathered(&mut self.buffer, &*active.file, &active.layout);
        }
        written
    }

    fn out_of_memory(&self, bytes: u64) -> Error {
        let why = format!("no memory for a batch of {bytes} bytes; raise the process's limit");
        Error::io("write", self.storage.dir(), io::Error::new(io::ErrorKind::OutOfMemory, why))
    }

    /// Whether the batches are to begin or continue a packed segment.
    fn should_pack(&self, batches: &Batches) -> bool {
        // An imported or restored leader has no padding, and one with smaller pages has less. With
        // small batches, the replica could be fifty times its size.
        let bytes = batches.as_bytes().len() as u64;
        let padded = batches.iter().map(|it| it.header().end_bytes().next_multiple_of(self.unit));
        let padding = padded.sum::<u64>() - bytes;
        // Packing costs a new segment at the next sync. That is harmless once for each segment of
        // the leader, or for a large backlog, but not for each update of a follower that keeps up.
        let is_backlog = bytes >= 2 << 20 || padding >= 8 << 20;
        padding > bytes / 8 && (is_backlog || batches.starts_segment() && padding >= 64 << 10)
    }

    fn begin_segment(&mut self, state: &State, layout: Layout) -> Result<Active> {
        assert_eq!(self.written, self.durable, "a segment begins after the durable records");
        ballast::require(&*self.storage)?;
        let first_seq = self.written.seq.next();
        let salt = CutHistory::new_salt(state.cuts.count(), random_bytes()?);
        self.recycled.count_segment(Instant::now());
        if layout.unit() == 1 {
            // A packed segment has only one sync, so reuse would gain nothing.
            self.recycled.clear();
        }
        let (stale_end, file, name) = match self.recycled.take() {
            Some((name, file)) => (file.bytes()?, file, name),
            None => {
                let name = spare_name(self.shard, first_seq.get());
                drop(self.storage.open(&name, Access::Create)?);
                // Tails have the active segment open, so a hard link must not move it to another
                // file.
                (0, self.storage.open_for_commits(&name)?, name)
            }
        };
        self.segments.push(Span { first_seq, last_seq: self.written.seq, bytes: 0 });
        let place = Place { log: Some(state.log_tag()), segment: first_seq.get() };
        Ok(Active { file, name, place, salt, layout, zeros_end: 0, stale_end, is_named: false })
    }

    fn end_segment(&mut self) -> Result<()> {
        if let Some(mut active) = self.active.take() {
            active.trim(&*self.storage)?;
        }
        self.kept.take().map_or(Ok(()), |name| self.storage.keep_sealed(&name))
    }

    /// Durably removes or recycles the oldest `count` segments, which `state` no longer has.
    pub(super) fn free(&mut self, count: usize) -> Result<()> {
        for Span { first_seq, bytes, .. } in self.segments.drain(..count) {
            let name = segment_filename(self.shard, first_seq.get());
            self.recycled.add(&name, spare_name(self.shard, first_seq.get()), bytes)?;
        }
        self.storage.sync_dir()
    }

    /// Frees the recycled files, and the stale end of the active segment. Returns whether there
    /// were any.
    pub(super) fn release(&mut self) -> bool {
        let had_files = self.recycled.clear();
        if let Some(active) = &mut self.active
            && active.stale_bytes() > 0
        {
            // The end of the segment tries again, and reports a failure.
            let _trimmed = active.trim(&*self.storage);
            return true;
        }
        had_files
    }

    /// Makes every written batch durable.
    pub(super) fn sync(&mut self) -> Result<()> {
        if self.written == self.durable {
            return Ok(());
        }
        // A failed write loses the active segment, but it also poisons the replica.
        let active = self.active.as_mut().expect("a segment ends only after its sync");
        active.file.sync()?;
        if !active.is_named {
            let name = segment_filename(self.shard, active.place.segment);
            self.storage.rename(&active.name, &name)?;
            active.name.clone_from(&name);
            active.file.set_name(&name);
            if active.file.replacement()?.is_some() {
                self.storage.remove(&name)?;
                let why = "another program replaced the file before it became a segment; open the \
                           replica again";
                let path = self.storage.dir().join(name);
                return Err(Error::io("find", path, io::Error::other(why)));
            }
            active.is_named = true;
            self.storage.must_keep(self.kept.insert(name))?;
            self.storage.sync_dir()?;
        }
        // The next write must not touch the block that is now durable (invariant 2).
        active.layout.end_block();
        let is_packed = active.is_packed();
        let salt = active.salt;
        self.check_files()?;
        self.durable = self.written;
        if self.shown.look(Instant::now()) {
            self.shown.show(Shown { salt, durable_seq: self.durable.seq.get() });
        }
        if is_packed { self.end_segment() } else { Ok(()) }
    }

    /// Fails if another program has removed or changed the files (invariant 5).
    pub(super) fn check_files(&mut self) -> Result<()> {
        self.storage.check_place()?;
        // An idle follower calls about once per interval, and must not miss every other check.
        if self.checked_at.elapsed() >= CHECK_INTERVAL * 3 / 4 {
            self.checked_at = Instant::now();
            self.storage.check_present(usize::MAX)?;
            let stale_bytes = self.active.as_ref().map_or(0, Active::stale_bytes);
            if !self.recycled.review(stale_bytes, self.checked_at) {
                self.release();
            }
            if let Some(newest) = self.last_batch {
                let segments = self.segments.iter().rev().take(SAMPLED_SEGMENTS_MAX);
                let segments = segments.map(|segment| segment.first_seq.get());
                // Only this thread recycles files, and a replica gets a new writer after a cut.
                self.samples.run(&*self.storage, newest, segments, |_| true)?;
            }
        }
        Ok(())
    }
}

impl Active {
    fn is_packed(&self) -> bool {
        self.layout.unit() == 1
    }

    fn stale_bytes(&self) -> u64 {
        self.stale_end.saturating_sub(self.layout.next_offset())
    }

    /// Removes the zeros or stale bytes after the last block that has a batch.
    fn trim(&mut self, storage: &dyn Storage) -> Result<()> {
        let end = self.layout.end();
        // A trim is not worth the copy that it would make of a shared file.
        if self.zeros_end.max(self.stale_end) > end && !storage.is_shared(&self.name) {
            // No sync: a segment may end in either.
            storage.resizing(&self.name, &|| self.file.set_bytes(end))?;
            self.zeros_end = 0;
            self.stale_end = 0;
        }
        Ok(())
    }

    /// Prepares the blocks for more updates like the last one, which had `update_bytes`.
    fn prepare(&mut self, update_bytes: u64) -> Result<()> {
        let end = self.layout.end();
        // A sync that extends the file also commits the file system's journal, which takes about as
        // long again. For a large update, writing each block twice would cost more than that.
        if end < self.zeros_end.max(self.stale_end) || update_bytes > ZERO_BYTES / 8 {
            return Ok(());
        }
        // The zeros never take more than the batches do, so a quiet replica stays small.
        self.zeros_end = end + ZERO_BYTES.min(end);
        let written = self.file.write_zeros(end, self.zeros_end);
        match written.map_err(|error| error.or_no_space(PathBuf::new(), 0)) {
            Err(Error::NoSpace { .. }) => self.file.set_bytes(end),
            written => written,
        }
    }
}

impl Drop for SegmentWriter {
    fn drop(&mut self) {
        // A rewind may remove the segment, and the storage outlives this writer.
        let _checked = self.end_segment();
        self.recycled.clear();
    }
}
