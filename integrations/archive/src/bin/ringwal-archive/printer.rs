//! Writes the lines of a long-running command on threads of their own.
//!
//! 1. Adding a line never waits, so a reader that stalls holds up neither the work nor a stop.
//! 2. Each stream has its own thread, so an error is shown even if standard output is stalled.
//! 3. A full queue drops its oldest line, because the newest describe the present state.
//!
//! Threading: any thread may add lines.

use std::collections::VecDeque;
use std::io;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const LINES_MAX: usize = 1000;
const STACK_BYTES: usize = 256 << 10;
/// A flush waits in steps, so that a pause of the whole process uses up only one of them.
const FLUSH_STEP: Duration = Duration::from_millis(100);
const FLUSH_STEPS: u32 = 10;

/// The lines that wait for one stream.
#[derive(Debug, Default)]
pub(crate) struct Printer {
    queue: Mutex<Queue>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Queue {
    is_started: bool,
    lines: VecDeque<String>,
    is_writing: bool,
    /// Why the newest write failed, if it did.
    failure: Option<io::Error>,
}

impl Queue {
    fn is_busy(&self) -> bool {
        self.is_writing || !self.lines.is_empty()
    }
}

impl Printer {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts the thread, which passes each line to `write` and ends with the process.
    pub(crate) fn start(&'static self, write: fn(&str) -> io::Result<()>) -> io::Result<()> {
        let thread = std::thread::Builder::new().name("printer".to_owned());
        thread.stack_size(STACK_BYTES).spawn(move || self.run(write))?;
        self.lock().is_started = true;
        Ok(())
    }

    fn run(&self, write: fn(&str) -> io::Result<()>) {
        let mut queue = self.lock();
        loop {
            let Some(line) = queue.lines.pop_front() else {
                queue = self.changed.wait(queue).unwrap_or_else(PoisonError::into_inner);
                continue;
            };
            queue.is_writing = true;
            drop(queue);
            let written = write(&line);
            queue = self.lock();
            queue.is_writing = false;
            queue.failure = written.err();
            self.changed.notify_all();
        }
    }

    pub(crate) fn is_started(&self) -> bool {
        self.lock().is_started
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.lock().is_busy()
    }

    pub(crate) fn add(&self, line: String) {
        let mut queue = self.lock();
        if queue.lines.len() == LINES_MAX {
            queue.lines.pop_front();
        }
        queue.lines.push_back(line);
        self.changed.notify_all();
    }

    /// Gives the remaining lines about a second. Fails if the newest write has failed.
    pub(crate) fn flush(&self) -> io::Result<()> {
        let mut queue = self.lock();
        for _ in 0..FLUSH_STEPS {
            let waited = self.changed.wait_timeout_while(queue, FLUSH_STEP, |it| it.is_busy());
            queue = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        match queue.failure.take() {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }
}
