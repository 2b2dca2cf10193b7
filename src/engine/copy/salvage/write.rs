//! Writes the salvaged records to a new log.

use std::borrow::Cow;
use std::path::Path;

use crate::engine::copy::backup::BackupReport;
use crate::engine::copy::rebuild::Rebuild;
use crate::engine::copy::salvage::Salvage;
use crate::engine::copy::salvage::consumers::Committed;
use crate::engine::manifest::history_file;
use crate::engine::manifest::identity::Identity;
use crate::engine::options::{Builder, LogOptions};
#[cfg(doc)]
use crate::error::Error;
use crate::error::Result;
use crate::format::{Checkpoint, Lineage};
#[cfg(any(test, feature = "sim"))]
use crate::io::SimDisk;
use crate::kind::NO_LABEL;
use crate::seq::Seq;

/// Returns the replacement of a record, if it has one.
type Replace<'f> = dyn Fn(&[u8]) -> Option<Vec<u8>> + 'f;

/// What follows the saved records in the new log.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rest {
    Nothing,
    NewRecords,
}

impl Salvage {
    /// The number of records that can be saved.
    pub fn records(&self) -> u64 {
        self.runs.iter().map(|run| run.last_seq - run.first_seq + 1).sum()
    }

    /// The number of [lost](Self::lost) records.
    pub fn records_lost(&self) -> u64 {
        self.lost.iter().fold(0, |sum, lost| sum.saturating_add(lost.records()))
    }

    /// The damaged log's directory.
    pub(crate) fn dir(&self) -> &Path {
        &self.options.dir
    }

    /// The sequence number of a record in the new log. For a missing record, that of the last saved
    /// record before it.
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

    /// The sequence number of the checkpoint in the new log, if there is one. It changes if the
    /// records around it are renumbered.
    pub fn new_checkpoint_seq(&self) -> Option<Seq> {
        let state = self.state.as_ref()?;
        let seq = Seq::new(state.checkpoint.as_ref()?.seq);
        // A checkpoint among truncated records must not cover more than it did.
        Some(if seq.next().get() < state.first_seq { seq } else { self.new_seq(seq) })
    }

    /// The first sequence number of the new log.
    fn first_seq(&self) -> Seq {
        self.islands.first().map_or(self.next_seq, |first| first.new_first_seq)
    }

    /// Writes the saved records to a new log in `target`, which must be missing or empty. The new
    /// log keeps their times, and the kind, label, vote and last checkpoint of the old log. It is
    /// synced and verified before it gets its name, and has the permissions of a
    /// [backup](crate::Log::backup_to). The old log is not changed.
    ///
    /// Records before a gap get higher numbers ([`Island::new_first_seq`](crate::Island)), even if
    /// the gap is at the end. The others keep theirs. The checkpoint moves with its record.
    ///
    /// The new log [keeps the consumers](crate::manual::backup#consumers-in-a-copy), at the new
    /// numbers of their records. The old log's replicas and archives
    /// [must start anew](crate::manual::recovery#after-a-salvage).
    ///
    /// # Errors
    ///
    /// [`Error::NotEmpty`], [`Error::NoSpace`], [`Error::Io`]; [`Error::Corrupt`] if a record has
    /// been damaged since the log was searched. The unfinished log is deleted.
    pub fn write_to(&self, target: impl AsRef<Path>) -> Result<BackupReport> {
        self.fill(self.rebuild_in(target.as_ref())?, &|_| None, Rest::Nothing)?.finish()
    }

    /// [`write_to`](Self::write_to) without its last step, so that the caller can add records.
    pub(crate) fn write_unfinished(&self, target: &Path) -> Result<Rebuild> {
        self.fill(self.rebuild_in(target)?, &|_| None, Rest::NewRecords)
    }

    /// [`write_to`](Self::write_to), with each record for which `replace` returns another one
    /// replaced. Unstable.
    #[cfg(feature = "internals")]
    #[doc(hidden)]
    pub fn write_replacing_to(&self, target: &Path, replace: &Replace<'_>) -> Result<BackupReport> {
        self.fill(self.rebuild_in(target)?, replace, Rest::Nothing)?.finish()
    }

    fn rebuild_in(&self, target: &Path) -> Result<Rebuild> {
        let source = self.storage.real_path(".");
        let options = LogOptions { dir: target.to_path_buf(), ..self.new_options() };
        Builder { options }.rebuild_below(self.first_seq(), Some(&source), self.inner)
    }

    /// [`write_to`](Self::write_to) an empty simulated disk. Unstable.
    #[cfg(any(test, feature = "sim"))]
    #[doc(hidden)]
    pub fn write_to_disk(&self, disk: &SimDisk) -> Result<BackupReport> {
        let new = Rebuild::new(Box::new(disk.clone()), &self.new_options(), self.first_seq())?;
        self.fill(new, &|_| None, Rest::Nothing)?.finish()
    }

    fn new_options(&self) -> LogOptions {
        let state = self.state.as_ref();
        let label = state.map(|state| state.label).filter(|label| *label != NO_LABEL);
        let kind = state.and_then(|state| state.kind).or(self.recovery.kind);
        let identity = Identity { kind, label, ..Identity::default() };
        LogOptions { identity, ..self.options.clone() }
    }

    /// Whether the new log is provably a prefix of the old one, which a copy may continue.
    fn is_prefix(&self) -> Result<bool> {
        let Some(state) = &self.state else { return Ok(false) };
        // Without the mark, the copies from before an earlier salvage would accept the new log.
        let origin = history_file::load_or_lose(&*self.storage, state)?.origin();
        if Lineage::new(state.log_id, origin).has_mark() {
            return Ok(false);
        }
        Ok(self.first_seq().get() == state.first_seq && self.keeps_numbers())
    }

    /// Whether each saved record has the number that it had in the old log's history.
    fn keeps_numbers(&self) -> bool {
        // The records of two writers can alternate without a gap.
        let mixes_writers = self.displaced.iter().any(|it| *it.start() < self.next_seq.get());
        !mixes_writers && self.islands.iter().all(|it| it.new_first_seq == it.first_seq)
    }

    fn fill(&self, mut new: Rebuild, replace: &Replace<'_>, rest: Rest) -> Result<Rebuild> {
        let mut is_unchanged = true;
        let mut committed = Committed::of(&self.consumers);
        for run in &self.runs {
            self.scan(run, &mut |header, records| {
                let records = records.map(|record| {
                    let replacement = replace(record.bytes);
                    is_unchanged &= replacement.is_none();
                    committed.note(
                        record.seq,
                        header.time_nanos,
                        record.bytes,
                        replacement.is_some(),
                    );
                    replacement.map_or(record.bytes.into(), Cow::Owned)
                });
                new.push(header.time_nanos, records).map(drop)
            })?;
        }
        if !is_unchanged || !self.is_prefix()? {
            new.mark_salvaged();
        }
        let history = match &self.state {
            Some(state) => history_file::load_or_lose(&*self.storage, state)?,
            None => history_file::load_newest(&*self.storage, self.options.shard)?,
        };
        if let Some(state) = &self.state {
            let moved = state.checkpoint.clone().zip(self.new_checkpoint_seq());
            new.set_checkpoint(moved.map(|(last, seq)| Checkpoint { seq: seq.get(), ..last }));
            new.save_vote(&state.vote)?;
        }
        // With the old epochs, a sink that is past the new end learns what to undo. Without
        // `state`, nothing proves that they are those of these records.
        let keeps_epochs =
            is_unchanged && self.keeps_numbers() && self.state.is_some() && rest == Rest::Nothing;
        new.keep_consumers(self.renumbered_consumers(&history, keeps_epochs, &committed));
        if keeps_epochs {
            new.keep_epochs(history);
        }
        Ok(new)
    }
}
