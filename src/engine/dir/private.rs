//! Keeps other users out of a copy that cannot take the rights of its private source, on Unix: a
//! replica, an archive, and a log from an archive or a pipe.
//!
//! Its directory is closed to them. But one in which everybody may write is shared with other
//! programs, another user's cannot be changed, and a change could clear a setgid bit. Such a
//! directory stays open, and each file in it is closed instead ([`file_limit`]).

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::Path;

use crate::engine::dir::log_dir::create_all;
use crate::engine::dir::target_dir::{is_draft, parent_of};
use crate::error::{Error, Result};
use crate::io::{ENTER, Grant, Rights, StdStorage, Storage, WRITE, adopt, open_unfollowed};

/// The empty file beside the draft of a replacement which says that its source is private.
const MARKER: &str = "private";

/// The rights for a directory that an operator has prepared with `rights`.
pub(crate) fn closed_dir(rights: &Rights) -> Rights {
    if rights.mode() & WRITE == 0 { rights.closed() } else { rights.clone() }
}

/// The most that a file may grant in a directory with these rights.
pub(crate) fn file_limit(dir: &Rights) -> Option<Rights> {
    dir.admits_others().then(|| dir.closed().admitting(ENTER))
}

/// Creates `dir` for its owner alone, unless it exists.
pub(crate) fn create_closed(dir: &Path) -> Result<()> {
    create_all(parent_of(dir))?;
    match DirBuilder::new().mode(0o700).create(dir) {
        Ok(()) => StdStorage::new(dir).sync_parent(),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        Err(error) => {
            Err(Error::io("create the directory", dir, error).or_no_space(dir.to_path_buf(), 0))
        }
    }
}

/// Closes the existing directory `dir` to other users if it can, durably.
pub(crate) fn close(dir: &Path) -> Result<()> {
    if is_draft(dir) {
        // Its files will move, so it is the log's directory that must be closed.
        let marker = dir.with_file_name(MARKER);
        let created = crate::open_file(File::options().append(true).create(true), &marker);
        return created.map(drop).map_err(|error| Error::io("create", marker, error));
    }
    // The path may end in a symbolic link.
    let real = dir.join(".");
    let closed = Grant::like_dir(&real).and_then(|found| {
        let rights = closed_dir(&found.rights);
        if rights == found.rights { Ok(()) } else { Grant { rights, ..found }.give_to_dir(&real) }
    });
    unless_refused(dir, closed)
}

/// Whether [`close`] was called for the draft of a replacement.
pub(crate) fn is_draft_private(draft: &Path) -> io::Result<bool> {
    draft.with_file_name(MARKER).try_exists()
}

/// Closes the file at `path`, which is in or below `dir`, unless `dir` keeps other users out.
pub(crate) fn close_file(dir: &Path, path: &Path) -> Result<()> {
    let closed = Grant::like_dir(dir).and_then(|found| {
        let Some(limit) = file_limit(&found.rights) else { return Ok(()) };
        let own = Grant::like_file(path)?;
        Grant { rights: own.rights.within(&limit), ..own }.give_durably(path)
    });
    unless_refused(path, closed)
}

/// If root has made the empty subdirectory `inner`, gives it the owner of the directory above. Its
/// files then get that owner as well.
pub(crate) fn adopt_dir(inner: &Path) -> Result<()> {
    let adopt = || {
        let file = open_unfollowed(inner)?;
        let is_empty = fs::read_dir(inner)?.next().is_none();
        if is_empty && adopt(&file, &inner.join(".."))? {
            file.sync_all()?;
        }
        Ok(())
    };
    // A link is the operator's own arrangement.
    let is_dir = fs::symlink_metadata(inner).is_ok_and(|found| found.is_dir() && found.uid() == 0);
    if is_dir { unless_refused(inner, adopt()) } else { Ok(()) }
}

/// Skips a change that this user or this file system cannot make. After any other failure, a later
/// attempt can succeed, whereas skipping it would leave a private log open to everybody.
fn unless_refused(path: &Path, changed: io::Result<()>) -> Result<()> {
    use ErrorKind::{PermissionDenied, Unsupported};
    match changed {
        Err(error) if !matches!(error.kind(), PermissionDenied | Unsupported) => {
            Err(Error::io("set the permissions of", path, error))
        }
        _ => Ok(()),
    }
}
