//! [`Printer`]: writes lines on a thread of its own, so that a stalled reader holds up nothing.
//!
//! 1. Adding a line never waits for the stream. If too many are waiting, the oldest are dropped.
//! 2. A line that cannot be written is dropped too. The next one is tried again.
//!
//! Threading: any thread may add lines. The printer's thread ends with the process.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use crate::output::exit::Failure;

/// How long a command that is ending waits for the reader of its last lines.
pub(crate) const LAST_LINES_WAIT: Duration = Duration::from_secs(2);

/// Writes a line. The number says how many were dropped before it because the stream was blocked.
type WriteLine = fn(&str, u64) -> Result<(), Failure>;

pub(crate) struct Printer {
    backlog: Mutex<Backlog>,
    changed: Condvar,
    lines_max: usize,
}

#[derive(Default)]
struct Backlog {
    lines: VecDeque<String>,
    dropped: u64,
    /// A line is waiting or being written.
    is_busy: bool,
    /// Why the last line was not written.
    failure: Option<Failure>,
}

impl Printer {
    pub(crate) fn start(lines_max: usize, write: WriteLine) -> io::Result<Arc<Printer>> {
        let printer = Printer { backlog: Mutex::default(), changed: Condvar::new(), lines_max };
        let printer = Arc::new(printer);
        let theirs = Arc::clone(&printer);
        thread::Builder::new().name("printer".to_owned()).spawn(move || theirs.run(write))?;
        Ok(printer)
    }

    pub(crate) fn add(&self, line: String) {
        let mut backlog = self.backlog();
        if backlog.lines.len() == self.lines_max {
            backlog.lines.pop_front();
            backlog.dropped += 1;
        }
        backlog.lines.push_back(line);
        backlog.is_busy = true;
        self.changed.notify_all();
    }

    /// Waits until no line is left, and returns false if `timeout` expires first.
    ///
    /// # Errors
    ///
    /// The failure of the last line.
    pub(crate) fn flush(&self, timeout: Duration) -> Result<bool, Failure> {
        let waited = self.changed.wait_timeout_while(self.backlog(), timeout, |it| it.is_busy);
        let (mut backlog, _) = waited.unwrap_or_else(PoisonError::into_inner);
        match backlog.failure.take() {
            Some(failure) => Err(failure),
            None => Ok(!backlog.is_busy),
        }
    }

    fn run(&self, write: WriteLine) {
        let mut backlog = self.backlog();
        loop {
            while let Some(line) = backlog.lines.pop_front() {
                let dropped = std::mem::take(&mut backlog.dropped);
                drop(backlog);
                let written = write(&line, dropped);
                backlog = self.backlog();
                backlog.failure = written.err();
            }
            backlog.is_busy = false;
            self.changed.notify_all();
            backlog = self.changed.wait(backlog).unwrap_or_else(PoisonError::into_inner);
        }
    }

    fn backlog(&self) -> MutexGuard<'_, Backlog> {
        self.backlog.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
