//! Moves the consumers of a damaged log to the numbers that their records have in the new one.
//!
//! The new log may share no history with the old one, so this is the last chance to compare a
//! cursor with that history. A consumer that is lost, has diverged or is past the end keeps an
//! error.

use std::collections::BTreeMap;

use crate::engine::copy::salvage::Salvage;
use crate::format::consumer_table::ConsumerTable;
use crate::format::last_common::{LogFacts, RecordAtCursor, may_undo_after};
use crate::format::{Branch, Cursor, History, KnownCuts, Owner, RecordHead, Trail};
use crate::seq::Seq;

/// The saved records at which consumers stand, by their old numbers.
pub(super) struct Committed(BTreeMap<u64, Option<SavedRecord>>);

#[derive(Clone, Copy)]
struct SavedRecord {
    time_nanos: u64,
    crc: u32,
    is_replaced: bool,
}

impl Committed {
    pub(super) fn of(table: &ConsumerTable) -> Committed {
        Committed(table.cursors.values().flatten().map(|cursor| (cursor.seq, None)).collect())
    }

    /// Takes note of a saved record, if a consumer stands at it.
    pub(super) fn note(&mut self, seq: u64, time_nanos: u64, bytes: &[u8], is_replaced: bool) {
        if let Some(saved) = self.0.get_mut(&seq) {
            *saved = Some(SavedRecord { time_nanos, crc: RecordHead::of(bytes).crc, is_replaced });
        }
    }
}

impl Salvage {
    /// The consumers of the new log. `history` is the old log's, and with `keeps_epochs` also the
    /// new one's.
    pub(super) fn renumbered_consumers(
        &self,
        history: &History,
        keeps_epochs: bool,
        committed: &Committed,
    ) -> ConsumerTable {
        let mut table = self.consumers.clone();
        for cursor in table.cursors.values_mut().flatten().filter(|it| !it.is_of_copy()) {
            // A lost consumer is before the new log's first record too, because no number falls.
            if cursor.seq.saturating_add(1) >= self.old_first_seq() {
                *cursor = self.renumbered(cursor, history, keeps_epochs, committed.0[&cursor.seq]);
            }
        }
        table
    }

    fn renumbered(
        &self,
        cursor: &Cursor,
        history: &History,
        keeps_epochs: bool,
        saved: Option<SavedRecord>,
    ) -> Cursor {
        let seq = Seq::new(cursor.seq);
        let saved = saved.filter(|_| cursor.time_nanos != 0);
        let record = match saved {
            Some(it) if (it.time_nanos, it.crc) == (cursor.time_nanos, cursor.crc) => {
                RecordAtCursor::Same
            }
            Some(_) => RecordAtCursor::Other,
            None => RecordAtCursor::Gone,
        };
        let first_seq = self.old_first_seq();
        let old = LogFacts { history, cuts: &self.cuts, first_seq, last_seq: self.next_seq.prev() };
        // A range without a gap leaves out intact records too, and no consumer may pass those. It
        // keeps its numbers, so one that stands before it is lost.
        let new_seq = |seq| if self.is_unbroken { seq } else { self.new_seq(seq) };
        match old.last_common(cursor, record) {
            None => return cursor.parted_after(Seq::NONE),
            // Its owner has the records under their old numbers, so a new one tells it nothing.
            Some(common)
                if common < seq
                    && (new_seq(common) != common
                        || !may_undo_after(common, cursor, history, first_seq)) =>
            {
                return cursor.parted_after(Seq::NONE);
            }
            // The new log can make the same comparison, and a backup may bring the record back.
            Some(common) if common < seq && keeps_epochs => return *cursor,
            Some(common) if common < seq => return cursor.parted_after(common),
            Some(_) => {}
        }
        let (time_nanos, crc) = match saved {
            Some(saved) if !saved.is_replaced => (saved.time_nanos, saved.crc),
            _ => (0, 0),
        };
        let mut owner = cursor.owner;
        if let Owner::Application { placed_after: Some(placed) } = &mut owner {
            *placed = new_seq(*placed);
        }
        let seq = new_seq(seq).get();
        let trail = Trail::on(Branch::New, &[]);
        Cursor { seq, time_nanos, crc, owner, cuts: KnownCuts::First(0), trail, ..*cursor }
    }

    /// The first record that the old log had, or is known to have lost.
    fn old_first_seq(&self) -> u64 {
        if let Some(state) = &self.state {
            return state.first_seq;
        }
        let saved = self.islands.first().map(|island| island.first_seq);
        let lost = self.lost.first().map(|lost| lost.first_seq);
        saved.into_iter().chain(lost).min().unwrap_or(self.next_seq).get()
    }
}
