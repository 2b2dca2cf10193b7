//! Which of two cursors of one name counts: when a log is replaced, when a replica is promoted, and
//! when a replica gets a table of its leader's cursors. No I/O.
//!
//! A copy knows its own position, so its cursor has none to lose. An application's is the only
//! record of what it has processed, so where the rules cannot tell, they repeat records.

use std::cmp::Ordering;

use crate::format::Cursor;

/// Whether a replaced log's cursor takes the place of the new log's. The later commit or reset
/// wins, even if the logs are unrelated, because the earlier one could skip records silently.
pub(super) fn replaces(old: &Cursor, new: &Cursor, is_related: bool) -> bool {
    if old.is_of_copy() || new.is_of_copy() {
        return new.is_of_copy();
    }
    match by_time(old, new) {
        // Both have the same commit. A salvage has renumbered it, or a backup has moved it back to
        // its own end.
        Ordering::Equal => is_related && old.seq >= new.seq,
        // A service that was started on an empty directory has created its consumer last.
        _ if old.was_never_used() != new.was_never_used() => new.was_never_used(),
        // The replaced log is not always the newer one: it may be that of a former leader.
        order => order.is_gt(),
    }
}

/// Whether the cursor that a follower has `stored` is a later state than the table's `new` one.
pub(super) fn is_ahead(stored: &Cursor, new: &Cursor) -> bool {
    if stored.is_of_copy() || new.is_of_copy() {
        return false;
    }
    let is_later = by_time(stored, new).is_ge();
    match stored.resets.cmp(&new.resets) {
        Ordering::Less => false,
        // The table is from before a reset, unless the consumer was removed and created again.
        Ordering::Greater => is_later,
        // The time decides only for a consumer that is back at its start, because a cursor of
        // revision 1 counts no resets. Any other may just have been moved back to the
        // archive's end.
        Ordering::Equal => {
            stored.owner.placed_after() == new.owner.placed_after()
                && stored.seq > new.seq
                && (is_later || !new.is_unused())
        }
    }
}

fn by_time(one: &Cursor, other: &Cursor) -> Ordering {
    one.committed_nanos.cmp(&other.committed_nanos)
}

/// The two cursors of one name on a replica, and what they would do after its promotion.
pub(super) struct Rivals {
    pub(super) own: Cursor,
    pub(super) leader: Cursor,
    pub(super) is_open: bool,
    pub(super) own_resumes: bool,
    /// It also is within its limits.
    pub(super) own_holds: bool,
    pub(super) leader_resumes: bool,
}

/// Whether a promoted replica keeps its own cursor.
pub(super) fn keeps_own(rivals: &Rivals) -> bool {
    let Rivals { own, leader, is_open, own_resumes, own_holds, leader_resumes } = *rivals;
    match (own.is_of_copy(), leader.is_of_copy()) {
        // A copy's cursor only has to hold enough.
        (true, true) => is_open || own_holds && (own.seq < leader.seq || !leader_resumes),
        // A copy would move a consumer's cursor past records that it has not processed.
        (true, false) => false,
        (false, true) => is_open || own_holds && !own.is_unused(),
        // The leader's consumer must learn that it has missed records, or must undo some.
        (false, false) if !leader_resumes => false,
        // A running consumer cannot be moved. It may go on if it gets, or has had, every record
        // that the leader's had yet to process.
        (false, false) if is_open => {
            let had_them = own.owner.placed_after().is_some_and(|seq| seq.get() <= leader.seq);
            own_resumes && (own.seq <= leader.seq || had_them)
        }
        // A consumer that has read here may have effects of its own, so the earlier cursor is the
        // one that skips nothing for either. One that was only created has none.
        (false, false) => own_holds && !own.is_unused() && own.seq < leader.seq,
    }
}
