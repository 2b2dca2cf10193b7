//! Removes the part of a record that a failed write has left in a file at standard output.
//!
//! The next run would otherwise append its first record to that part, and so make a record that the
//! log never had.

use std::io::{self, Seek, SeekFrom};

use crate::output::intake::sink;
use crate::output::stdio::{Sink, regular_stdout, say_also};

/// A record of which only a part has been written.
pub(super) struct TornRecord {
    /// Its offset, if the output is a regular file.
    start: Option<u64>,
    written_bytes: u64,
}

impl TornRecord {
    /// The record whose first `bytes` the last write has ended with.
    pub(super) fn begin(bytes: usize) -> TornRecord {
        let written_bytes = bytes as u64;
        let start = file_position().and_then(|end| end.checked_sub(written_bytes));
        TornRecord { start, written_bytes }
    }

    /// Counts another write of it.
    pub(super) fn extend(&mut self, bytes: usize) {
        self.written_bytes += bytes as u64;
    }

    /// Cuts it off a regular file, or warns that it stays.
    pub(super) fn remove(&self) {
        let Some(start) = self.start else { return };
        if let Err(error) = self.cut_at(start) {
            say_also(format_args!(
                "ringwal: standard output has an incomplete record at byte {start}, which cannot \
                 be cut off: {error}; remove it before you append to that file"
            ));
        }
    }

    fn cut_at(&self, start: u64) -> io::Result<()> {
        let mut file = regular_stdout()?.ok_or(io::ErrorKind::Unsupported)?;
        // Any other length means that bytes of another program are after it, or inside it.
        if file.metadata()?.len() != start + self.written_bytes {
            return Err(io::Error::other("the file does not end with it"));
        }
        file.set_len(start)?;
        // A shell can pass the same position to the next run, whose write would leave a hole.
        file.seek(SeekFrom::Start(start)).map(drop)
    }
}

/// Where the last write has ended, if standard output is a regular file.
fn file_position() -> Option<u64> {
    // Outside Unix, written bytes can still be in the buffer of the standard library.
    if !cfg!(unix) || sink() != Sink::File {
        return None;
    }
    regular_stdout().ok()??.stream_position().ok()
}
