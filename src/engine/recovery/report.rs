//! The recovery report and the recovery policy.

use std::fmt;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use super::lost::Loss;
use crate::engine::manifest::checkpoint::Checkpoint;
use crate::error::{Corruption, CorruptionKind};
use crate::format::{State, v1};
use crate::kind::{Kind, LABEL_BYTES, NO_LABEL, ShowLabel};
use crate::seq::Seq;

/// What recovery does with damage to acknowledged records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum RecoveryPolicy {
    /// Damage is an error that names the lost records, and nothing is changed.
    #[default]
    Strict,
    /// Damage at the very end of the log, with nothing valid after it, is cut off and reported in
    /// [`Recovery::tolerated`]. The removed bytes are saved in the log's directory
    /// ([`Recovery::losses`]). Damage anywhere else is an error.
    ///
    /// So is damage to records that may be [the only copy of older
    /// data](crate::manual::recovery#recovery-policies): those that a compaction has copied, or the
    /// snapshot of a state machine.
    TolerateTail,
}

/// The condition of the end of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Verdict {
    /// The log ends with its last batch, or with blocks that were never written.
    #[default]
    Clean,
    /// The log ends with an incomplete write that was never acknowledged.
    TornTail,
    /// Acknowledged records are damaged or missing; [`Recovery::corruption`] or
    /// [`Recovery::tolerated`] says where.
    Corrupt,
    /// The log ends with stale data from a recycled file.
    Stale,
}

/// What recovery found and did. `Display` prints it as a few lines.
///
/// ```
/// use ringwal::Log;
///
/// let dir = tempfile::tempdir()?;
/// Log::open(dir.path().join("log"))?.append("one")?;
/// let report = Log::builder(dir.path().join("log")).verify()?;
/// assert_eq!((report.records, report.bytes_cut), (1, 0));
/// println!("{report}");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Recovery {
    /// The condition of the end of the log.
    pub verdict: Verdict,
    /// The rule that led to the verdict. R rules classify the end of the log, and S rules the
    /// directory. The [manual](crate::manual::recovery#torn-or-damaged) explains the verdicts.
    ///
    /// | rule | finding | result |
    /// |---|---|---|
    /// | R-A1 | the log ends with its last batch | clean |
    /// | R-A2 | only zeros follow the last batch | clean |
    /// | R-A3 | the following records were removed by `truncate_after` | clean |
    /// | R-B1 | a batch from an earlier use of a recycled file follows | stale |
    /// | R-B2 | bytes follow that are not a batch | torn tail |
    /// | R-B3 | valid batches follow, but they were in flight with the torn one | torn tail |
    /// | R-C1 | a later segment, or the copy of one, proves the loss | corrupt |
    /// | R-C2 | a later batch proves the loss | corrupt |
    /// | R-C3 | the checkpoint proves the loss | corrupt |
    /// | R-C4 | the watermark in `state` proves the loss | corrupt |
    /// | R-C5 | the segment belongs to another log | corrupt |
    /// | R-C6 | the last segment is empty | corrupt |
    /// | R-C7 | the header of a later, damaged batch proves the loss | corrupt |
    /// | R-C8 | two writers have used the same sequence numbers | corrupt |
    /// | R-C9 | a consumer's commit proves the loss | corrupt |
    /// | R-D1 to R-D5 | R-C3, C4, C6, C7 or C9 at the very end, under `TolerateTail` | tolerated |
    /// | S-1 | `state` is valid | an R rule applies |
    /// | S-2 | `state` is unreadable | refused |
    /// | S-3 | the directory is empty | a new log is created |
    /// | S-4 | there are other files and no segments | not a log |
    /// | S-5 | segments of stand-alone batches, without `state` | adopted |
    /// | S-6 | ordinary segments or a copy of `state`, without `state` | refused |
    /// | S-7 | S-6 under `TolerateTail` | `state` is recreated |
    /// | S-8 | a segment that does not start with a batch, without `state` | refused |
    /// | S-9 | `state` is older than the segments | refused |
    pub rule: &'static str,
    /// The number of segments.
    pub segments: u64,
    /// The number of batches.
    pub batches: u64,
    /// The number of live records.
    pub records: u64,
    /// The total size of the segments, each up to the end of its last batch. One that a fast open
    /// has skipped counts with the length of its file.
    pub bytes: u64,
    /// The part of `bytes` that is padding.
    pub padding_bytes: u64,
    /// The first live record. It is [`Seq::FIRST`] unless the log was truncated or its oldest
    /// segments are missing ([`corruption`](Self::corruption)).
    pub first_seq: Seq,
    /// The last record; the one before `first_seq` if there are none.
    pub last_seq: Seq,
    /// After a [fast open](crate::Builder::fast_open) that skipped segments, the record with which
    /// verification began. `batches` and `padding_bytes` then leave out the skipped segments, and
    /// `records` and `bytes` count them by their names and lengths.
    pub unverified_before: Option<Seq>,
    /// The number of bytes after the last batch that were cut off, or that a repair would cut off.
    /// Excludes blocks that were never written.
    pub bytes_cut: u64,
    /// The segment and the offset at which the cut begins.
    pub cut_at: Option<(PathBuf, u64)>,
    /// The files in which this or an earlier recovery saved the batches that it cut off, oldest
    /// first. The log does not need them.
    ///
    /// Each is named `torn-TIME-SEGMENT.bin`. After an ordinary crash the files hold only records
    /// that were never acknowledged, and you need to do nothing.
    ///
    /// If you suspect the disk, the records in such a file may be the missing ones. The file has
    /// the bytes of the segment from the first invalid batch on. A program can read them with
    /// `format::decode`, given `SEGMENT` as the `segment` of the `format::Place`.
    ///
    /// A log keeps the newest 8 of these files, and at most 64 MiB, or a sixteenth of its byte
    /// limit. On a full disk, nothing is saved.
    pub torn_tails: Vec<PathBuf>,
    /// The first damage to acknowledged records, for a read-only scan. A writable open fails with
    /// it instead.
    pub corruption: Option<Corruption>,
    /// Damage to acknowledged records that [`RecoveryPolicy::TolerateTail`] accepted.
    pub tolerated: Option<Corruption>,
    /// Tolerated losses from this or an earlier open that are not acknowledged yet
    /// ([`Log::acknowledge_loss`](crate::Log::acknowledge_loss)).
    pub losses: Vec<Loss>,
    /// Whether there were segments, but no `state` file.
    pub state_missing: bool,
    /// Whether one slot of `state` was torn or damaged, so that the other was used. No record is
    /// lost, but the last checkpoint, truncation or clean close may be undone.
    ///
    /// A checkpoint or a vote is in both slots before its call returns, unless the disk is too full
    /// for the second write.
    pub state_torn: bool,
    /// Whether this open could not read the file `history`, and has begun a new
    /// [`History`](crate::replication::History). No record is lost.
    pub history_lost: bool,
    /// The version of the `state` file that recovery found, if there was one: 1 for a log of
    /// format 1, 3 for such a log after its upgrade, 5 for one that may have dense segments,
    /// and 2 for any other. Opening a log of version 1 for writing upgrades it.
    pub format_version: Option<u8>,
    /// The log's kind, if its `state` names one.
    pub kind: Option<Kind>,
    /// The last checkpoint.
    pub checkpoint: Option<Checkpoint>,
    /// The user's label ([`Builder::label`](crate::Builder::label)).
    pub label: Option<[u8; LABEL_BYTES]>,
    /// How long recovery took.
    pub elapsed: Duration,
    /// The backend and the strategy, if the log was opened to append.
    pub backend: Option<String>,
    /// Whether the log ends where it was closed.
    pub(crate) was_closed: bool,
}

impl Recovery {
    /// The records between the checkpoint and [`first_seq`](Self::first_seq), which a replay from
    /// the checkpoint misses. `None` if there are none, or if the log has no checkpoint.
    pub fn checkpoint_gap(&self) -> Option<RangeInclusive<Seq>> {
        let covered = self.checkpoint.as_ref()?.seq;
        let last_seq = self.first_seq.prev();
        (covered < last_seq).then(|| covered.next()..=last_seq)
    }

    /// The damage to acknowledged records, whether or not the policy tolerates it.
    pub(crate) fn damage(&self) -> Option<Corruption> {
        self.corruption.clone().or_else(|| self.tolerated.clone())
    }

    pub(crate) fn has_older_state(&self) -> bool {
        self.corruption.as_ref().is_some_and(|damage| damage.kind == CorruptionKind::OlderState)
    }

    /// Prints the damage, the losses and a gap after the checkpoint.
    fn fmt_damage(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(corruption) = &self.corruption {
            writeln!(f, "damage:   {corruption}")?;
        }
        if let Some(tolerated) = &self.tolerated {
            let path = tolerated.path.display();
            match tolerated.kind {
                CorruptionKind::StateUnreadable => {
                    writeln!(f, "lost:     {path}, tolerated as asked")?;
                }
                _ => writeln!(
                    f,
                    "lost:     records {} to {}, tolerated as asked: {path} at byte {}",
                    tolerated.first_seq, tolerated.last_seq, tolerated.offset
                )?,
            }
        }
        for loss in &self.losses {
            writeln!(f, "lost:     loss not acknowledged: {loss}")?;
        }
        if let Some((first, last)) = self.checkpoint_gap().map(RangeInclusive::into_inner) {
            writeln!(f, "gap:      records {first} to {last} follow the checkpoint, but are gone")?;
        }
        Ok(())
    }

    /// Copies the kind, checkpoint and label from `state`.
    pub(crate) fn set_identity(&mut self, state: &State) {
        self.kind = state.kind;
        self.checkpoint = Checkpoint::of(state);
        self.label = (state.label != NO_LABEL).then_some(state.label);
    }
}

impl fmt::Display for Recovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = match self.verdict {
            Verdict::Clean => "clean",
            Verdict::TornTail => {
                "torn tail: an incomplete write, with no evidence that it was acknowledged"
            }
            Verdict::Corrupt => "corrupt: acknowledged records are damaged or missing",
            Verdict::Stale => "stale data of a recycled segment at the end",
        };
        if self.verdict == Verdict::Clean {
            writeln!(f, "verdict:  {verdict}")?;
        } else {
            writeln!(f, "verdict:  {verdict} (recovery rule {})", self.rule)?;
        }
        if let Some(kind) = self.kind {
            writeln!(f, "kind:     {kind}")?;
        }
        if let Some(label) = &self.label {
            writeln!(f, "label:    {}", ShowLabel(label))?;
        }
        if self.records == 0 && self.corruption.is_some() {
            writeln!(f, "records:  none that can be read")?;
        } else if self.records == 0 {
            writeln!(f, "records:  none, the next one is {}", self.last_seq.next())?;
        } else {
            writeln!(f, "records:  {} ({} to {})", self.records, self.first_seq, self.last_seq)?;
        }
        writeln!(f, "segments: {}, batches: {}", self.segments, self.batches)?;
        writeln!(f, "bytes:    {}, of which padding {}", self.bytes, self.padding_bytes)?;
        if let Some(seq) = self.unverified_before {
            writeln!(f, "skipped:  the records before {seq} are verified when they are read")?;
        }
        if let Some((path, offset)) = &self.cut_at {
            writeln!(
                f,
                "cut:      {} bytes from {} at byte {offset}",
                self.bytes_cut,
                path.display()
            )?;
        }
        for path in &self.torn_tails {
            writeln!(f, "saved:    a torn tail that was cut off is in {}", path.display())?;
        }
        self.fmt_damage(f)?;
        if self.state_missing {
            writeln!(f, "state:    there was no state file")?;
        }
        if self.state_torn {
            writeln!(f, "state:    one slot was torn or damaged, the other was used")?;
        }
        if self.history_lost {
            writeln!(f, "history:  it could not be read, so a new one begins")?;
        }
        match (self.format_version, &self.backend) {
            (Some(v1::VERSION), Some(_)) => writeln!(f, "format:   upgraded from version 1")?,
            (Some(v1::VERSION), None) => {
                writeln!(f, "format:   version 1; the first open for writing upgrades it")?;
            }
            _ => {}
        }
        if let Some(backend) = &self.backend {
            writeln!(f, "backend:  {backend}")?;
        }
        write!(f, "took:     {:.3} s", self.elapsed.as_secs_f64())
    }
}
