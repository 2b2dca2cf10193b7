//! Renews a replica's cursors of its leader from a table, such as an archive's.
//!
//! The table can be older than the cursors that a follower has stored. That is usual before a
//! failover, when a standby fetches the last records from the archive. Taken as it is, the table
//! would move a consumer back to records that the replica has freed, and would drop the followers
//! and the newest consumers.

use std::cmp::Ordering;

use crate::engine::consumer::handover::Cursors;
use crate::engine::consumer::registry::Consumers;
use crate::error::Result;
use crate::format::Cursor;
use crate::format::consumer_table::ConsumerTable;

impl Consumers {
    /// The cursors of `table`, and those of the leader that may be newer. Each of the latter gives
    /// way once a table has caught up with it, or the replica has freed its next record.
    pub(crate) fn renewed_by(&self, table: &ConsumerTable) -> Result<Cursors> {
        let first_seq = self.state()?.first_seq;
        let mut cursors = table.cursors.clone();
        for (name, read) in self.of_leader().read_all()? {
            let is_usable =
                |it: &Cursor| !it.is_carried_over && it.seq.saturating_add(1) >= first_seq;
            let Some(stored) = read.ok().filter(is_usable) else { continue };
            if cursors.get(&name).is_none_or(|new| new.is_none_or(|new| is_ahead(&stored, &new))) {
                cursors.insert(name, Some(stored));
            }
        }
        Ok(cursors)
    }
}

/// Whether `stored` is a later state of the consumer `new`.
fn is_ahead(stored: &Cursor, new: &Cursor) -> bool {
    if stored.is_of_copy() || new.is_of_copy() {
        return false;
    }
    let is_later = stored.committed_nanos >= new.committed_nanos;
    match stored.resets.cmp(&new.resets) {
        Ordering::Less => false,
        // The table is from before a reset, unless the consumer was removed and created again.
        Ordering::Greater => is_later,
        // The time decides only for a consumer that is back at its start, because an earlier
        // release counts no resets. Any other may just have been moved back to the archive's end.
        Ordering::Equal => {
            stored.placed_seq == new.placed_seq
                && stored.seq > new.seq
                && (is_later || !new.is_unused())
        }
    }
}
