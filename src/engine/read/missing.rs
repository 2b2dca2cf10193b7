//! Builds a reader's errors for a missing batch or segment, in the same form as recovery's.
//!
//! A reader of an open log knows where each segment ends. A lock-free reader infers that from the
//! name of the next segment, so a file that ends early means that a segment in between is missing.

use crate::engine::read::reader::Reader;
use crate::engine::recovery::sealed_damage;
use crate::error::{Corruption, CorruptionKind, Error, Result, Witness};
use crate::format::State;
use crate::segment::reader::{Stop, StopKind};
use crate::seq::Seq;

impl Reader {
    /// The error for a batch that is not at its position. The segment should have records up to
    /// `until`.
    pub(super) fn no_batch(&self, segment: Seq, stop: &Stop, until: Seq) -> Error {
        if let Some(skipped) = self.files.unverified(&self.segments, segment) {
            return sealed_damage(self.dir(), &skipped, stop);
        }
        let state = self.segments.state();
        let first = match &state {
            Some(state) => Seq::new(stop.expected_seq.max(state.first_seq)).min(self.next),
            None => self.next,
        };
        let has_later = until < self.end;
        let path = self.path(segment);
        let offset = stop.offset;
        let (path, offset, kind) = match stop.kind {
            StopKind::EndOfFile if has_later && state.is_some() => {
                (self.dir().to_path_buf(), 0, CorruptionKind::SegmentMissing)
            }
            StopKind::EndOfFile | StopKind::Blank | StopKind::Stale => {
                (path, offset, CorruptionKind::Missing)
            }
            StopKind::OtherLog(_) => (path, offset, CorruptionKind::OtherLog),
            StopKind::Damaged | StopKind::OtherVersion(_) => {
                (path, offset, CorruptionKind::Damaged)
            }
        };
        let witness = match state {
            Some(_) if has_later => Witness::LaterSegment,
            Some(state) => witness_of(&state, first),
            None => Witness::Itself,
        };
        Error::Corrupt(Corruption::new(path, offset, (first, until), kind, witness))
    }

    /// The error when no segment has the next record: it was truncated, or the oldest segments or
    /// those after a cut are missing.
    pub(super) fn no_segment(&self) -> Result<Error> {
        // Read before the truncation check, so that a record that passes it is live in this state.
        let state = self.segments.state();
        let is_truncated = self.truncated_elsewhere()?.is_some();
        let Some(state) = state.filter(|_| !is_truncated) else { return Ok(self.truncated()) };
        let first = match self.segments.find(self.next) {
            Some((_, last_seq)) => last_seq.next(),
            None => Seq::new(state.first_seq),
        };
        let (last, witness) = match self.segments.start_after(self.next) {
            Some(later) => (later.prev(), Witness::LaterSegment),
            None => (self.end, witness_of(&state, first)),
        };
        let kind = CorruptionKind::SegmentMissing;
        Ok(Error::Corrupt(Corruption::new(self.dir(), 0, (first, last), kind, witness)))
    }
}

/// The field of `state` that proves that record `seq` was durable.
fn witness_of(state: &State, seq: Seq) -> Witness {
    match &state.checkpoint {
        Some(last) if last.seq >= seq.get() => Witness::Checkpoint,
        _ if state.last_seq >= seq.get() => Witness::CleanClose,
        _ => Witness::Itself,
    }
}
