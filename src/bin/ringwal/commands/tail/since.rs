//! `tail --since`: finds the first record of a time, and leaves out later ones that are older.

use std::cell::Cell;
use std::path::Path;

use ringwal::replication::{History, ShardId};
use ringwal::{Record, Result};

use crate::commands::tail::source::Source;
use crate::output::times::start_at_time;
use crate::output::view::{View, history_of};

/// Judges each batch by its own time. Times can fall after a restart, and in an import.
pub(super) struct Since {
    nanos: u64,
    history: History,
    /// The time of the last batch, and whether it is included. Judging one reads the clocks.
    last: Cell<Option<(u64, bool)>>,
}

impl Since {
    /// Opens a tail at the first record that was written at or after `nanos`.
    pub(super) fn open(dir: &Path, shard: ShardId, nanos: u64) -> Result<(Source, Since)> {
        let mut view = View::open(dir, shard, true)?;
        let log = view.log();
        let source = start_at_time(&mut view, nanos, |seq| Source::open_tail(&log, seq.into()))?;
        let history = history_of(view.log())?;
        Ok((source, Since { nanos, history, last: Cell::new(None) }))
    }

    pub(super) fn includes(&self, record: &Record) -> bool {
        let stamped = record.time_nanos();
        if let Some((_, is_included)) = self.last.get().filter(|(time, _)| *time == stamped) {
            return is_included;
        }
        let known = self.history.wall_time_of(record.seq(), stamped);
        let is_included = known.map_or(stamped, |(time, _)| time) >= self.nanos;
        self.last.set(Some((stamped, is_included)));
        is_included
    }
}
