//! Reads the consumers and the history of a log for an export, whose records may be older.

use crate::engine::consumer::registry::Consumers;
use crate::engine::read::position::Position;
use crate::engine::recovery::{Recovery, Verdict};
use crate::error::Result;
use crate::format::consumer_table::ConsumerTable;
use crate::format::{History, State};

impl Consumers {
    /// The [`table`](Self::table) for an export of the log as `found` describes it. Only for the
    /// commands.
    #[doc(hidden)]
    pub fn table_for_export(&self, found: &Recovery) -> Result<ConsumerTable> {
        let mut table = self.table()?;
        // A consumer may have read on since then. But one that is past damage has processed records
        // that the export lacks, and must be told.
        if !table.cursors.is_empty() && found.verdict != Verdict::Corrupt {
            let end = self.position(found.last_seq)?;
            table.clamp(end.unwrap_or(Position::unidentified(found.last_seq)), &self.history()?);
        }
        Ok(table)
    }

    /// The history of the records that were found since the log had the state `since`. `None` if an
    /// epoch has begun meanwhile, because the records may be from before or after it. Only for the
    /// commands.
    #[doc(hidden)]
    pub fn history_for_export(&self, since: &State) -> Result<Option<History>> {
        let history = self.history()?;
        let now = self.state()?;
        let is_same = (now.log_id, now.epoch()) == (since.log_id, since.epoch());
        Ok(is_same.then_some(history))
    }
}
