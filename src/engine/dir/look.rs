//! Asks whether a path exists, and what a directory contains. Only "not found" means no.
//!
//! `Path::exists` and `Path::is_dir` also say no if the call fails. One such answer from a failing
//! disk would be enough to delete or overwrite a file that is there, so clippy forbids both.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use crate::engine::manifest::small_file::describe;
use crate::error::retry::twice;
use crate::error::warnings::warn;
use crate::error::{Error, Result};

fn metadata(path: &Path) -> Result<Option<fs::Metadata>> {
    match fs::metadata(path) {
        Ok(found) => Ok(Some(found)),
        // The second kind means that a file stands where the path needs a directory.
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(None)
        }
        Err(error) => Err(Error::io("look at", path, error)),
    }
}

/// Whether `path` leads to a file or a directory.
///
/// # Errors
///
/// [`Error::Io`] if that is unknown.
pub fn exists(path: &Path) -> Result<bool> {
    Ok(metadata(path)?.is_some())
}

/// Whether `path` leads to a directory.
///
/// # Errors
///
/// [`Error::Io`] if that is unknown.
pub fn is_directory(path: &Path) -> Result<bool> {
    Ok(metadata(path)?.is_some_and(|found| found.is_dir()))
}

/// The names in `dir`, for a report that must not fail. A directory that is missing, or closed to
/// this user, has none. Any other failure causes a warning.
pub fn names_in(dir: &Path) -> BTreeSet<String> {
    let name = |entry: fs::DirEntry| entry.file_name().to_string_lossy().into_owned();
    let list = || fs::read_dir(dir)?.map(|entry| entry.map(name)).collect::<io::Result<_>>();
    let expected = [ErrorKind::NotFound, ErrorKind::NotADirectory, ErrorKind::PermissionDenied];
    twice(|| list().map_err(|error| Error::io("list", dir, error))).unwrap_or_else(|error| {
        if !expected.into_iter().any(|kind| error.has_kind(kind)) {
            warn(format!("{}; this report may lack some files", describe(&error)));
        }
        BTreeSet::new()
    })
}
