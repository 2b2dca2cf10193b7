//! Writes a restored log: on a second thread, and into directories that no rename can replace.

use std::path::{Path, PathBuf};
use std::thread::JoinHandle;
use std::{fs, io};

use ringwal::Rebuild;
use ringwal::cli_support::is_harmless;
use ringwal::replication::Batches;

use crate::error::{Error, Result, require_process};

/// Batches are handed to a thread once they have this size.
const CHUNK_BYTES: usize = 4 << 20;
/// The subdirectory in which a log is made if its own directory cannot be replaced.
const INNER: &str = "ringwal-restore";

/// A new log that writes one chunk of batches while the caller downloads and decodes the next.
/// Dropping it deletes the log.
pub(crate) struct Loader {
    /// `None` while the thread has it.
    log: Option<Rebuild>,
    thread: Option<JoinHandle<Result<Rebuild>>>,
    chunk: Vec<Batches>,
    chunk_bytes: usize,
    process_id: u32,
}

fn write(mut log: Rebuild, chunk: Vec<Batches>) -> Result<Rebuild> {
    for batches in chunk {
        for batch in batches.iter() {
            log.push(batch.header().time_nanos, batch.records().map(|record| record.bytes))?;
        }
    }
    Ok(log)
}

impl Loader {
    pub(crate) fn new(log: Rebuild) -> Loader {
        Loader {
            log: Some(log),
            thread: None,
            chunk: Vec::new(),
            chunk_bytes: 0,
            process_id: std::process::id(),
        }
    }

    /// Waits for the thread, and takes the log and the next chunk.
    fn take(&mut self) -> Result<(Rebuild, Vec<Batches>)> {
        require_process(self.process_id)?;
        let log = match self.thread.take().map(JoinHandle::join) {
            Some(joined) => joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?,
            None => self.log.take().ok_or(Error::Stopped)?,
        };
        self.chunk_bytes = 0;
        Ok((log, std::mem::take(&mut self.chunk)))
    }

    pub(crate) fn push(&mut self, batches: Vec<Batches>) -> Result<()> {
        self.chunk_bytes += batches.iter().map(|it| it.as_bytes().len()).sum::<usize>();
        self.chunk.extend(batches);
        if self.chunk_bytes >= CHUNK_BYTES {
            let (log, chunk) = self.take()?;
            let thread = std::thread::Builder::new().spawn(move || write(log, chunk));
            let failed = |error| ringwal::Error::io("start a thread", "ringwal-archive", error);
            self.thread = Some(thread.map_err(failed)?);
        }
        Ok(())
    }

    /// The log, with every batch written.
    pub(crate) fn into_log(mut self) -> Result<Rebuild> {
        self.take().and_then(|(log, chunk)| write(log, chunk))
    }
}

impl Drop for Loader {
    fn drop(&mut self) {
        if require_process(self.process_id).is_err() {
            return std::mem::forget(self.thread.take());
        }
        let _joined = self.thread.take().map(JoinHandle::join);
    }
}

/// Where to make the log for `dir` if `dir` is vacant but cannot be replaced: a mount point, or a
/// directory whose parent belongs to another user. The log removes its own `.partial` leftovers.
/// `refusal` is why the log could not be made in `dir` itself.
pub(crate) fn inside(dir: &Path, refusal: ringwal::Error) -> ringwal::Result<PathBuf> {
    let other = fs::read_dir(dir).and_then(|entries| {
        let name = |entry: fs::DirEntry| entry.file_name().to_string_lossy().into_owned();
        entries
            .map(|entry| entry.map(name))
            .find(|it| !it.as_deref().is_ok_and(is_spare))
            .transpose()
    });
    match other {
        Ok(None) => Ok(dir.join(INNER)),
        Ok(Some(found)) => Err(ringwal::Error::NotEmpty { path: dir.into(), found }),
        Err(_) => Err(refusal),
    }
}

fn is_spare(name: &str) -> bool {
    is_harmless(name) || name.starts_with(INNER) && name.ends_with(".partial")
}

/// Moves a finished log from the place that [`inside`] chose up into `dir`.
pub(crate) fn move_up(dir: &Path) -> Result<()> {
    let inner = dir.join(INNER);
    let sync = || if cfg!(unix) { fs::File::open(dir)?.sync_all() } else { Ok(()) };
    let moved = (|| {
        let names = fs::read_dir(&inner)?.map(|entry| Ok(entry?.file_name()));
        let mut names = names.collect::<io::Result<Vec<_>>>()?;
        // These renames are not one atomic step. But `state` names the first and the last record,
        // so once it is there, the log refuses to open until all segments are.
        names.sort_by_key(|name| !name.to_string_lossy().ends_with("state"));
        for (at, name) in names.iter().enumerate() {
            fs::rename(inner.join(name), dir.join(name))?;
            if at == 0 {
                sync()?;
            }
        }
        fs::remove_dir(&inner).and_then(|()| sync())
    })();
    Ok(moved.map_err(|error| ringwal::Error::io("move the restored log out of", &inner, error))?)
}
