//! Reads the consumers of a log for an export, which may be older than their positions.

use crate::engine::consumer::registry::Consumers;
use crate::engine::read::position::Position;
use crate::engine::recovery::{Recovery, Verdict};
use crate::error::Result;
use crate::format::consumer_table::ConsumerTable;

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
}
