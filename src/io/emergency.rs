//! [`EmergencyFiles`]: disk space that a log sets aside for the writes that free space.
//!
//! 1. The first file is for compaction and the others are for deletes. Free space goes to the first
//!    until it is complete, so deletes never take space that compaction needs.
//! 2. A file takes as much of its size as the disk has. Space that the log has just freed is
//!    therefore never left for another program, or for ordinary writes.
//! 3. A file is durably renamed before anything is written to it. Under its own name it has only
//!    zeros, so it is valid after a crash.
//!
//! Threading: one thread at a time changes the files. Any thread may read their sizes.

mod resize;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::sync::plain::Mutex;

/// A file is larger than the segment that it stands for by `1 / EXTRA_SHARE` plus `EXTRA_UNITS`
/// units. The file system needs blocks of its own for a new file.
const EXTRA_SHARE: u64 = 8;
const EXTRA_UNITS: u64 = 2;
/// The least that a file stands for, unless segments are smaller.
const USUAL_BYTES_MIN: u64 = 64 << 10;

/// The segments that the files must be able to replace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cover {
    /// The size of a full segment, or of the whole log if that is less.
    pub(crate) usual: u64,
    /// The size of the largest segment, or `usual` if that is more.
    largest: u64,
}

impl Cover {
    pub(crate) fn of(segment_bytes: u64, segments: impl IntoIterator<Item = u64>) -> Cover {
        let add = |(sum, max): (u64, u64), bytes| (sum + bytes, max.max(bytes));
        let (sum, max) = segments.into_iter().fold((0, 0), add);
        let usual = sum.max(USUAL_BYTES_MIN).min(segment_bytes);
        Cover { usual, largest: max.max(usual) }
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
        let largest = cover.largest.max(self.copy_bytes.load(Ordering::Relaxed));
        let bytes = if at == 0 { largest } else { cover.usual };
        (bytes + bytes / EXTRA_SHARE).next_multiple_of(self.unit) + EXTRA_UNITS * self.unit
    }
}
