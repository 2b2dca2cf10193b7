//! [`SampleCheck`]: confirms that a writer's newest segments still contain its batches.
//!
//! A segment that was emptied, shortened or overwritten keeps its inode, and the next write may
//! restore its length. So each check reads a few headers back: of the newest batch, of the batch
//! that was the newest at the previous check, and of the first batch of each segment since then.
//!
//! 1. Only a successful read is evidence. The storage's own check reports a missing file.
//! 2. The segment of an idle writer is not read until its length or its time changes.
//!
//! Threading: one owner. Another thread may append to the segments meanwhile.

use std::time::SystemTime;

use crate::error::{Error, Result};
use crate::format::{BatchHeader, HEADER_SIZE};
use crate::io::{Access, Storage, bytes_lost};
use crate::segment::name::segment_filename;
use crate::shard::ShardId;

/// The number of checks that read a segment after it has changed. Its time may count in steps of
/// two seconds, so a second change can leave the time as it is.
const READS_PER_CHANGE: u8 = 3;

/// The most segments whose first batch one check reads.
pub(crate) const SAMPLED_SEGMENTS_MAX: usize = 8;

/// The position of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sample {
    pub(crate) segment: u64,
    pub(crate) offset: u64,
    pub(crate) first_seq: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct SampleCheck {
    shard: ShardId,
    /// The writer uses direct I/O. The reads must match that: a buffered read beside a direct
    /// write can leave stale pages in the cache, and a direct read forces dirty pages out.
    pub(crate) is_direct: bool,
    /// The first record that no check has covered.
    next_seq: u64,
    previous: Option<Sample>,
    /// The length and the time of the newest segment.
    version: Option<(u64, SystemTime)>,
    reads_left: u8,
}

impl SampleCheck {
    /// For a writer whose next record is `next_seq`.
    pub(crate) fn new(shard: ShardId, next_seq: u64) -> SampleCheck {
        SampleCheck {
            shard,
            is_direct: false,
            next_seq,
            previous: None,
            version: None,
            reads_left: 0,
        }
    }

    /// Forgets the batches that a cut after `seq` has removed.
    pub(crate) fn cut(&mut self, seq: u64) {
        self.previous.take_if(|previous| previous.first_seq > seq);
        self.next_seq = self.next_seq.min(seq.saturating_add(1));
    }

    /// Fails if a batch is gone although it `is_live`, which is asked after the read. `newest` must
    /// be written, and `segments` are the first records of the last segments.
    pub(crate) fn run(
        &mut self,
        storage: &dyn Storage,
        newest: Sample,
        segments: impl IntoIterator<Item = u64>,
        is_live: impl Fn(Sample) -> bool,
    ) -> Result<()> {
        if !self.may_have_changed(storage, newest) {
            return Ok(());
        }
        let unchecked = self.next_seq.min(newest.segment)..=newest.segment;
        let segments = segments.into_iter().filter(|segment| unchecked.contains(segment));
        let firsts = segments.map(|segment| Sample { segment, offset: 0, first_seq: segment });
        let mut samples: Vec<_> = firsts.chain(self.previous).chain([newest]).collect();
        samples.dedup();
        for sample in samples {
            if matches!(self.exists(storage, sample), Ok(false)) && is_live(sample) {
                return Err(self.lost(storage, sample));
            }
        }
        self.previous = Some(newest);
        self.next_seq = newest.first_seq.saturating_add(1);
        Ok(())
    }

    /// False while the writer is idle and its segment keeps its length and time (invariant 2).
    fn may_have_changed(&mut self, storage: &dyn Storage, newest: Sample) -> bool {
        // No other program can change a simulated disk.
        if storage.dir_file().is_none() {
            return false;
        }
        let path = storage.real_path(&segment_filename(self.shard, newest.segment));
        let version = path.metadata().and_then(|it| Ok((it.len(), it.modified()?))).ok();
        if version.is_none() || version != self.version || self.previous != Some(newest) {
            self.version = version;
            self.reads_left = READS_PER_CHANGE;
        }
        let is_needed = self.reads_left > 0;
        self.reads_left = self.reads_left.saturating_sub(1);
        is_needed
    }

    fn exists(&self, storage: &dyn Storage, sample: Sample) -> Result<bool> {
        let file = storage.open(&segment_filename(self.shard, sample.segment), Access::Read)?;
        let mut bytes = [0; HEADER_SIZE];
        let len = if self.is_direct {
            file.read_uncached_at(&mut bytes, sample.offset)?
        } else {
            file.read_at(&mut bytes, sample.offset)?
        };
        let Ok((header, _)) = BatchHeader::parse(&bytes[..len]) else { return Ok(false) };
        let end = sample.offset + header.end_bytes();
        Ok(header.first_seq == sample.first_seq && end <= file.bytes()?)
    }

    fn lost(&self, storage: &dyn Storage, sample: Sample) -> Error {
        let path = storage.dir().join(segment_filename(self.shard, sample.segment));
        bytes_lost(path, &format!("record {} is no longer in it", sample.first_seq))
    }
}
