//! The workload of one measurement.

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
    /// Submit records at random times, with up to a window of them outstanding.
    Arrivals { per_second: u32 },
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Mode::Blocking => "blocking",
            Mode::Async => "async",
            Mode::Batch => "batch",
            Mode::Tasks => "tasks",
            Mode::Arrivals { .. } => "arrivals",
        })
    }
}

/// One combination of workload parameters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Case {
    pub(crate) mode: Mode,
    /// The number of appenders: threads, or tasks in [`Mode::Tasks`].
    pub(crate) threads: usize,
    /// The threads that run tasks.
    pub(crate) workers: usize,
    pub(crate) size: usize,
    /// Maximum number of unacknowledged records per thread.
    pub(crate) window: usize,
    /// The mean pause of an appender between bursts.
    pub(crate) think: Duration,
    /// Appends in a row before each pause.
    pub(crate) burst: u64,
    /// Whether the log starts without prepared segments.
    pub(crate) grow: bool,
}

impl Case {
    /// The arrivals per second, in [`Mode::Arrivals`].
    pub(crate) fn rate(&self) -> Option<u32> {
        match self.mode {
            Mode::Arrivals { per_second } => Some(per_second),
            _ => None,
        }
    }

    /// Whether the load itself limits the throughput, so that logs differ mainly in latency.
    pub(crate) fn is_paced(&self) -> bool {
        self.rate().is_some() || !self.think.is_zero()
    }

    /// Maximum number of unacknowledged records of all threads.
    pub(crate) fn outstanding(&self) -> usize {
        self.threads * self.window
    }

    /// The queue depth of the matching io_uring baselines. Task counts are too large to serve as
    /// one.
    pub(crate) fn ring_depth(&self) -> usize {
        if self.mode == Mode::Tasks { 1 } else { self.threads }
    }

    /// The initial state of the log's segments and of the baseline WAL's file.
    pub(crate) fn segments(&self) -> &'static str {
        if self.grow { "growing" } else { "prepared" }
    }
}
