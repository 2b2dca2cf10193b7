//! Grows and shrinks emergency files.

use std::ops::RangeInclusive;
use std::sync::atomic::Ordering;

use crate::error::{Error, Result};
use crate::filesystem::free_bytes;
use crate::io::emergency::{Cover, EmergencyFiles, Size};
use crate::io::{Access, Storage, StorageFile, ballast, remove_if_shared};

/// Free space is ample if it exceeds both of these.
const AMPLE_SEGMENTS: u64 = 8;
const AMPLE_BYTES_MIN: u64 = 1 << 30;

impl EmergencyFiles {
    /// Grows the files that were found at open to their sizes for `cover`.
    pub(crate) fn resume(&self, storage: &dyn Storage, cover: Cover) -> Result<()> {
        self.is_in_use.store(true, Ordering::Relaxed);
        for name in &self.names {
            // Copying or restoring a directory can turn zeros into holes, which hold no space.
            let Some(file) = open_existing(storage, name)? else { continue };
            let bytes = file.bytes()?;
            if ballast::is_missing(storage)? {
                reallocate(storage, &*file, bytes)?;
            }
            match (bytes > 0).then(|| file.reserve(bytes)) {
                Some(Err(error)) if error.is_shortage() => {
                    drop(file);
                    storage.remove(name)?;
                }
                Some(Err(error)) => return Err(error),
                Some(Ok(_)) | None => {}
            }
        }
        // The caller may not have set `copy_bytes` yet.
        self.resize_with(storage, cover, false)
    }

    /// Sizes the files for `now`, and then for `next` if the disk has space for all of that. Then
    /// completes the ballast. Fails unless everything fits.
    pub(crate) fn fill(&self, storage: &dyn Storage, now: Cover, next: Cover) -> Result<()> {
        if self.names.is_empty() {
            return ballast::require(storage);
        }
        // On macOS, preallocating a segment means writing it twice, so that waits until it matters.
        let ample_bytes = (AMPLE_SEGMENTS * next.largest).max(AMPLE_BYTES_MIN);
        let is_ample = storage.dir_file().and_then(free_bytes).is_some_and(|it| it > ample_bytes);
        self.has_ample_space.store(is_ample, Ordering::Relaxed);
        if !self.is_in_use.swap(true, Ordering::Relaxed) {
            // Nothing was set aside when the largest segment was written, so it may never fit
            // twice. Deletes then come first, because they can make its copy unnecessary.
            self.resize(
                storage,
                Cover { largest: now.deletes, allowance: 0, kept_allowance: 0, ..now },
            )?;
        }
        if !self.suffice_for(next) {
            self.resize(storage, now)?;
        }
        // The surplus of one file could be the space that the next one needs for `now`.
        let filled =
            self.resize(storage, next).and_then(|()| ballast::require_leaving_slack(storage));
        filled.or_else(|error| self.resize(storage, now).and(Err(error)))
    }

    /// Gives each file its size for `cover`, or as much of it as the disk has.
    pub(crate) fn resize(&self, storage: &dyn Storage, cover: Cover) -> Result<()> {
        self.resize_with(storage, cover, true)
    }

    /// Whether another program has deleted a file, or made a hard link to it.
    pub(crate) fn lack_one(&self, storage: &dyn Storage) -> bool {
        let sizes = self.sizes.lock().clone();
        let mut held = self.names.iter().zip(sizes).filter(|(_, size)| size.bytes > 0);
        // To a watcher of the directory, closing a file that was open for writing is a change.
        held.any(|(name, _)| match storage.open(name, Access::Read) {
            Err(error @ Error::Io { .. }) => error.is_missing(),
            _ => storage.is_shared(name),
        })
    }

    fn resize_with(&self, storage: &dyn Storage, cover: Cover, may_shrink: bool) -> Result<()> {
        // Deletes come before the part of the allowance that a pass may have used up for good.
        let essential = Cover { allowance: cover.kept_allowance, ..cover };
        if essential != cover && !self.suffice_for(essential) {
            self.resize_in_order(storage, essential, may_shrink)?;
        }
        self.resize_in_order(storage, cover, may_shrink)
    }

    fn resize_in_order(&self, storage: &dyn Storage, cover: Cover, may_shrink: bool) -> Result<()> {
        let mut outcome = Ok(());
        for (at, name) in self.names.iter().enumerate() {
            let wanted = self.bytes(at, cover);
            // The space that an incomplete file could not use is less than a unit.
            let least = if outcome.is_ok() { wanted } else { 0 };
            let most = if may_shrink { wanted } else { u64::MAX };
            let (bytes, shortage) = resize_file(storage, name, least..=most, self.unit)?;
            self.sizes.lock()[at] = Size { bytes, is_complete: bytes >= wanted };
            outcome = outcome.and(shortage.map_or(Ok(()), Err));
        }
        outcome
    }
}

/// Allocates a file again, if the disk has space to spare. In a log without a ballast, it may be
/// one extent of a full segment, all of which btrfs keeps however short the file has become.
fn reallocate(storage: &dyn Storage, file: &dyn StorageFile, bytes: u64) -> Result<()> {
    match ballast::leaving_slack(storage, bytes, || file.set_bytes(0)) {
        Ok(()) if bytes > 0 => grow(storage, file, &mut 0, bytes).map(drop),
        Err(error) if error.is_shortage() => Ok(()),
        other => other,
    }
}

fn open_existing(storage: &dyn Storage, name: &str) -> Result<Option<Box<dyn StorageFile>>> {
    remove_if_shared(storage, name)?;
    match storage.open(name, Access::Write) {
        Err(error) if error.is_missing() => Ok(None),
        opened => opened.map(Some),
    }
}

/// Returns the new size of the file, and the error that has kept it below `allowed`.
fn resize_file(
    storage: &dyn Storage,
    name: &str,
    allowed: RangeInclusive<u64>,
    unit: u64,
) -> Result<(u64, Option<Error>)> {
    let wanted = *allowed.start();
    let file = match open_existing(storage, name)? {
        Some(file) => file,
        None if wanted == 0 => return Ok((0, None)),
        None => match storage.open(name, Access::Create) {
            Err(error) if error.is_shortage() => return Ok((0, Some(error))),
            created => created?,
        },
    };
    let had = file.bytes()?;
    let mut bytes = had.min(*allowed.end()) / unit * unit;
    if bytes != had {
        shorten(&*file, bytes)?;
    }
    let mut shortage = None;
    if bytes < wanted {
        shortage = grow(storage, &*file, &mut bytes, wanted)?;
    }
    // Each refused write comes here, and usually finds not even one free unit.
    if shortage.is_some() && grow_by(storage, &*file, &mut bytes, unit, wanted)? {
        let mut step = (wanted - bytes).next_power_of_two() / 2;
        while step >= unit {
            grow_by(storage, &*file, &mut bytes, step, wanted)?;
            step /= 2;
        }
    }
    if bytes != had {
        file.sync()?;
        file.drop_cache();
    }
    Ok((bytes, shortage.filter(|_| bytes < wanted)))
}

/// At a btrfs quota even this needs space. The file then keeps its surplus until the next resize.
fn shorten(file: &dyn StorageFile, bytes: u64) -> Result<()> {
    match file.set_bytes(bytes) {
        Err(error) if error.is_shortage() => Ok(()),
        shortened => shortened,
    }
}

/// Returns whether the file has grown by `step`, which it does only up to `limit`.
fn grow_by(
    storage: &dyn Storage,
    file: &dyn StorageFile,
    bytes: &mut u64,
    step: u64,
    limit: u64,
) -> Result<bool> {
    let to = *bytes + step;
    Ok(to <= limit && grow(storage, file, bytes, to)?.is_none())
}

/// Allocates the file up to `to`. If the disk is too full, changes nothing and returns that error.
fn grow(
    storage: &dyn Storage,
    file: &dyn StorageFile,
    bytes: &mut u64,
    to: u64,
) -> Result<Option<Error>> {
    let write_zeros =
        |is_allocated| if is_allocated { Ok(()) } else { file.write_zeros(*bytes, to) };
    match ballast::leaving_slack(storage, to - *bytes, || file.reserve(to).and_then(write_zeros)) {
        Ok(()) => {
            *bytes = to;
            Ok(None)
        }
        // A failed allocation can leave a part of its blocks.
        Err(error) if error.is_shortage() => shorten(file, *bytes).map(|()| Some(error)),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::StdStorage;
    use crate::io::hooked::Hooked;

    #[test]
    fn the_check_for_deleted_files_opens_none_for_writing() {
        let dir = tempfile::tempdir().unwrap();
        let storage = StdStorage::new(dir.path());
        let files = EmergencyFiles::new(vec!["file".to_owned()], 4096);
        files.resize(&storage, Cover::of(4096, 4096, std::iter::empty(), false)).unwrap();
        // This storage panics if a file is opened for writing.
        let read_only = Hooked::new(StdStorage::new(dir.path()), |_| ());
        assert!(!files.lack_one(&read_only));
        storage.remove("file").unwrap();
        assert!(files.lack_one(&read_only));
    }
}
