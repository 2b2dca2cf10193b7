//! A new directory that appears when it is complete: for backups, salvages, imports and copies.
//!
//! ```text
//! NAME.PROCESS-NUMBER.partial/ringwal-partial    the marker, which its process keeps locked
//!                             content/           becomes NAME
//! ```
//!
//! 1. Concurrent attempts have different names. The second one to finish finds its target taken.
//! 2. After an error the temporary directory is removed. A signal that ends the process may remove
//!    it as well ([`remove_unfinished`]); from then on it cannot become NAME.
//! 3. What a killed process left is removed by the next attempt for the same NAME, but only if the
//!    marker has the right content, or none yet, and is not locked; or if the directory is empty.
//!    An attempt that loses its directory in this way, before it has locked the marker, takes
//!    another one.
//! 4. Which directory may be replaced is decided in [`target_dir`](super::target_dir).
//!
//! Threading: any. The lock of the list is a leaf.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use crate::engine::dir::log_dir::create_all;
use crate::engine::dir::target_dir;
use crate::engine::dir::target_dir::{found, parent_of, require_empty};
use crate::error::{Error, Result};
use crate::io::{StdStorage, Storage};
use crate::mutation::mutated;
use crate::sync::plain::Mutex;

/// The number in the next temporary name of this process.
static NEXT: AtomicU32 = AtomicU32::new(0);
/// The temporary directories of this process. One becomes its target only while it is listed.
static UNDER_WAY: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

/// How many names are tried before giving up.
const PARTIALS_MAX: u32 = 1000;
const ENDING: &str = ".partial";
/// The marker file of a temporary directory, and its content.
const MARKER: &str = "ringwal-partial";
const MARKER_TEXT: &[u8] = b"an unfinished copy of a log; it may be removed\n";
/// Its content where files cannot be locked: nobody knows whether the copy is still being made.
const UNLOCKED_TEXT: &[u8] = b"an unfinished copy of a log; remove it if no process makes it\n";
/// The subdirectory that becomes the target; the marker lies beside it.
const CONTENT: &str = "content";

/// A directory under a temporary name, which only its owner may read.
#[derive(Debug)]
pub(crate) struct PartialDir {
    /// What the caller called it.
    given: PathBuf,
    /// The directory that it replaces.
    target: PathBuf,
    partial: PathBuf,
    /// The marker file, locked, until the directory is removed.
    marker: Option<File>,
}

impl PartialDir {
    /// Makes a temporary directory beside `dir`, which must be missing or empty. The directories
    /// above it may be missing.
    pub(crate) fn create(dir: &Path) -> Result<PartialDir> {
        let target = target_dir::replaceable(dir)?;
        create_all(parent_of(&target))?;
        PartialDir::beside(dir, target)
    }

    /// Makes a temporary directory for `target`, which the caller called `given`. Removes what
    /// killed attempts have left.
    pub(crate) fn beside(given: &Path, target: PathBuf) -> Result<PartialDir> {
        let failed = |op| {
            let target = &target;
            move |error| Error::io(op, target, error).or_no_space(target.clone(), 0)
        };
        remove_leftovers(&target);
        // With the lock in hand, so that a signal finds all of it or nothing.
        let mut under_way = UNDER_WAY.lock();
        let made = with_temporary_name(&target, |partial| {
            create_private(partial)?;
            marked(partial).inspect_err(|_| drop(remove(partial, None)))
        });
        let (partial, marker) = made.map_err(failed("making the new directory"))?;
        under_way.push(partial.clone());
        Ok(PartialDir { given: given.to_path_buf(), target, partial, marker: Some(marker) })
    }

    /// The path at which the caller makes the directory's content.
    pub(crate) fn content(&self) -> PathBuf {
        self.partial.join(CONTENT)
    }

    /// Renames the directory to its target, durably. On Unix, it first gets the owner and the mode
    /// for a copy of `source`.
    #[cfg_attr(not(unix), allow(unused_variables, reason = "only Unix has modes"))]
    pub(crate) fn finish(self, source: Option<&Path>) -> Result<()> {
        let (given, content) = (&self.given, self.content());
        let failed = |op| move |error| Error::io(op, given, error);
        let replaced = found(&self.target).map_err(failed("replace"))?;
        if replaced.is_some() {
            require_empty(given)?;
        }
        #[cfg(unix)]
        target_dir::permissions::CopyPermissions::new(
            source,
            parent_of(&self.target),
            replaced.as_ref(),
        )
        .apply_to_dir(&content, replaced.as_ref())
        .map_err(failed("set the permissions of"))?;
        let under_way = UNDER_WAY.lock();
        if !under_way.contains(&self.partial) {
            return Err(failed("make")(io::Error::other("a signal has ended this process")));
        }
        target_dir::replace(&content, &self.target, given)?;
        drop(under_way);
        StdStorage::new(&self.target).sync_parent()
    }
}

impl Drop for PartialDir {
    fn drop(&mut self) {
        let mut under_way = UNDER_WAY.lock();
        // Best effort: a later attempt removes the rest.
        let _ = remove(&self.partial, self.marker.take());
        under_way.retain(|partial| *partial != self.partial);
    }
}

/// Removes the new directories that this process has not finished, before a signal ends it. Each
/// call that is making one fails.
#[cfg(feature = "internals")]
pub fn remove_unfinished() {
    /// So often, because files may be created in a directory while it is being removed.
    const TRIES_MAX: u32 = 100;
    let mut under_way = UNDER_WAY.lock();
    for partial in under_way.drain(..) {
        let _is_gone = (0..TRIES_MAX).any(|_| remove(&partial, None).is_ok());
    }
}

fn create_private(dir: &Path) -> io::Result<()> {
    #[allow(unused_mut, reason = "only Unix has modes")]
    let mut builder = fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.create(dir)
}

/// Makes the marker of a new directory and locks it. An error of the kind `AlreadyExists` if
/// another attempt takes the directory for a leftover.
fn marked(partial: &Path) -> io::Result<File> {
    let is_taken = || Err(ErrorKind::AlreadyExists.into());
    let path = partial.join(MARKER);
    let mut marker = match crate::open_file(OpenOptions::new().write(true).create_new(true), &path)
    {
        Err(error) if error.kind() == ErrorKind::NotFound => return is_taken(),
        opened => opened?,
    };
    let text = match marker.try_lock() {
        Ok(()) => MARKER_TEXT,
        Err(TryLockError::WouldBlock) => return is_taken(),
        Err(TryLockError::Error(_)) => UNLOCKED_TEXT,
    };
    // Whoever removes a directory has the lock until the marker is gone.
    if !path.exists() {
        return is_taken();
    }
    marker.write_all(text)?;
    Ok(marker)
}

/// Removes the temporary directories that killed attempts have left, as far as possible.
fn remove_leftovers(target: &Path) {
    let Some(name) = target.file_name().and_then(|name| name.to_str()) else { return };
    let Ok(entries) = fs::read_dir(parent_of(target)) else { return };
    for entry in entries.flatten() {
        let is_leftover = |entry: &str| {
            let middle = entry.strip_prefix(name)?.strip_prefix('.')?.strip_suffix(ENDING)?;
            let (process, number) = middle.split_once('-')?;
            (process.parse::<u32>().is_ok() && number.parse::<u32>().is_ok()).then_some(())
        };
        if entry.file_name().to_str().and_then(is_leftover).is_some() {
            let _ = remove_leftover(&entry.path());
        }
    }
}

fn remove_leftover(partial: &Path) -> io::Result<()> {
    let path = partial.join(MARKER);
    let marker = match crate::open_file(OpenOptions::new().read(true).write(true), &path) {
        // This removes an empty directory only.
        Err(error) if error.kind() == ErrorKind::NotFound => return fs::remove_dir(partial),
        opened => opened?,
    };
    if marker.try_lock().is_err() {
        return Ok(());
    }
    let mut text = Vec::new();
    (&marker).take(MARKER_TEXT.len() as u64 + 1).read_to_end(&mut text)?;
    match text.is_empty() || text == MARKER_TEXT || mutated("kv_remove_unmarked") {
        true => remove(partial, Some(marker)),
        false => Ok(()),
    }
}

/// Removes the content and the marker of a temporary directory, and the directory if nothing else
/// is in it. Then the marker is unlocked, if the caller has it.
fn remove(partial: &Path, marker: Option<File>) -> io::Result<()> {
    // Another attempt may remove the same, and the marker may not have been made.
    let gone = |removed: io::Result<()>| match removed {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    };
    // On Windows a file that is open may keep its name, and with it the directory.
    let marker = marker.filter(|_| cfg!(not(windows)));
    let removed = gone(fs::remove_dir_all(partial.join(CONTENT)))
        .and_then(|()| gone(fs::remove_file(partial.join(MARKER))));
    // A forked child may have the file open, too. And on FUSE, an open file keeps its directory.
    let unlocked = marker.map_or(Ok(()), |marker| marker.unlock());
    removed.and_then(|()| gone(fs::remove_dir(partial))).and(unlocked)
}

/// Makes something beside `target` under a temporary name that is not taken.
pub(crate) fn with_temporary_name<T>(
    target: &Path,
    make: impl Fn(&Path) -> io::Result<T>,
) -> io::Result<(PathBuf, T)> {
    let Some(name) = target.file_name() else {
        let reason = "it does not end in a name";
        return Err(io::Error::new(ErrorKind::InvalidFilename, reason));
    };
    let process = std::process::id();
    let mut tries = 0;
    loop {
        let mut partial = name.to_owned();
        // Never the same number twice: another attempt may still be removing an old directory.
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        partial.push(format!(".{process}-{number}{ENDING}"));
        let partial = target.with_file_name(partial);
        match make(&partial) {
            Ok(made) => return Ok((partial, made)),
            Err(error) if error.kind() == ErrorKind::AlreadyExists && tries < PARTIALS_MAX => {
                tries += 1;
            }
            Err(error) => return Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_whose_marker_could_not_be_made_does_not_stay() {
        let parent = tempfile::tempdir().unwrap();
        let partial = parent.path().join("new.1-1.partial");
        create_private(&partial).unwrap();
        remove(&partial, None).unwrap();
        assert!(!partial.exists());
    }

    #[test]
    fn an_attempt_whose_directory_is_taken_for_a_leftover_makes_another_one() {
        let parent = tempfile::tempdir().unwrap();
        let target = parent.path().join("new");
        let tries = std::cell::Cell::new(0);
        let (partial, _marker) = with_temporary_name(&target, |partial| {
            create_private(partial)?;
            tries.set(tries.get() + 1);
            if tries.get() == 1 {
                remove_leftovers(&target);
            }
            marked(partial)
        })
        .unwrap();
        assert_eq!(tries.get(), 2);
        remove_leftovers(&target);
        assert!(partial.join(MARKER).exists(), "it is locked");
    }
}
