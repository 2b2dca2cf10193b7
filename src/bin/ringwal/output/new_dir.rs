//! Checks the target directory of a command that writes a new log.

use std::fs;
use std::io;
use std::path::Path;

use ringwal::Error;
use ringwal::cli_support::MakeError;

use crate::output::exit::Failure;
use crate::util::signal::clean_up_on_signals;

impl MakeError for Failure {
    fn log_error(&mut self) -> Option<&mut Error> {
        match self {
            Failure::Log(error) => Some(error),
            _ => None,
        }
    }
}

/// Checks the new directory, and installs signal handlers that remove an unfinished copy.
pub(crate) fn begin(newdir: &Path) -> Result<(), Failure> {
    require_new(newdir)?;
    clean_up_on_signals().map_err(|error| Failure::Setup("signals", error))
}

/// Like [`begin`], for a directory that may already have a log.
pub(crate) fn begin_replacing(dir: &Path) -> Result<(), Failure> {
    require_place(dir)?;
    clean_up_on_signals().map_err(|error| Failure::Setup("signals", error))
}

/// Fails unless `newdir` is missing or a directory, and its parent exists. The parent is not
/// created, because it may be on a file system that is not mounted.
fn require_place(newdir: &Path) -> Result<(), Failure> {
    let parent = match newdir.parent() {
        Some(parent) if parent != Path::new("") => parent,
        _ => Path::new("."),
    };
    if let Err(mut error) = fs::metadata(parent) {
        if error.kind() == io::ErrorKind::NotFound {
            let advice = "create this directory or mount its file system, and try again";
            error = io::Error::new(error.kind(), format!("{error}; {advice}"));
        }
        return Err(Failure::Raw(parent.to_path_buf(), error));
    }
    if fs::metadata(newdir).is_ok_and(|found| !found.is_dir()) {
        let newdir = newdir.display();
        let message = format!("{newdir} is not a directory; name a missing or empty directory");
        return Err(Failure::Request(message));
    }
    Ok(())
}

/// Like [`require_place`], and fails if the directory is not empty.
pub(crate) fn require_new(newdir: &Path) -> Result<(), Failure> {
    require_place(newdir)?;
    // Creating the directory reports any other problem.
    match fs::read_dir(newdir).ok().and_then(|mut entries| entries.next()?.ok()) {
        Some(entry) => {
            let found = entry.file_name().to_string_lossy().into_owned();
            Err(Error::NotEmpty { path: newdir.to_path_buf(), found }.into())
        }
        None => Ok(()),
    }
}
