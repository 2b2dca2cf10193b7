//! Lets the log's owner open the files that others create in the log: root, and its consumers.
//! Gives no new file a wider mode than `state` has.

use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};

use crate::io::dir::Dir;
use crate::io::dir::rights::{READ, Rights};

/// If root has just created `file` under `name`, gives it the owner and the rights of the log's
/// `state` file, or else the owner of the directory. A consumer's file gets those rights whoever
/// has created it, and so does any file to which the umask would grant more than `state` does.
///
/// Failures are ignored, because root in a container may lack the right to change owners.
pub(crate) fn inherit_owner(file: &File, name: &str, dir: &Dir, is_writer: impl Fn() -> bool) {
    let is_new = |found: &Metadata| found.len() == 0 && found.nlink() == 1;
    let Some(new) = file.metadata().ok().filter(is_new) else { return };
    // The names of shard 7 start with `s00007-`.
    let prefix = name.get(..7).filter(|it| it.starts_with('s') && it.ends_with('-')).unwrap_or("");
    let state_name = format!("{prefix}state");
    let is_shared =
        name[prefix.len()..].starts_with("consumer-") || name[prefix.len()..] == *"leader.tmp";
    // A log whose files were restricted would otherwise expose its next segment.
    let is_exposed =
        || dir.entry(&state_name).is_ok_and(|state| new.mode() & 0o066 & !state.mode != 0);
    if is_shared || is_exposed() {
        let _ = share_like(&state_name, file, name, dir, is_writer());
    }
    if new.uid() != 0 {
        return;
    }
    let owner = match dir.entry(&state_name) {
        Ok(state) if state.is_file && state.uid != 0 => {
            let _ = copy_rights(&state_name, file, name, dir);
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

/// Gives `file` the group and the rights of the file `state`.
///
/// A cursor that the writer cannot read holds every record, so the consumer's umask must not decide
/// that.
fn share_like(state: &str, file: &File, name: &str, dir: &Dir, is_writer: bool) -> io::Result<()> {
    let dir = dir.real_path();
    let (state, path) = (dir.join(state), dir.join(name));
    let model = fs::metadata(&state)?;
    let new = file.metadata()?;
    // A service's system call filter may kill the process for a call that it has never needed, such
    // as reading a list. Its own file inherits the directory's default list, as `state` did.
    if is_writer && (new.uid(), new.gid()) == (model.uid(), model.gid()) {
        let mode = model.mode() & 0o066 | 0o600;
        if new.mode() & 0o777 != mode {
            file.set_permissions(Permissions::from_mode(mode))?;
        }
        return Ok(());
    }
    let creator = new.uid();
    try_set_owner(file, creator, model.gid());
    let rights = Rights::of(&state, &model)?.for_group(file.metadata()?.gid());
    // The writer reads `state` as its owner, and may be in no group that can read this file. Root
    // needs no entry as the writer, and gives the file away as its creator.
    if ![creator, 0].contains(&model.uid()) && creator != 0 && rights.of_everybody() & READ == 0 {
        rights.with_reader(model.uid()).apply(file, &path, 0o600)?;
        if Rights::of(&path, &file.metadata()?)?.has_list() {
            return Ok(());
        }
    }
    rights.apply(file, &path, 0o600).map(drop)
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

/// Gives `file`, which is `name` in `dir`, the mode and the list of the file `model` there.
pub(super) fn copy_rights(model: &str, file: &File, name: &str, dir: &Dir) -> io::Result<()> {
    let dir = dir.real_path();
    let model = dir.join(model);
    let found = fs::metadata(&model)?;
    Rights::of(&model, &found)?.apply(file, &dir.join(name), found.mode() & 0o600).map(drop)
}
