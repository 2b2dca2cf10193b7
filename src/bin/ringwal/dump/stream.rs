//! Chooses the records of one stream.

use std::cell::Cell;
use std::convert::Infallible;

use ringwal::Record;
use ringwal::streams::{Step, StreamId};

/// The options for a log of streams.
#[derive(Debug, clap::Args)]
pub(crate) struct StreamArgs {
    /// Only what was written to this stream, given by its number or name. That is its history in
    /// the order of the log, with truncations, truncated records and the copies of a compaction.
    /// A name of digits needs double quotes: '"7"'.
    #[arg(long, value_name = "ID", value_parser = parse_id)]
    pub(super) stream: Option<StreamId>,
    /// Only the records of that stream with this index.
    #[arg(long, value_name = "N", requires = "stream")]
    index: Option<u64>,
    #[arg(skip)]
    is_seen: Cell<bool>,
}

impl StreamArgs {
    pub(super) fn chooses(&self, record: &Record) -> bool {
        let Some(wanted) = &self.stream else { return true };
        let Some((id, step)) = Step::of(record.data()) else { return false };
        let has = |wanted| matches!(step, Step::Record { index, .. } if index == wanted);
        self.is_seen.update(|is_seen| is_seen || id == *wanted);
        id == *wanted && self.index.is_none_or(has)
    }

    /// The stream that was asked for, if no record so far belonged to it.
    pub(super) fn unseen(&self) -> Option<&StreamId> {
        self.stream.as_ref().filter(|_| !self.is_seen.get())
    }
}

fn parse_id(text: &str) -> Result<StreamId, Infallible> {
    let quoted = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    Ok(text.parse().map_or_else(|_| quoted.unwrap_or(text).into(), StreamId::Number))
}
