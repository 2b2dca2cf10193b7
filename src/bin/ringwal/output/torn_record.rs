//! Removes the part of a record that a failed write has left in a file.
//!
//! The next run would otherwise append its first record to that part, and so make a record that the
//! log never had.

use std::io::{self, Seek, SeekFrom};

use crate::output::destination::Destination;
use crate::output::stdio::say_also;

/// A record of which only a part has been written.
pub(super) struct TornRecord {
    /// Its offset, if the output is a regular file.
    start: Option<u64>,
    written_bytes: u64,
}

impl TornRecord {
    /// The record whose first `bytes` the last write has ended with.
    pub(super) fn begin(out: &Destination, bytes: usize) -> TornRecord {
        let written_bytes = bytes as u64;
        let end = out.regular_file().and_then(|mut file| file.stream_position().ok());
        let start = end.and_then(|end| end.checked_sub(written_bytes));
        TornRecord { start, written_bytes }
    }

    /// Counts another write of it.
    pub(super) fn extend(&mut self, bytes: usize) {
        self.written_bytes += bytes as u64;
    }

    /// Cuts it off a regular file, or warns that it stays.
    pub(super) fn remove(&self, out: &Destination) {
        let Some(start) = self.start else { return };
        if let Err(error) = self.cut_at(out, start) {
            say_also(format_args!(
                "ringwal: {out} has an incomplete record at byte {start}, which stays there: \
                 {error}; rename that file before you run the command again"
            ));
        }
    }

    fn cut_at(&self, out: &Destination, start: u64) -> io::Result<()> {
        let mut file = out.regular_file().ok_or(io::ErrorKind::Unsupported)?;
        // Any other length means that bytes of another program are after it, or inside it.
        if file.metadata()?.len() != start + self.written_bytes {
            return Err(io::Error::other("the file does not end with it"));
        }
        file.set_len(start)?;
        // A shell can pass the same position to the next run, whose write would leave a hole.
        file.seek(SeekFrom::Start(start)).map(drop)
    }
}
