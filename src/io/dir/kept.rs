//! [`Kept`]: the files that must keep their names and their bytes while a log is open, on Unix.
//!
//! A write to a deleted file succeeds, so only a look at the name shows that no later open will
//! find the records.
//!
//! 1. The files that the log writes are few and open. They are checked often, by their inode and
//!    their length.
//! 2. Sealed segments are many. A *pass* checks them in steps. While the directory is unchanged,
//!    none can have been removed, so a pass takes only one small step a second.
//! 3. The log announces its own changes of a name, an inode or a length, so they count as no loss.
//!
//! Threading: under the storage's lock.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::ops::Bound;

use crate::error::{Error, Result, calls};
use crate::format::HEADER_SIZE;
use crate::format::v1::parse_either;
use crate::io::dir::Dir;
use crate::io::dir::fs::{Entry, FileIdentity, FileVersion, OpenMode, read_at};
use crate::io::{Access, bytes_lost};
use crate::sync::plain::Mutex;

/// The number of passes after a change of the directory. Its time may count in steps of two
/// seconds, so a second change can leave the time as it is.
const PASSES_PER_CHANGE: u8 = 3;

/// The number of sealed segments in a small step.
const SMALL_STEP_SEGMENTS: usize = 100;

#[derive(Debug, Default)]
pub(crate) struct Kept {
    written: BTreeMap<String, Known>,
    sealed: BTreeMap<String, Known>,
    /// The segment with which the current pass continues.
    next: Option<String>,
    /// The current pass follows a change of the directory.
    is_urgent: bool,
    dir_version: Option<FileVersion>,
    passes_left: u8,
}

/// A file as it was last seen.
#[derive(Clone, Copy, Debug)]
struct Known {
    identity: FileIdentity,
    /// `None` while the log itself resizes the file.
    version: Option<FileVersion>,
}

impl Known {
    fn of(found: Entry) -> Known {
        Known { identity: found.identity, version: Some(found.version) }
    }

    fn require_length(&self, dir: &Dir, name: &str, found: Entry) -> Result<()> {
        let Some((expected, ..)) = self.version else { return Ok(()) };
        let (bytes, ..) = found.version;
        if bytes < expected {
            let evidence = format!("it has {bytes} of its {expected} bytes");
            return Err(bytes_lost(dir.shown().join(name), &evidence));
        }
        Ok(())
    }

    fn check_written(&self, dir: &Dir, name: &str) -> Result<Entry> {
        let found = require_same(dir, name, self.identity)?;
        self.require_length(dir, name, found)?;
        Ok(found)
    }

    fn check_sealed(&mut self, dir: &Dir, name: &str) -> Result<()> {
        let Some(found) = find(dir, name)? else { return Ok(()) };
        let Some(version) = self.version else { return Ok(()) };
        if found.version != version {
            // FAT, overlayfs and some FUSE and SMB servers renumber a file that is not open, and
            // `touch` changes its time. Only both together prove another file.
            if found.identity != self.identity {
                return Err(lost(dir, name, None));
            }
            self.require_length(dir, name, found)?;
            let Ok(has_batch) = begins_with_batch(dir, name) else { return Ok(()) };
            if !has_batch {
                return Err(bytes_lost(dir.shown().join(name), "its first batch is gone"));
            }
        }
        *self = Known::of(found);
        Ok(())
    }
}

impl Kept {
    /// Keeps the file that first had the name, however often it is called.
    pub(crate) fn keep_written(&mut self, dir: &Dir, name: &str) -> Result<()> {
        let found = look_at(dir, name)?;
        self.written.entry(name.to_owned()).or_insert(Known::of(found));
        Ok(())
    }

    pub(crate) fn keep_sealed(&mut self, dir: &Dir, name: &str) -> Result<()> {
        let found = match self.written.remove(name) {
            Some(known) => known.check_written(dir, name)?,
            None => look_at(dir, name)?,
        };
        self.sealed.insert(name.to_owned(), Known::of(found));
        Ok(())
    }

    /// Call this before the log itself removes or renames a file.
    pub(crate) fn forget(&mut self, name: &str) {
        self.sealed.remove(name);
    }

    /// Gives the name of the file `old` to its copy `temp`, and keeps that instead.
    pub(super) fn replace(
        &mut self,
        dir: &Dir,
        name: &str,
        old: FileIdentity,
        temp: &str,
    ) -> Result<()> {
        // Otherwise the copy would overwrite another program's file, and hide the loss.
        require_same(dir, name, old)?;
        let copy = look_at(dir, temp)?;
        dir.rename(temp, name)
            .map_err(|it| Error::io(calls::RENAME, dir.shown().join(temp), it))?;
        if let Some(known) = self.known(name) {
            known.identity = copy.identity;
        }
        Ok(())
    }

    fn known(&mut self, name: &str) -> Option<&mut Known> {
        self.written.get_mut(name).or(self.sealed.get_mut(name))
    }

    pub(crate) fn check_written(&self, dir: &Dir) -> Result<()> {
        self.written.iter().try_for_each(|(name, known)| known.check_written(dir, name).map(drop))
    }

    /// Checks the written files, and makes one step of a pass. Returns false if the next step must
    /// follow soon.
    pub(crate) fn check_present(&mut self, dir: &Dir, sealed_max: usize) -> Result<bool> {
        for (name, known) in &self.written {
            let Some(found) = find(dir, name)? else { continue };
            if found.identity != known.identity {
                return Err(lost(dir, name, None));
            }
            known.require_length(dir, name, found)?;
        }
        if !self.is_urgent && self.needs_urgent_pass(dir) {
            self.is_urgent = true;
            self.next = None;
        }
        let step = if self.is_urgent { sealed_max } else { sealed_max.min(SMALL_STEP_SEGMENTS) };
        let from = self.next.take().map_or(Bound::Unbounded, Bound::Included);
        let mut rest = self.sealed.range_mut((from, Bound::Unbounded));
        for (name, known) in rest.by_ref().take(step) {
            known.check_sealed(dir, name)?;
        }
        self.next = rest.next().map(|(name, _)| name.clone());
        self.is_urgent &= self.next.is_some();
        Ok(!self.is_urgent)
    }

    fn needs_urgent_pass(&mut self, dir: &Dir) -> bool {
        let version = dir.entry(".").ok().map(|found| found.version);
        if version.is_none() || version != self.dir_version {
            self.dir_version = version;
            self.passes_left = PASSES_PER_CHANGE;
        }
        let is_needed = self.passes_left > 0;
        self.passes_left -= u8::from(is_needed);
        is_needed
    }
}

/// Runs the log's own `resize` of `name`, without the lock, because it may wait for the disk.
pub(crate) fn resizing(
    kept: &Mutex<Kept>,
    dir: &Dir,
    name: &str,
    resize: &dyn Fn() -> Result<()>,
) -> Result<()> {
    dir.require_own_process()?;
    if let Some(known) = kept.lock().known(name) {
        // The new length would hide that the file has been shortened.
        if let Ok(found) = dir.entry(name) {
            known.require_length(dir, name, found)?;
        }
        known.version = None;
    }
    let resized = resize();
    let mut kept = kept.lock();
    if let Some(known) = kept.written.get_mut(name) {
        known.version = dir.entry(name).ok().map(|found| found.version);
    } else if let Some(known) = kept.sealed.get_mut(name)
        && let Ok(found) = dir.entry(name)
    {
        *known = Known::of(found);
    }
    resized
}

fn begins_with_batch(dir: &Dir, name: &str) -> io::Result<bool> {
    let (file, _) = dir.open(name, OpenMode::Buffered(Access::Read))?;
    let mut bytes = [0; HEADER_SIZE];
    let len = read_at(&file, &mut bytes, 0)?;
    Ok(parse_either(&bytes[..len]).is_ok())
}

fn look_at(dir: &Dir, name: &str) -> Result<Entry> {
    dir.entry(name).map_err(|source| Error::io("look at", dir.shown().join(name), source))
}

fn require_same(dir: &Dir, name: &str, file: FileIdentity) -> Result<Entry> {
    dir.entry(name).ok().filter(|found| found.identity == file).ok_or_else(|| lost(dir, name, None))
}

/// Fails if `name` is gone. `None` after an error that proves nothing, such as a lack of memory.
fn find(dir: &Dir, name: &str) -> Result<Option<Entry>> {
    match dir.entry(name) {
        Err(error) if is_gone(&error) => Err(lost(dir, name, Some(error))),
        found => Ok(found.ok()),
    }
}

fn is_gone(error: &io::Error) -> bool {
    use ErrorKind::{NotADirectory, NotFound, StaleNetworkFileHandle};
    matches!(error.kind(), NotFound | NotADirectory | StaleNetworkFileHandle)
}

fn lost(dir: &Dir, name: &str, cause: Option<io::Error>) -> Error {
    let why = match dir.is_in_place() {
        Err(error) if is_gone(&error) => {
            "the file was removed or replaced while the log was open, and the log's directory is \
             gone; find the program that did it, restore the log, then open the log again"
        }
        _ => {
            "the file was removed or replaced while the log was open; find the program that did \
             it, then open the log again"
        }
    };
    let why = cause.map_or(why.to_owned(), |cause| format!("{cause}: {why}"));
    Error::io("find", dir.shown().join(name), io::Error::other(why))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renumbered_segment_that_the_log_trims_is_not_lost() {
        let temp = tempfile::tempdir().unwrap();
        let file = std::fs::File::create(temp.path().join("a")).unwrap();
        file.set_len(100).unwrap();
        let dir = Dir::new(temp.path().to_path_buf());
        let kept = Mutex::new(Kept::default());
        kept.lock().keep_sealed(&dir, "a").unwrap();
        kept.lock().known("a").unwrap().identity.1 += 1;
        let check = || kept.lock().check_present(&dir, 1).map(drop);
        let trim = || {
            file.set_len(50).unwrap();
            check()
        };
        resizing(&kept, &dir, "a", &trim).unwrap();
        check().unwrap();
        file.set_len(49).unwrap();
        assert!(check().unwrap_err().to_string().contains("49 of its 50 bytes"));
    }
}
