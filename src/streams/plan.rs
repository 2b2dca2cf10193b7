//! Decides how far a compaction goes.
//!
//! ```text
//! oldest                                            newest
//! [ 10 % live ][ 90 % live ][ 20 % live ][ active ]
//! |-- 40 % live in total: compacted ---|
//! ```
//!
//! A log frees space only from its oldest segment on, so the plan is the longest prefix of segments
//! that has enough garbage in total. A stream that is never truncated is copied along, and does not
//! keep later segments from being freed.

use std::sync::Arc;

use crate::compaction::{Caller, Held, Pressure};
use crate::streams::live::BySegment;
use crate::streams::shared::Shared;
use crate::streams::write::Write;
use crate::{Result, Segment, Seq};

/// Segments, oldest first, each with its live bytes.
type Usage = Vec<(Segment, u64)>;

impl Shared {
    /// The segments of `usage` that are worth compacting and are not `held`, oldest first.
    pub(crate) fn worth_among(
        &self,
        mut usage: Usage,
        pressure: Pressure,
        held: Held,
    ) -> Vec<Segment> {
        usage.retain(|(segment, _)| !held.contains(segment));
        usage[..self.prefix_len(&usage, pressure)].iter().map(|(segment, _)| *segment).collect()
    }

    /// Whether any sealed segment is worth a background compaction.
    pub(crate) fn is_worth_compacting(&self, pressure: Pressure) -> bool {
        !self.worth_among(self.sealed_usage(), pressure, self.space.held()).is_empty()
    }

    /// The segments up to the last deletion that no consumer holds, among those up to the segment
    /// `newest`. A deletion follows every record of its stream, and is freed with them, so none is
    /// a reason to copy twice.
    pub(crate) fn through_deletions(&self, newest: Seq) -> Result<Vec<Segment>> {
        if newest == Seq::NONE {
            return Ok(Vec::new());
        }
        let deletions = self.accounts.lock().deletions.clone();
        let mut segments = self.space.seal_through(newest, Caller::Program)?;
        let last = segments.iter().rposition(|it| deletions.contains(&it.first_seq));
        segments.truncate(last.map_or(0, |at| at + 1));
        Ok(segments)
    }

    pub(crate) fn sealed_usage(&self) -> Usage {
        let segments = self.space.sealed_segments();
        let accounts = self.accounts.lock();
        let live = |segment: Segment| accounts.live_in(&self.log, segment.first_seq).bytes;
        segments.into_iter().map(|segment| (segment, live(segment))).collect()
    }

    /// The length of the longest prefix that is worth compacting.
    fn prefix_len(&self, usage: &Usage, pressure: Pressure) -> usize {
        let all_live = usage.iter().map(|(_, live)| live).sum();
        let mut bytes = 0;
        let mut live = 0;
        let mut len = 0;
        for (at, (segment, live_in_segment)) in usage.iter().enumerate() {
            bytes += self.space.padded(segment.bytes);
            live += live_in_segment;
            if self.space.is_worthwhile(pressure, bytes, live, all_live) {
                len = at + 1;
            }
        }
        len
    }

    /// Whether the unsealed segments would be worth compacting, given their live bytes. In a log of
    /// few segments, most garbage can be in the active one.
    pub(crate) fn is_worth_sealing(
        &self,
        pressure: Pressure,
        live_in: impl Fn(Seq) -> u64,
    ) -> bool {
        let mut usage = self.sealed_usage();
        if usage.last().is_some_and(|(segment, _)| self.space.held().contains(segment)) {
            return false;
        }
        let sealed = usage.len();
        let last = usage.last().map(|(segment, _)| segment.first_seq);
        let unsealed = self.space.segments().into_iter().filter(|it| Some(it.first_seq) > last);
        usage.extend(unsealed.map(|segment| (segment, live_in(segment.first_seq))));
        self.prefix_len(&usage, pressure) > sealed
    }

    /// Whether to compact every segment, however little that gains.
    pub(crate) fn needs_whole_pass(&self, pressure: Pressure) -> bool {
        // A small truncation takes a block and frees less, so truncations can use up their
        // emergency segment while hardly anything is dead. Those blocks are at the end of the log,
        // and only a pass over all of it gets them back. A second pass would gain nothing.
        let appended = self.log.appended_seq();
        pressure == Pressure::DeleteRefused && self.accounts.lock().compact_at != appended
    }

    /// Whether these changes remove a record that stops compaction. Such a record is damaged, or
    /// was written before space was set aside for a copy of its size.
    pub(crate) fn removes_obstacle(&self, writes: &[Write<'_>]) -> bool {
        let mut writes = writes.to_vec();
        writes.sort_by_key(|write| Arc::as_ptr(write.stream));
        let damaged: Vec<u64> = self.accounts.lock().damaged.iter().map(|(seq, _)| *seq).collect();
        let mut dead = BySegment::default();
        let mut removes_damage = false;
        for writes in writes.chunk_by(|one, next| Arc::ptr_eq(one.stream, next.stream)) {
            let changes = writes.iter().map(|write| write.change);
            for slot in writes[0].stream.state().removed_by(changes) {
                dead.add(slot);
                removes_damage |= damaged.binary_search(&slot.seq()).is_ok();
            }
        }
        let is_large =
            |oldest: &Segment| dead.in_segment(oldest.first_seq).bytes > self.options.segment_bytes;
        removes_damage || self.space.segments().first().is_some_and(is_large)
    }
}
