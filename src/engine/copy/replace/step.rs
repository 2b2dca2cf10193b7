//! The single changes of files of which an exchange consists.
//!
//! An exchange is planned as a list of steps, so that a test can cut the power after each.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use crate::error::{Error, Result};
use crate::io::{Access, StdStorage, Storage};

/// One change of the files.
#[derive(Clone, Debug)]
pub(super) enum Step {
    /// Creates and syncs a file that has the mode of `like`.
    Write {
        path: PathBuf,
        bytes: Vec<u8>,
        like: PathBuf,
    },
    /// Gives a file's content a second name.
    Keep {
        from: PathBuf,
        to: PathBuf,
    },
    /// Moves a file to another directory, in place of any file of that name.
    Move {
        from: PathBuf,
        to: PathBuf,
    },
    RenameDir {
        from: PathBuf,
        to: PathBuf,
    },
    /// Removes a file if it is there.
    Remove(PathBuf),
    /// Removes a directory if it is empty.
    RemoveDir(PathBuf),
    SyncDir(PathBuf),
}

impl Step {
    pub(super) fn take(&self) -> Result<()> {
        match self {
            Step::Write { path, bytes, like } => {
                let (dir, name) = split(path);
                let file = dir.open(&name, Access::Create)?;
                // Best effort: with the umask's mode, some users get an error without the advice.
                let _set = fs::metadata(like)
                    .and_then(|found| fs::set_permissions(path, found.permissions()));
                file.write_at(bytes, 0)?;
                file.sync()
            }
            Step::Keep { from, to } => {
                // A link keeps the owner and the mode, and needs no read of a failing disk.
                if fs::hard_link(from, to).is_ok() {
                    return Ok(());
                }
                // A link can exist although its call failed, and a copy onto it would empty `from`.
                remove(to)?;
                fs::copy(from, to).map_err(|error| Error::io("copy", from, error))?;
                let (dir, name) = split(to);
                dir.open(&name, Access::Write)?.sync()
            }
            Step::Move { from, to } => {
                rename(from, to)?;
                // After a power cut, a file can have both names, as on btrfs. A rename between two
                // names of one file succeeds, and does nothing.
                remove(from)
            }
            Step::RenameDir { from, to } => rename(from, to),
            Step::Remove(path) => remove(path),
            Step::RemoveDir(dir) => {
                // A directory that stays stops nothing.
                let _removed = fs::remove_dir(dir);
                Ok(())
            }
            Step::SyncDir(dir) => StdStorage::new(dir).sync_dir(),
        }
    }
}

/// The steps that durably move files to another directory.
pub(super) fn move_all(names: &[&String], from: &Path, to: &Path) -> Vec<Step> {
    let moves = names.iter().map(|name| Step::Move { from: from.join(name), to: to.join(name) });
    moves.chain([to, from].map(|dir| Step::SyncDir(dir.to_path_buf()))).collect()
}

fn rename(from: &Path, to: &Path) -> Result<()> {
    fs::rename(from, to).map_err(|error| Error::io("move", from, error))
}

fn remove(path: &Path) -> Result<()> {
    unless_gone(path, fs::remove_file(path))
}

/// The result of removing `path`, which need not have existed.
pub(super) fn unless_gone(path: &Path, removed: io::Result<()>) -> Result<()> {
    match removed {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(Error::io("remove", path, error)),
        _ => Ok(()),
    }
}

fn split(path: &Path) -> (StdStorage, String) {
    let (dir, name) = path.parent().zip(path.file_name()).expect("a name was joined");
    (StdStorage::new(dir), name.to_string_lossy().into_owned())
}
