//! The temporary directory of a run, inside the directory to measure.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use crate::output::exit::Failure;
use crate::output::stdio::say_also;

/// Maximum number of further names to try.
const NAMES_MAX: u32 = 1000;

/// A directory that is removed with its contents when this is dropped.
#[derive(Debug)]
pub(crate) struct Scratch {
    path: PathBuf,
    keep: bool,
}

impl Scratch {
    /// Creates a directory for a command in `parent`, or in the current directory.
    pub(crate) fn new(parent: Option<&Path>, command: &str) -> Result<Scratch, Failure> {
        let parent = parent.unwrap_or(Path::new("."));
        let own = format!("ringwal-{command}-{}", std::process::id());
        let mut number = 0;
        loop {
            // A killed run leaves its directory, and process ids are reused.
            let again = if number == 0 { String::new() } else { format!("-{number}") };
            let path = parent.join(format!("{own}{again}"));
            match fs::create_dir(&path) {
                Ok(()) => return Ok(Scratch { path, keep: false }),
                Err(error) if error.kind() == ErrorKind::AlreadyExists && number < NAMES_MAX => {
                    number += 1;
                }
                Err(error) => return Err(Failure::Raw(parent.to_path_buf(), error)),
            }
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Keeps the directory, and says so, if `result` indicates a damaged log.
    pub(crate) fn keep_evidence<T>(&mut self, result: &Result<T, Failure>) {
        if result.as_ref().is_err_and(Failure::is_evidence) {
            self.keep = true;
            say_also(format_args!("ringwal: the log is kept in {}", self.path.display()));
        }
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if self.keep {
            return;
        }
        if let Err(error) = fs::remove_dir_all(&self.path) {
            let path = self.path.display();
            say_also(format_args!("ringwal: {path} could not be removed: {error}"));
        }
    }
}

/// Removes a directory tree and syncs its parent, so that the cost does not affect the next
/// measurement.
pub(crate) fn remove_dir(dir: &Path) -> Result<(), Failure> {
    let removed = fs::remove_dir_all(dir).and_then(|()| sync_parent(dir));
    removed.map_err(|error| Failure::Raw(dir.to_path_buf(), error))
}

#[cfg(unix)]
fn sync_parent(dir: &Path) -> io::Result<()> {
    fs::File::open(dir.parent().unwrap_or(Path::new(".")))?.sync_all()
}

// Other systems cannot open directories.
#[cfg(not(unix))]
fn sync_parent(_dir: &Path) -> io::Result<()> {
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leftover_directory_is_neither_reused_nor_removed() {
        let parent = tempfile::tempdir().unwrap();
        let left = Scratch::new(Some(parent.path()), "bench").unwrap();
        fs::write(left.path().join("log"), "its").unwrap();
        let path = {
            let scratch = Scratch::new(Some(parent.path()), "bench").unwrap();
            assert_ne!(scratch.path(), left.path());
            scratch.path().to_path_buf()
        };
        assert!(!path.try_exists().unwrap() && left.path().join("log").try_exists().unwrap());
    }
}
