//! [`Kept`]: the files that must keep their names while a log is open, on Unix.
//!
//! A write to a deleted file succeeds, so only a look at the name shows that no later open will
//! find the records.
//!
//! 1. The files that the log writes are few and open. They are checked often, by their inode.
//! 2. Sealed segments are many. A *pass* checks them in steps, unless the directory is unchanged.
//!
//! Threading: under the storage's lock.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::ops::Bound;

use crate::error::{Error, Result};
use crate::io::portable::dir::Dir;
use crate::io::portable::fs::{Entry, FileIdentity, FileVersion};

/// The number of passes after a change of the directory. Its time may count in steps of two
/// seconds, so a second change can leave the time as it is.
const PASSES_PER_CHANGE: u8 = 3;

#[derive(Debug, Default)]
pub(super) struct Kept {
    written: BTreeMap<String, FileIdentity>,
    sealed: BTreeMap<String, (FileIdentity, FileVersion)>,
    /// The segment with which the current pass continues.
    next: Option<String>,
    dir_version: Option<FileVersion>,
    passes_left: u8,
}

impl Kept {
    /// Keeps the file that first had the name, however often it is called.
    pub(super) fn keep_written(&mut self, dir: &Dir, name: &str) -> Result<()> {
        let found = look_at(dir, name)?;
        self.written.entry(name.to_owned()).or_insert(found.identity);
        Ok(())
    }

    pub(super) fn keep_sealed(&mut self, dir: &Dir, name: &str) -> Result<()> {
        let found = match self.written.remove(name) {
            Some(file) => require_same(dir, name, file)?,
            None => look_at(dir, name)?,
        };
        self.sealed.insert(name.to_owned(), (found.identity, found.version));
        Ok(())
    }

    /// Call this before the log itself removes or renames a file.
    pub(super) fn forget(&mut self, name: &str) {
        self.sealed.remove(name);
    }

    pub(super) fn check_written(&self, dir: &Dir) -> Result<()> {
        self.written.iter().try_for_each(|(name, file)| require_same(dir, name, *file).map(drop))
    }

    /// Checks the written files, and makes one step of a pass. Returns whether the pass is over.
    pub(super) fn check_present(&mut self, dir: &Dir, sealed_max: usize) -> Result<bool> {
        for (name, file) in &self.written {
            if find(dir, name)?.is_some_and(|found| found.identity != *file) {
                return Err(lost(dir, name, None));
            }
        }
        let from = match self.next.take() {
            Some(name) => Bound::Included(name),
            None if self.begins_pass(dir) => Bound::Unbounded,
            None => return Ok(true),
        };
        let mut rest = self.sealed.range_mut((from, Bound::Unbounded));
        for (name, known) in rest.by_ref().take(sealed_max) {
            let Some(found) = find(dir, name)? else { continue };
            // FAT and some FUSE and SMB servers renumber a file that is not open. The log itself
            // changes the length when it trims a segment. Only both together prove another file.
            if found.identity != known.0 && found.version != known.1 {
                return Err(lost(dir, name, None));
            }
            *known = (found.identity, found.version);
        }
        self.next = rest.next().map(|(name, _)| name.clone());
        Ok(self.next.is_none())
    }

    fn begins_pass(&mut self, dir: &Dir) -> bool {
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
