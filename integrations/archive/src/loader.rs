//! Writes a restored log on a second thread.

use std::thread::JoinHandle;

use ringwal::Rebuild;
use ringwal::replication::Batches;

use crate::error::{Error, Result, require_process};

/// Batches are handed to a thread once they have this size.
const CHUNK_BYTES: usize = 4 << 20;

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
