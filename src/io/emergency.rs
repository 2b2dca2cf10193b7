//! [`EmergencyFiles`]: disk space that a log sets aside for the writes that free space.
//!
//! 1. The first file is for compaction and the others are for deletes. Free space goes to the first
//!    until it has what compaction needs, so deletes never take that.
//! 2. A file takes as much of its size as the disk has. Space that the log has just freed is
//!    therefore never left for another program, or for ordinary writes. Only the slack of a
//!    copy-on-write file system stays free (see `ballast`).
//! 3. A file is durably renamed before anything is written to it. Under its own name it has only
//!    zeros, so it is valid after a crash.
//!
//! Emergency segments are closed files, renamed when needed. One file that shrinks to free space
//! would be simpler, but another program could take that space first.
//!
//! Threading: one thread at a time changes the files. Any thread may read their sizes.

mod resize;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::sync::plain::Mutex;

/// A file is larger than the segment that it stands for by `1 / EXTRA_SHARE` plus `EXTRA_UNITS`
/// units.
const EXTRA_SHARE: u64 = 8;
const EXTRA_UNITS: u64 = 2;
/// The least that a file stands for, unless segments are smaller.
const COVERED_BYTES_MIN: u64 = 64 << 10;
/// Enough for the delete of the longest key.
const DELETE_BYTES_MAX: u64 = 68 << 10;
/// The allowance has this many units for each full segment, and at most this share of the log.
const ALLOWANCE_UNITS: u64 = 4;
const ALLOWANCE_SHARE: u64 = 16;
/// A file of more than four such blocks can need another for its list of extents.
const EXTENT_BLOCK_BYTES: u64 = 4096;

/// The segments that the files must be able to replace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cover {
    /// The size of the largest segment.
    pub(crate) largest: u64,
    /// The same, without a segment that an oversized record or batch has made.
    deletes: u64,
    /// Space for the file system's own blocks.
    allowance: u64,
    /// The part of it that deletes may not take.
    kept_allowance: u64,
}

impl Cover {
    /// With `counts_extents`, the allowance includes a list of extents for each full segment.
    pub(crate) fn of(
        segment_bytes: u64,
        unit: u64,
        segments: impl Iterator<Item = u64>,
        counts_extents: bool,
    ) -> Cover {
        let mut sum = 0;
        let mut max = 0;
        let mut extent_bytes = 0;
        for bytes in segments {
            sum += bytes;
            max = bytes.max(max);
            if counts_extents && bytes > (segment_bytes / 2).max(4 * EXTENT_BLOCK_BYTES) {
                extent_bytes += EXTENT_BLOCK_BYTES;
            }
        }
        let largest = max.max(COVERED_BYTES_MIN.min(segment_bytes));
        // A copy has no more bytes than its original, but it lands in fragmented space, and may
        // need a block for its list of extents. Copies may also fill twice as many segments. A pass
        // can lose that much once; the next one frees as many of those blocks as it takes. Half of
        // the allowance is for that loss, and the other half is still there during the next pass.
        let allowance = (sum / segment_bytes * ALLOWANCE_UNITS * unit).min(sum / ALLOWANCE_SHARE);
        // In steps, so that not every new segment resizes a file.
        let step = (largest / 32).next_power_of_two();
        Cover {
            largest,
            deletes: largest.min(segment_bytes.max(DELETE_BYTES_MAX)),
            allowance: allowance
                .max(allowance / 2 + extent_bytes.min(2 * allowance))
                .next_multiple_of(step),
            kept_allowance: allowance.next_multiple_of(step) / 2,
        }
    }
}

/// The files of a log's emergency segments.
#[derive(Debug, Default)]
pub struct EmergencyFiles {
    names: Vec<String>,
    unit: u64,
    sizes: Mutex<Vec<Size>>,
    /// What a log that copies more than a segment at a time needs of the first file.
    pub(crate) copy_bytes: AtomicU64,
    /// The files have been filled since the log was opened.
    is_in_use: AtomicBool,
    /// When they were last filled, the disk had space for many more segments.
    has_ample_space: AtomicBool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Size {
    bytes: u64,
    is_complete: bool,
}

impl EmergencyFiles {
    pub(crate) fn new(names: Vec<String>, unit: u64) -> EmergencyFiles {
        let sizes = Mutex::new(vec![Size::default(); names.len()]);
        EmergencyFiles { names, unit, sizes, ..EmergencyFiles::default() }
    }

    pub(crate) fn names(&self) -> &[String] {
        &self.names
    }

    pub(crate) fn is_in_use(&self) -> bool {
        self.is_in_use.load(Ordering::Relaxed)
    }

    /// Whether the log has such files, and the next segment could fill the disk.
    pub(crate) fn may_be_needed(&self) -> bool {
        !self.names.is_empty() && !self.has_ample_space.load(Ordering::Relaxed)
    }

    /// The number of complete files, and the size of all.
    pub(crate) fn usage(&self) -> (u64, u64) {
        let sizes = self.sizes.lock();
        let complete = sizes.iter().filter(|size| size.is_complete).count();
        (complete as u64, sizes.iter().map(|size| size.bytes).sum())
    }

    /// Whether every file is large enough for `cover`.
    pub(crate) fn suffice_for(&self, cover: Cover) -> bool {
        self.sizes.lock().iter().enumerate().all(|(at, size)| size.bytes >= self.bytes(at, cover))
    }

    /// Takes a file of at least `need` bytes, and returns its name and size. The caller renames it.
    pub(crate) fn take(&self, need: u64, is_for_compaction: bool) -> Option<(String, u64)> {
        let mut sizes = self.sizes.lock();
        let first = usize::from(!is_for_compaction);
        let at = (first..sizes.len()).find(|&at| sizes[at].bytes >= need)?;
        Some((self.names[at].clone(), std::mem::take(&mut sizes[at]).bytes))
    }

    fn bytes(&self, at: usize, cover: Cover) -> u64 {
        let (bytes, allowance) = match at {
            0 => (cover.largest.max(self.copy_bytes.load(Ordering::Relaxed)), cover.allowance),
            _ => (cover.deletes, 0),
        };
        (bytes + bytes / EXTRA_SHARE + allowance).next_multiple_of(self.unit)
            + EXTRA_UNITS * self.unit
    }
}
