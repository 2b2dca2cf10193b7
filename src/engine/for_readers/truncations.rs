//! Tail truncations (*cuts*) of an open log, as concurrent readers see them.
//!
//! A cut after record 5 lets a new record take the number 6. A reader that began before the cut
//! must fail there, or it would return a mix of old and new records.
//!
//! 1. A cut is counted before it changes anything. So a reader that sees the same count before and
//!    after a read has not read a replacement.
//! 2. A reader that starts during a cut already has the new count, but may still find the old
//!    records. So its mark also holds the position of that cut, and it stops there.
//! 3. Only 64 cuts are kept. Older ones are merged at their lowest position, so a very old reader
//!    may stop too early, but never too late.
//!
//! Threading: any thread. The lock is a leaf.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::format::Cut;
use crate::sync::plain::{Mutex, MutexGuard};

/// The number of cuts kept before the oldest are merged.
const CUTS_KEPT: usize = 64;

/// The cuts of a log since it was opened.
#[derive(Debug, Default)]
pub(crate) struct Truncations {
    count: AtomicU64,
    list: Mutex<List>,
}

#[derive(Debug, Default)]
struct List {
    /// Counts and sequence numbers both ascend: a later cut at a lower position supersedes earlier
    /// ones.
    cuts: Vec<Cut>,
    under_way: Option<u64>,
}

/// The list as it was before [`Truncations::begin`].
#[must_use = "the cut may have to be cancelled"]
pub(crate) struct Earlier(Vec<Cut>);

/// A reader's snapshot of the cuts at its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CutMark {
    count: u64,
    /// The last remaining record of a cut in progress.
    limit: Option<u64>,
}

impl Truncations {
    fn list(&self) -> MutexGuard<'_, List> {
        self.list.lock()
    }

    /// Begins a cut: readers that start before [`Truncations::finish`] return no record after
    /// `seq`. The result is for [`Truncations::cancel`].
    pub(crate) fn begin(&self, seq: u64) -> Earlier {
        let mut list = self.list();
        let before = Earlier(list.cuts.clone());
        assert!(list.under_way.is_none(), "a cut finishes, is cancelled, or poisons the log");
        let count = self.count.load(Ordering::Relaxed) + 1;
        list.cuts.retain(|cut| cut.seq < seq);
        list.cuts.push(Cut { seq, count });
        if list.cuts.len() > CUTS_KEPT {
            let lowest = list.cuts.remove(0);
            list.cuts[0].seq = lowest.seq;
        }
        debug_assert!(list.cuts.is_sorted_by(|a, b| a.count < b.count && a.seq < b.seq));
        list.under_way = Some(seq);
        self.count.store(count, Ordering::Release);
        before
    }

    /// Undoes `begin`. A reader that started in the meantime still stops at the cut.
    pub(crate) fn cancel(&self, before: Earlier) {
        let mut list = self.list();
        list.cuts = before.0;
        list.under_way = None;
    }

    /// Ends the cut, once the records are removed and the watermarks are reset.
    pub(crate) fn finish(&self) {
        self.list().under_way = None;
    }

    pub(crate) fn mark(&self) -> CutMark {
        let list = self.list();
        CutMark { count: self.count.load(Ordering::Relaxed), limit: list.under_way }
    }

    /// The last record that survived all cuts since `mark`; `None` if there were none.
    #[inline]
    pub(crate) fn left_since(&self, mark: CutMark) -> Option<u64> {
        if self.count.load(Ordering::Acquire) == mark.count {
            return mark.limit;
        }
        self.lowest_since(mark)
    }

    #[cold]
    fn lowest_since(&self, mark: CutMark) -> Option<u64> {
        let list = self.list();
        let since = list.cuts.iter().find(|cut| cut.count > mark.count).map(|cut| cut.seq);
        since.into_iter().chain(mark.limit).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_cut_since_a_mark_counts_however_many_there_were() {
        let cuts = Truncations::default();
        let mut marks = Vec::new();
        let positions: Vec<u64> = (0..300).map(|n| 1000 + n * 37 % 91 + n).collect();
        for &position in &positions {
            marks.push(cuts.mark());
            let _before = cuts.begin(position);
            cuts.finish();
        }
        assert!(cuts.list().cuts.len() <= CUTS_KEPT);
        for (n, mark) in marks.into_iter().enumerate() {
            let lowest = positions[n..].iter().min().copied();
            let left = cuts.left_since(mark);
            // Of the oldest cuts only the lowest position is known.
            assert!(left <= lowest && left >= positions.iter().min().copied(), "{n}: {left:?}");
        }
        assert_eq!(cuts.left_since(cuts.mark()), None);
    }

    #[test]
    fn a_reader_that_starts_during_a_cut_stops_at_it() {
        let cuts = Truncations::default();
        let _before = cuts.begin(5);
        let mark = cuts.mark();
        cuts.finish();
        assert_eq!((cuts.left_since(mark), cuts.left_since(cuts.mark())), (Some(5), None));
    }

    #[test]
    fn a_cut_that_was_cancelled_ends_no_reader_and_hides_no_earlier_one() {
        let cuts = Truncations::default();
        let first = cuts.mark();
        let _before = cuts.begin(8);
        cuts.finish();
        let second = cuts.mark();
        let before = cuts.begin(5);
        cuts.cancel(before);
        assert_eq!((cuts.left_since(first), cuts.left_since(second)), (Some(8), None));
        assert_eq!(cuts.left_since(cuts.mark()), None);
    }
}
