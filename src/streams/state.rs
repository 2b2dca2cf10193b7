//! The in-memory state of a stream: its bounds, its metadata, and the location of each record.
//!
//! This module has no locks and no I/O. A step has the same effect whether it was just appended or
//! comes from [`replay`](super::replay).

use std::borrow::Cow;
use std::collections::VecDeque;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use crate::buf::prefetch;
use crate::collections::shrink_queue;
use crate::streams::live::BySegment;
use crate::streams::record::Step;
use crate::streams::share::QueuedBytes;
use crate::{Seq, Slot};

/// A stream's buffer of slots is not shrunk while its capacity is at most this.
pub(crate) const SLOTS_KEPT: usize = 8;
/// The most slots that a reader copies before it unlocks their stream.
pub(crate) const LOCKED_SLOTS: u64 = if cfg!(test) { 4 } else { 16_384 };

/// Where a stream begins and ends, and its metadata.
#[derive(Clone, Debug, Default)]
pub(crate) struct Bounds {
    /// The index of the first record, if there is one.
    pub(crate) first: u64,
    /// The index of the next record.
    pub(crate) next: u64,
    pub(crate) meta: Arc<[u8]>,
}

/// A requested change, before it is resolved against the stream's bounds.
#[derive(Clone, Debug)]
pub(crate) enum Change<'d> {
    Append(Cow<'d, [u8]>),
    Meta(Arc<[u8]>),
    /// Keeps the records before this index.
    TruncateEnd(u64),
    /// Keeps the records from this index on.
    TruncateFront(u64),
    Delete,
}

impl Change<'_> {
    /// Resolves the change against `bounds`. `meta` comes from [`Bounds::meta_for`].
    #[inline(always)]
    pub(crate) fn step<'a>(&'a self, bounds: &Bounds, meta: &'a Option<Arc<[u8]>>) -> Step<'a> {
        match self {
            Change::Append(data) => Step::Record { index: bounds.next, data },
            Change::Meta(meta) => Step::Beginning { first: bounds.first, meta },
            Change::TruncateEnd(next) => Step::End { next: *next },
            Change::TruncateFront(first) => {
                let meta = meta.as_deref().unwrap_or_default();
                Step::Beginning { first: bounds.first.max(*first), meta }
            }
            Change::Delete => Step::Deletion,
        }
    }

    /// Whether the change can free disk space.
    pub(crate) fn frees(&self) -> bool {
        !matches!(self, Change::Append(_) | Change::Meta(_))
    }
}

impl Bounds {
    pub(crate) fn apply(&mut self, step: &Step<'_>) {
        match *step {
            Step::Record { index, .. } => self.next = index + 1,
            Step::Copy { .. } => {}
            Step::Beginning { first, meta } | Step::BeginningCopy { first, meta } => {
                self.first = first;
                self.next = self.next.max(first);
                if *self.meta != *meta {
                    self.meta = meta.into();
                }
            }
            Step::End { next } => self.next = self.next.min(next.max(self.first)),
            Step::Deletion => *self = Bounds::default(),
        }
    }

    /// The metadata that a change must rewrite: truncating the front writes a new `Beginning`.
    #[inline(always)]
    pub(crate) fn meta_for(&self, change: &Change<'_>) -> Option<Arc<[u8]>> {
        match change {
            Change::TruncateFront(_) => Some(Arc::clone(&self.meta)),
            _ => None,
        }
    }

    /// Whether the stream differs from one that was never written to.
    pub(crate) fn exists(&self) -> bool {
        self.next > 0 || !self.meta.is_empty()
    }

    /// Whether the records alone determine the bounds, so that no `Beginning` is needed.
    pub(crate) fn are_implied(&self) -> bool {
        self.first == 0 && self.meta.is_empty()
    }
}

/// Identifies a live record within its stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LiveStep {
    Record(u64),
    Beginning,
}

/// The state of a stream.
#[derive(Debug, Default)]
pub(crate) struct StreamState {
    bounds: Bounds,
    /// The records from `first` to `next`.
    slots: VecDeque<Slot>,
    /// The sorted indexes of the records that precede their predecessor in the log. Between two of
    /// them the slots ascend, so a binary search finds those in a segment. Compaction copies in log
    /// order, which adds about one such index per pass over the log.
    descents: Vec<u64>,
    /// The newest `Beginning`, unless the records imply the bounds.
    beginning: Option<Slot>,
    /// No crash undoes the metadata once this record is durable. It need not be `beginning`, which
    /// truncations and copies move, and which a deleted stream lacks.
    pub(crate) meta_seq: Seq,
    pub(crate) queued: QueuedBytes,
}

impl StreamState {
    pub(crate) fn new(
        bounds: Bounds,
        slots: VecDeque<Slot>,
        beginning: Option<Slot>,
    ) -> StreamState {
        assert_eq!(slots.len() as u64, bounds.next - bounds.first, "each index has one slot");
        let beginning = beginning.filter(|_| !bounds.are_implied());
        let queued = QueuedBytes::default();
        let pairs = (bounds.first + 1..).zip(slots.iter().zip(slots.iter().skip(1)));
        let descents = pairs.filter(|(_, (a, b))| a.seq() > b.seq()).map(|(at, _)| at).collect();
        StreamState { bounds, slots, descents, beginning, meta_seq: Seq::NONE, queued }
    }

    pub(crate) fn bounds(&self) -> &Bounds {
        &self.bounds
    }

    /// Prefetches the memory for the next record's slot.
    #[inline]
    pub(crate) fn prefetch(&self) {
        if let Some(last) = self.slots.back() {
            let next = std::ptr::from_ref(last).wrapping_add(1);
            // The slot may span two cache lines.
            prefetch(next);
            prefetch(next.wrapping_add(1));
        }
    }

    /// The slots of `first..next`, which must be within the stream's bounds.
    pub(crate) fn slots(&self, first: u64, next: u64) -> impl Iterator<Item = &Slot> {
        let at = |index: u64| (index - self.bounds.first) as usize;
        self.slots.range(at(first)..at(next))
    }

    /// The slots of those `indexes` that the stream has.
    pub(crate) fn copy_slots(&self, indexes: Range<u64>) -> Vec<Slot> {
        let clamp = |index: u64| index.clamp(self.bounds.first, self.bounds.next);
        self.slots(clamp(indexes.start), clamp(indexes.end)).copied().collect()
    }

    /// The live records that these changes would remove.
    pub(crate) fn removed_by<'c>(
        &self,
        changes: impl Iterator<Item = &'c Change<'c>>,
    ) -> impl Iterator<Item = &Slot> {
        let Bounds { first, next, .. } = self.bounds;
        let mut kept = first..next;
        let mut keeps_beginning = true;
        for change in changes {
            match *change {
                Change::TruncateFront(first) => kept.start = first.clamp(kept.start, kept.end),
                Change::TruncateEnd(next) => kept.end = next.clamp(kept.start, kept.end),
                Change::Delete => kept.end = kept.start,
                Change::Append(_) | Change::Meta(_) => {}
            }
            keeps_beginning &= matches!(change, Change::Append(_) | Change::TruncateEnd(_));
        }
        let beginning = self.beginning.as_ref().filter(|_| !keeps_beginning);
        self.slots(first, kept.start).chain(self.slots(kept.end, next)).chain(beginning)
    }

    pub(crate) fn slot(&self, index: u64) -> Option<Slot> {
        let at = usize::try_from(index.checked_sub(self.bounds.first)?).ok()?;
        self.slots.get(at).copied()
    }

    /// Adds the next record, which was appended at `slot`.
    #[inline(always)]
    pub(crate) fn push(&mut self, slot: Slot) {
        self.bounds.next += 1;
        self.slots.push_back(slot);
        self.queued.add(slot.seq(), slot.record_bytes());
    }

    /// Applies a step that is not a record, and returns the records that it makes dead. The step
    /// itself is live only if it becomes the [`beginning`](Self::beginning).
    pub(crate) fn apply(&mut self, step: &Step<'_>, slot: Slot) -> BySegment {
        let first = self.bounds.first;
        let mut dead = BySegment::default();
        let mark_dead = |slot: Slot| dead.add(&slot);
        let meta = Arc::clone(&self.bounds.meta);
        self.bounds.apply(step);
        if self.bounds.meta != meta {
            self.meta_seq = slot.place().seq();
        }
        match step {
            Step::Record { .. } => unreachable!("a record is pushed, not applied"),
            Step::Copy { .. } | Step::BeginningCopy { .. } => unreachable!("a copy is relocated"),
            Step::Beginning { .. } => {
                let gone = (self.bounds.first - first).min(self.slots.len() as u64);
                self.slots.drain(..gone as usize).chain(self.beginning).for_each(mark_dead);
                self.beginning = (!self.bounds.are_implied()).then_some(slot);
            }
            Step::End { .. } => {
                self.slots.drain((self.bounds.next - first) as usize..).for_each(mark_dead);
            }
            Step::Deletion => self.slots.drain(..).chain(self.beginning.take()).for_each(mark_dead),
        }
        let Bounds { first, next, .. } = self.bounds;
        self.descents.truncate(self.descents.partition_point(|&index| index < next));
        self.descents.drain(..self.descents.partition_point(|&index| index <= first));
        self.queued.add(slot.seq(), slot.record_bytes());
        shrink_queue(&mut self.slots, SLOTS_KEPT);
        dead
    }

    pub(crate) fn beginning(&self) -> Option<Slot> {
        self.beginning
    }

    /// All live records.
    pub(crate) fn live(&self) -> impl Iterator<Item = (LiveStep, Slot)> {
        let records = (self.bounds.first..).zip(&self.slots);
        let records = records.map(|(index, slot)| (LiveStep::Record(index), *slot));
        records.chain(self.beginning.map(|slot| (LiveStep::Beginning, slot)))
    }

    /// Visits the records in `segments`, starting at index `from`, until about `budget` records or
    /// searches are used up. Returns the index to resume at, or `None` after the last record.
    pub(crate) fn records_in(
        &self,
        segments: &RangeInclusive<Seq>,
        from: u64,
        mut budget: u64,
        mut visit: impl FnMut(u64, Slot),
    ) -> Option<u64> {
        let mut from = from.max(self.bounds.first);
        while from < self.bounds.next {
            if budget == 0 {
                return Some(from);
            }
            let descent = self.descents.get(self.descents.partition_point(|&at| at <= from));
            let end = descent.copied().unwrap_or(self.bounds.next);
            let start = self.search(from, end, |slot| slot.segment() < *segments.start());
            let stop = self.search(start, end, |slot| slot.segment() <= *segments.end());
            let taken = (stop - start).min(budget);
            (start..).zip(self.slots(start, start + taken)).for_each(|(at, slot)| visit(at, *slot));
            from = if start + taken < stop { start + taken } else { end };
            budget -= taken.max(1);
        }
        None
    }

    /// The first index in `from..to` whose slot fails `is_before`, by binary search.
    fn search(&self, mut from: u64, mut to: u64, is_before: impl Fn(&Slot) -> bool) -> u64 {
        while from < to {
            let middle = from + (to - from) / 2;
            match is_before(&self.slots[(middle - self.bounds.first) as usize]) {
                true => from = middle + 1,
                false => to = middle,
            }
        }
        from
    }

    /// Whether `step` is live and still at `slot`.
    pub(crate) fn is_at(&self, step: LiveStep, slot: Slot) -> bool {
        match step {
            LiveStep::Record(index) => self.slot(index) == Some(slot),
            LiveStep::Beginning => self.beginning == Some(slot),
        }
    }

    /// Points a live step to its copy.
    pub(crate) fn relocate(&mut self, step: LiveStep, copy: Slot) {
        match step {
            LiveStep::Record(index) => {
                self.slots[(index - self.bounds.first) as usize] = copy;
                self.update_descent(index);
                self.update_descent(index + 1);
            }
            LiveStep::Beginning => self.beginning = Some(copy),
        }
    }

    fn update_descent(&mut self, index: u64) {
        let before = index.checked_sub(1).and_then(|before| self.slot(before));
        let descends = before.zip(self.slot(index)).is_some_and(|(a, b)| a.seq() > b.seq());
        match self.descents.binary_search(&index) {
            Ok(at) if !descends => drop(self.descents.remove(at)),
            Err(at) if descends => self.descents.insert(at, index),
            _ => {}
        }
    }
}
