//! The methods of a log that create a [`Reader`], or read one record by its location.

use std::sync::Arc;

use crate::engine::Log;
use crate::engine::append::At;
use crate::engine::catalog::segments::Segments;
use crate::engine::for_readers::truncations::CutMark;
use crate::engine::options::Durability;
use crate::engine::read::reader::Reader;
use crate::engine::record::{Record, RecordRef};
use crate::error::{Error, Result};
use crate::io::paced::Pacer;
use crate::seq::Seq;

/// Readers that include records that are not synced yet.
impl At<'_> {
    /// A reader over all records that have reached this durability. With [`Durability::Written`],
    /// that includes records that a power loss could still remove. With [`Durability::Queued`], it
    /// includes every appended record, and this call waits for them as [`Log::flush`] does.
    ///
    /// ```
    /// use ringwal::{Durability, Log};
    ///
    /// let dir = tempfile::tempdir()?;
    /// let log = Log::builder(dir.path().join("log")).sync_after(None).open()?;
    /// log.append("one")?;
    /// log.at(Durability::Written).append("two")?;
    /// assert_eq!(log.reader()?.count(), 1);
    /// assert_eq!(log.at(Durability::Written).reader()?.count(), 2);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// As [`Log::reader`].
    pub fn reader(&self) -> Result<Reader> {
        let (mark, end) = self.readable()?;
        Ok(self.paced_reader(self.log().first_seq(), end, mark))
    }

    /// Like [`reader`](Self::reader), starting at `seq`.
    ///
    /// # Errors
    ///
    /// As [`Log::reader_from`].
    pub fn reader_from(&self, seq: Seq) -> Result<Reader> {
        let (mark, end) = self.readable()?;
        let min = self.log().first_seq();
        let max = end.next();
        if seq < min && seq > Seq::NONE {
            return Err(Error::Truncated { seq, first_seq: min });
        }
        if seq < min || seq > max {
            return Err(Error::OutOfRange { op: "reader_from", seq, min, max });
        }
        let mut reader = self.paced_reader(seq, end, mark);
        reader.seek(seq);
        Ok(reader)
    }

    fn paced_reader(&self, seq: Seq, end: Seq, mark: CutMark) -> Reader {
        let mut reader = self.log().reader_at(seq, end, mark);
        reader.pacer = self.log().as_writer().map(Pacer::new);
        reader
    }

    /// The current cut mark, then the last record that is readable at this durability.
    fn readable(&self) -> Result<(CutMark, Seq)> {
        let log = self.log();
        log.shared().check()?;
        let mark = log.shared().truncations.mark();
        let end = match self.durability() {
            Durability::Synced => log.durable_seq(),
            Durability::Written => log.written_seq(),
            Durability::Queued => log.flush()?,
        };
        Ok((mark, end))
    }
}

impl Log {
    /// A reader over all records that are currently durable.
    ///
    /// # Errors
    ///
    /// [`Error::Closed`] or [`Error::Poisoned`].
    pub fn reader(&self) -> Result<Reader> {
        self.at(Durability::Synced).reader()
    }

    /// A reader over the currently durable records, starting at `seq`. It is empty if `seq`
    /// directly follows the last durable record.
    ///
    /// The reader finds its first batch with a few small reads, and then costs in proportion to the
    /// batches that it returns records from. So a new reader for each page of records is cheap. See
    /// [Reads](crate::manual::tuning#reads).
    ///
    /// A position is found by a search of its segment's batch headers, as in a tail or a consumer,
    /// and after either kind of open. Among batches of similar size, the search takes one to three
    /// reads of 8 KiB. Where lone records alternate with batches of 1 MiB, it can take a few dozen
    /// reads and a few megabytes. Segments of format 1 and stand-alone batches are scanned from
    /// their start instead. Damage before the position usually goes unnoticed;
    /// [`verify`](crate::Builder::verify) checks a whole log.
    ///
    /// # Errors
    ///
    /// [`Error::Truncated`] if `seq` was truncated, [`Error::OutOfRange`] if it is further ahead;
    /// otherwise as [`reader`](Self::reader).
    pub fn reader_from(&self, seq: Seq) -> Result<Reader> {
        self.at(Durability::Synced).reader_from(seq)
    }

    /// Reads one record by its location, with one positional read, and verifies its length and
    /// checksum. The sequence number is stored in the batch header, which only a [`Reader`]
    /// verifies, so a misdirected read by the drive can go unnoticed here.
    ///
    /// # Errors
    ///
    /// [`Error::Truncated`] if the record is gone, [`Error::OutOfRange`] if it is not written yet,
    /// [`Error::NotThere`] if it is at another offset, [`Error::Corrupt`] if its bytes are damaged.
    pub fn read(&self, record_ref: RecordRef) -> Result<Record> {
        self.shared().check()?;
        if record_ref.seq > self.written_seq() {
            let min = self.first_seq();
            let max = self.written_seq();
            return Err(Error::OutOfRange { op: "read", seq: record_ref.seq, min, max });
        }
        self.inner.files.read(&Segments::Live(Arc::clone(&self.inner.shared)), record_ref)
    }

    /// The bytes of a record as they are on disk, without verifying them.
    pub(crate) fn read_unverified(&self, record_ref: RecordRef) -> Result<Vec<u8>> {
        self.shared().check()?;
        let segments = Segments::Live(Arc::clone(&self.inner.shared));
        self.inner.files.read_unverified(&segments, record_ref)
    }

    /// The caller must read `end` after taking `mark`, so that records cut in between are excluded.
    pub(crate) fn reader_at(&self, seq: Seq, end: Seq, mark: CutMark) -> Reader {
        let segments = Segments::Live(Arc::clone(&self.inner.shared));
        let files = Arc::clone(&self.inner.files);
        let left = segments.left_since(mark);
        // A reader that starts after the cut must fail instead of being empty.
        let end = if seq > left.next() { end } else { end.min(left) };
        Reader::new(files, self.options().shard, segments, seq, end, mark)
    }
}
