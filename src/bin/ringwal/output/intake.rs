//! What the output leads to, how much it takes in one write, and how much it has taken.

use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use crate::output::stdio::{Sink, stdout_sink};
use crate::util::system::{self, ATOMIC_WRITE_BYTES};

/// The longest write. Only one that returns shows that a slow disk is taking bytes.
pub(crate) const WRITE_BYTES_MAX: usize = 256 << 10;

static WRITTEN_BYTES: AtomicU64 = AtomicU64::new(0);
static SINK: OnceLock<Sink> = OnceLock::new();

/// Finds out what the output is, for a command whose stop waits for its reader.
pub(crate) fn identify_sink() {
    SINK.get_or_init(stdout_sink);
}

/// Notes that the records go to a file, whatever standard output is.
pub(crate) fn set_file_sink() {
    SINK.set(Sink::File).expect("the sink is set before it is identified");
}

/// Without [`identify_sink`], any output is treated as a file.
pub(crate) fn sink() -> Sink {
    SINK.get().copied().unwrap_or(Sink::File)
}

/// The longest write that the output now takes whole. A longer one can block inside a record, and a
/// stop would then wait for the reader.
pub(super) fn whole_write_bytes() -> usize {
    match sink() {
        // Each write wakes a reader that keeps up. If the two share a CPU, short writes alone would
        // take twice as long.
        Sink::Pipe => system::empty_stdout_pipe_bytes().unwrap_or(ATOMIC_WRITE_BYTES),
        Sink::Socket => ATOMIC_WRITE_BYTES,
        Sink::Terminal | Sink::File => WRITE_BYTES_MAX,
    }
}

/// The bytes of records that the output has taken.
pub(crate) fn written_bytes() -> u64 {
    WRITTEN_BYTES.load(SeqCst)
}

pub(super) fn add_written(bytes: usize) {
    WRITTEN_BYTES.fetch_add(bytes as u64, SeqCst);
}

/// A value that changes whenever the reader takes bytes.
#[cfg(unix)]
pub(crate) fn reader_progress() -> (u64, Option<i32>) {
    use std::os::fd::AsFd;

    // A pipe accepts more only once a whole page was read, which can take a slow reader long.
    let unread_bytes = match sink() {
        // On a hung mount, asking would block this thread too.
        Sink::File => None,
        _ => system::unread_bytes(std::io::stdout().as_fd()),
    };
    (written_bytes(), unread_bytes)
}
