//! Checks the target directory of a copy, and replaces it.

#[cfg(unix)]
pub(crate) mod moved;
#[cfg(unix)]
pub(crate) mod permissions;
#[cfg(unix)]
mod source;

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use crate::error::{Error, Result};
use crate::segment::name::is_replacement;

/// Resolves symbolic links in `dir`. Fails unless it is missing, or is an empty directory that a
/// rename can replace.
pub(crate) fn replaceable(dir: &Path) -> Result<PathBuf> {
    let failed = |op| move |error| Error::io(op, dir, error);
    let Some(found) = found(dir).map_err(failed("write"))? else { return Ok(dir.to_path_buf()) };
    let target = fs::canonicalize(dir).map_err(failed("find"))?;
    if is_mount_point(&target, &found) {
        return Err(failed("replace")(mount_point()));
    }
    require_empty(dir)?;
    Ok(target)
}

/// The metadata of a path, if it exists. A dangling symbolic link is an error.
pub(crate) fn found(path: &Path) -> io::Result<Option<fs::Metadata>> {
    let is_link = || fs::symlink_metadata(path).is_ok_and(|found| found.is_symlink());
    match fs::metadata(path) {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        Err(_) if is_link() => {
            let reason = "it is a symbolic link that leads nowhere";
            Err(io::Error::new(ErrorKind::InvalidFilename, reason))
        }
        Err(_) => Ok(None),
    }
}

/// Fails unless `dir` is an empty directory.
pub(crate) fn require_empty(dir: &Path) -> Result<()> {
    let failed = |error| Error::io("list", dir, error);
    match fs::read_dir(dir).map_err(failed)?.next() {
        None => Ok(()),
        Some(entry) => {
            let found = entry.map_err(failed)?.file_name().to_string_lossy().into_owned();
            Err(Error::NotEmpty { path: dir.to_path_buf(), found })
        }
    }
}

/// Renames a complete directory to `target`, whose unresolved path is `given`.
pub(crate) fn replace(made: &Path, target: &Path, given: &Path) -> Result<()> {
    if cfg!(windows) {
        // On Windows, a rename cannot replace a directory. This call removes only an empty one.
        let _ = fs::remove_dir(target);
    }
    fs::rename(made, target).map_err(|error| {
        // Another attempt may have finished first.
        let taken = found(target).is_ok_and(|found| found.is_some()).then(|| require_empty(given));
        let taken = taken.and_then(Result::err);
        taken.unwrap_or_else(|| {
            // `is_mount_point` cannot detect a bind mount of the same file system.
            let is_mount = error.kind() == ErrorKind::ResourceBusy;
            Error::io("replace", given, if is_mount { mount_point() } else { error })
        })
    })
}

/// Whether another file system is mounted at `place`.
#[cfg(unix)]
fn is_mount_point(place: &Path, found: &fs::Metadata) -> bool {
    use std::os::unix::fs::MetadataExt;
    fs::metadata(parent_of(place)).is_ok_and(|above| above.dev() != found.dev())
}

#[cfg(not(unix))]
fn is_mount_point(_place: &Path, _found: &fs::Metadata) -> bool {
    false
}

fn mount_point() -> io::Error {
    let reason = "it is a mount point, which cannot be replaced; name a new directory in it";
    io::Error::new(ErrorKind::ResourceBusy, reason)
}

/// The directory that contains `path`.
pub(crate) fn parent_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if parent != Path::new("") => parent,
        _ => Path::new("."),
    }
}

/// Whether `dir` is the directory in which the new log of a replacement is made.
#[cfg(unix)]
pub(crate) fn is_draft(dir: &Path) -> bool {
    dir.iter().nth_back(2).and_then(|name| name.to_str()).is_some_and(is_replacement)
}

/// Fails if the target is inside the log's directory, unless it is to replace the log.
pub(crate) fn require_outside(log: &Path, target: &Path) -> Result<()> {
    let real = |path: &Path| fs::canonicalize(path).ok();
    // A missing directory is reported by the next call that opens it.
    let (Some(parent), Some(log)) = (real(parent_of(target)), real(log)) else { return Ok(()) };
    let Ok(inner) = parent.strip_prefix(&log) else { return Ok(()) };
    if inner.iter().next().and_then(|name| name.to_str()).is_some_and(is_replacement) {
        return Ok(());
    }
    let source =
        io::Error::new(ErrorKind::InvalidFilename, "it is inside the log; name another place");
    Err(Error::io("making a copy", target, source))
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[test]
    fn a_directory_that_appears_meanwhile_is_no_dangling_link() {
        let parent = tempfile::tempdir().unwrap();
        let (made, target) = (parent.path().join("made"), parent.path().join("target"));
        fs::create_dir(&made).unwrap();
        thread::scope(|scope| {
            let renames = scope.spawn(|| {
                for _ in 0..2000 {
                    fs::rename(&made, &target).unwrap();
                    fs::rename(&target, &made).unwrap();
                }
            });
            while !renames.is_finished() {
                found(&target).unwrap();
            }
        });
    }
}
