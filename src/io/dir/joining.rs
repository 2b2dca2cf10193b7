//! Gives each file that joins a log the [`Grant`] of its `state`.
//!
//! No failure here stops a log. A file is created with rights that are too narrow rather than too
//! wide, and keeps them, with a warning, if they cannot be changed.
//!
//! Threading: any thread. The lock is held for no I/O.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;

use crate::error::retry::twice;
use crate::io::dir::Dir;
use crate::io::dir::fs::{Entry, OpenMode};
use crate::io::dir::grant::{Grant, adopt, warn_of_narrower};
use crate::io::dir::owner::{Owner, ROOT};
use crate::io::dir::rights::Rights;
use crate::sync::plain::Mutex;

/// The files that say who may open a log. The others stand in for a `state` that is lost or has yet
/// to be created.
const MODELS: [&str; 4] = ["state", "history", "replica", "replica.incomplete"];

/// Creates the files of one directory.
#[derive(Debug, Default)]
pub(crate) struct Joining {
    /// The entry of the last model whose list could be read, and its grant. A list is read by path,
    /// so a service that has since entered a `chroot` would otherwise shut its readers out.
    last: Mutex<Option<(Entry, Grant)>>,
}

impl Joining {
    /// Opens `name` in a mode that may create it.
    pub(crate) fn create(&self, dir: &Dir, name: &str, mode: OpenMode) -> io::Result<(File, u64)> {
        // Root must not take a lock file from a consumer that can only read `state`.
        if mode == OpenMode::Lock && dir.entry(name).is_ok_and(|found| found.uid != ROOT) {
            return dir.open(name, mode);
        }
        match self.grant_for(dir, name) {
            Ok(Some(grant)) => create_with(dir, name, mode, &grant),
            Ok(None) => {
                let (file, bytes) = dir.open(name, mode)?;
                if is_new(&file) {
                    let _adopted = adopt(&file, &dir.real_path());
                }
                Ok((file, bytes))
            }
            // There may be a `state`, and it may be private.
            Err(error) => {
                let created = dir.open_creating(name, mode, 0o600)?;
                warn_of_narrower(dir.shown(), format_args!("`state` cannot be examined: {error}"));
                Ok(created)
            }
        }
    }

    /// Brings the rights of a spare up to date. It may be a segment from long ago.
    pub(crate) fn renew(&self, dir: &Dir, name: &str, file: &File) {
        if let Ok(Some(grant)) = self.grant_for(dir, name) {
            give(&grant, dir, name, file);
        }
    }

    /// `None` if the shard of the file `name` has no log yet.
    fn grant_for(&self, dir: &Dir, name: &str) -> io::Result<Option<Grant>> {
        // The names of shard 7 start with `s00007-`.
        let prefix = name.get(..7).filter(|it| it.starts_with('s') && it.ends_with('-'));
        for model in MODELS {
            let model = format!("{}{model}", prefix.unwrap_or_default());
            match twice(|| dir.entry(&model)) {
                Ok(found) if found.is_file => return Ok(Some(self.grant_of(dir, &model, found))),
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(None)
    }

    /// For a file like `model`, which has the entry `found`.
    pub(super) fn grant_of(&self, dir: &Dir, model: &str, found: Entry) -> Grant {
        let Entry { uid, gid, mode, .. } = found;
        let path = dir.real_path().join(model);
        let owner = Owner::shown_as(&path, uid, gid, mode);
        let error = match Rights::read(&path, mode, owner.group) {
            Ok(rights) => {
                let grant = Grant::for_file(owner.user, &rights);
                *self.last.lock() = Some((found, grant.clone()));
                return grant;
            }
            Err(error) => error,
        };
        if let Some((old, grant)) = &*self.last.lock()
            && (old.mode, old.uid, old.gid) == (mode, uid, gid)
        {
            return grant.clone();
        }
        if mode & 0o066 != 0 {
            let cause =
                format_args!("the access control list of `{model}` cannot be read: {error}");
            warn_of_narrower(dir.shown(), cause);
        }
        Grant::for_file(owner.user, &Rights::of_mode(0, owner.group))
    }
}

/// Opens `name` in a mode that may create it, and gives a new file `grant`.
pub(super) fn create_with(
    dir: &Dir,
    name: &str,
    mode: OpenMode,
    grant: &Grant,
) -> io::Result<(File, u64)> {
    let (file, bytes) = dir.open_creating(name, mode, grant.first_mode())?;
    if is_new(&file) {
        give(grant, dir, name, &file);
    }
    Ok((file, bytes))
}

fn give(grant: &Grant, dir: &Dir, name: &str, file: &File) {
    if let Err(error) = grant.give(file, &dir.real_path().join(name)) {
        warn_of_narrower(dir.shown(), format_args!("their mode cannot be set: {error}"));
    }
}

/// A lock file may have existed, and may even be a hard link to somebody else's file.
fn is_new(file: &File) -> bool {
    file.metadata().is_ok_and(|found| found.len() == 0 && found.nlink() == 1)
}
