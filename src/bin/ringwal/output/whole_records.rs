//! Buffers records for standard output, and lets a signal end the process only between two of them.
//!
//! 1. `IS_INSIDE` is set whenever the output may end inside a record.
//! 2. Each side sets its own flag before it reads the other's. So either the signal thread sees
//!    that a write has begun, or the writer sees the signal and does not begin it.
//! 3. After a signal, the writer finishes the record that has begun, and starts no other.
//! 4. Each write ends at the end of a record, unless that record exceeds the buffer. So programs
//!    that append to one file do not split each other's records.
//! 5. The only writer of a pipe, or of a socket with default buffers, blocks inside a record only
//!    if that exceeds [`ATOMIC_WRITE_BYTES`]. So among smaller ones, a stop waits for no reader.
//! 6. While the writer [delays signals](delay_signals), it stops as if its reader had gone, and the
//!    process has another two seconds to end by itself.
//!
//! One thread writes. Without [`end_between_records`], a signal ends the process wherever it is.

use std::io::{self, Write};
use std::sync::OnceLock;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};

use crate::output::stdio::{Sink, Stdout, stdout, stdout_sink};
#[cfg(unix)]
use crate::util::signal::{STOP_TICK, STOP_TICKS_MAX, defer_signals, die_of};
use crate::util::system::{self, ATOMIC_WRITE_BYTES};

/// Also the longest write, because only one that returns shows that a slow disk is taking bytes.
const BUFFER_BYTES: usize = 256 << 10;

/// The signal that is ending the process, or 0.
static SIGNAL: AtomicUsize = AtomicUsize::new(0);
static IS_INSIDE: AtomicBool = AtomicBool::new(false);
static IS_DELAYED: AtomicBool = AtomicBool::new(false);
/// Set when a signal has waited long enough for the end of a record.
static MAY_TEAR: AtomicBool = AtomicBool::new(false);
/// Whether a first signal ends the process with exit code 0.
static SUCCEEDS: AtomicBool = AtomicBool::new(false);
static WRITTEN_BYTES: AtomicU64 = AtomicU64::new(0);
static SINK: OnceLock<Sink> = OnceLock::new();

/// Outside [`end_between_records`], no stop waits for a reader, so any output is treated as a file.
pub(crate) fn sink() -> Sink {
    SINK.get().copied().unwrap_or(Sink::File)
}

/// The longest write that the output now takes whole. A longer one can block inside a record, and a
/// stop would then wait for the reader.
fn whole_write_bytes() -> usize {
    match sink() {
        // Each write wakes a reader that keeps up. If the two share a CPU, short writes alone would
        // take twice as long.
        Sink::Pipe => system::empty_stdout_pipe_bytes().unwrap_or(ATOMIC_WRITE_BYTES),
        Sink::Socket => ATOMIC_WRITE_BYTES,
        Sink::Terminal | Sink::File => BUFFER_BYTES,
    }
}

/// Runs `print`. Meanwhile, a first signal ends the process at the end of a record.
pub(crate) fn end_between_records<T>(print: impl FnOnce() -> T) -> T {
    with_signals_deferred(|| system::interruptible(print))
}

/// Like [`end_between_records`], but the signal ends the process with exit code 0. Any one thread
/// may print, inside [`system::interruptible`].
pub(crate) fn succeed_on_signal<T>(work: impl FnOnce() -> T) -> T {
    SUCCEEDS.store(true, SeqCst);
    with_signals_deferred(work)
}

fn with_signals_deferred<T>(work: impl FnOnce() -> T) -> T {
    SINK.get_or_init(stdout_sink);
    #[cfg(unix)]
    let result = defer_signals(&SIGNAL, wait_for_writer, work);
    #[cfg(not(unix))]
    let result = work();
    end_if_signalled();
    result
}

/// Whether a signal leaves the writer time for last work, such as a commit. When that ends, a
/// signal that has come ends the process.
pub(crate) fn delay_signals(is_delayed: bool) {
    IS_DELAYED.store(is_delayed, SeqCst);
    if !is_delayed {
        end_if_signalled();
    }
}

pub(crate) fn is_signalled() -> bool {
    SIGNAL.load(SeqCst) != 0
}

/// The bytes of records that standard output has taken.
pub(crate) fn written_bytes() -> u64 {
    WRITTEN_BYTES.load(SeqCst)
}

/// Ends the process once the record is whole or its reader has stalled, and any delay is over.
/// Another signal ends it at once.
#[cfg(unix)]
fn wait_for_writer(signal: i32, has_another: &mut dyn FnMut() -> bool) -> ! {
    use std::os::fd::AsFd;

    SIGNAL.store(signal as usize, SeqCst);
    let unread_bytes = || match sink() {
        // On a hung mount, asking would block this thread too.
        Sink::File => None,
        _ => system::unread_bytes(io::stdout().as_fd()),
    };
    // A pipe accepts more only once a whole page was read, which can take a slow reader long.
    let progress = || (written_bytes(), unread_bytes());
    let mut is_first_tick = true;
    let mut tick = || {
        system::interrupt();
        std::thread::park_timeout(STOP_TICK);
        // `timeout` sends its one signal twice. Asking comes first, because it consumes the repeat.
        if has_another() && !is_first_tick {
            die_of(signal);
        }
        is_first_tick = false;
    };
    let mut seen = progress();
    let mut idle_ticks = 0;
    while IS_INSIDE.load(SeqCst) && idle_ticks < STOP_TICKS_MAX {
        tick();
        let now = progress();
        idle_ticks = if now == seen { idle_ticks + 1 } else { 0 };
        seen = now;
    }
    MAY_TEAR.store(true, SeqCst);
    for _ in (0..STOP_TICKS_MAX).take_while(|_| IS_DELAYED.load(SeqCst)) {
        tick();
    }
    end_after(signal)
}

#[cfg(unix)]
fn end_after(signal: i32) -> ! {
    if SUCCEEDS.load(SeqCst) {
        signal_hook::low_level::exit(0);
    }
    die_of(signal)
}

fn end_if_signalled() {
    #[cfg(unix)]
    if let signal @ 1.. = SIGNAL.load(SeqCst) {
        end_after(signal as i32);
    }
}

/// After a signal, ends the process, or only its output if signals are delayed.
fn stop_if_signalled() -> io::Result<()> {
    if !IS_DELAYED.load(SeqCst) {
        end_if_signalled();
    }
    if is_signalled() { Err(io::ErrorKind::BrokenPipe.into()) } else { Ok(()) }
}

/// Standard output with a buffer. Dropping it discards what is not flushed.
pub(crate) struct RecordWriter {
    out: Stdout,
    buffer: Vec<u8>,
    /// The offsets in `buffer` at which records end, in ascending order.
    ends: Vec<usize>,
    /// Whether only a part of a record has been written.
    is_torn: bool,
}

impl RecordWriter {
    pub(crate) fn new() -> RecordWriter {
        let buffer = Vec::with_capacity(BUFFER_BYTES);
        RecordWriter { out: stdout(), buffer, ends: Vec::new(), is_torn: false }
    }

    /// The value of [`written_bytes`] once the buffer is written.
    pub(crate) fn offset(&self) -> u64 {
        written_bytes() + self.buffer.len() as u64
    }

    /// Marks the end of a record.
    pub(crate) fn end_record(&mut self) -> io::Result<()> {
        if self.ends.last() != Some(&self.buffer.len()) {
            self.ends.push(self.buffer.len());
        }
        // Otherwise its rest would wait for later records, which may be slow to read.
        if self.is_torn { self.flush() } else { Ok(()) }
    }

    /// Writes the buffer up to `limit`, at or after its last end of a record, and keeps the rest.
    fn flush_to(&mut self, limit: usize) -> io::Result<()> {
        let written = self.write_buffer(limit);
        self.buffer.drain(..limit);
        self.ends.clear();
        // After an error, there is nothing that a signal could wait for.
        if !self.is_torn || written.is_err() {
            IS_INSIDE.store(false, SeqCst);
            stop_if_signalled()?;
        }
        written.and_then(|()| self.out.flush())
    }

    /// The end of the last record that fits in a write from `start`, or else of the first one.
    fn end_of_write(&self, start: usize) -> Option<usize> {
        let bytes_max = if is_signalled() { 0 } else { whole_write_bytes() };
        let ends = &self.ends[self.ends.partition_point(|&end| end <= start)..];
        let fitting = ends.partition_point(|&end| end - start <= bytes_max);
        ends.get(fitting.saturating_sub(1)).copied()
    }

    fn write_buffer(&mut self, limit: usize) -> io::Result<()> {
        let mut done = 0;
        while done < limit {
            IS_INSIDE.store(true, SeqCst);
            if !self.is_torn || MAY_TEAR.load(SeqCst) {
                stop_if_signalled()?;
            }
            let end = self.end_of_write(done).unwrap_or(limit);
            let bytes = match self.out.write_once(&self.buffer[done..end], sink()) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(bytes) => bytes,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(error),
            };
            done += bytes;
            WRITTEN_BYTES.fetch_add(bytes as u64, SeqCst);
            self.is_torn = self.ends.binary_search(&done).is_err();
        }
        Ok(())
    }
}

impl Write for RecordWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    fn write_all(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        // A full buffer waits until more comes, so that the end of a record is always in it.
        while bytes.len() > BUFFER_BYTES - self.buffer.len() {
            if let Some(&end) = self.ends.last() {
                self.flush_to(end)?;
                continue;
            }
            let (fitting, rest) = bytes.split_at(BUFFER_BYTES - self.buffer.len());
            self.buffer.extend_from_slice(fitting);
            self.flush()?;
            bytes = rest;
        }
        self.buffer.extend_from_slice(bytes);
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.flush_to(self.buffer.len())
    }
}
