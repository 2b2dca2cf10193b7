//! Finds out which of a consumer's printed records have reached their reader.
//!
//! A write to a pipe or a socket only fills a buffer of the kernel. If the reader dies, as one does
//! that cannot connect to its server, the records in that buffer are gone. So a record counts as
//! read only once the bytes that the kernel still holds all come after it.
//!
//! 1. Every doubt errs towards printing a record again. The kernel's count includes the bytes of
//!    other writers, and for a Unix socket its own overhead and all of a partly read write.
//! 2. A pipe keeps its count when its reader closes it. A socket's count falls to zero. A pending
//!    error shows that bytes were discarded, but any process that shares the socket can consume
//!    it. So a socket's count is believed only if its peer is still open afterwards.
//! 3. Signals are delayed while a record is not committed, so that a stop repeats none that was
//!    read.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read};
use std::sync::OnceLock;
use std::time::Duration;

use ringwal::{Position, Record};

use crate::output::exit::Failure;
use crate::output::intake::{sink, written_bytes};
use crate::output::pacing::sync_output;
use crate::output::stdio::{Sink, regular_stdout, stdout_sends_datagrams};
use crate::output::stopping::{delay_signals, is_signalled};
use crate::util::signal::STOP_TICK;
use crate::util::system::{Peer, stdout_backlog};

/// The output between two looks at the reader, which bounds the list of unread records.
const LOOK_BYTES: u64 = 64 << 10;

/// Whether the output is a file whose records are lost if it has no name. Only a temporary file
/// needs none: it has no name at the start, and is open for reading, so that a program can read it
/// back. The redirection of a script or a restart loop, which a rotation has deleted since the last
/// run, is open only for writing.
static NEEDS_NAME: OnceLock<bool> = OnceLock::new();

/// Refuses a datagram socket, whose count falls to zero without any sign if its peer closes it.
pub(super) fn require_stream() -> Result<(), Failure> {
    if stdout_sends_datagrams() {
        let told = "standard output is a datagram socket, which does not show whether a record \
                    was read; give --commit-on-read a pipe, a file or a stream socket";
        return Err(Failure::Request(told.to_owned()));
    }
    Ok(())
}

/// Notes what [`secure_file`] must find before each commit.
pub(super) fn note_file_name() -> io::Result<()> {
    if let Some(mut file) = regular_stdout()? {
        let is_temporary = !has_name(&file)? && matches!(file.read(&mut []), Ok(0));
        NEEDS_NAME.get_or_init(|| !is_temporary);
    }
    Ok(())
}

/// If the output is a regular file, makes it durable, and fails if it has been deleted. Writes and
/// syncs still succeed then, as after a rotation has compressed it, but nobody gets the records.
pub(super) fn secure_file() -> io::Result<()> {
    let Some(file) = regular_stdout()? else { return Ok(()) };
    sync_output(&file)?;
    // After the sync, so that a deletion during that wait counts.
    if NEEDS_NAME.get() == Some(&true) && !has_name(&file)? {
        return Err(io::Error::other(
            "the file has been deleted, so its last records are not committed; run the command \
             again with a newly opened file, and let a rotation restart it before it compresses or \
             deletes the file",
        ));
    }
    Ok(())
}

fn has_name(file: &File) -> io::Result<bool> {
    let links = cfg_select! {
        windows => winapi_util::file::information(file)?.number_of_links(),
        _ => std::os::unix::fs::MetadataExt::nlink(&file.metadata()?),
    };
    Ok(links > 0)
}

/// Whether the reader has closed the pipe or the socket. An idle log causes no write that would
/// show it.
pub(super) fn has_reader_gone() -> bool {
    backlog().is_some_and(|(_, peer)| peer != Peer::Open)
}

/// Waits until the reader is not known to have bytes left to take.
pub(super) fn wait_until_read() {
    for pause in pauses() {
        if !matches!(backlog(), Some((1.., Peer::Open))) {
            return;
        }
        std::thread::park_timeout(pause);
    }
}

/// The pauses of a wait for the reader. The kernel wakes no writer when a pipe becomes empty.
pub(super) fn pauses() -> impl Iterator<Item = Duration> {
    std::iter::successors(Some(Duration::from_millis(1)), |pause| Some(STOP_TICK.min(2 * *pause)))
}

fn backlog() -> Option<(u64, Peer)> {
    matches!(sink(), Sink::Pipe | Sink::Socket).then(stdout_backlog).flatten()
}

/// The records that a consumer has printed and not committed.
#[derive(Default)]
pub(super) struct Delivery {
    /// The offset in the output at which each unread record ends, oldest first.
    unread: VecDeque<(u64, Position)>,
    /// The last record that was read.
    read: Option<Position>,
    next_look: u64,
    /// No further record will count as read.
    is_over: bool,
}

impl Delivery {
    /// Adds a record that ends at `offset` of the output, and that may still be in its buffer.
    pub(super) fn add(&mut self, record: &Record, offset: u64) {
        if self.unread.is_empty() {
            delay_signals(true);
        }
        self.unread.push_back((offset, record.position()));
        if offset >= self.next_look {
            self.next_look = offset + LOOK_BYTES;
            self.look();
        }
    }

    /// Whether the reader may still take a record that was printed.
    pub(super) fn is_awaited(&self) -> bool {
        !self.unread.is_empty() && !self.is_over
    }

    /// Whether the reader has gone or a signal has come, as of the last commit.
    pub(super) fn is_over(&self) -> bool {
        self.is_over
    }

    /// Ends the wait for the reader, because nothing can be written to it.
    pub(super) fn end(&mut self) {
        self.is_over = true;
    }

    /// Calls `commit` with the last record that was read, unless that is committed already. After a
    /// signal, it then ends the process.
    pub(super) fn commit<E>(
        &mut self,
        commit: impl FnOnce(Position) -> Result<(), E>,
    ) -> Result<(), E> {
        // First, so that the look sees all that was read before the signal.
        self.is_over |= is_signalled();
        self.look();
        self.read.map_or(Ok(()), commit)?;
        self.read = None;
        delay_signals(self.is_awaited());
        Ok(())
    }

    fn look(&mut self) {
        if self.unread.is_empty() {
            return;
        }
        let Some(unread_bytes) = self.unread_bytes() else { return };
        let read_bytes = written_bytes().saturating_sub(unread_bytes);
        while let Some((_, position)) = self.unread.pop_front_if(|(end, _)| *end <= read_bytes) {
            self.read = Some(position);
        }
    }

    /// At least the bytes that the reader has not taken; `None` if it may have discarded any.
    fn unread_bytes(&mut self) -> Option<u64> {
        let Some((bytes, peer)) = backlog() else { return Some(0) };
        if peer == Peer::Open {
            return Some(bytes);
        }
        self.is_over = true;
        if sink() == Sink::Socket {
            return None;
        }
        // The reader may have taken more between the count and its close.
        stdout_backlog().map(|(bytes, _)| bytes)
    }
}
