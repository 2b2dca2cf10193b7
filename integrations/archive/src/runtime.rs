//! The runtime of an archiver. The command includes this file too.

use std::io::{self, ErrorKind};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};

const TEN_YEARS: Duration = Duration::from_hours(10 * 365 * 24);

/// Starts a runtime that keeps working while the process can start no further thread.
pub(crate) fn start() -> io::Result<Runtime> {
    let mut builder = Builder::new_multi_thread();
    // Packing may occupy one worker, while the other drives the connections of uploads.
    builder.worker_threads(2).max_blocking_threads(4).enable_all();
    // File operations and name lookups need a blocking thread. Tokio panics if it has none and
    // cannot start one, so the first is started now, and none ends for being idle.
    let runtime = builder.thread_keep_alive(TEN_YEARS).build()?;
    // Tokio has no fallible form of this call. A thread of our own, started as a trial, would prove
    // nothing: it still counts against the limit for a moment after it has been joined.
    match catch_unwind(AssertUnwindSafe(|| drop(runtime.spawn_blocking(|| ())))) {
        Ok(()) => Ok(runtime),
        Err(_) => Err(io::Error::new(ErrorKind::WouldBlock, "the system has refused it")),
    }
}
