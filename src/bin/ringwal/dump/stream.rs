//! Chooses the records of one stream.

use ringwal::Record;
use ringwal::streams::{Step, StreamId};

/// The options for a log of streams.
#[derive(Debug, clap::Args)]
pub(crate) struct StreamArgs {
    /// Only what was written to this stream, given by its number or name. That is its history in
    /// the order of the log, with truncations, truncated records and the copies of a compaction.
    #[arg(long, value_name = "ID")]
    pub(super) stream: Option<String>,
    /// Only the records of that stream with this index.
    #[arg(long, value_name = "N", requires = "stream")]
    index: Option<u64>,
}

impl StreamArgs {
    pub(super) fn chooses(&self, record: &Record) -> bool {
        let Some(wanted) = &self.stream else { return true };
        let Some((id, step)) = Step::of(record.data()) else { return false };
        let is_its = match id {
            StreamId::Number(number) => wanted.parse() == Ok(number),
            StreamId::Name(name) => *name == **wanted,
        };
        let has = |wanted| matches!(step, Step::Record { index, .. } if index == wanted);
        is_its && self.index.is_none_or(has)
    }
}
