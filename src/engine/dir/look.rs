//! Asks whether a path exists. Only "not found" means no.
//!
//! `Path::exists` and `Path::is_dir` also say no if the call fails. One such answer from a failing
//! disk would be enough to delete or overwrite a file that is there, so clippy forbids both.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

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
