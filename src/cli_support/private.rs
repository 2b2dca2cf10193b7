//! Keeps the copy of a private log private in a directory that already exists, and says so. Outside
//! Unix, nothing here has an effect.

use std::path::Path;

use crate::engine::copy::shard_set::ShardSet;
use crate::engine::dir::log_dir::log_dir;
#[cfg(unix)]
use crate::engine::dir::{private::make_private, target_dir::permissions::CopyPermissions};
use crate::error::{Error, Result};

/// Closes `dir` to other users as a new replica does, if some of them cannot read the log in `log`.
///
/// # Errors
///
/// [`Error::Io`].
#[cfg_attr(not(unix), allow(unused_variables, reason = "only Unix has modes"))]
pub fn close_for_copy_of(log: &Path, dir: &Path) -> Result<()> {
    #[cfg(unix)]
    if CopyPermissions::is_private(log) {
        make_private(dir, false)?;
    }
    Ok(())
}

/// Closes `dir` to other users as a new replica does, if it exists and has no log. One that is in
/// use keeps its mode, because its readers would be locked out.
///
/// # Errors
///
/// [`Error::Io`].
pub fn close_unless_in_use(dir: &Path) -> Result<()> {
    let is_unused = match ShardSet::of(&log_dir(dir)) {
        Ok(shards) => shards.logs().is_empty(),
        Err(Error::NotALog { .. }) => false,
        Err(error) => return Err(error),
    };
    if is_unused {
        #[cfg(unix)]
        make_private(dir, false)?;
    }
    Ok(())
}

/// The mode that a directory had before a command wrote to it.
#[derive(Debug)]
pub struct ModeBefore<'a> {
    dir: &'a Path,
    mode: Option<u32>,
}

impl ModeBefore<'_> {
    /// Notes the mode of `dir`, if it exists.
    pub fn of(dir: &Path) -> ModeBefore<'_> {
        ModeBefore { dir, mode: mode_of(dir) }
    }

    /// The message for a directory that has been closed to other users since.
    pub fn note(&self) -> Option<String> {
        let (before, now) = self.mode.zip(mode_of(self.dir))?;
        let dir = self.dir.display();
        let is_closed = before & 0o007 != 0 && now & 0o007 == 0;
        is_closed.then(|| {
            format!("closed {dir} to other users: its mode was {before:04o}, and is {now:04o}")
        })
    }
}

#[cfg(unix)]
fn mode_of(dir: &Path) -> Option<u32> {
    Some(std::os::unix::fs::MetadataExt::mode(&dir.metadata().ok()?) & 0o7777)
}

#[cfg(not(unix))]
fn mode_of(_dir: &Path) -> Option<u32> {
    None
}
