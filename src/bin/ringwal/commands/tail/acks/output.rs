//! Puts the bookmarks between the records, and after a signal, ends the output with one.
//!
//! The buffer holds thousands of records, which can take a slow sink many minutes. So the output
//! ends at the first suitable place that is not written yet, and the rest is discarded.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::num::NonZeroU64;

use ringwal::{Position, Record, Seq};

use crate::commands::tail::acks::shared::Shared;
use crate::commands::tail::acks::signals::is_signalled;
use crate::commands::tail::bookmark::line_of;
use crate::output::intake::{WRITE_BYTES_MAX, written_bytes};
use crate::output::whole_records::RecordWriter;

/// In a backlog, a bookmark follows the first batch that ends after this much output.
const BOOKMARK_BYTES: u64 = 1 << 20;
/// Half of the buffer. A full one writes itself, and passes every exit.
const FLUSH_BYTES: u64 = WRITE_BYTES_MAX as u64 / 2;

/// A place at which the output may end: a bookmark, or without `--bookmark-every`, a batch's end.
#[derive(Clone, Copy)]
struct Exit {
    offset: u64,
    last: Position,
    has_bookmark: bool,
}

pub(super) struct Output<'a> {
    pub(super) writer: RecordWriter,
    consumer: &'a Shared,
    /// The value of `--bookmark-every`, which counts from `start`.
    every: Option<NonZeroU64>,
    start: Seq,
    /// Those that the written bytes have not passed, in order.
    exits: VecDeque<Exit>,
    /// The last bookmark.
    covered: Exit,
    /// The last record, unless a bookmark follows it.
    uncovered: Option<Record>,
}

impl<'a> Output<'a> {
    /// `first_lines` are empty, or end with the bookmark of `start`.
    pub(super) fn begin(
        consumer: &'a Shared,
        start: Position,
        first_lines: &str,
        every: Option<NonZeroU64>,
    ) -> io::Result<Output<'a>> {
        let mut writer = RecordWriter::new();
        writer.write_all(first_lines.as_bytes())?;
        writer.end_record()?;
        let covered = Exit { offset: writer.offset(), last: start, has_bookmark: true };
        let exits = VecDeque::from([covered]);
        Ok(Output { writer, consumer, every, start: start.seq(), exits, covered, uncovered: None })
    }

    /// Ends the line of `record`, which the writer has just got, and adds a bookmark that is due.
    pub(super) fn end_record(&mut self, record: Record, ends_batch: bool) -> io::Result<()> {
        self.writer.end_record()?;
        let offset = self.writer.offset();
        let is_counted = |every| (record.seq().get() - self.start.get()) % every == 0;
        let is_far = ends_batch && offset >= self.covered.offset + BOOKMARK_BYTES;
        if is_far || self.every.is_some_and(is_counted) {
            return self.add_bookmark(record.position());
        }
        if ends_batch && self.every.is_none() {
            self.exits.push_back(Exit { offset, last: record.position(), has_bookmark: false });
        }
        self.uncovered = Some(record);
        Ok(())
    }

    /// Adds the bookmark of the last record, unless it has one.
    pub(super) fn cover(&mut self) -> io::Result<()> {
        match self.uncovered.take() {
            Some(record) => self.add_bookmark(record.position()),
            None => Ok(()),
        }
    }

    /// The record of the last bookmark.
    pub(super) fn covered_seq(&self) -> Seq {
        self.covered.last.seq()
    }

    pub(super) fn needs_flush(&self) -> bool {
        self.writer.offset() - written_bytes() >= FLUSH_BYTES
    }

    /// Writes the buffer. Returns whether a signal has ended the output.
    pub(super) fn flush(&mut self) -> io::Result<bool> {
        let exits = &mut self.exits;
        let mut next_exit = || {
            while exits.pop_front_if(|exit| exit.offset < written_bytes()).is_some() {}
            if is_signalled() { exits.front().copied() } else { None }
        };
        self.writer.flush_until(|| next_exit().map(|exit| exit.offset))?;
        let Some(exit) = next_exit() else { return Ok(false) };
        assert_eq!(exit.offset, written_bytes(), "the buffer is written up to its first exit");
        self.covered = exit;
        if !exit.has_bookmark {
            self.add_bookmark(exit.last)?;
            self.writer.flush()?;
        }
        Ok(true)
    }

    fn add_bookmark(&mut self, last: Position) -> io::Result<()> {
        let bookmark = self.consumer.lock().bookmark(last);
        self.writer.write_all(line_of(&bookmark).as_bytes())?;
        self.writer.end_record()?;
        self.covered = Exit { offset: self.writer.offset(), last, has_bookmark: true };
        self.exits.push_back(self.covered);
        self.uncovered = None;
        Ok(())
    }
}
