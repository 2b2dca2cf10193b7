//! Checks, creates and locks the file of `--output`, and checks that its path still names it.

use std::fs::{self, File, FileType, OpenOptions};
use std::io::{self, ErrorKind};
use std::path::Path;

use ringwal::cli_support::output_file::{create, parent_of, sync_name};

use crate::output::exit::Failure;

/// Opens `path` for the records of the log in `dir`. `replaced` had that path before.
pub(super) fn open(path: &Path, dir: &Path, replaced: Option<&File>) -> Result<File, Failure> {
    let opened = open_regular(path, dir, replaced).and_then(|file| {
        lock(&file)?;
        // Also for a file that exists: its creator may not have synced its name.
        sync_name(&file, path)?;
        Ok(file)
    });
    opened.map_err(|error| {
        if !is_locked(&error) {
            return Failure::Raw(path.to_owned(), error);
        }
        Failure::Advised(format!(
            "{} is in use by another tail or program; stop that, or give each its own file",
            path.display()
        ))
    })
}

/// Whether `path` itself names `file`.
pub(super) fn is_named(file: &File, path: &Path) -> io::Result<bool> {
    match identity_at(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        found => Ok(found? == identity_of(file)?),
    }
}

fn open_regular(path: &Path, dir: &Path, replaced: Option<&File>) -> io::Result<File> {
    require_outside(path, dir)?;
    let file = match open_existing(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            match create(options(), path, dir, replaced) {
                // A rotation can create the file too.
                Err(error) if error.kind() == ErrorKind::AlreadyExists => open_existing(path)?,
                created => created?,
            }
        }
        opened => opened?,
    };
    // The path may have changed since it was examined.
    require_regular(file.metadata()?.file_type())?;
    Ok(file)
}

fn open_existing(path: &Path) -> io::Result<File> {
    // First, because merely opening a device or a FIFO has effects.
    require_regular(fs::symlink_metadata(path)?.file_type())?;
    options().open(path)
}

fn require_regular(found: FileType) -> io::Result<()> {
    if found.is_symlink() {
        return Err(refusal("it is a symbolic link; give --output the path of the file itself"));
    }
    if !found.is_file() {
        return Err(refusal(
            "it is not a regular file; give --output one, or use --acks to feed a program",
        ));
    }
    Ok(())
}

fn require_outside(path: &Path, dir: &Path) -> io::Result<()> {
    let (parent, dir) = (fs::canonicalize(parent_of(path))?, fs::canonicalize(dir)?);
    // A bind mount gives the directory a second path.
    if parent.starts_with(&dir) || identity_at(&parent)? == identity_at(&dir)? {
        return Err(refusal("it is in the log's directory; give --output a file outside it"));
    }
    Ok(())
}

fn refusal(reason: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidFilename, reason)
}

/// The device and the number of a file.
type Identity = (u64, u64);

cfg_select! {
    windows => {
        use std::os::windows::fs::OpenOptionsExt;

        const FILE_SHARE_READ: u32 = 1;
        const FILE_SHARE_DELETE: u32 = 4;
        const FILE_FLAG_OPEN_REPARSE_POINT: u32 = 0x0020_0000;
        const FILE_FLAG_BACKUP_SEMANTICS: u32 = 0x0200_0000;
        const ERROR_SHARING_VIOLATION: i32 = 32;

        /// A file that is open for appending could not be cut. No other program can write to it.
        fn options() -> OpenOptions {
            let mut options = File::options();
            options.read(true).write(true).share_mode(FILE_SHARE_READ | FILE_SHARE_DELETE);
            options.custom_flags(FILE_FLAG_OPEN_REPARSE_POINT);
            options
        }

        /// The share mode keeps writers out. A lock would keep readers out too.
        fn lock(_file: &File) -> io::Result<()> {
            Ok(())
        }

        fn is_locked(error: &io::Error) -> bool {
            error.raw_os_error() == Some(ERROR_SHARING_VIOLATION)
        }

        fn identity_of(file: &File) -> io::Result<Identity> {
            let found = winapi_util::file::information(file)?;
            Ok((found.volume_serial_number(), found.file_index()))
        }

        fn identity_at(path: &Path) -> io::Result<Identity> {
            let flags = FILE_FLAG_OPEN_REPARSE_POINT | FILE_FLAG_BACKUP_SEMANTICS;
            identity_of(&File::options().access_mode(0).custom_flags(flags).open(path)?)
        }
    }
    _ => {
        use std::os::unix::fs::{MetadataExt, OpenOptionsExt};

        fn options() -> OpenOptions {
            let mut options = File::options();
            options.read(true).append(true);
            options.custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK | libc::O_NOCTTY);
            options
        }

        fn lock(file: &File) -> io::Result<()> {
            Ok(file.try_lock()?)
        }

        fn is_locked(error: &io::Error) -> bool {
            error.kind() == ErrorKind::WouldBlock
        }

        fn identity_of(file: &File) -> io::Result<Identity> {
            file.metadata().map(|found| (found.dev(), found.ino()))
        }

        fn identity_at(path: &Path) -> io::Result<Identity> {
            fs::symlink_metadata(path).map(|found| (found.dev(), found.ino()))
        }
    }
}
