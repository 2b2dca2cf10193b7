//! A new directory that gets its name only when it is complete: for backups, salvages and imports.
//!
//! ```text
//! NAME.PROCESS-NUMBER.partial/ringwal-partial    the marker, locked by the copying process
//!                             content/           becomes NAME
//! ```
//!
//! 1. Concurrent attempts use different names. The second one to finish finds its target taken.
//! 2. An error removes the temporary directory. So may a signal handler ([`remove_unfinished`]),
//!    after which the directory can no longer become NAME.
//! 3. The next attempt for the same NAME removes the directory of a killed process. It does so only
//!    if the directory is empty, or if the marker is unlocked and is empty or has the expected
//!    text. An attempt that loses its directory this way, before it locks its marker, takes
//!    another.
//! 4. [`target_dir`](super::target_dir) decides which directory may be replaced, and the
//!    permissions.
//! 5. An encrypted NAME is replaced only with a directory that has the same encryption. One with
//!    the setgid bit passes its group on.
//!
//! Threading: any thread. No other lock is taken while the list of directories is locked.

use std::cell::Cell;
use std::fs::{self, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use crate::engine::dir::log_dir::create_all;
use crate::engine::dir::target_dir;
use crate::engine::dir::target_dir::{found, parent_of, require_empty};
#[cfg(unix)]
use crate::engine::dir::{private, target_dir::permissions::CopyPermissions};
use crate::error::{Error, Result};
use crate::io::{Access, OpenMode, StdStorage, Storage};
use crate::segment::name::is_replacement;
use crate::sync::Process;
use crate::sync::plain::Mutex;
use crate::sys::{PerProcess, ProcessFile, is_encrypted};

/// The number in the next temporary name of this process.
static NEXT: AtomicU32 = AtomicU32::new(0);
/// The temporary directories of this process. One becomes its target only while it is listed.
static UNFINISHED: PerProcess<Mutex<Vec<PathBuf>>> = PerProcess::new();

/// The most temporary names that are tried.
const PARTIALS_MAX: u32 = 1000;
const ENDING: &str = ".partial";
/// The marker file of a temporary directory, and its content.
const MARKER: &str = "ringwal-partial";
const MARKER_TEXT: &[u8] = b"an unfinished copy of a log; it may be removed\n";
/// The marker's content where files cannot be locked, so that a running copy cannot be detected.
const UNLOCKED_TEXT: &[u8] = b"an unfinished copy of a log; remove it if no process makes it\n";
/// The subdirectory that becomes the target.
const CONTENT: &str = "content";

/// A directory under a temporary name, which only its owner may read.
#[derive(Debug)]
pub(crate) struct PartialDir {
    /// The path as the caller gave it, for errors.
    given: PathBuf,
    /// The directory that it replaces.
    target: PathBuf,
    partial: PathBuf,
    /// The marker file, locked, until the directory is removed.
    marker: Option<ProcessFile>,
    process: Process,
}

impl PartialDir {
    /// Creates a temporary directory next to `dir`, which must be missing or empty. Creates missing
    /// parent directories too.
    pub(crate) fn create(dir: &Path) -> Result<PartialDir> {
        let target = target_dir::replaceable(dir)?;
        create_all(parent_of(&target))?;
        PartialDir::beside(dir, target)
    }

    /// Creates a temporary directory for `target`, whose unresolved path is `given`. Removes the
    /// leftovers of killed attempts.
    pub(crate) fn beside(given: &Path, target: PathBuf) -> Result<PartialDir> {
        let failed = |op| {
            let target = &target;
            move |error| Error::io(op, target, error).or_no_space(target.clone(), 0)
        };
        remove_leftovers(&target);
        // Hold the lock, so that a signal handler sees either the whole directory or none.
        let mut unfinished = UNFINISHED.get().lock();
        let is_parent_closed = Cell::new(false);
        let made = with_temporary_name(&target, |partial| {
            create_private(partial).inspect_err(|error| {
                use ErrorKind::{PermissionDenied, ReadOnlyFilesystem};
                is_parent_closed.set(matches!(error.kind(), PermissionDenied | ReadOnlyFilesystem));
            })?;
            let marker = inherit(partial, &target).and_then(|()| marked(partial));
            marker.inspect_err(|_| drop(remove(partial, None)))
        });
        let (partial, marker) = match made {
            Err(error) if is_parent_closed.get() && matches!(found(&target), Ok(Some(_))) => {
                let given = given.display();
                let reason = format!(
                    "{error}; the copy is made there and then takes the place of {given}, so allow \
                     that, or name a new directory inside {given}"
                );
                let source = io::Error::new(error.kind(), reason);
                return Err(Error::io("create a directory in", parent_of(&target), source));
            }
            made => made.map_err(failed("create the new directory"))?,
        };
        unfinished.push(partial.clone());
        Ok(PartialDir {
            given: given.to_path_buf(),
            target,
            partial,
            marker: Some(marker),
            process: Process::current(),
        })
    }

    /// Fails in a forked child.
    pub(crate) fn require_own_process(&self) -> Result<()> {
        self.process.require_own(&self.given)
    }

    /// The path at which the caller creates the content.
    pub(crate) fn content(&self) -> PathBuf {
        self.partial.join(CONTENT)
    }

    /// Renames the directory to its target, durably. On Unix, it first gets the owner and the mode
    /// for a copy of `source`.
    #[cfg_attr(not(unix), allow(unused_variables, reason = "only Unix has modes"))]
    pub(crate) fn finish(self, source: Option<&Path>) -> Result<()> {
        self.require_own_process()?;
        let given = &self.given;
        let content = self.content();
        let failed = |op| move |error| Error::io(op, given, error);
        let replaced = found(&self.target).map_err(failed("replace"))?;
        if replaced.is_some() {
            require_empty(given)?;
        }
        if is_encrypted(&self.target) == Some(true) && is_encrypted(&content) == Some(false) {
            let reason = "it was encrypted after the copy began; make the copy again";
            return Err(failed("replace")(io::Error::other(reason)));
        }
        #[cfg(unix)]
        let content = if !target_dir::is_draft(&self.target) {
            CopyPermissions::new(source, &self.target, replaced.as_ref())
                .apply_to_dir(&content)
                .map_err(failed("set the permissions of"))?
        } else {
            // The replacement gives the files their rights, and must know of a private source.
            if source == Some(Path::new("")) {
                private::close(&self.target)?;
            }
            content
        };
        self.move_out(&content, &self.target)?;
        StdStorage::new(&self.target).sync_parent()
    }

    /// Renames the content, or a directory in it, unless a signal handler has begun to remove it.
    pub(crate) fn move_out(&self, made: &Path, target: &Path) -> Result<()> {
        let unfinished = UNFINISHED.get().lock();
        if !unfinished.contains(&self.partial) {
            let reason = io::Error::other("a signal has ended this process");
            return Err(Error::io("make", &self.given, reason));
        }
        target_dir::replace(made, target, &self.given)?;
        drop(unfinished);
        // A copy that is to replace a log has changed nothing yet.
        if !target.iter().filter_map(|name| name.to_str()).any(is_replacement) {
            crate::changes::note_change();
        }
        Ok(())
    }
}

impl Drop for PartialDir {
    fn drop(&mut self) {
        // The parent is still writing the directory.
        if self.process.is_forked() {
            return;
        }
        let mut unfinished = UNFINISHED.get().lock();
        // Best effort: a later attempt removes the rest.
        let removed = remove(&self.partial, self.marker.take());
        unfinished.retain(|partial| *partial != self.partial);
        // The warning may block, and a signal handler needs the list.
        drop(unfinished);
        if let Err(error) = removed {
            crate::changes::note_change();
            let text = format!("{} is left over; remove it: {error}", self.partial.display());
            crate::error::warnings::warn(text);
        }
    }
}

/// Removes this process's unfinished copies, before a signal ends the process. The calls that are
/// writing them fail.
#[cfg(feature = "internals")]
pub fn remove_unfinished() {
    /// Removal is retried, because another thread may still be creating files in the directory.
    const TRIES_MAX: u32 = 100;
    let mut unfinished = UNFINISHED.get().lock();
    for partial in unfinished.drain(..) {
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

/// Gives the empty directory `partial` the encryption and the group that files in `target` would
/// get. Otherwise the copy would replace an encrypted directory with a plain one, and be readable
/// without the key.
fn inherit(partial: &Path, target: &Path) -> io::Result<()> {
    // The kernel allows no other policy in an encrypted parent than the parent's own.
    if is_encrypted(target) == Some(true) && is_encrypted(parent_of(target)) != Some(true) {
        return recreate_in(partial, target);
    }
    #[cfg(unix)]
    if fs::metadata(target).is_ok_and(|found| crate::io::loses_setgid(&found)) {
        // This user could not give the target's group to a file in it either, if this fails.
        let _inherited = recreate_in(partial, target);
    }
    Ok(())
}

/// Replaces `partial` with a directory that was created in `target`.
///
/// Only a user who has added the key can set a policy, and only a member can set a group. But a new
/// directory inherits both, and keeps them when it is moved. It is moved at once, because a target
/// with the leftover of a killed attempt would be refused as not empty.
fn recreate_in(partial: &Path, target: &Path) -> io::Result<()> {
    let inner = target.join(partial.file_name().expect("a temporary name ends the path"));
    create_private(&inner)?;
    fs::rename(&inner, partial).inspect_err(|_| drop(fs::remove_dir(&inner)))
}

/// Creates and locks the marker of a new directory. Returns `AlreadyExists` if another attempt is
/// removing the directory as a leftover.
fn marked(partial: &Path) -> io::Result<ProcessFile> {
    let is_taken = || Err(ErrorKind::AlreadyExists.into());
    let path = partial.join(MARKER);
    let marker = match OpenMode::Buffered(Access::Create).open(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return is_taken(),
        opened => ProcessFile::new(opened?.0),
    };
    let text = match marker.get()?.try_lock() {
        Ok(()) => MARKER_TEXT,
        Err(TryLockError::WouldBlock) => return is_taken(),
        Err(TryLockError::Error(_)) => UNLOCKED_TEXT,
    };
    // An attempt that removes the directory holds the lock until the marker is gone.
    if !path.try_exists()? {
        return is_taken();
    }
    marker.get()?.write_all(text)?;
    Ok(marker)
}

/// Removes the temporary directories of killed attempts, ignoring errors.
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
        opened => ProcessFile::new(opened?),
    };
    if marker.get()?.try_lock().is_err() {
        return Ok(());
    }
    let mut text = Vec::new();
    marker.get()?.take(MARKER_TEXT.len() as u64 + 1).read_to_end(&mut text)?;
    if text.is_empty() || text == MARKER_TEXT { remove(partial, Some(marker)) } else { Ok(()) }
}

/// Removes the content and the marker of a temporary directory, unlocks the marker, and removes the
/// directory if it is empty.
fn remove(partial: &Path, marker: Option<ProcessFile>) -> io::Result<()> {
    // Another attempt may be removing it too, and the marker may not exist yet.
    let gone = |removed: io::Result<()>| match removed {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    };
    // On Windows, an open file may keep its name, which blocks the removal of its directory.
    let marker = marker.filter(|_| cfg!(not(windows)));
    let removed = gone(fs::remove_dir_all(partial.join(CONTENT)))
        .and_then(|()| gone(fs::remove_file(partial.join(MARKER))));
    // Unlock explicitly, because a new process may share the descriptor. Close before the removal,
    // because on FUSE an open file keeps its directory.
    let unlocked = marker.map_or(Ok(()), |marker| marker.get()?.unlock());
    removed.and_then(|()| gone(fs::remove_dir(partial))).and(unlocked)
}

/// Calls `make` with temporary names next to `target` until it finds an unused one.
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
        // Never reuse a number: another attempt may still be removing the old directory.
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
        assert!(!partial.try_exists().unwrap());
    }

    #[test]
    fn an_attempt_whose_directory_is_taken_for_a_leftover_makes_another_one() {
        let parent = tempfile::tempdir().unwrap();
        let target = parent.path().join("new");
        let tries = Cell::new(0);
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
        assert!(partial.join(MARKER).try_exists().unwrap(), "it is locked");
    }
}
