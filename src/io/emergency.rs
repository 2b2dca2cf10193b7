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

use std::io::ErrorKind;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::error::{Error, Result};
use crate::io::{Access, Storage, StorageFile};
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

    /// Grows the files that an earlier run has left to their sizes for `cover`.
    pub(crate) fn resume(&self, storage: &dyn Storage, cover: Cover) -> Result<()> {
        self.is_in_use.store(true, Ordering::Relaxed);
        for name in &self.names {
            // Copying or restoring a directory can turn zeros into holes, which hold no space.
            let Some(file) = open_existing(storage, name)? else { continue };
            let bytes = file.bytes()?;
            match (bytes > 0).then(|| file.reserve(bytes)) {
                Some(Err(error)) if error.is_shortage() => file.set_bytes(0)?,
                Some(Err(error)) => return Err(error),
                Some(Ok(_)) | None => {}
            }
        }
        // The caller may not have set `copy_bytes` yet.
        self.resize_with(storage, cover, false)
    }

    /// Sizes the files for `now`, and then for `next` if the disk has space for all of that. Fails
    /// unless it has.
    pub(crate) fn fill(&self, storage: &dyn Storage, now: Cover, next: Cover) -> Result<()> {
        if !self.is_in_use.swap(true, Ordering::Relaxed) {
            // Nothing was set aside when the largest segment was written, so it may never fit
            // twice. Deletes then come first, because they can make its copy unnecessary.
            self.resize(storage, Cover { largest: now.usual, ..now })?;
        }
        if !self.suffice_for(next) {
            self.resize(storage, now)?;
        }
        // The surplus of one file could be the space that the next one needs for `now`.
        self.resize(storage, next).or_else(|error| self.resize(storage, now).and(Err(error)))
    }

    /// Gives each file its size for `cover`, or as much of it as the disk has.
    pub(crate) fn resize(&self, storage: &dyn Storage, cover: Cover) -> Result<()> {
        self.resize_with(storage, cover, true)
    }

    fn resize_with(&self, storage: &dyn Storage, cover: Cover, may_shrink: bool) -> Result<()> {
        let mut outcome = Ok(());
        for (at, name) in self.names.iter().enumerate() {
            let wanted = self.bytes(at, cover);
            // The space that an incomplete file could not use is less than a unit.
            let least = if outcome.is_ok() { wanted } else { 0 };
            let most = if may_shrink { wanted } else { u64::MAX };
            let (bytes, shortage) = resize_file(storage, name, (least, most), self.unit)?;
            self.sizes.lock()[at] = Size { bytes, is_complete: bytes >= wanted };
            outcome = outcome.and(shortage.map_or(Ok(()), Err));
        }
        outcome
    }
}

fn open_existing(storage: &dyn Storage, name: &str) -> Result<Option<Box<dyn StorageFile>>> {
    match storage.open(name, Access::Write) {
        Err(Error::Io { source, .. }) if source.kind() == ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some),
    }
}

/// Returns the new size of the file, and the error that has kept it below `wanted`.
fn resize_file(
    storage: &dyn Storage,
    name: &str,
    (wanted, most): (u64, u64),
    unit: u64,
) -> Result<(u64, Option<Error>)> {
    let file = match open_existing(storage, name)? {
        Some(file) => file,
        None if wanted == 0 => return Ok((0, None)),
        None => match storage.open(name, Access::Create) {
            Err(error) if error.is_shortage() => return Ok((0, Some(error))),
            created => created?,
        },
    };
    let had = file.bytes()?;
    let mut bytes = had.min(most) / unit * unit;
    if bytes != had {
        file.set_bytes(bytes)?;
    }
    let mut shortage = None;
    if bytes < wanted {
        shortage = grow(&*file, &mut bytes, wanted)?;
    }
    // Each refused write comes here, and usually finds not even one free unit.
    if shortage.is_some() && grow_by(&*file, &mut bytes, unit, wanted)? {
        let mut step = (wanted - bytes).next_power_of_two() / 2;
        while step >= unit {
            grow_by(&*file, &mut bytes, step, wanted)?;
            step /= 2;
        }
    }
    if bytes != had {
        file.sync()?;
        file.drop_cache();
    }
    Ok((bytes, shortage.filter(|_| bytes < wanted)))
}

/// Returns whether the file has grown by `step`, which it does only up to `limit`.
fn grow_by(file: &dyn StorageFile, bytes: &mut u64, step: u64, limit: u64) -> Result<bool> {
    let to = *bytes + step;
    Ok(to <= limit && grow(file, bytes, to)?.is_none())
}

/// Allocates the file up to `to`. If the disk is too full, changes nothing and returns that error.
fn grow(file: &dyn StorageFile, bytes: &mut u64, to: u64) -> Result<Option<Error>> {
    let write_zeros = |is_reserved| if is_reserved { Ok(()) } else { file.write_zeros(*bytes, to) };
    match file.reserve(to).and_then(write_zeros) {
        Ok(()) => {
            *bytes = to;
            Ok(None)
        }
        // A failed allocation can leave a part of its blocks.
        Err(error) if error.is_shortage() => file.set_bytes(*bytes).map(|()| Some(error)),
        Err(error) => Err(error),
    }
}
