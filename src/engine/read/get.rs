//! Reads one record by its sequence number.
//!
//! 1. A record in the sparse index takes one short read.
//! 2. Any other record is found by a search of its segment, and a scan of its batch fills the
//!    index. A record whose bytes no longer match the index is scanned too: only a scan reports
//!    damage.
//! 3. Either way, cuts and truncations are checked after the read.
//!
//! Threading: any thread.

use crate::engine::Log;
use crate::engine::for_readers::sparse_index::Located;
use crate::engine::read::reader::Reader;
use crate::engine::record::{CutCount, Record, RecordRef};
use crate::error::{Error, Result};
use crate::format::RECORD_HEAD_SIZE;
use crate::segment::window::Slice;
use crate::seq::Seq;

impl Log {
    /// Reads the record with this sequence number, and verifies it. A record can be read once it is
    /// [written](Self::written_seq); compare `seq` with [`durable_seq`](Self::durable_seq) if it
    /// must also be durable.
    ///
    /// The first call for a batch finds it with a few small reads, reads all of it, and adds it to
    /// an index in memory ([`index_bytes`](crate::Builder::index_bytes)). Later calls take one
    /// short read. To read many records in order, use [`reader_from`](Self::reader_from).
    ///
    /// ```
    /// let dir = tempfile::tempdir()?;
    /// let log = ringwal::Log::open(dir.path().join("log"))?;
    /// let seq = log.append("one")?;
    /// log.append("two")?;
    /// assert_eq!(log.get(seq)?.data(), b"one");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Truncated`] if the record is gone, [`Error::OutOfRange`] if it is not written yet,
    /// and [`Error::Corrupt`] if its batch is damaged, or if damage hides that batch.
    /// Otherwise as [`reader`](Self::reader).
    pub fn get(&self, seq: Seq) -> Result<Record> {
        self.require_own_process()?;
        let mark = self.shared().truncations.mark();
        self.reader_at(seq, self.written_seq(), mark).get(seq)
    }
}

impl Reader {
    /// Reads the record with this sequence number, as [`Log::get`] does. The reader does not move.
    ///
    /// # Errors
    ///
    /// As [`Log::get`]. A record after the reader's end is [`Error::OutOfRange`], or
    /// [`Error::Corrupt`] if damage ended the log there. The reader of a [`Log`] fails once that
    /// is closed.
    pub fn get(&self, seq: Seq) -> Result<Record> {
        self.require_open()?;
        let first_seq = self.first_seq().max(self.files.truncated_before);
        if seq < first_seq || seq > self.end {
            return Err(self.outside(seq, first_seq));
        }
        let found = match self.index().and_then(|index| index.locate(seq.get())) {
            Some(located) => self.read_run(seq, located),
            None => Ok(None),
        };
        let found = found.transpose().unwrap_or_else(|| self.scan_to(seq));
        if seq > self.segments.left_since(self.mark) {
            return Err(Error::Truncated { seq, first_seq });
        }
        found
    }

    /// The error for a record outside the reader's range.
    fn outside(&self, seq: Seq, first_seq: Seq) -> Error {
        match self.damage_outside(seq) {
            Some(damage) => damage,
            None if seq > Seq::NONE && seq < first_seq => Error::Truncated { seq, first_seq },
            None => Error::OutOfRange { op: "get", seq, min: first_seq, max: self.end },
        }
    }

    /// The damage that explains why `seq` is outside the reader's range. Damage can move either end
    /// of that range, and a lost record must not look truncated or unwritten.
    pub(super) fn damage_outside(&self, seq: Seq) -> Option<Error> {
        self.damage().filter(
            |error| matches!(error, Error::Corrupt(it) if seq > self.end || seq >= it.first_seq),
        )
    }

    /// Reads an indexed record. `None` if its run is damaged.
    fn read_run(&self, seq: Seq, located: Located) -> Result<Option<Record>> {
        let Located { segment, cuts, time_nanos, run } = located;
        let segment = Seq::new(segment);
        let cuts = CutCount(cuts);
        let bytes = run.bytes - RECORD_HEAD_SIZE as u32;
        let whole = RecordRef { seq, segment, offset: run.offset, bytes, cuts };
        let read = self.files.read_live(&self.segments, whole)?.data;
        let Some((at, body)) = run.record(&read) else { return Ok(None) };
        let record_ref =
            RecordRef { offset: run.offset + at as u64, bytes: body.len() as u32, ..whole };
        let data = match record_ref.bytes == whole.bytes {
            true => Slice::after(read, RECORD_HEAD_SIZE),
            false => Slice::after(body.to_vec(), 0),
        };
        Ok(Some(Record { data, record_ref, time_nanos }))
    }

    /// Scans to a record, and indexes its batch.
    fn scan_to(&self, seq: Seq) -> Result<Record> {
        let mut scan = self.fork(seq);
        scan.find_next()?;
        let record = scan.next().unwrap_or_else(|| Err(scan.truncated()))?;
        drop(scan);
        // The record must not keep the scan's buffer alive.
        let Record { data, record_ref, time_nanos } = record;
        Ok(Record { data: Slice::after(data.into_vec_after(0), 0), record_ref, time_nanos })
    }
}

#[cfg(test)]
mod tests;
