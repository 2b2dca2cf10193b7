//! A segment's descriptor on Linux, for every write of the ring and the direct writes of the std
//! backend.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;
use std::time::Duration;

use crate::error::{Error, Result, calls};
use crate::io::ballast::write_past_tests;
use crate::io::file_worker::{QueueFile, Shorten};
use crate::io::{BallastLock, CommitFile, Storage, Strategy, timed};
use crate::sync::plain::Mutex;
use crate::sys;

/// Opens a spare for the writes of a queue.
pub(super) fn open_for_commits(storage: &dyn Storage, name: &str, direct: bool) -> Result<File> {
    // No `O_NONBLOCK`: with it, a ring would fail writes that have to wait.
    let flags = libc::O_NOFOLLOW | if direct { libc::O_DIRECT } else { 0 };
    let opened = match storage.dir_file() {
        Some(dir) => sys::at::open(dir, name, libc::O_RDWR | flags),
        None => {
            let path = storage.real_path(name);
            sys::open_file(OpenOptions::new().read(true).write(true).custom_flags(flags), &path)
        }
    };
    let file = opened.map_err(|source| Error::io(calls::OPEN, storage.dir().join(name), source))?;
    storage.register_spare(name, &file)?;
    Ok(file)
}

/// A file that is open for commits.
#[derive(Debug)]
pub(super) struct RawFile {
    pub(super) file: File,
    /// Its path, which changes when a spare becomes a segment.
    path: Mutex<PathBuf>,
    pub(super) ballast_lock: Option<BallastLock>,
}

impl RawFile {
    pub(super) fn new(file: File, path: PathBuf) -> RawFile {
        RawFile { file, path: Mutex::new(path), ballast_lock: None }
    }

    pub(super) fn open(storage: &dyn Storage, name: &str, direct: bool) -> Result<RawFile> {
        let file = RawFile::new(open_for_commits(storage, name, direct)?, storage.dir().join(name));
        Ok(RawFile { ballast_lock: storage.ballast_lock().cloned(), ..file })
    }

    pub(super) fn failed(&self, op: &'static str, source: io::Error) -> Error {
        let path = self.path.lock();
        Error::io(op, path.clone(), source)
    }

    fn write_unsynced(&self, write: impl Fn() -> io::Result<()>) -> Result<()> {
        let write = || write().map_err(|source| self.failed("write", source));
        write_past_tests(self.ballast_lock.as_ref(), write)
    }
}

impl QueueFile for RawFile {
    fn write(&self, pieces: &[&[u8]], offset: u64) -> Result<()> {
        // One call, so that the disk gets all of them at once: a direct write returns only when it
        // is complete, and eight in a row would take eight round trips.
        self.write_unsynced(|| sys::write_pieces(&self.file, pieces, offset))
    }

    fn renamed(&self, path: PathBuf) {
        *self.path.lock() = path;
    }
}

impl Shorten for RawFile {
    fn shorten(&self, bytes: u64) -> Result<()> {
        self.file.set_len(bytes).map_err(|source| self.failed("resize", source))?;
        self.file.sync_all().map_err(|source| self.failed(calls::SYNC, source))
    }
}

impl CommitFile for RawFile {
    fn sync(&self) -> Result<()> {
        self.file.sync_data().map_err(|source| self.failed(calls::SYNC, source))
    }

    fn set_direct(&self, is_direct: bool) -> Result<()> {
        sys::set_direct(&self.file, is_direct).map_err(|source| self.failed("configure", source))
    }

    fn commit(&self, data: &[u8], offset: u64, sync: Option<Strategy>) -> Result<Option<Duration>> {
        if sync == Some(Strategy::Dsync) {
            let written = sys::write_durably(&self.file, data, offset);
            return written.map(|()| None).map_err(|source| self.failed("write", source));
        }
        self.write_unsynced(|| self.file.write_all_at(data, offset))?;
        match sync {
            Some(_) => timed(|| self.sync()),
            None => Ok(None),
        }
    }
}
