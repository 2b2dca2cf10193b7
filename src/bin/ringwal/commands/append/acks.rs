//! Prints the acknowledgements of one worker.
//!
//! 1. A write holds only whole lines, and a pipe takes it whole.
//! 2. A failed write ends the input, but not the workers, which still store what has been read. No
//!    worker writes after it, because it may have left half a line.
//! 3. A stop prints the acknowledgements of up to 64 KiB of input that was read ahead, and waits if
//!    they do not fit in the output. For a parent that waits without reading, it enlarges a pipe or
//!    a socket on Linux. How many then fit depends on the machine's limits: tens of thousands in a
//!    pipe, and fewer in a Unix socket, unless a few hundred unread ones have already filled it.

use std::io::{self, Write};
use std::sync::OnceLock;

use ringwal::Seq;

use crate::output::records::Digest;
use crate::output::stdio::{Sink, stdout, stdout_sink};
use crate::util::signal::Stop;
use crate::util::system::{ATOMIC_WRITE_BYTES, enlarge_filling_stdout_socket};

/// Capacity for the acknowledgements of a whole read of empty lines.
pub(crate) const STOPPING_BYTES: i32 = 4 << 20;

pub(crate) struct Acks<'a> {
    stop: &'a Stop,
    /// Shared by all workers. Here, a closed pipe is a failure.
    failure: &'a OnceLock<io::Error>,
    lines: Vec<u8>,
}

impl<'a> Acks<'a> {
    pub(crate) fn new(stop: &'a Stop, failure: &'a OnceLock<io::Error>) -> Acks<'a> {
        Acks { stop, failure, lines: Vec::new() }
    }

    /// Prints a line at once, or after a stop at the next flush. Nobody may be reading by then, and
    /// a socket is full after a few hundred writes, however short they are.
    pub(crate) fn add(&mut self, seq: Seq, digest: Digest) {
        digest.write_line(&mut self.lines, seq).expect("a vector takes every write");
        if !self.stop.is_stopped() {
            self.flush();
        }
    }

    pub(crate) fn flush(&mut self) {
        let mut rest = &self.lines[..];
        while let Some(newline) = rest.iter().take(ATOMIC_WRITE_BYTES).rposition(|&it| it == b'\n')
        {
            // The lock comes first, so that no other worker fails between the check and the write.
            let mut out = stdout();
            if self.stop.is_stopped() && stdout_sink() == Sink::Socket {
                enlarge_filling_stdout_socket(STOPPING_BYTES);
            }
            if self.failure.get().is_none()
                && let Err(error) = out.write_all(&rest[..=newline])
            {
                self.failure.get_or_init(|| error);
                self.stop.wind_down("a failure");
            }
            rest = &rest[newline + 1..];
        }
        self.lines.clear();
    }
}
