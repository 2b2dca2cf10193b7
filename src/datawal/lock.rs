//! `DirLock`: holds the lock of a log's directory without opening the log.

use std::fs::{File, TryLockError};
use std::io::{Read, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use crate::datawal::errors::to_anyhow;
use crate::datawal::presence::has_log;
use crate::{Error, FileLock, create_all};

/// The name of the engine's lock file. datawal's own lock file starts with a dot.
pub const LOCK_FILENAME: &str = "lock";

/// Holds a directory's lock until it is dropped, which prevents opening a log there.
///
/// ```
/// use ringwal::datawal::RecordLog;
/// use ringwal::datawal::lock::DirLock;
///
/// let dir = tempfile::tempdir()?;
/// let lock = DirLock::acquire(dir.path())?;
/// assert!(RecordLog::open(dir.path()).is_err());
/// drop(lock);
/// RecordLog::open(dir.path())?;
/// # Ok::<(), anyhow::Error>(())
/// ```
#[derive(Debug)]
pub struct DirLock {
    path: PathBuf,
    _lock: FileLock,
}

impl DirLock {
    /// Takes the lock of a directory without waiting. Creates the directory if it is missing.
    ///
    /// # Errors
    ///
    /// If a log is open there, if the lock is held, or if the lock file cannot be made.
    pub fn acquire(dir: &Path) -> Result<Self> {
        create_all(dir)
            .map_err(to_anyhow)
            .with_context(|| format!("datawal: create the directory {}", dir.display()))?;
        let path = dir.join(LOCK_FILENAME);
        let (file, _) = FileLock::open(dir, LOCK_FILENAME)
            .with_context(|| format!("datawal: open the lock file {}", path.display()))?;
        match FileLock::try_lock(&file) {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                let what = format!("datawal: log directory is already locked: {}", path.display());
                return Err(to_anyhow(Error::Locked { path, pid: None }).context(what));
            }
            Err(TryLockError::Error(error)) => {
                return Err(error).with_context(|| format!("datawal: lock {}", path.display()));
            }
        }
        let lock = FileLock::held(file);
        let mut file = lock.file()?;
        let has_log = has_log(dir)?;
        if !has_log {
            require_lock(&path, file)?;
        }
        // The pid only improves error messages. A power cut may garble it, so it is written only in
        // a directory with a log, where the file cannot be mistaken for another program's.
        if !lock.is_shared() && file.set_len(0).is_ok() && has_log {
            let _ = writeln!(file, "{}", std::process::id());
        }
        Ok(DirLock { path, _lock: lock })
    }

    /// The lock file.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

/// Whether a log may have made this file: it is empty or holds a process number.
pub(crate) fn is_lock(file: &File) -> std::io::Result<bool> {
    const BYTES_MAX: u64 = 16;
    let mut bytes = Vec::new();
    file.take(BYTES_MAX + 1).read_to_end(&mut bytes)?;
    Ok(bytes.len() as u64 <= BYTES_MAX
        && bytes.iter().all(|byte| byte.is_ascii_digit() || *byte == b'\n'))
}

/// Fails unless a log may have created this file.
fn require_lock(path: &Path, file: &File) -> Result<()> {
    let is_lock = is_lock(file);
    if !is_lock.with_context(|| format!("datawal: read the lock file {}", path.display()))? {
        bail!("datawal: {} is not the lock of a log; nothing was changed", path.display());
    }
    Ok(())
}
