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

/// A flush waits in steps, so that a pause of the whole process uses up only one of them.
const FLUSH_STEP: Duration = Duration::from_millis(100);
const STACK_BYTES: usize = 256 << 10;

/// Writes a line. The number says how many were dropped before it because the stream was blocked.
type WriteLine<E> = fn(&str, u64) -> Result<(), E>;

/// The lines that wait for one stream. `E` is the error of a write.
pub struct Printer<E> {
    backlog: Mutex<Backlog<E>>,
    changed: Condvar,
    lines_max: usize,
}

struct Backlog<E> {
    lines: VecDeque<String>,
    dropped: u64,
    /// A line is waiting or being written.
    is_pending: bool,
    /// Why the last line was not written.
    failure: Option<E>,
}

impl<E: Send + 'static> Printer<E> {
    pub fn start(lines_max: usize, write: WriteLine<E>) -> io::Result<Arc<Printer<E>>> {
        let backlog =
            Backlog { lines: VecDeque::new(), dropped: 0, is_pending: false, failure: None };
        let printer = Printer { backlog: Mutex::new(backlog), changed: Condvar::new(), lines_max };
        let printer = Arc::new(printer);
        let theirs = Arc::clone(&printer);
        let thread = thread::Builder::new().name("printer".to_owned()).stack_size(STACK_BYTES);
        thread.spawn(move || theirs.run(write))?;
        Ok(printer)
    }

    pub fn add(&self, line: String) {
        let mut backlog = self.backlog();
        if backlog.lines.len() == self.lines_max {
            backlog.lines.pop_front();
            backlog.dropped += 1;
        }
        backlog.lines.push_back(line);
        backlog.is_pending = true;
        self.changed.notify_all();
    }

    /// Whether a line is waiting or being written.
    pub fn is_busy(&self) -> bool {
        self.backlog().is_pending
    }

    /// Waits until no line is left, and returns false if `timeout` expires first.
    ///
    /// # Errors
    ///
    /// The failure of the last line.
    pub fn flush(&self, timeout: Duration) -> Result<bool, E> {
        let mut backlog = self.backlog();
        let mut left = timeout;
        while backlog.is_pending && !left.is_zero() {
            let step = left.min(FLUSH_STEP);
            let waited = self.changed.wait_timeout_while(backlog, step, |it| it.is_pending);
            backlog = waited.unwrap_or_else(PoisonError::into_inner).0;
            left -= step;
        }
        match backlog.failure.take() {
            Some(failure) => Err(failure),
            None => Ok(!backlog.is_pending),
        }
    }

    fn run(&self, write: WriteLine<E>) {
        let mut backlog = self.backlog();
        loop {
            while let Some(line) = backlog.lines.pop_front() {
                let dropped = std::mem::take(&mut backlog.dropped);
                drop(backlog);
                let written = write(&line, dropped);
                backlog = self.backlog();
                backlog.failure = written.err();
            }
            backlog.is_pending = false;
            self.changed.notify_all();
            backlog = self.changed.wait(backlog).unwrap_or_else(PoisonError::into_inner);
        }
    }

    fn backlog(&self) -> MutexGuard<'_, Backlog<E>> {
        self.backlog.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blocked_stream_gets_the_newest_lines_and_the_number_of_the_others() {
        static STREAM: Mutex<Vec<(String, u64)>> = Mutex::new(Vec::new());
        let printer = Printer::start(2, |line, dropped| {
            STREAM.lock().unwrap().push((line.to_owned(), dropped));
            if line == "e" { Err("refused") } else { Ok(()) }
        });
        let printer = printer.unwrap();
        let blocked = STREAM.lock().unwrap();
        printer.add("a".to_owned());
        spin_until!(printer.backlog().lines.is_empty());
        for line in ["b", "c", "d", "e"] {
            printer.add(line.to_owned());
        }
        assert_eq!(printer.flush(Duration::from_millis(1)), Ok(false));
        drop(blocked);
        assert_eq!(printer.flush(Duration::MAX), Err("refused"));
        let expected = [("a", 0), ("d", 2), ("e", 0)].map(|(line, count)| (line.to_owned(), count));
        assert_eq!(*STREAM.lock().unwrap(), expected);
    }
}
