//! Creates the file of `ringwal tail --output`, and makes its name durable.

#![cfg_attr(not(target_os = "linux"), allow(unused_variables, reason = "some steps need Linux"))]

use std::fs::{File, OpenOptions};
use std::io;
use std::path::Path;

#[cfg(unix)]
use crate::engine::dir::target_dir::permissions::CopyPermissions;
use crate::open_file;

/// The directory that contains `path`.
pub fn parent_of(path: &Path) -> &Path {
    crate::engine::dir::target_dir::parent_of(path)
}

/// Creates a file for the records of `log`. It has no more readers than that log, or than
/// `replaced`, which had this path before.
///
/// # Errors
///
/// If `path` exists, or if the file cannot be created or get its rights.
pub fn create(
    mut options: OpenOptions,
    path: &Path,
    log: &Path,
    replaced: Option<&File>,
) -> io::Result<File> {
    options.create_new(true);
    #[cfg(unix)]
    {
        let mut permissions = CopyPermissions::new(Some(log), path, None);
        if let Some(replaced) = replaced {
            permissions.succeed(replaced)?;
        }
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, permissions.export_mode());
        let file = open_file(&options, path)?;
        permissions.apply_to_export(&file, path)?;
        Ok(file)
    }
    #[cfg(not(unix))]
    open_file(&options, path)
}

/// Makes it durable that `path` names `file`. On Windows, a sync of the file does that.
///
/// # Errors
///
/// If the directory cannot be synced.
pub fn sync_name(file: &File, path: &Path) -> io::Result<()> {
    if cfg!(windows) {
        return Ok(());
    }
    match open_file(File::options().read(true), parent_of(path)) {
        #[cfg(target_os = "linux")]
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            crate::sys::sync_file_system(file)
        }
        dir => dir?.sync_all(),
    }
}
