//! Reads the records that a salvage found.

use std::sync::Arc;

use crate::engine::copy::salvage::Salvage;
use crate::engine::copy::salvage::plan::{DamagedBatch, RecordSpan, Run};
use crate::engine::copy::salvage::rescue::restore_one_byte;
use crate::engine::record::RecordRef;
use crate::error::{Corruption, CorruptionKind, Error, Result, Witness};
use crate::format::{BatchHeader, RECORD_HEAD_SIZE};
use crate::io::Access;
use crate::segment::reader::{Scan, SegmentScanner};
use crate::seq::Seq;

/// A verified record, and the offset of its head in its file.
pub(super) struct Saved<'a> {
    pub(super) seq: u64,
    offset: u64,
    pub(super) bytes: &'a [u8],
}

/// Receives a batch header and the saved records of that batch, of which there is at least one.
type OnBatch<'f> = dyn FnMut(&BatchHeader, &mut dyn Iterator<Item = Saved<'_>>) -> Result<()> + 'f;

impl Salvage {
    /// Passes each record that can be saved to `on_record`, in order, with its position in the
    /// damaged log.
    ///
    /// # Errors
    ///
    /// The first error of `on_record`; [`Error::Io`]; [`Error::Corrupt`] if a record has been
    /// damaged since the log was searched.
    pub fn for_each_record(
        &self,
        on_record: &mut dyn FnMut(RecordRef, &[u8]) -> Result<()>,
    ) -> Result<()> {
        for run in &self.runs {
            self.scan(run, &mut |_, records| {
                for Saved { seq, offset, bytes } in records {
                    let seq = Seq::new(seq);
                    let segment = Seq::new(run.segment);
                    on_record(RecordRef::new(seq, segment, offset, bytes.len() as u32), bytes)?;
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Passes each [lost](Self::lost) record that can be identified to `on_record`, in order. Use
    /// it to report what a loss means, such as which key it affects.
    ///
    /// A record can be identified if one damaged byte explains its CRC; `on_record` gets the record
    /// with that byte restored. In a record of N bytes, heavier damage looks the same in about N of
    /// 17 million cases, which is why such a record is not saved.
    ///
    /// # Errors
    ///
    /// [`Error::Io`].
    pub fn for_each_identified_loss(&self, on_record: &mut dyn FnMut(Seq, &[u8])) -> Result<()> {
        let mut next = Seq::NONE;
        for batch in &self.damaged {
            let numbers = (batch.header.first_seq..=batch.header.last_seq()).map(Seq::new);
            for (seq, record) in numbers.zip(&batch.records).filter(|(_, it)| !it.is_intact) {
                let lost = self.lost.get(self.lost.partition_point(|it| it.last_seq < seq));
                // Records after a cut have the numbers of their replacements.
                let cut = self.cuts.end_of(batch.segment).is_some_and(|end| seq.get() > end);
                if seq < next || cut || lost.is_none_or(|lost| lost.first_seq > seq) {
                    continue;
                }
                let mut bytes = self.read(batch, std::slice::from_ref(record))?;
                if restore_one_byte(record.head, &mut bytes[RECORD_HEAD_SIZE..]) {
                    on_record(seq, &bytes[RECORD_HEAD_SIZE..]);
                    next = seq.next();
                }
            }
        }
        Ok(())
    }

    /// Reads the batches of a run, and verifies them again.
    pub(super) fn scan(&self, run: &Run, on_batch: &mut OnBatch<'_>) -> Result<()> {
        if let Some(batch) = &run.damaged {
            return self.scan_damaged(run, batch, on_batch);
        }
        let file = Arc::from(self.storage.open(&run.name, Access::Read)?);
        let shard = self.options.shard.get();
        let scanner = SegmentScanner::new(file, shard, self.origin, run.segment)?;
        let mut scanner =
            scanner.with_cuts(&self.cuts).beginning_at(run.offset, run.batch_seq, run.salt);
        while scanner.expected_seq() <= run.last_seq {
            let batch = match scanner.next_batch()? {
                Scan::Batch(batch) => batch,
                Scan::End(stop) => return Err(self.changed(run, stop.offset, stop.expected_seq)),
            };
            if batch.header().last_seq() >= run.first_seq {
                let saved = run.first_seq..=run.last_seq;
                let mut records = batch.records().filter(|it| saved.contains(&it.seq)).map(|it| {
                    let offset = batch.offset() + u64::from(it.offset);
                    Saved { seq: it.seq, offset, bytes: it.bytes }
                });
                on_batch(batch.header(), &mut records)?;
            }
        }
        Ok(())
    }

    fn scan_damaged(&self, run: &Run, batch: &DamagedBatch, to: &mut OnBatch<'_>) -> Result<()> {
        let index = |seq: u64| (seq - run.batch_seq) as usize;
        let records = &batch.records[index(run.first_seq)..=index(run.last_seq)];
        let bytes = self.read(batch, records)?;
        let start = records[0].at;
        let body = |it: &RecordSpan| &bytes[it.at + RECORD_HEAD_SIZE - start..it.end() - start];
        if !records.iter().all(|it| it.head.matches(body(it))) {
            return Err(self.changed(run, run.offset, run.first_seq));
        }
        let mut saved = (run.first_seq..=run.last_seq).zip(records).map(|(seq, it)| Saved {
            seq,
            offset: batch.offset + it.at as u64,
            bytes: body(it),
        });
        to(&batch.header, &mut saved)
    }

    /// Reads consecutive records with their heads. Bytes past the end of the file read as zeros.
    fn read(&self, batch: &DamagedBatch, records: &[RecordSpan]) -> Result<Vec<u8>> {
        let (Some(first), Some(last)) = (records.first(), records.last()) else {
            return Ok(Vec::new());
        };
        let mut bytes = vec![0; last.end() - first.at];
        let file = self.storage.open(&batch.name, Access::Read)?;
        file.read_at(&mut bytes, batch.offset + first.at as u64)?;
        Ok(bytes)
    }

    /// The error for a run that is no longer valid from record `seq` on.
    fn changed(&self, run: &Run, offset: u64, seq: u64) -> Error {
        let path = self.storage.dir().join(&run.name);
        let range = (Seq::new(seq), Seq::new(run.last_seq));
        let kind = CorruptionKind::Damaged;
        let witness = Witness::Itself;
        Error::Corrupt(Corruption::new(path, offset, range, kind, witness))
    }
}
