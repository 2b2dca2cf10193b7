//! Renews a replica's cursors of its leader from a table, such as an archive's.
//!
//! The table can be older than the cursors that a follower has stored. That is usual before a
//! failover, when a standby fetches the last records from the archive. Taken as it is, the table
//! would move a consumer back to records that the replica has freed, and would drop the followers
//! and the newest consumers.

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
            let is_usable = |it: &Cursor| !it.is_copied && it.seq.saturating_add(1) >= first_seq;
            let Some(stored) = read.ok().filter(is_usable) else { continue };
            if cursors.get(&name).is_none_or(|new| new.is_none_or(|new| is_ahead(&stored, &new))) {
                cursors.insert(name, Some(stored));
            }
        }
        Ok(cursors)
    }
}

/// Whether `stored` is the consumer `new`, further on, and with no reset between the two.
fn is_ahead(stored: &Cursor, new: &Cursor) -> bool {
    !stored.is_of_copy()
        && !new.is_of_copy()
        && stored.placed_seq == new.placed_seq
        && stored.seq > new.seq
}
