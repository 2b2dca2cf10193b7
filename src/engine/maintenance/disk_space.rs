//! Whether a log has space for its next segment, and what it can free, as another process sees it.
//!
//! This lists the directory, and opens the spares and the last two segments. Only in a spool or a
//! log with a checkpoint does it measure the other segments and read the cursors.

use std::sync::Arc;

use crate::engine::consumer::hold::Intent;
use crate::engine::consumer::registry::Consumers;
use crate::engine::consumer::unlimited::read_limit;
use crate::engine::maintenance::budget::BLOCK_BYTES;
use crate::engine::maintenance::stats::or_gone;
use crate::engine::options::retention::Retention;
use crate::engine::options::{Builder, LogOptions};
use crate::engine::read::tail::{Tail, TailFrom};
use crate::engine::supply::machine::next_segment_bytes;
use crate::error::{Error, Result};
use crate::io::{Access, Beacon, Storage, ballast};
use crate::kind::Kind;
use crate::segment::end::Measure;
use crate::segment::name::{
    Role, is_auxiliary, is_emergency, is_spare, lock_name, segments_among, unlimited_name,
};
use crate::seq::Seq;
use crate::sys::{available_bytes, lacks_inodes};

/// The space for a log to grow. `None` means unknown. For the command; not stable.
#[derive(Clone, Debug, Default)]
pub struct DiskSpace {
    /// The free space that the file system reports. A quota may allow less.
    pub free_bytes: Option<u64>,
    /// Whether the file system has no inode for a new file.
    pub lacks_inodes: bool,
    /// Whether a spare and the free space together suffice for the next segment, and a spool's
    /// limit allows it.
    pub next_segment_fits: Option<bool>,
    /// What a truncation can free. It is unknown if the log's program or its leader decides that.
    pub freeable: Option<Freeable>,
    /// `None` unless the log is a spool.
    pub spool: Option<SpoolSpace>,
    /// Why `freeable` or `spool` is not fully known, if that is for a failure.
    pub failure: Option<Error>,
}

/// The oldest segments that nothing needs.
#[derive(Clone, Copy, Debug, Default)]
pub struct Freeable {
    /// Their number.
    pub segments: usize,
    /// Their size.
    pub bytes: u64,
    /// The record after them.
    pub first_kept: Seq,
    /// Whether they are delivered records of a spool, which no checkpoint covers.
    pub is_beyond_checkpoint: bool,
}

/// A spool's use of its limit. `None` means unknown.
#[derive(Clone, Copy, Debug, Default)]
pub struct SpoolSpace {
    /// The limit that its last writer has set.
    pub limit_bytes: Option<u64>,
    /// The size of the files that it cannot free, without its spares.
    pub used_bytes: Option<u64>,
    /// Whether the limit has no space for another segment.
    pub is_full: Option<bool>,
}

impl Builder {
    /// Takes no lock and changes nothing. For the command; not stable.
    #[doc(hidden)]
    pub fn disk_space(self) -> Result<DiskSpace> {
        let storage = self.options.storage();
        let files = Files::list(storage, self.options)?;
        let mut space = files.disk()?;
        space.failure = files.add_log(&mut space).err();
        if let Some(spool) = space.spool
            && space.next_segment_fits != Some(false)
        {
            space.next_segment_fits = match spool.is_full {
                Some(false) => space.next_segment_fits,
                Some(true) => Some(false),
                None => None,
            };
        }
        Ok(space)
    }
}

/// One listing of a log's directory.
struct Files {
    storage: Arc<dyn Storage>,
    options: LogOptions,
    names: Vec<String>,
    segments: Vec<(u64, String)>,
    /// A running writer shows its `segment_bytes`.
    writer: Beacon,
}

impl Files {
    fn list(storage: Arc<dyn Storage>, options: LogOptions) -> Result<Files> {
        let names = storage.list()?;
        let segments = segments_among(options.shard, names.clone());
        let writer = Beacon::of(&*storage, &lock_name(options.shard)).unwrap_or(Beacon::Unknown);
        Ok(Files { storage, options, names, segments, writer })
    }

    fn length(&self, name: &str) -> Result<u64> {
        match or_gone(self.storage.open(name, Access::Read))? {
            Some(file) => file.bytes(),
            None => Ok(0),
        }
    }

    /// The size that the segments have reached.
    fn last_bytes(&self) -> Result<u64> {
        // A close trims the last segment, and only the one before it then shows the usual size.
        let mut last_bytes = 1;
        for (_, name) in self.segments.iter().rev().take(2) {
            last_bytes = self.length(name)?.max(last_bytes);
        }
        Ok(last_bytes)
    }

    /// What the disk alone allows.
    fn disk(&self) -> Result<DiskSpace> {
        let LogOptions { shard, first_segment_bytes, .. } = self.options;
        let mut spare_bytes = 0;
        for name in &self.names {
            if is_spare(shard, name) && !is_emergency(shard, name) && !ballast::owns(name) {
                spare_bytes = self.length(name)?.max(spare_bytes);
            }
        }
        let last_bytes = self.last_bytes()?;
        // Without a writer to show its `segment_bytes`, the answer must hold for any value.
        let caps = match self.writer {
            Beacon::Lit(segment_bytes) => [segment_bytes; 2],
            // The next open begins with a small segment again.
            Beacon::Dark => [last_bytes.min(first_segment_bytes), u64::MAX],
            Beacon::Unknown => [last_bytes, u64::MAX],
        };
        let Some(free_bytes) = self.storage.dir_file().and_then(available_bytes) else {
            return Ok(DiskSpace::default());
        };
        let lacks_inodes = self.storage.dir_file().is_some_and(lacks_inodes);
        let has_file = spare_bytes > 0 || !lacks_inodes;
        let [smallest_fits, largest_fits] = caps.map(|cap| {
            let next_bytes = next_segment_bytes(last_bytes, first_segment_bytes, cap);
            has_file && next_bytes <= free_bytes.saturating_add(spare_bytes)
        });
        Ok(DiskSpace {
            free_bytes: Some(free_bytes),
            lacks_inodes,
            next_segment_fits: (smallest_fits == largest_fits).then_some(largest_fits),
            ..DiskSpace::default()
        })
    }

    /// Adds what the log can free, and a spool's use. What it has added before an error stays.
    fn add_log(&self, space: &mut DiskSpace) -> Result<()> {
        let shard = self.options.shard;
        if Role::of(shard, |marker| self.names.contains(marker)) != Role::Log {
            return Ok(());
        }
        if !self.names.contains(&unlimited_name(shard)) {
            space.freeable = self.freeable(false)?;
            return Ok(());
        }
        let spool = space.spool.insert(SpoolSpace::default());
        let limit = read_limit(&*self.storage, shard)?;
        spool.limit_bytes = limit.map(|it| it.bytes);
        space.freeable = self.freeable(!limit.is_some_and(|it| it.needs_checkpoint))?;
        let Some(freeable) = space.freeable else { return Ok(()) };
        let used_bytes = self.kept_bytes(freeable.first_kept)?;
        spool.used_bytes = Some(used_bytes);
        if let Some(limit) = limit {
            spool.is_full = Some(used_bytes + self.spool_segment_bytes(limit.bytes)? > limit.bytes);
        }
        Ok(())
    }

    /// The segments that no consumer holds, and that the checkpoint covers or, if the log
    /// `frees_delivered` records, that its sink has committed.
    fn freeable(&self, frees_delivered: bool) -> Result<Option<Freeable>> {
        let shard = self.options.shard;
        let consumers = Consumers::of_files(Arc::clone(&self.storage), shard);
        let state = consumers.state()?;
        if !matches!(state.kind, None | Some(Kind::Raw | Kind::Events)) {
            return Ok(None);
        }
        let covered = Seq::new(state.checkpoint.as_ref().map_or(0, |last| last.seq));
        let passes_checkpoint = frees_delivered && consumers.have_sink()?;
        if !passes_checkpoint && covered.get() < state.first_seq {
            return Ok(Some(Freeable::default()));
        }
        let tail = Tail::of_files(Arc::clone(&self.storage), shard, TailFrom::First)?;
        let mut spans = tail.spans_after(Seq::NONE, Measure::Length)?;
        spans.retain(|it| {
            it.first_seq <= it.last_seq && (passes_checkpoint || it.last_seq <= covered)
        });
        spans.truncate(consumers.released(&spans, Intent::Estimate)?.segments);
        let last = spans.last().map_or(Seq::NONE, |it| it.last_seq);
        Ok(Some(Freeable {
            segments: spans.len(),
            bytes: spans.iter().map(|it| it.bytes).sum(),
            first_kept: last.next(),
            is_beyond_checkpoint: last > covered,
        }))
    }

    /// What a spool counts against its limit once it has freed the segments before `first_kept`.
    /// The spares do not count: a ready one is the next segment, and the others are reused for it.
    fn kept_bytes(&self, first_kept: Seq) -> Result<u64> {
        let block_bytes = self.storage.block_bytes().max(BLOCK_BYTES);
        let mut bytes = 0;
        for (_, name) in self.segments.iter().filter(|(first, _)| *first >= first_kept.get()) {
            bytes += self.length(name)?.next_multiple_of(block_bytes);
        }
        for name in self.names.iter().filter(|it| is_auxiliary(self.options.shard, it)) {
            bytes += self.length(name)?.next_multiple_of(BLOCK_BYTES);
        }
        Ok(bytes)
    }

    /// A spool needs space for a whole segment, however small the next one is.
    fn spool_segment_bytes(&self, limit_bytes: u64) -> Result<u64> {
        let segment_bytes = match self.writer {
            Beacon::Lit(segment_bytes) => segment_bytes,
            Beacon::Dark | Beacon::Unknown => self.options.segment_bytes.max(self.last_bytes()?),
        };
        let max = Retention::spool(limit_bytes).segment_bytes_max(1);
        Ok(segment_bytes.min(max.expect("a spool has a byte limit")))
    }
}
