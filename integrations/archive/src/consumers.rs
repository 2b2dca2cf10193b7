//! How the log's consumers get into the archive, and which of their tables a copy takes.
//!
//! 1. Every data entry has a table. It is read after the entry's retention point, so no consumer
//!    that the log could serve is before that point.
//! 2. A consumer that is only ahead of the entry is moved back to its end. It then repeats records
//!    after a restore, where it would otherwise get `Diverged` whenever the archive lags.
//! 3. A table causes an entry only after a begin entry, before a stop, or if an older table would
//!    be wrong. A consumer that merely advances causes none, so an idle log causes no requests.
//! 4. A copy takes the archive's newest table, whatever its timeline and its end. A consumer's sink
//!    does not go back with the log, so it must learn which records to undo, or to process again.

use ringwal::Position;
use ringwal::replication::{ConsumerTable, History};

use crate::begin::Source;
use crate::entry::Header;
use crate::error::{Error, Result};
use crate::store::Archive;

/// The search for a table passes at most this many entries. An archive can end with any number of
/// begin entries, one for each start on an idle log, and each would cost a restore one request.
const PASSED_MAX: usize = 100;

impl Source {
    /// The table for an entry that ends at `end` and has `history`: invariants 1 and 2. `stored` is
    /// the previous one.
    pub(crate) fn table(
        &self,
        end: Position,
        history: &History,
        stored: Option<&ConsumerTable>,
    ) -> Result<ConsumerTable> {
        let mut table = self.consumers.table()?;
        // Nobody can remove an open consumer. If the archiver's own has vanished, the directory is
        // being deleted, and that must not remove the consumers from the archive too.
        let has_own = |table: &ConsumerTable| table.names().any(|name| name == self.name);
        if let Some(stored) = stored.filter(|stored| has_own(stored) && !has_own(&table)) {
            return Ok(stored.clone());
        }
        table.clamp(end, history);
        Ok(table)
    }
}

impl Archive {
    /// The consumers for a restore that reads the records up to the entry `end`, of an archive that
    /// ends with entry `last`: invariant 4.
    pub(crate) async fn consumers_to_restore(
        &self,
        end: &Header,
        floor: u64,
        last: u64,
    ) -> Result<Option<ConsumerTable>> {
        let later = async {
            let Some(newest) = self.last_readable(end.number + 1..=last).await? else {
                return Ok(None);
            };
            self.require_chained(&newest).await?;
            self.newest_consumers(&newest, floor).await
        };
        let found = match later.await {
            // The restore leaves out the later entries because something is wrong with them.
            Ok(None) | Err(Error::Damaged { .. } | Error::Version { .. }) => {
                self.newest_consumers(end, floor).await?
            }
            found => found?,
        };
        Ok(found.map(|(_, table)| table))
    }

    /// The consumers as of the entry `end`, and the number of the entry that has them: invariant 4.
    /// `None` if the newest data entry has no table.
    pub(crate) async fn newest_consumers(
        &self,
        end: &Header,
        floor: u64,
    ) -> Result<Option<(u64, ConsumerTable)>> {
        let mut entry = end.clone();
        for _ in 0..PASSED_MAX {
            // An archiver may have been stopped directly after its begin entry. The table before
            // that is safe even on another timeline, because each cursor identifies its record.
            if entry.reason.is_none() {
                match self.consumers_in(entry.number).await {
                    Err(damage @ Error::Damaged { .. }) => self
                        .notice(format_args!("the consumers are from an earlier entry: {damage}")),
                    table => return Ok(table?.map(|table| (entry.number, table))),
                }
            }
            let Some(before) = self.last_readable(floor..=entry.number - 1).await? else { break };
            entry = before;
        }
        Ok(None)
    }
}
