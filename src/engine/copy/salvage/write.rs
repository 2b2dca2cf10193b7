//! Writes what was found into a new log.

use std::path::Path;
use std::sync::Arc;

use crate::engine::copy::backup::BackupReport;
use crate::engine::copy::rebuild::Rebuild;
use crate::engine::copy::salvage::Salvage;
use crate::engine::copy::salvage::plan::Run;
use crate::engine::manifest::identity::Identity;
use crate::engine::options::{Builder, LogOptions};
use crate::engine::record::RecordRef;
use crate::error::{Corruption, CorruptionKind, Error, Result, Witness};
use crate::format::{Checkpoint, RecordView};
use crate::io::Access;
#[cfg(any(test, feature = "sim"))]
use crate::io::Storage;
use crate::kind::NO_LABEL;
use crate::segment::reader::{Scan, ScannedBatch, SegmentScanner};
use crate::seq::Seq;

impl Salvage {
    /// How many records can be saved.
    pub fn records(&self) -> u64 {
        self.runs.iter().map(|run| run.last_seq - run.first_seq + 1).sum()
    }

    /// How many records are known to be lost.
    pub fn records_lost(&self) -> u64 {
        self.lost.iter().fold(0, |sum, lost| sum.saturating_add(lost.records()))
    }

    /// The damaged log's directory.
    pub(crate) fn dir(&self) -> &Path {
        &self.options.dir
    }

    /// The number that a record gets in the new log; for a lost one, that of the last saved record
    /// before it.
    pub fn new_seq(&self, seq: Seq) -> Seq {
        let at = self.islands.partition_point(|island| island.first_seq <= seq);
        match at.checked_sub(1).map(|at| &self.islands[at]) {
            Some(island) => {
                let seq = seq.min(island.last_seq).get();
                Seq::new(island.new_first_seq.get() + (seq - island.first_seq.get()))
            }
            None => self.first_seq().prev(),
        }
    }

    /// The first number of the new log.
    fn first_seq(&self) -> Seq {
        self.islands.first().map_or(self.next_seq, |first| first.new_first_seq)
    }

    /// Makes a new log of everything that was found, in a directory that is missing or empty. It
    /// has the same batches with their times, and the kind, the label and the last checkpoint of
    /// the old log. It appears when it is complete, durable, and was read back. The old log is not
    /// changed.
    ///
    /// Records before a gap get higher numbers ([`Island::new_first_seq`](crate::Island)), also if
    /// it is at the end; the others keep theirs. The checkpoint moves with its record.
    ///
    /// # Errors
    ///
    /// [`Error::NotEmpty`], [`Error::NoSpace`], [`Error::Io`]; [`Error::Corrupt`] if what was valid
    /// before is damaged now. Nothing remains then.
    pub fn write_to(&self, target: impl AsRef<Path>) -> Result<BackupReport> {
        let like = self.storage.real_path(".");
        let options = LogOptions { dir: target.as_ref().to_path_buf(), ..self.new_options() };
        let new = Builder { options };
        self.fill(new.rebuild_below(self.first_seq(), Some(&like), self.inner)?)
    }

    /// [`write_to`](Self::write_to) any storage.
    #[cfg(any(test, feature = "sim"))]
    pub(crate) fn write_on(&self, storage: Box<dyn Storage>) -> Result<BackupReport> {
        self.fill(Rebuild::new(storage, &self.new_options(), self.first_seq())?)
    }

    fn new_options(&self) -> LogOptions {
        let state = self.state.as_ref();
        let label = state.map(|state| state.label).filter(|label| *label != NO_LABEL);
        let identity = Identity { kind: state.and_then(|state| state.kind), label };
        LogOptions { identity, ..self.options.clone() }
    }

    fn fill(&self, mut new: Rebuild) -> Result<BackupReport> {
        for run in &self.runs {
            self.copy(run, &mut new)?;
        }
        let last = self.state.as_ref().and_then(|state| state.checkpoint.clone());
        new.set_checkpoint(last.map(|last| {
            let seq = self.new_seq(Seq::new(last.seq)).get();
            Checkpoint { seq, ..last }
        }));
        new.finish()
    }

    /// Copies a run.
    fn copy(&self, run: &Run, new: &mut Rebuild) -> Result<()> {
        self.scan(run, &mut |batch| {
            let mut records = run.counting(batch).peekable();
            if records.peek().is_some() {
                new.push(batch.header().time_nanos, records.map(|it| it.bytes))?;
            }
            Ok(())
        })
    }

    /// Passes each record that can be saved, in order, with its place in the damaged log.
    pub(crate) fn for_each_record(
        &self,
        on_record: &mut dyn FnMut(RecordRef, &[u8]) -> Result<()>,
    ) -> Result<()> {
        for run in &self.runs {
            self.scan(run, &mut |batch| {
                run.counting(batch).try_for_each(|it| {
                    let (seq, segment) = (Seq::new(it.seq), Seq::new(run.segment));
                    let offset = batch.offset() + u64::from(it.offset);
                    on_record(RecordRef::new(seq, segment, offset, it.bytes.len() as u32), it.bytes)
                })
            })?;
        }
        Ok(())
    }

    /// Passes the batches of a run, and verifies them once more.
    fn scan(
        &self,
        run: &Run,
        on_batch: &mut dyn FnMut(&ScannedBatch<'_>) -> Result<()>,
    ) -> Result<()> {
        let file = Arc::from(self.storage.open(&run.name, Access::Read)?);
        let shard = self.options.shard.get();
        let scanner = SegmentScanner::new(file, shard, self.origin, run.segment)?;
        let mut scanner =
            scanner.with_cuts(&self.cuts).beginning_at(run.offset, run.batch_seq, run.salt);
        while scanner.expected_seq() <= run.last_seq {
            match scanner.next_batch()? {
                Scan::Batch(batch) => on_batch(&batch)?,
                Scan::End(stop) => {
                    let path = self.storage.dir().join(&run.name);
                    let range = (Seq::new(stop.expected_seq), Seq::new(run.last_seq));
                    let (kind, witness) = (CorruptionKind::Damaged, Witness::Itself);
                    let damage = Corruption::new(path, stop.offset, range, kind, witness);
                    return Err(Error::Corrupt(damage));
                }
            }
        }
        Ok(())
    }
}

impl Run {
    /// The records of one of its batches that count.
    fn counting<'b>(&self, batch: &ScannedBatch<'b>) -> impl Iterator<Item = RecordView<'b>> {
        let counts = self.first_seq..=self.last_seq;
        batch.records().filter(move |it| counts.contains(&it.seq))
    }
}
