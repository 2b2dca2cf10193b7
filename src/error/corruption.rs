//! The description of damage to acknowledged data.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::seq::Seq;

/// Damage to acknowledged data: its location, the affected records, and the evidence.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Corruption {
    /// The damaged file, or the directory if a whole file is missing.
    pub path: PathBuf,
    /// The byte at which the damage begins.
    pub offset: u64,
    /// The first record that is damaged or missing.
    pub first_seq: Seq,
    /// The end of the affected range, as far as the witness shows it. Reading stops at the damage,
    /// so records after `first_seq` may be intact, and a salvage saves those.
    pub last_seq: Seq,
    /// What is wrong there.
    pub kind: CorruptionKind,
    /// What proves that the records had been acknowledged.
    pub witness: Witness,
    /// Replaces the general advice in the message. A thin pointer keeps `Error` small.
    pub(crate) remedy: Option<Arc<String>>,
}

impl Corruption {
    /// Damage in `path` at `offset` that affects the records `first_seq..=last_seq`.
    pub fn new(
        path: impl AsRef<Path>,
        offset: u64,
        (first_seq, last_seq): (Seq, Seq),
        kind: CorruptionKind,
        witness: Witness,
    ) -> Corruption {
        let path = path.as_ref().to_path_buf();
        Corruption { path, offset, first_seq, last_seq, kind, witness, remedy: None }
    }
}

/// The kind of damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CorruptionKind {
    /// The records end early: the file ends, or only blank or stale blocks follow.
    Missing,
    /// The bytes at the offset are not a valid batch.
    Damaged,
    /// A whole segment is missing.
    SegmentMissing,
    /// Both slots of the `state` file are unreadable, or the file is missing.
    StateUnreadable,
    /// The segment and the `state` file belong to different logs: one of them was copied here.
    OtherLog,
    /// The `state` file is older than the segments, as after a restore from two backups. The
    /// records of the [`Corruption`] are intact, but were written after that file.
    OlderState,
}

/// The proof that records had been durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Witness {
    /// A later batch of the same segment, which was written when they were known to be durable.
    /// Its header counts even if the rest of it is damaged.
    ///
    /// So the last header leaves only those records without proof that were still waiting for a
    /// sync: with 16 threads that call `append`, at most 16 records. With `submit`, they can fill
    /// `queue_bytes`, and with unsynced appends, they span about `sync_after`.
    LaterBatch,
    /// A later segment, because a segment is named only when all earlier records are durable.
    LaterSegment,
    /// A checkpoint that covers them.
    Checkpoint,
    /// The watermark in `state`, which a log stores every second and when it is closed.
    CleanClose,
    /// The damaged segment or `state` file itself, which must have been valid before. No crash
    /// leaves a last segment that is empty, or starts with a batch of another log, or has no valid
    /// batch and is named after a record that the previous segment contains.
    Itself,
    /// The cursor of a consumer that has committed them since the log was last opened or cut.
    Consumer,
}

impl fmt::Display for Corruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            CorruptionKind::Missing => "acknowledged records are missing",
            CorruptionKind::Damaged => "acknowledged records are damaged",
            CorruptionKind::SegmentMissing => "a segment is missing in",
            CorruptionKind::StateUnreadable => "the state file is missing or unreadable",
            CorruptionKind::OtherLog => "the segment and the state file belong to different logs",
            CorruptionKind::OlderState => "the state file is older than the segments",
        };
        let witness = match self.witness {
            Witness::LaterBatch => "a later batch",
            Witness::LaterSegment => "a later segment",
            Witness::Checkpoint => "the checkpoint",
            Witness::CleanClose => "the watermark in the state file",
            Witness::Itself => "the file itself",
            Witness::Consumer => "a consumer's commit",
        };
        if self.kind == CorruptionKind::StateUnreadable {
            // No records are known to be missing.
            let path = self.path.display();
            if let Some(remedy) = &self.remedy {
                return write!(f, "{kind}: {path}; {remedy}");
            }
            return write!(
                f,
                "{kind}: {path}; nothing was changed: restore the file, or salvage the records"
            );
        }
        if self.kind == CorruptionKind::OlderState {
            return write!(
                f,
                "{kind}: {} was written before record {}; nothing was changed: restore all files \
                 from the same backup, or salvage the records",
                self.path.display(),
                self.first_seq
            );
        }
        match self.kind {
            CorruptionKind::SegmentMissing => write!(f, "{kind} {}", self.path.display())?,
            _ => write!(f, "{kind}: {} at byte {}", self.path.display(), self.offset)?,
        }
        if let Some(remedy) = &self.remedy {
            return write!(f, "; {remedy}");
        }
        write!(f, ", records {} to {} (known from {witness})", self.first_seq, self.last_seq)?;
        if self.kind == CorruptionKind::Damaged && self.last_seq > self.first_seq {
            f.write_str("; those after the first may be intact")?;
        }
        f.write_str(
            "; nothing was changed: take the records from a copy with `ringwal repair`, or salvage \
             the rest into a new log",
        )?;
        if self.kind == CorruptionKind::OtherLog {
            return Ok(());
        }
        if self.witness == Witness::Consumer {
            return f.write_str(
                "; or, to give them up, undo their effects and reset each consumer that \
                 `ringwal consumers` shows as diverged",
            );
        }
        // Only a search of the whole log can tell, because more damage may follow.
        f.write_str(
            "; if a checkpoint or every consumer is past the damage, `ringwal verify` says whether \
             `ringwal truncate` can remove it in place",
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_damaged_range_is_said_to_have_records_that_may_be_intact() {
        let may_be_intact = |kind, last_seq| {
            let damage = Corruption::new("log", 0, (Seq::FIRST, last_seq), kind, Witness::Itself);
            damage.to_string().contains("may be intact")
        };
        assert!(may_be_intact(CorruptionKind::Damaged, Seq::FIRST.next()));
        assert!(!may_be_intact(CorruptionKind::Damaged, Seq::FIRST));
        assert!(!may_be_intact(CorruptionKind::SegmentMissing, Seq::FIRST.next()));
    }
}
