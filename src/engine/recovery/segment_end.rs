//! The end of a segment: where its valid batches stop, and the evidence about what is missing.
//!
//! Pure: the scan fills in a [`SegmentEnd`], and the table classifies its
//! [`facts`](SegmentEnd::facts).

use std::ops::{Range, RangeInclusive};
use std::path::{Path, PathBuf};

use super::recovered::SegmentInfo;
use super::report::RecoveryPolicy;
use super::table::{End, Later, TailFacts};
use super::torn::TornTail;
use crate::error::{Corruption, CorruptionKind, Error, Result, Witness};
use crate::format::{State, dense};
use crate::segment::reader::{Beyond, LaterBatch, Stop, StopKind};
use crate::seq::Seq;

/// Where the valid batches of a segment end.
#[derive(Debug)]
pub(super) struct SegmentEnd {
    /// The segment; `None` if there is no file.
    pub(super) name: Option<String>,
    pub(super) end: End,
    /// The offset of the next batch, limited to the file's length.
    pub(super) offset: u64,
    /// The end of the last batch, without its padding.
    pub(super) bytes: u64,
    /// The end of that batch's last block, which may lie beyond the end of the file.
    pub(super) block_end: u64,
    pub(super) is_dense: bool,
    pub(super) file_bytes: u64,
    pub(super) next_seq: u64,
    /// The last record that could be live in this segment.
    pub(super) limit: u64,
    pub(super) has_batch: bool,
    /// The log's cut count when the segment was started.
    pub(super) cuts: Option<u16>,
    pub(super) beyond: Beyond,
    /// The last record of this segment, if the name of the next segment claims some of its records.
    pub(super) overlap: Option<u64>,
    /// A valid batch of the current format shows one of those records as durable.
    pub(super) is_overlap_durable: bool,
    /// The previous segment's `overlap`, if this segment has no batch to back its name.
    pub(super) voided: Option<u64>,
    /// The last record of another log's batch at this offset; 0 if there is none.
    pub(super) other_log_seq: u64,
    /// The last record of the log that a commit proves durable; 0 if there is none.
    pub(super) committed_seq: u64,
}

impl SegmentEnd {
    pub(super) fn without_file(next_seq: u64) -> SegmentEnd {
        SegmentEnd {
            name: None,
            end: End::OfFile,
            offset: 0,
            bytes: 0,
            block_end: 0,
            is_dense: false,
            file_bytes: 0,
            next_seq,
            limit: u64::MAX,
            has_batch: false,
            cuts: None,
            beyond: Beyond::default(),
            overlap: None,
            is_overlap_durable: false,
            voided: None,
            other_log_seq: 0,
            committed_seq: 0,
        }
    }

    /// Like [`without_file`](Self::without_file), in a log with this commit.
    pub(super) fn at(next_seq: u64, committed_seq: u64) -> SegmentEnd {
        SegmentEnd { committed_seq, ..SegmentEnd::without_file(next_seq) }
    }

    /// The first missing record. Truncated records do not count as missing.
    pub(super) fn first_missing(&self, state: &State) -> u64 {
        self.next_seq.max(state.first_seq)
    }

    /// The later batch, if it proves that the first missing record was durable.
    fn proof(&self, state: &State) -> Option<LaterBatch> {
        self.beyond.batch.filter(|later| later.durable_seq >= self.first_missing(state))
    }

    /// The input of the decision table; `next` is the first record of the next segment.
    pub(super) fn facts(
        &self,
        state: &State,
        next: Option<u64>,
        policy: RecoveryPolicy,
    ) -> TailFacts {
        let missing = self.first_missing(state);
        TailFacts {
            end: self.end,
            later_batch: match self.beyond.batch {
                _ if self.proof(state).is_some() || self.voided.is_some() => Later::Proves,
                Some(_) => Later::Unproven,
                None => Later::None,
            },
            header_proves: self.beyond.durable_seq >= missing,
            later_segment: next.is_some(),
            checkpoint_proves: checkpoint_seq(state) >= missing,
            close_proves: state.last_seq >= missing,
            commit_proves: self.committed_seq >= missing,
            policy,
        }
    }

    /// The last record that is known to be missing.
    pub(super) fn last_missing(&self, state: &State, next: Option<u64>) -> u64 {
        match (next, self.proof(state), self.voided) {
            (Some(next), _, _) => next - 1,
            (None, Some(later), _) => later.durable_seq.min(later.first_seq - 1).min(self.limit),
            (None, None, Some(voided)) => voided.min(self.limit),
            (None, None, None) => {
                let known = checkpoint_seq(state).max(state.last_seq).max(self.committed_seq);
                let known = known.max(self.beyond.durable_seq.min(self.limit));
                known.max(self.other_log_seq).max(self.first_missing(state))
            }
        }
    }

    /// Describes the damage at this end.
    pub(super) fn corruption(
        &self,
        dir: &Path,
        missing: RangeInclusive<u64>,
        witness: Witness,
        has_next: bool,
    ) -> Corruption {
        let (path, offset) = match &self.name {
            Some(name) => (dir.join(name), self.offset),
            None => (PathBuf::from(dir), 0),
        };
        let ends_whole = self.end == End::Limit || (self.end == End::OfFile && has_next);
        let (path, offset, kind) = match self.end {
            _ if self.name.is_none() => (path, offset, CorruptionKind::SegmentMissing),
            _ if ends_whole && self.has_batch => {
                (PathBuf::from(dir), 0, CorruptionKind::SegmentMissing)
            }
            End::Damaged => (path, offset, CorruptionKind::Damaged),
            End::OtherLog => (path, offset, CorruptionKind::OtherLog),
            _ => (path, offset, CorruptionKind::Missing),
        };
        let range = (Seq::new(*missing.start()), Seq::new(*missing.end()));
        Corruption::new(path, offset, range, kind, witness)
    }

    /// The bytes after the valid batches of `segment`, as far as they contain further batches.
    pub(super) fn torn_tail(&self, segment: u64) -> Option<TornTail> {
        let (offset, header) = self.beyond.last?;
        let end = self.file_bytes.min(offset + header.frame_bytes());
        Some(TornTail { segment, bytes: self.offset..end, time_nanos: header.time_nanos })
    }

    /// The file and byte range after the valid batches, unless that range is blank.
    pub(super) fn trailing_bytes(&self) -> Option<(String, Range<u64>)> {
        let has_bytes = !matches!(self.end, End::OfFile | End::Blank);
        let name = self.name.clone().filter(|_| has_bytes)?;
        Some((name, self.offset..self.file_bytes))
    }
}

/// Classifies a stop in the file at `path`.
pub(super) fn end_of(stop: &Stop, path: PathBuf) -> Result<End> {
    Ok(match stop.kind {
        StopKind::EndOfFile => End::OfFile,
        StopKind::Blank => End::Blank,
        StopKind::Stale => End::Stale,
        StopKind::Damaged => End::Damaged,
        StopKind::OtherLog(_) => End::OtherLog,
        StopKind::OtherVersion(version) => {
            return Err(Error::UnsupportedVersion { path, version, newest: dense::VERSION });
        }
    })
}

/// The error with which a full recovery would have refused a sealed segment whose scan stops early.
pub(crate) fn sealed_damage(dir: &Path, segment: &SegmentInfo, stop: &Stop) -> Error {
    let end = match end_of(stop, dir.join(&segment.name)) {
        Ok(end) => end,
        Err(error) => return error,
    };
    let name = Some(segment.name.clone());
    let offset = stop.offset;
    let has_batch = stop.offset > 0;
    let tail =
        SegmentEnd { name, end, offset, has_batch, ..SegmentEnd::without_file(stop.expected_seq) };
    let missing = stop.expected_seq..=segment.last_seq.get();
    Error::Corrupt(tail.corruption(dir, missing, Witness::LaterSegment, true))
}

/// The last record that the checkpoint covers, 0 without one.
pub(super) fn checkpoint_seq(state: &State) -> u64 {
    state.checkpoint.as_ref().map_or(0, |checkpoint| checkpoint.seq)
}
