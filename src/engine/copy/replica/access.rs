//! The owner and the mode of a new replica's directory, on Unix.
//!
//! Users and groups differ between machines, so a replica takes neither from its leader. It learns
//! only whether everybody can read the leader's log.
//!
//! A change that the process may not make is skipped: the directory is then another user's.

use std::fs::{File, Metadata, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::Path;

use crate::error::{Error, Result};

/// Closes `dir` to other users if they cannot enter `replica`, whose files are about to move there.
/// Only the directory keeps them from the segments that the replica gets later.
pub(crate) fn keep_private(replica: &Path, dir: &Path) -> Result<()> {
    let found = replica.metadata().map_err(|error| Error::io("open", replica, error))?;
    if found.mode() & 0o007 == 0 { make_private(dir, false) } else { Ok(()) }
}

/// Closes `dir` to other users. `is_new` says that no operator has prepared it.
pub(super) fn make_private(dir: &Path, is_new: bool) -> Result<()> {
    change(dir, 0, |file, found| {
        let mode = found.mode() & 0o7777;
        let revoked = match mode {
            _ if is_new => 0o077,
            // Others have no access, so the operator has already chosen who may read it. Or all may
            // write, as in `/tmp`, and closing it would lock other programs out.
            _ if mode & 0o007 == 0 || mode & 0o002 != 0 => return Ok(()),
            // The group may write, so the service may have its access only through the group.
            _ if mode & 0o020 != 0 => 0o007,
            _ => 0o077,
        };
        file.set_permissions(Permissions::from_mode(mode & !revoked))
    })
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

/// Applies a change to a directory, and makes it durable before any record is written there.
fn change(
    dir: &Path,
    flags: i32,
    apply: impl FnOnce(&File, Metadata) -> io::Result<()>,
) -> Result<()> {
    let mut options = OpenOptions::new();
    let opened = crate::open_file(options.read(true).custom_flags(libc::O_DIRECTORY | flags), dir);
    match opened.and_then(|file| apply(&file, file.metadata()?).map(|()| file)) {
        Ok(file) => file.sync_all().map_err(|error| Error::io("sync directory", dir, error)),
        Err(error) => {
            // Without a free descriptor, the change was not tried. Skipping it would leave a
            // private log open to everybody, whereas a later attempt can succeed.
            let error = Error::io("open", dir, error);
            if error.lacks_descriptors() { Err(error) } else { Ok(()) }
        }
    }
}
