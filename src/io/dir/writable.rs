//! The system calls that replace a file that has another hard link, on Unix.

use std::fs::{File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use crate::error::{Error, Result, calls};
use crate::filesystem::{Filesystem, is_linked_on_server};
use crate::io::dir::Dir;
use crate::io::dir::fs::{Entry, OpenMode, identity};
use crate::io::dir::joining::{Joining, create_with};
use crate::io::dir::kept::{self, Kept};
use crate::io::portable::file::StdFile;
use crate::io::writable::LinkedDir;
use crate::io::{Access, UNSHARE_SUFFIX, copy_name};
use crate::sync::plain::Mutex;

/// The directory of a [`WritableFile`](crate::io::writable::WritableFile).
#[derive(Debug)]
pub(crate) struct WritableDir {
    pub(crate) dir: Arc<Dir>,
    pub(crate) kept: Arc<Mutex<Kept>>,
    pub(crate) joining: Arc<Joining>,
}

impl LinkedDir for WritableDir {
    type File = StdFile;

    fn path(&self) -> &Path {
        self.dir.shown()
    }

    fn require_own_process(&self) -> Result<()> {
        self.dir.require_own_process()
    }

    fn has_other_link(&self, file: &StdFile) -> Result<bool> {
        Ok(file.metadata()?.nlink() > 1)
    }

    fn refuse_uncopyable(&self, name: &str, file: &StdFile, kind: ErrorKind) -> Result<()> {
        if !self.dir.has_mandatory_locks {
            return Ok(());
        }
        if file.metadata()?.nlink() <= 1 && !is_linked_on_server(file.file()?, "") {
            return Ok(());
        }
        let why = format!(
            "`{name}` has another hard link, and SMB cannot replace it safely; use a full copy of \
             the directory, or if you no longer need the linked copies, delete the other links"
        );
        Err(Error::io("change", self.dir.shown().join(name), io::Error::new(kind, why)))
    }

    fn create_like(&self, temp: &str, old: &StdFile) -> Result<StdFile> {
        let created = create_like(&self.dir, &self.joining, temp, &old.metadata()?);
        let file = created.map_err(|source| Error::io("create", self.path().join(temp), source))?;
        Ok(StdFile::new(file, Arc::clone(&self.dir), temp, 0, true))
    }

    fn can_stand_in(&self, copy: &StdFile, old: &StdFile) -> Result<bool> {
        let access = |found: Metadata| (found.uid(), found.gid(), found.mode() & 0o777);
        Ok(access(copy.metadata()?) == access(old.metadata()?))
    }

    fn renames_atomically(&self) -> bool {
        !self.dir.has_mandatory_locks && Filesystem::of(self.dir.file()).renames_atomically
    }

    fn replace(&self, name: &str, old: &StdFile, temp: &str) -> Result<()> {
        let old = identity(&old.metadata()?);
        self.kept.lock().replace(&self.dir, name, old, temp)
    }

    fn discard_copy(&self, name: &str) {
        let copy = copy_name(name);
        if self.dir.entry(&copy).is_err() {
            return;
        }
        // After a failed rename on FUSE, a lookup still finds the hidden file under its old name
        // in the kernel's cache. A listing asks the server.
        if self.dir.list().is_ok_and(|names| names.iter().any(|listed| listed == name)) {
            let _best_effort = self.dir.remove(&copy);
        }
    }

    fn sync_names(&self) -> Result<()> {
        self.dir.sync().map_err(|source| Error::io(calls::SYNC_DIR, self.path(), source))
    }

    fn announce_resize(&self, name: &str, resize: &dyn Fn() -> Result<()>) -> Result<()> {
        kept::resizing(&self.kept, &self.dir, name, resize)
    }
}

/// Replaces the lock file `name`, which the caller holds, with an empty one that is locked too.
/// Nothing is synced, because no lock outlasts a crash.
pub(crate) fn replace_lock_file(
    dir: &Dir,
    joining: &Joining,
    name: &str,
    old: &Metadata,
) -> io::Result<File> {
    let temp = copy_name(name);
    // If a leftover cannot be removed, the creation fails.
    let _removed = dir.remove(&temp);
    let file = create_like(dir, joining, &temp, old)?;
    let locked = file.try_lock().map_err(io::Error::from);
    if let Err(error) = locked.and_then(|()| dir.rename(&temp, name)) {
        // Best effort: the next attempt removes it otherwise.
        let _removed = dir.remove(&temp);
        return Err(error);
    }
    Ok(file)
}

/// Creates the empty file `temp` with the owner and the rights of `old`.
fn create_like(dir: &Dir, joining: &Joining, temp: &str, old: &Metadata) -> io::Result<File> {
    let grant = joining.grant_of(dir, temp.trim_end_matches(UNSHARE_SUFFIX), Entry::of(old));
    Ok(create_with(dir, temp, OpenMode::Buffered(Access::Create), &grant)?.0)
}
