//! The single changes of files of which an exchange consists.
//!
//! An exchange is planned as a list of steps, so that a test can cut the power after each.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use crate::error::{Error, Result};
use crate::io::{StdStorage, Storage};

/// One change of the files.
#[derive(Clone, Debug)]
pub(super) enum Step {
    /// Creates and syncs a file that has the rights of `like`.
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
                let mut file = create_like(path, like)?;
                file.write_all(bytes).map_err(|error| Error::io("write", path, error))?;
                file.sync_all().map_err(|error| Error::io("sync", path, error))
            }
            Step::Keep { from, to } => {
                // A link keeps the owner and the mode, and needs no read of a failing disk.
                if fs::hard_link(from, to).is_ok() {
                    return Ok(());
                }
                // A link can exist although its call failed, and a copy onto it would empty `from`.
                remove(to)?;
                // If the exchange is undone, this copy becomes the log's `state`.
                let mut copy = create_like(to, from)?;
                let copied = crate::open_file(File::options().read(true), from)
                    .and_then(|mut old| io::copy(&mut old, &mut copy));
                copied.and_then(|_| copy.sync_all()).map_err(|it| Error::io("copy", from, it))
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

/// Creates a file that the same users can open as `like`.
fn create_like(path: &Path, like: &Path) -> Result<File> {
    let mut options = File::options();
    options.write(true).create_new(true);
    #[cfg(unix)]
    let grant = crate::io::Grant::like_file(like).map_err(|it| Error::io("look at", like, it))?;
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, grant.first_mode());
    let file = crate::open_file(&options, path).map_err(|it| Error::io("create", path, it))?;
    // Best effort: the new log's files have shown that this works where the file system allows it.
    #[cfg(unix)]
    let _given = grant.give(&file, path);
    #[cfg(not(unix))]
    let _only_unix_has_modes = like;
    Ok(file)
}
