//! Gives the files that root creates in a log to the log's owner, who must be able to open them.

use std::fs::{File, Metadata, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};

use crate::io::dir::Dir;

/// If root has just created `file` under `name`, gives it the owner and the mode of the log's
/// `state` file, or else the owner of the directory.
///
/// Failures are ignored, because root in a container may lack the right to change owners.
pub(crate) fn inherit_owner(file: &File, name: &str, dir: &Dir) {
    let is_new = |found: &Metadata| found.uid() == 0 && found.len() == 0 && found.nlink() == 1;
    let Some(new) = file.metadata().ok().filter(is_new) else { return };
    // The names of shard 7 start with `s00007-`.
    let prefix = name.get(..7).filter(|it| it.starts_with('s') && it.ends_with('-')).unwrap_or("");
    let owner = match dir.entry(format!("{prefix}state")) {
        Ok(state) if state.is_file && state.uid != 0 => {
            let _ = file.set_permissions(Permissions::from_mode(state.mode & 0o666));
            Some(state)
        }
        // A shared directory does not tell whose log this is.
        _ => dir.entry(".").ok().filter(|dir| {
            let shared = if dir.gid == new.gid() { 0o022 } else { 0o002 };
            dir.uid != 0 && dir.mode & shared == 0
        }),
    };
    if let Some(owner) = owner {
        let _ = fchown(file, Some(owner.uid), Some(owner.gid));
    }
}

/// Gives `file` this user and this group, as far as the process may. It calls `fchown` only for an
/// id that differs, because a service's system call filter may kill the process for that call.
pub(crate) fn try_set_owner(file: &File, user: u32, group: u32) {
    let Ok(found) = file.metadata() else { return };
    if found.gid() != group {
        let _group = fchown(file, None, Some(group));
    }
    if found.uid() != user {
        let _user = fchown(file, Some(user), None);
    }
}
