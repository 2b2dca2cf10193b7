//! [`Spares`]: makes sure that the file that gets a segment's name is the file that is written.
//!
//! The commit path writes through a descriptor, but an install renames by name. A tool that
//! deduplicates or moves files may have given that name to another file since the spare was opened.
//!
//! Threading: any thread may call any method, but not in a forked child.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, ErrorKind};

use crate::io::Access;
use crate::io::dir::Dir;
use crate::io::dir::fs::{FileIdentity, OpenMode, identity};
use crate::sync::plain::Mutex;

/// The spares that are open for commits, by name.
#[derive(Debug, Default)]
pub(crate) struct Spares(Mutex<BTreeMap<String, FileIdentity>>);

impl Spares {
    pub(crate) fn register(&self, name: &str, file: &File) -> io::Result<()> {
        let written = identity(&file.metadata()?);
        self.0.lock().insert(name.to_owned(), written);
        Ok(())
    }

    pub(crate) fn forget(&self, name: &str) {
        self.0.lock().remove(name);
    }

    /// Renames a spare. Fails with `NotFound` if it was deleted or replaced.
    pub(crate) fn install(&self, dir: &Dir, from: &str, to: &str) -> io::Result<()> {
        if dir.entry(to).is_ok_and(|found| found.is_file) {
            let why = format!(
                "{to} exists already, so another writer has had the log open; stop that writer, \
                 then open the log again"
            );
            return Err(io::Error::new(ErrorKind::AlreadyExists, why));
        }
        let Some(written) = self.0.lock().get(from).copied() else { return dir.rename(from, to) };
        // Some FUSE servers renumber a file when it is renamed. A descriptor has the new number.
        let opened = dir.open(from, OpenMode::Buffered(Access::Read));
        if dir.entry(from)?.identity != written {
            return Err(ErrorKind::NotFound.into());
        }
        dir.rename(from, to)?;
        self.forget(from);
        let written = match opened.and_then(|(file, _)| file.metadata()) {
            Ok(found) => identity(&found),
            Err(_) => written,
        };
        // The other program may have come between the first check and the rename.
        if dir.entry(to).is_ok_and(|named| named.identity != written) {
            dir.remove(to)?;
            return Err(ErrorKind::NotFound.into());
        }
        Ok(())
    }
}
