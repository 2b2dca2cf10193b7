//! Buffers records for their destination, and writes them whole.
//!
//! 1. Each write ends at the end of a record, unless that record exceeds the buffer. So programs
//!    that append to one file do not split each other's records.
//! 2. The only writer of a pipe, or of a socket with default buffers, blocks inside a record only
//!    if that exceeds an atomic write. So among smaller ones, a stop waits for no reader.
//! 3. After a failed write, a file ends with a whole record ([`TornRecord`]).

use std::io::{self, Write};

use ringwal::Record;

use crate::output::destination::Destination;
use crate::output::exit::Failure;
use crate::output::intake::{WRITE_BYTES_MAX, add_written, whole_write_bytes, written_bytes};
use crate::output::pacing::Paced;
use crate::output::stdio::stdout;
use crate::output::stopping::{begin_write, end_writes, is_signalled};
use crate::output::torn_record::TornRecord;

const BUFFER_BYTES: usize = WRITE_BYTES_MAX;
/// The first bytes of an output are not paced. A short one then needs no look at the log's writer,
/// which lists the log's directory.
const SHORT_BYTES: u64 = 64 << 10;

/// A destination with a buffer. Dropping it discards what is not flushed.
pub(crate) struct RecordWriter {
    out: Destination,
    paced: Option<Paced>,
    buffer: Vec<u8>,
    /// The offsets in `buffer` at which records end, in ascending order.
    ends: Vec<usize>,
    torn: Option<TornRecord>,
}

impl RecordWriter {
    /// Writes to standard output.
    pub(crate) fn new() -> RecordWriter {
        RecordWriter::to(Destination::Stdout(stdout()))
    }

    pub(crate) fn to(out: Destination) -> RecordWriter {
        let buffer = Vec::with_capacity(BUFFER_BYTES);
        RecordWriter { paced: Paced::of(&out), out, buffer, ends: Vec::new(), torn: None }
    }

    /// The failure for a write that has returned `error`.
    pub(super) fn failure(&self, error: io::Error) -> Failure {
        self.out.failure(error)
    }

    /// The value of [`written_bytes`] once the buffer is written.
    pub(crate) fn offset(&self) -> u64 {
        written_bytes() + self.buffer.len() as u64
    }

    /// `None` while the output is short.
    fn paced(&self) -> Option<&Paced> {
        if written_bytes() < SHORT_BYTES { None } else { self.paced.as_ref() }
    }

    /// Shows the pacer how far the command has come in the log.
    #[inline]
    pub(crate) fn pass(&self, record: &Record) {
        if let Some(paced) = &self.paced {
            paced.pacer.pass(record);
        }
    }

    /// Marks the end of a record.
    pub(crate) fn end_record(&mut self) -> io::Result<()> {
        if self.ends.last() != Some(&self.buffer.len()) {
            self.ends.push(self.buffer.len());
        }
        // Otherwise its rest would wait for later records, which may be slow to read.
        if self.torn.is_some() { self.flush() } else { Ok(()) }
    }

    /// Like `flush`, but asks `end` before each write whether the output ends early: at an
    /// [`offset`](Self::offset) that follows a record, and is not passed. The rest is discarded.
    pub(crate) fn flush_until(&mut self, end: impl FnMut() -> Option<u64>) -> io::Result<()> {
        self.flush_to(self.buffer.len(), end)
    }

    /// Writes the buffer up to `limit`, at or after its last end of a record, and keeps the rest.
    fn flush_to(&mut self, limit: usize, end: impl FnMut() -> Option<u64>) -> io::Result<()> {
        let written = self.write_buffer(limit, end);
        self.buffer.drain(..limit);
        self.ends.clear();
        // After an error, there is nothing that a signal could wait for.
        if written.is_err()
            && let Some(torn) = self.torn.take()
        {
            torn.remove(&self.out);
        }
        if self.torn.is_none() {
            end_writes()?;
        }
        written.and_then(|()| self.out.flush())
    }

    /// The end of the last record that fits in a write from `start`, or else of the first one.
    fn end_of_write(&self, start: usize) -> Option<usize> {
        let mut bytes_max = if is_signalled() { 0 } else { whole_write_bytes() };
        if let Some(paced) = self.paced() {
            bytes_max = bytes_max.min(paced.pacer.write_bytes_max());
        }
        let ends = &self.ends[self.ends.partition_point(|&end| end <= start)..];
        let fitting = ends.partition_point(|&end| end - start <= bytes_max);
        ends.get(fitting.saturating_sub(1)).copied()
    }

    fn write_buffer(
        &mut self,
        mut limit: usize,
        mut early_end: impl FnMut() -> Option<u64>,
    ) -> io::Result<()> {
        let first_offset = written_bytes();
        let mut done = 0;
        loop {
            if let Some(offset) = early_end() {
                limit = (offset - first_offset) as usize;
            }
            if done == limit {
                return Ok(());
            }
            begin_write(self.torn.is_some())?;
            let end = self.end_of_write(done).map_or(limit, |end| end.min(limit));
            let bytes = match self.out.write_once(&self.buffer[done..end]) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(bytes) => bytes,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(error),
            };
            add_written(bytes);
            self.note_write(done, done + bytes);
            done += bytes;
            if let Some(paced) = self.paced() {
                paced.pacer.count_write(&paced.file, bytes)?;
            }
        }
    }

    /// Notes which record is torn, once the buffer is written from `start` to `end`.
    fn note_write(&mut self, start: usize, end: usize) {
        let passed = &self.ends[..self.ends.partition_point(|&it| it <= end)];
        match (passed.last(), &mut self.torn) {
            (Some(&last), _) if last == end => self.torn = None,
            (Some(&last), _) if last > start => {
                self.torn = Some(TornRecord::begin(&self.out, end - last))
            }
            (_, Some(torn)) => torn.extend(end - start),
            (_, None) => self.torn = Some(TornRecord::begin(&self.out, end - start)),
        }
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
                self.flush_to(end, || None)?;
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
        self.flush_until(|| None)
    }
}
