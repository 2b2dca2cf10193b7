//! Writes an export under a temporary name, and renames it to its target when it is complete.
//!
//! A regular file is replaced, and a pipe or a device is written directly. Any other target is
//! refused before the export starts. [`PartialDir`](crate::PartialDir) does the same for
//! directories.

use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

#[cfg(unix)]
use crate::target_dir::permissions::CopyPermissions;
use crate::target_dir::{found, parent_of};
use crate::{Error, Result, with_temporary_name};

/// The target of an export.
pub(crate) enum ExportTarget {
    /// A pipe or a character device, opened for writing.
    Stream(File),
    /// A file under a temporary name.
    File(PartialFile),
}

pub(crate) struct PartialFile {
    /// The path as the caller gave it, for errors.
    pub(crate) given: PathBuf,
    pub(crate) file: File,
    target: PathBuf,
    partial: PathBuf,
    is_renamed: bool,
}

impl ExportTarget {
    /// Opens the target for an export of the directory `store`, which limits the file's
    /// permissions.
    #[cfg_attr(not(unix), allow(unused_variables, reason = "only Unix has modes"))]
    pub(crate) fn open_for(path: &Path, store: &Path) -> Result<ExportTarget> {
        let failed = |op| move |error| Error::io(op, path, error);
        let found = found(path).map_err(failed("write"))?;
        if ends_in_separator(path) || found.as_ref().is_some_and(Metadata::is_dir) {
            let reason = "it is a directory; name a file";
            return Err(failed("write")(io::Error::new(ErrorKind::IsADirectory, reason)));
        }
        if let Some(found) = found.as_ref().filter(|found| !found.is_file()) {
            if !is_stream(found) {
                let reason = "it is not a regular file, pipe or character device";
                return Err(failed("write")(io::Error::new(ErrorKind::InvalidInput, reason)));
            }
            let file =
                crate::open_file(OpenOptions::new().write(true), path).map_err(failed("open"))?;
            return Ok(ExportTarget::Stream(file));
        }
        let target = match found {
            // Replace the file that a symbolic link points to, and keep the link.
            Some(_) => fs::canonicalize(path).map_err(failed("find"))?,
            None => path.to_path_buf(),
        };
        #[cfg(unix)]
        let permissions = CopyPermissions::new(Some(store), &target, found.as_ref());
        let (partial, file) = with_temporary_name(&target, |partial| {
            let mut options = OpenOptions::new();
            options.write(true).create_new(true);
            #[cfg(unix)]
            {
                // A replacement stays private until it has the owner and mode of the old file.
                let mode = if found.is_some() { 0o600 } else { permissions.export_mode() };
                std::os::unix::fs::OpenOptionsExt::mode(&mut options, mode);
            }
            crate::open_file(&options, partial)
        })
        .map_err(failed("create a file next to"))?;
        let made =
            PartialFile { given: path.to_path_buf(), file, target, partial, is_renamed: false };
        #[cfg(unix)]
        permissions
            .apply_to_export(&made.file, &made.partial)
            .map_err(failed("set the mode of"))?;
        Ok(ExportTarget::File(made))
    }
}

impl PartialFile {
    /// Syncs the file and renames it to its target, durably.
    pub(crate) fn finish(mut self) -> Result<()> {
        self.file.sync_all().map_err(|error| Error::io("sync", &self.given, error))?;
        // Open the parent first, so that a failure leaves the target unchanged.
        let parent = OpenParent::of(&self.target)?;
        fs::rename(&self.partial, &self.target)
            .map_err(|error| Error::io("replace", &self.given, error))?;
        self.is_renamed = true;
        parent.sync()
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        if !self.is_renamed {
            // Best effort: a leftover does no harm.
            let _ = fs::remove_file(&self.partial);
        }
    }
}

#[cfg(unix)]
fn is_stream(found: &Metadata) -> bool {
    use std::os::unix::fs::FileTypeExt;

    found.file_type().is_fifo() || found.file_type().is_char_device()
}

#[cfg(not(unix))]
fn is_stream(_found: &Metadata) -> bool {
    true
}

fn ends_in_separator(path: &Path) -> bool {
    path.as_os_str()
        .as_encoded_bytes()
        .last()
        .is_none_or(|&last| last == b'/' || (cfg!(windows) && last == b'\\'))
}

/// Makes the name of a file or directory durable.
#[cfg(feature = "datawal")]
pub(crate) fn sync_parent(path: &Path) -> Result<()> {
    OpenParent::of(path)?.sync()
}

/// The parent directory of a file, opened for syncing.
struct OpenParent<'p> {
    path: &'p Path,
    /// Only Unix syncs directories.
    dir: Option<File>,
}

impl OpenParent<'_> {
    fn of(path: &Path) -> Result<OpenParent<'_>> {
        let path = parent_of(path);
        let open = || crate::open_file(File::options().read(true), path);
        let dir = cfg!(unix).then(open).transpose();
        let dir = dir.map_err(|error| Error::io("sync directory", path, error))?;
        Ok(OpenParent { path, dir })
    }

    fn sync(&self) -> Result<()> {
        let synced = self.dir.as_ref().map_or(Ok(()), File::sync_all);
        synced.map_err(|error| Error::io("sync directory", self.path, error))
    }
}
