//! A file for the results of a long run.
//!
//! The file is opened before the run, so an unwritable path fails at once. Its old content is kept
//! until the results are ready, and a run without results leaves no new file.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use crate::output::exit::Failure;

#[derive(Debug)]
pub(crate) struct ResultFile {
    path: PathBuf,
    file: File,
    /// Whether this has created the file.
    is_new: bool,
}

impl ResultFile {
    /// Opens the file, or creates it.
    pub(crate) fn open(path: &Path) -> Result<ResultFile, Failure> {
        let is_new = path.symlink_metadata().is_err_and(|it| it.kind() == ErrorKind::NotFound);
        let file = File::options().write(true).create(true).truncate(false).open(path);
        let path = path.to_path_buf();
        match file {
            Ok(file) => Ok(ResultFile { path, file, is_new }),
            Err(error) => Err(Failure::Raw(path, error)),
        }
    }

    /// Replaces the content with `text`. A pipe or device is written without truncation.
    pub(crate) fn replace(mut self, text: &str) -> Result<(), Failure> {
        let replaced = self.file.metadata().and_then(|found| {
            if found.is_file() {
                self.file.set_len(0)?;
            }
            self.file.write_all(text.as_bytes())
        });
        replaced.map_err(|error| Failure::Raw(self.path.clone(), error))
    }
}

impl Drop for ResultFile {
    fn drop(&mut self) {
        if self.is_new && self.file.metadata().is_ok_and(|found| found.len() == 0) {
            let _or_it_stays_empty = std::fs::remove_file(&self.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_results_a_new_file_is_removed_and_an_old_one_stays() {
        let dir = tempfile::tempdir().unwrap();
        let [new, old] = ["new", "old"].map(|name| dir.path().join(name));
        std::fs::write(&old, "").unwrap();
        drop([&new, &old].map(|path| ResultFile::open(path).unwrap()));
        assert!(!new.try_exists().unwrap() && old.try_exists().unwrap());
    }

    #[test]
    fn the_old_content_stays_until_there_is_a_new_one() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("results");
        std::fs::write(&path, "a long old text").unwrap();
        let file = ResultFile::open(&path).unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"a long old text");
        file.replace("new").unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"new");
        assert!(matches!(ResultFile::open(dir.path()), Err(Failure::Raw(..))));
    }
}
