//! The owner and the mode of a new replica's directory, on Unix.
//!
//! Users and groups differ between machines, so a replica takes neither from its leader. It learns
//! only whether everybody can read the leader's log.
//!
//! A change that the process may not make is skipped: the directory is then another user's.

use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

use crate::engine::dir::private::change;
pub(super) use crate::engine::dir::private::make_private;
use crate::error::{Error, Result};

/// Closes `dir` to other users if they cannot enter `replica`, whose files are about to move there.
/// Only the directory keeps them from the segments that the replica gets later.
pub(crate) fn keep_private(replica: &Path, dir: &Path) -> Result<()> {
    let found = replica.metadata().map_err(|error| Error::io("open", replica, error))?;
    if found.mode() & 0o007 == 0 { make_private(dir, false) } else { Ok(()) }
}

/// If root has made the empty subdirectory `inner`, gives it the owner of the directory above,
/// unless that is shared. Its files then get that owner as well.
pub(super) fn inherit_owner(inner: &Path) -> Result<()> {
    // Follow no link. The owner of the directory above could replace `inner` with one, and so make
    // root change the owner of another directory.
    change(inner, libc::O_NOFOLLOW, |file, found| {
        let above = inner.join("..").metadata()?;
        let shared = if above.gid() == found.gid() { 0o022 } else { 0o002 };
        let is_empty = inner.read_dir()?.next().is_none();
        match found.uid() == 0 && above.uid() != 0 && above.mode() & shared == 0 && is_empty {
            true => fchown(file, Some(above.uid()), Some(above.gid())),
            false => Ok(()),
        }
    })
}
