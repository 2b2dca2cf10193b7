//! Gives the files that root creates in a log to the log's owner, who must be able to open them.
//! Also finds the mode that one file may take from another.

use std::fs::{File, Metadata, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

use crate::io::dir::Dir;
use crate::sys::acl_group_rights;

/// If root has just created `file` under `name`, gives it the owner and the mode of the log's
/// `state` file, or else the owner of the directory.
///
/// Failures are ignored, because root in a container may lack the right to change owners.
pub(crate) fn inherit_owner(file: &File, name: &str, dir: &Dir) {
    let is_new = |found: &Metadata| found.uid() == 0 && found.len() == 0 && found.nlink() == 1;
    let Some(new) = file.metadata().ok().filter(is_new) else { return };
    // The names of shard 7 start with `s00007-`.
    let prefix = name.get(..7).filter(|it| it.starts_with('s') && it.ends_with('-')).unwrap_or("");
    let state_name = format!("{prefix}state");
    let owner = match dir.entry(&state_name) {
        Ok(state) if state.is_file && state.uid != 0 => {
            let mode = mode_for(name, &state_name, state.mode & 0o666, dir);
            let _ = file.set_permissions(Permissions::from_mode(mode));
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

/// What the file at `path`, which has `mode`, grants to its owner, its owning group and others. If
/// it has an access control list, the group bits of `mode` are only a mask, and the group gets what
/// its entry allows too.
pub(crate) fn effective_mode(path: &Path, mode: u32) -> u32 {
    // A service's system call filter may kill the process for a call that it has never needed, and
    // the group gains nothing from rights that everybody has.
    if (mode >> 3) & !mode & 0o007 == 0 {
        return mode;
    }
    match acl_group_rights(path, &[]) {
        Some(entry) => mode & (!0o070 | entry << 3),
        None => mode,
    }
}

/// The mode for the new file `name` that grants no more than the file `model`, which has `mode`.
pub(super) fn mode_for(name: &str, model: &str, mode: u32, dir: &Dir) -> u32 {
    let dir = dir.real_path();
    let effective = effective_mode(&dir.join(model), mode);
    // If the directory has given the new file a list, a smaller mask would shut out its users.
    let has_list = || acl_group_rights(&dir.join(name), &[]).is_some();
    if effective != mode && has_list() { mode } else { effective }
}
