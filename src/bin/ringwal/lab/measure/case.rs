//! The load that a log is measured with.

use std::fmt;
use std::time::Duration;

/// How threads append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Append a record and wait for it.
    Blocking,
    /// Keep a window of records outstanding and wait for the oldest before each further one.
    Async,
    /// Append an atomic batch of a window of records and wait for it.
    Batch,
    /// As `Blocking`, but by tasks.
    Tasks,
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Mode::Blocking => "blocking",
            Mode::Async => "async",
            Mode::Batch => "batch",
            Mode::Tasks => "tasks",
        })
    }
}

/// One way to load a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Case {
    pub(crate) mode: Mode,
    /// In the mode tasks, the number of tasks.
    pub(crate) threads: usize,
    /// The threads that run tasks.
    pub(crate) workers: usize,
    pub(crate) size: usize,
    /// Maximum number of unacknowledged records per thread.
    pub(crate) window: usize,
    /// The mean pause of a thread between bursts.
    pub(crate) think: Duration,
    /// Appends in a row before each pause.
    pub(crate) burst: u64,
    /// Whether nothing is prepared before the measurement.
    pub(crate) grow: bool,
}

impl Case {
    /// Maximum number of unacknowledged records of all threads.
    pub(crate) fn outstanding(&self) -> usize {
        self.threads * self.window
    }

    /// The raw writes in flight that compare with it. Thousands of tasks are no such number.
    pub(crate) fn ring_depth(&self) -> usize {
        if self.mode == Mode::Tasks { 1 } else { self.threads }
    }

    /// The segments of the log, and the file by hand, at the start.
    pub(crate) fn segments(&self) -> &'static str {
        if self.grow { "growing" } else { "prepared" }
    }
}
