//! Compares a cursor with a log, of which the caller has read the facts. No I/O.
//!
//! An open log, a log's files and a salvage all decide here. The decision table of
//! [`History::compare`] comes first. The count of cuts serves only where that cannot decide.

use super::cursor::{Branch, Cursor, KnownCuts, Trail};
use super::cuts::CutHistory;
use super::history::lineage::is_marked;
use super::history::{Comparison, Epoch, EpochLink, History};
use crate::seq::Seq;

/// What a comparison needs to know about a log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogFacts<'a> {
    pub(crate) history: &'a History,
    pub(crate) cuts: &'a CutHistory,
    pub(crate) first_seq: u64,
    pub(crate) last_seq: Seq,
}

/// The log's record with the number of a cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RecordAtCursor {
    /// It is the cursor's.
    Same,
    /// It is another one.
    Other,
    /// It was freed or lost, or the cursor knows only a number.
    Gone,
    /// The log has none yet, or it could not be read this time.
    Unread,
}

impl RecordAtCursor {
    pub(crate) fn is_same(self) -> Option<bool> {
        match self {
            RecordAtCursor::Same => Some(true),
            RecordAtCursor::Other => Some(false),
            RecordAtCursor::Gone | RecordAtCursor::Unread => None,
        }
    }
}

impl LogFacts<'_> {
    /// Compares a reader that stands at `seq` with the log. `links` are the reader's newest epochs.
    pub(crate) fn compare(
        &self,
        seq: Seq,
        links: &[EpochLink],
        cuts: Option<KnownCuts>,
        record: RecordAtCursor,
    ) -> Comparison {
        let comparison = self.history.compare_links(self.last_seq, links, seq, record.is_same());
        // Without a shared epoch and without the record, only the count of cuts is left. That
        // excuses a history that began after the record. One that lists the record's writer and
        // shares no epoch with the reader belongs to other records.
        let began_later = self.history.epochs().first().is_none_or(|first| first.after >= seq);
        let was_kept = (record == RecordAtCursor::Gone && seq <= self.last_seq)
            && (began_later || links.is_empty())
            && cuts.is_some_and(|cuts| kept_seq(seq, cuts, self.cuts, self.first_seq) == seq);
        if comparison == Comparison::Unknown && was_kept { Comparison::Prefix } else { comparison }
    }

    /// The last record that `cursor` has in common with the log; `None` if it is unknown.
    pub(crate) fn last_common(&self, cursor: &Cursor, record: RecordAtCursor) -> Option<Seq> {
        let seq = Seq::new(cursor.seq);
        let links = cursor.trail.links();
        match cursor.trail.branch() {
            Branch::Traced | Branch::New => {
                self.compare(seq, links, Some(cursor.cuts), record).last_common(seq)
            }
            Branch::Parted { after: Seq::NONE } => None,
            // The log has lost the epoch in which the parting was recorded.
            Branch::Parted { after } if self.history.epochs().is_empty() => {
                Some(kept_seq(after, cursor.cuts, self.cuts, self.first_seq).min(self.last_seq))
            }
            Branch::Parted { after } => {
                self.compare(after, links, None, RecordAtCursor::Gone).last_common(after)
            }
        }
    }
}

/// Whether undoing the records after `common` is right for the owner of `cursor`, in a log that has
/// this history and first record.
///
/// A salvage raises the numbers before each gap, but an owner keeps what it has processed under the
/// old ones, and so would undo too little. The log knows neither its gaps nor when the owner read a
/// record, so every record that it has inherited from a salvage is in doubt.
pub(crate) fn may_undo_after(
    common: Seq,
    cursor: &Cursor,
    history: &History,
    first_seq: u64,
) -> bool {
    let may_be_renumbered = first_seq > 1 && history.origin().is_some_and(|id| is_marked(&id));
    // A salvage records a parting only if it has kept that number.
    if !may_be_renumbered || cursor.trail.branch() == (Branch::Parted { after: common }) {
        return true;
    }
    // A cut that the owner has followed has left none of those records after it.
    let epochs = history.epochs();
    let is_shared = |epoch: &Epoch| cursor.trail.links().iter().any(|link| link.id == epoch.id);
    let followed = epochs.iter().rposition(is_shared).unwrap_or(0);
    epochs[..=followed].iter().any(|epoch| epoch.after <= common)
}

/// The last record up to `seq` that the cuts after the `known` ones have kept. It is [`Seq::NONE`]
/// if a cut may be forgotten. A restore turns the count of cuts back, so this decides nothing that
/// the history can decide.
pub(crate) fn kept_seq(seq: Seq, known: KnownCuts, cuts: &CutHistory, first_seq: u64) -> Seq {
    let KnownCuts::First(count) = known else { return seq };
    // A truncation that stopped directly after the position has compared its record (C5), so the
    // cuts that it made `state` forget were not lower.
    let is_at_start = seq.get().saturating_add(1) == first_seq;
    let cut = cuts.lowest_since(count, first_seq - u64::from(is_at_start));
    cut.map_or(seq, |cut| Seq::new(cut).min(seq))
}

/// Returns `trail`, which shares no epoch with the history `new`, with the place at which it left
/// that history, if the epochs `old` know both. They may themselves be a result of this function.
pub(crate) fn bridged(trail: &Trail, old: &[EpochLink], new: &History) -> Option<Trail> {
    /// An open that wrote nothing is dropped from a history, so one shared epoch is not enough.
    const SHARED_MAX: usize = 2;

    let place = |link: &EpochLink| old.iter().rposition(|it| it.id == link.id);
    let own = trail.links();
    let (in_own, in_old) =
        own.iter().enumerate().rev().find_map(|(at, link)| Some((at, place(link)?)))?;
    // The common epoch is taken from `old`, where its start may stand for dropped ones too. With
    // the start that `trail` has, an undo would begin too late.
    let whole = [&old[..=in_old], &own[in_own + 1..]].concat();
    let (shared, later) = whole.split_at(whole.iter().rposition(|it| new.has_epoch(it.id))? + 1);
    let shared = &shared[shared.len().saturating_sub(SHARED_MAX)..];
    let room = trail.branch().links_max() - shared.len();
    let (dropped, kept) = later.split_at(later.len().saturating_sub(room));
    let mut links = [shared, kept].concat();
    // A comparison needs only the lowest start among the epochs that the log lacks.
    if let Some(lowest) = dropped.iter().map(|link| link.after).min() {
        let first = &mut links[shared.len()];
        first.after = first.after.min(lowest);
    }
    Some(Trail::on(trail.branch(), &links))
}
