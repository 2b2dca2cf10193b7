//! Reads a log backwards, from a reader's end, one [stretch](super::stretch) at a time.
//!
//! A stretch is only a hint. If its scan fails, the reader looks up the one batch that it needs
//! next. So damage fails no record after it, and only that lookup reports an error.

use std::sync::Arc;

use super::Reader;
use super::stretch::{Back, Rest};
use crate::engine::record::Record;
use crate::error::{Error, Result};
use crate::io::paced::BackwardFile;
use crate::segment::seek::{Boundary, Shape, first_header};
use crate::seq::Seq;

impl Reader {
    /// Makes `seq` the reader's last record, so that [`rev`](Iterator::rev) begins there after one
    /// search, and reading forwards ends there.
    ///
    /// The reader then has all records from [`next_seq`](Self::next_seq) to `seq`, or to
    /// [`end_seq`](Self::end_seq) if that is earlier, including any that it has returned from the
    /// back. It keeps this last record after a [`seek`](Self::seek), until the next call. Damage
    /// that has ended a read-only log is an item only if `seq` reaches it.
    ///
    /// Another process pages with [`read_only`](crate::Builder::read_only), and needs
    /// [`fast_open`](crate::Builder::fast_open), or each open verifies the whole log. Each open
    /// still reads the last segment, so keep the reader for the following pages. It does not see
    /// records that were appended after its open.
    ///
    /// ```
    /// let dir = tempfile::tempdir()?;
    /// let log = ringwal::Log::open(dir.path().join("log"))?;
    /// log.append("a")?;
    /// log.append("b")?;
    /// let oldest_shown = log.append("c")?;
    ///
    /// let mut reader = log.reader()?;
    /// reader.seek_back(oldest_shown.prev());
    /// let page = reader.rev().take(100).map(|record| Ok(record?.into_data()));
    /// assert_eq!(page.collect::<ringwal::Result<Vec<_>>>()?, [b"b", b"a"]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn seek_back(&mut self, seq: Seq) {
        self.last = seq;
        self.seek(self.next);
    }

    /// The damage that has ended a read-only log, unless the reader's last record precedes it.
    pub(super) fn damage_at_back(&self) -> Option<Error> {
        if self.last == Seq::NONE || (self.first_seq()..=self.end).contains(&self.last) {
            return None;
        }
        self.damage_outside(self.last)
    }

    /// The last record that is left, if it is loaded and no cut has removed it.
    #[inline(always)]
    fn next_of_stretch(&mut self) -> Option<Record> {
        let seq = self.until;
        let is_cut = seq > self.segments.left_since(self.mark);
        if seq < self.next || is_cut || self.failed || self.files.process.is_forked() {
            return None;
        }
        let record = self.back.as_mut()?.records.pop()?;
        debug_assert_eq!(record.seq(), seq, "records come in order");
        self.until = seq.prev();
        Some(record)
    }

    /// Loads another stretch. Returns false at the front.
    #[inline(never)]
    fn retreat(&mut self) -> Result<bool> {
        if self.failed {
            return Ok(false);
        }
        let result = self.load_back();
        if !matches!(result, Ok(true)) {
            self.failed = true;
            self.current = None;
            self.back = None;
        }
        result
    }

    fn load_back(&mut self) -> Result<bool> {
        self.require_own_process()?;
        // The damage is the reader's last item, and so the first from this end.
        if let Some(damage) = self.damage_at_back() {
            return Err(damage);
        }
        if self.until < self.next {
            return Ok(false);
        }
        let mut back = self.back.take().unwrap_or_default();
        if !back.records.is_empty() {
            // Only a cut stops a reader inside a stretch.
            return Err(Error::Truncated { seq: self.until, first_seq: self.first_seq() });
        }
        if self.scan_stretch(&mut back).is_none() {
            back.records.clear();
            self.scan_last_batch(&mut back)?;
        }
        self.back = Some(back);
        Ok(true)
    }

    /// A forward reader at the last record that is left.
    fn fork_at_back(&self) -> Reader {
        Reader { until: self.until, finishes_buffer: self.finishes_buffer, ..self.fork(self.until) }
    }

    /// Loads the records of the next stretch. `None` if there is none, or if its scan fails.
    fn scan_stretch(&self, back: &mut Back) -> Option<()> {
        let mut scan = self.fork_at_back();
        let mut segment = scan.open_segment().ok()?;
        let first_seq = segment.info.first_seq;
        let mut rest = match back.rest.take().filter(|rest| rest.segment == first_seq) {
            Some(rest) => rest,
            None if first_header(&*segment.file, first_seq.get()).is_some() => return None,
            None => Rest::by_headers(&segment, self.shard.get(), self.until)?,
        };
        if let Some(pacer) = self.pacer.clone() {
            segment.file = Arc::new(BackwardFile { file: segment.file, pacer });
        }
        let hint = rest.load_stretch(&segment)?;
        scan.next = Seq::new(hint.at.seq).max(self.next).max(first_seq);
        let mut current = scan.scan_of(segment, Some(hint), None).ok()?;
        // The caller has a cheaper remedy than a scan from the start of the segment.
        current.is_hinted = false;
        scan.current = Some(current);
        scan.read_into(&mut back.records).ok()?;
        back.rest = Some(rest);
        Some(())
    }

    /// Looks up the batch of the last record that is left, and loads its records.
    fn scan_last_batch(&self, back: &mut Back) -> Result<()> {
        let mut scan = self.fork_at_back();
        let mut found = None;
        while found.is_none() {
            scan.load(|batch, segment, _| {
                if batch.header().last_seq() >= self.until.get() {
                    let start = Boundary { offset: batch.offset(), seq: batch.header().first_seq };
                    found = Some(Rest::new(segment, start, Shape::of(batch.header()), Vec::new()));
                }
            })?;
        }
        let rest = found.expect("the loop ends with a batch");
        scan.next = Seq::new(rest.end.seq).max(self.next);
        back.rest = Some(rest).filter(|it| self.is_searchable(it.segment, it.shape.salt));
        scan.read_into(&mut back.records)
    }

    /// Reads all records that are left.
    fn read_into(mut self, records: &mut Vec<Record>) -> Result<()> {
        loop {
            while let Some(record) = self.next_of_batch() {
                records.push(record);
            }
            if !self.advance()? {
                return Ok(());
            }
        }
    }
}

impl DoubleEndedIterator for Reader {
    #[inline(always)]
    fn next_back(&mut self) -> Option<Result<Record>> {
        loop {
            if let Some(record) = self.next_of_stretch() {
                return Some(Ok(record));
            }
            match self.retreat() {
                Ok(true) => {}
                Ok(false) => return None,
                Err(error) => return Some(Err(error)),
            }
        }
    }
}
