//! The pacer of the records that this command prints into a local file.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use ringwal::cli_support::output_pacer::OutputPacer;
use ringwal::replication::ShardId;

use crate::output::destination::Destination;

static PACER: OnceLock<OutputPacer> = OnceLock::new();

/// Paces all further records that go to a local file, while the log in `dir` takes appends.
pub(crate) fn pace_output(dir: &Path, shard: ShardId, follows: bool) {
    PACER.get_or_init(|| OutputPacer::new(dir, shard, follows));
}

/// A destination whose writes are paced.
pub(super) struct Paced {
    pub(super) pacer: &'static OutputPacer,
    pub(super) file: Arc<File>,
}

impl Paced {
    pub(super) fn of(out: &Destination) -> Option<Paced> {
        let pacer = PACER.get()?;
        let file = out.regular_file()?;
        OutputPacer::can_pace(&file).then_some(Paced { pacer, file })
    }
}

/// Whether the pacer has consumed an error that a sync of the output would have reported.
pub(crate) fn has_writeback_failed() -> bool {
    PACER.get().is_some_and(OutputPacer::has_failed)
}

/// Makes the records that were written to `file` durable.
pub(crate) fn sync_output(file: &File) -> io::Result<()> {
    if has_writeback_failed() {
        return Err(io::Error::other("an earlier write has not reached the disk"));
    }
    file.sync_all()
}
