//! The credit that throttled writers earn from a compaction's progress.
//!
//! Each byte of a segment earns credit once, and most of it in advance, while the segment is read.
//! A segment can take a second to copy, and writers must slow down instead of stopping.
//!
//! A close can interrupt a segment, and the next open reads it from its start again. If that earned
//! credit again, a program that reopens its log often would grow it without limit, and never let
//! the segment be retired. So if a log is opened above its limit, its first run earns credit only
//! for the records that it copies, which no later open copies again.
//!
//! Threading: the thread that compacts. It holds no lock during a grant, because writers may wake.

use std::sync::atomic::Ordering;

use crate::compaction::space::{COMPACTED_PER_CREDIT, Space, Tally};
use crate::{Result, Segment, Seq, Slot};

/// Throttled writers may write one byte for this many keys or streams that a compaction scans.
const SCANNED_PER_CREDIT: u64 = 16;

impl Space {
    /// Grants credit for a scan of `items`. Without it, writers would stop for the whole scan.
    pub(crate) fn scanned(&self, items: u64) {
        self.throttle.grant(items / SCANNED_PER_CREDIT);
    }

    /// Grants credit for `bytes` of copies, unless their originals have earned it.
    pub(super) fn copied(&self, bytes: u64) {
        if self.may_repeat_a_run.load(Ordering::Relaxed) {
            self.throttle.grant(bytes / COMPACTED_PER_CREDIT);
        }
    }

    /// Begins to compact the segments of `run`.
    pub(crate) fn begin_run(&self, run: &[Segment]) -> RunCredit<'_> {
        // Nothing is freed before the run ends, so at most one segment's credit comes in advance.
        let segments = self.bytes_of(run).div_ceil(self.padded(self.segment_bytes)).max(1);
        RunCredit {
            space: self,
            earns: !self.may_repeat_a_run.load(Ordering::Relaxed),
            bytes_per_credit: COMPACTED_PER_CREDIT * segments,
            reached: (Seq::NONE, 0),
            granted: 0,
        }
    }

    fn bytes_of(&self, run: &[Segment]) -> u64 {
        run.iter().map(|segment| self.padded(segment.bytes)).sum()
    }
}

/// The progress of a compaction through one run, and the credit that writers have got for it.
pub(crate) struct RunCredit<'a> {
    space: &'a Space,
    earns: bool,
    bytes_per_credit: u64,
    /// The segment and the offset at the last grant.
    reached: (Seq, u64),
    granted: u64,
}

impl RunCredit<'_> {
    /// The compaction has read up to `slot`. Writers get one block of credit at a time.
    pub(crate) fn reach(&mut self, slot: &Slot) {
        let segment = slot.segment();
        let offset = slot.place().offset();
        let from = if segment == self.reached.0 { self.reached.1 } else { 0 };
        let credit = offset.saturating_sub(from) / self.bytes_per_credit;
        if self.earns && credit >= self.space.padded(1) {
            self.reached = (segment, offset);
            self.granted += credit;
            self.space.throttle.grant(credit);
        }
    }

    /// Retires the run's first segments, whose copies are durable, and grants the remaining credit.
    /// Adds the segments that this removes to `done`.
    pub(crate) fn retire(self, run: &[Segment], done: &mut impl Tally) -> Result<()> {
        let space = self.space;
        let last = run.last().expect("a run has at least one segment");
        let last_seq = last.last_seq.expect("only sealed segments are compacted");
        let bytes = space.bytes_of(run);
        space.retire_through(last_seq, bytes, done)?;
        space.may_repeat_a_run.store(false, Ordering::Relaxed);
        let earned = if self.earns { bytes / COMPACTED_PER_CREDIT } else { 0 };
        space.throttle.grant(earned.saturating_sub(self.granted));
        Ok(())
    }
}
