//! Keeps the copy of a private log private in a directory that already exists, and says so. Outside
//! Unix, nothing here has an effect.

#![cfg_attr(not(unix), allow(unused_variables, reason = "only Unix has modes"))]

use std::io;
use std::path::Path;

#[cfg(unix)]
use crate::engine::dir::private::{close, file_limit};
#[cfg(unix)]
use crate::engine::dir::target_dir::permissions::CopyPermissions;
use crate::error::Result;
#[cfg(unix)]
use crate::error::retry::twice;
#[cfg(unix)]
use crate::io::{Grant, WRITE, adopt, open_unfollowed};

/// The first object of an archive, which says who may open it, as `state` does for a log.
#[cfg(unix)]
const MODEL: &str = "format";
/// The folder of an archive's entries.
#[cfg(unix)]
const ENTRIES: &str = "log";

/// Closes `dir` to other users as a new replica does, if some of them cannot read the log in `log`.
///
/// # Errors
///
/// [`Error::Io`](crate::Error::Io).
pub fn close_for_copy_of(log: &Path, dir: &Path) -> Result<()> {
    #[cfg(unix)]
    if CopyPermissions::is_private(log) {
        close(dir)?;
    }
    Ok(())
}

/// Gives the objects of an archive in a directory the rights of its first one.
///
/// The store creates a file under the umask, so the file's folder keeps other users out until the
/// file has its own rights. Rights that cannot be set stop no archiver.
#[derive(Debug)]
pub struct ArchiveDir {
    #[cfg(unix)]
    dir: std::path::PathBuf,
    /// Whether it gets the records of a log that some users cannot read.
    #[cfg(unix)]
    is_private: bool,
}

impl ArchiveDir {
    /// The archive in `dir`, which is to get the records of `log`, if that is given.
    pub fn new(dir: &Path, log: Option<&Path>) -> ArchiveDir {
        ArchiveDir {
            #[cfg(unix)]
            dir: dir.to_path_buf(),
            #[cfg(unix)]
            is_private: log.is_some_and(CopyPermissions::is_private),
        }
    }

    /// Durably creates the folders for `object`, which is a path inside the archive.
    ///
    /// # Errors
    ///
    /// If the archive's rights cannot be read, or the name of a new folder cannot be synced.
    pub fn prepare(&self, object: &Path) -> io::Result<()> {
        #[cfg(unix)]
        if let Some((folders, files)) = object.parent().zip(self.grant(false)?) {
            let mut path = self.dir.clone();
            for name in folders {
                path.push(name);
                let grant = Grant { rights: files.rights.entering(), ..files };
                // The store reports why a folder cannot be created.
                let is_new = grant.create_dir(&path).is_ok();
                if let Ok(found) = Grant::like_dir(&path)
                    && (is_new || found.rights.admits_others() && !grant.rights.admits_others())
                {
                    let _given = Grant { mode: found.mode, ..grant }.give_to_dir(&path);
                }
                if is_new {
                    // The store syncs the name only of a folder that it has created itself.
                    let synced = open_unfollowed(&path.join("..")).and_then(|it| it.sync_all());
                    synced.inspect_err(|_| drop(std::fs::remove_dir(&path)))?;
                }
            }
        }
        Ok(())
    }

    /// Gives `object` its rights.
    ///
    /// # Errors
    ///
    /// If the archive's rights cannot be read.
    pub fn complete(&self, object: &Path) -> io::Result<()> {
        #[cfg(unix)]
        {
            let path = self.dir.join(object);
            let is_first = object == Path::new(MODEL) && !self.dir.join(ENTRIES).try_exists()?;
            if is_first && let Ok(file) = open_unfollowed(&path) {
                let _adopted = adopt(&file, &self.dir);
            }
            if let Some(grant) = self.grant(is_first)? {
                let _given = grant.give_durably(&path);
            }
        }
        Ok(())
    }

    /// `None` if the archive has no first object.
    #[cfg(unix)]
    fn grant(&self, is_first: bool) -> io::Result<Option<Grant>> {
        let mut grant = match Grant::like_file(&self.dir.join(MODEL)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            grant => grant?,
        };
        if self.is_private {
            let dir = Grant::like_dir(&self.dir)?.rights;
            // Any other directory that is open once it has entries was opened on purpose.
            let was_left_open = is_first || dir.mode() & WRITE != 0;
            if was_left_open && let Some(limit) = file_limit(&dir) {
                grant.rights = grant.rights.within(&limit);
            }
        }
        Ok(Some(grant))
    }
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
    let found = twice(|| dir.metadata()).ok()?;
    Some(std::os::unix::fs::MetadataExt::mode(&found) & 0o7777)
}

#[cfg(not(unix))]
fn mode_of(_dir: &Path) -> Option<u32> {
    None
}
