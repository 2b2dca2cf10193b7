//! Closes the directory of a private log's copy to other users, on Unix.
//!
//! A replica, an archive and a log from a pipe cannot take the permissions of their source, and
//! their files get those of the umask. Only the directory keeps other users out.
//!
//! A change that the process may not make is skipped: the directory is then another user's.

use std::fs::{File, Metadata, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

use crate::error::{Error, Result};

/// The mode for a directory that an operator has prepared with `mode`.
pub(crate) fn closed_mode(mode: u32) -> u32 {
    let revoked = match mode {
        // Others have no access, so the operator has already chosen who may read it. Or all may
        // write, as in `/tmp`, and closing it would lock other programs out.
        _ if mode & 0o007 == 0 || mode & 0o002 != 0 => 0,
        // The group may write, so the service may have its access only through the group.
        _ if mode & 0o020 != 0 => 0o007,
        _ => 0o077,
    };
    mode & !revoked
}

/// Closes `dir` to other users. `is_new` says that no operator has prepared it.
pub(crate) fn make_private(dir: &Path, is_new: bool) -> Result<()> {
    change(dir, 0, |file, found| {
        let mode = found.mode() & 0o7777;
        let closed = if is_new { mode & !0o077 } else { closed_mode(mode) };
        if closed == mode { Ok(()) } else { file.set_permissions(Permissions::from_mode(closed)) }
    })
}

/// Applies a change to a directory, and makes it durable before any record is written there.
pub(crate) fn change(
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
