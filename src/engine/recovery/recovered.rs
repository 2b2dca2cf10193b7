//! The result of recovery: the log, its segments, and the batches passed to callbacks.

use std::io;
use std::ops::RangeInclusive;

use crate::engine::manifest::state_file::StateFile;
use crate::engine::recovery::report::Recovery;
use crate::error::{Error, Result};
use crate::filesystem::encryption::no_log_in;
use crate::io::Storage;
use crate::segment::reader::{Origin, ScannedBatch};
use crate::seq::Seq;

/// A recovered log.
#[derive(Debug)]
pub(crate) struct Recovered {
    /// The `state` file, if there is one. It is writable only after a repair.
    pub(crate) state: Option<StateFile>,
    /// From `state`, else from the first batch.
    pub(crate) origin: Origin,
    /// The segments that have at least one batch, ascending.
    pub(crate) segments: Vec<SegmentInfo>,
    pub(crate) next_seq: Seq,
    /// Whether any of the segments may be dense.
    pub(crate) has_dense: bool,
    pub(crate) report: Recovery,
}

/// A segment of a recovered log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SegmentInfo {
    /// The first record, which is also in the file name.
    pub(crate) first_seq: Seq,
    /// The last live record.
    pub(crate) last_seq: Seq,
    /// The offset at which its last batch ends.
    pub(crate) bytes: u64,
    /// The size of its records, including record headers. Known only if the segment was sealed
    /// after the log was opened.
    pub(crate) payload_bytes: Option<u64>,
    pub(crate) name: String,
    /// The log's cut count when the segment was started, modulo 2^16, from its salt. `None` without
    /// a salt.
    pub(crate) cuts: Option<u16>,
}

/// A batch with live records, and its context.
#[derive(Clone, Debug)]
pub(crate) struct RecoveredBatch<'b> {
    /// The first record of its segment.
    pub(crate) segment: Seq,
    pub(crate) batch: ScannedBatch<'b>,
    /// The live records of the batch.
    pub(crate) counts: RangeInclusive<u64>,
    /// The last checkpoint. Tolerated damage may lower it, but only to the last remaining record,
    /// so every replayed record stays on the same side of it.
    pub(crate) checkpoint_seq: Seq,
}

/// Receives every batch with live records, in order. Recovery may still fail on later damage; if it
/// succeeds, the log contains exactly these batches.
pub(crate) type OnBatch<'v> = dyn FnMut(RecoveredBatch<'_>) -> Result<()> + 'v;

/// Lists a log's directory.
pub(crate) fn list(storage: &dyn Storage) -> Result<Vec<String>> {
    storage.list().map_err(|error| match &error {
        Error::Io { source, .. } => {
            let reason = match source.kind() {
                io::ErrorKind::NotFound => "there is no such directory",
                io::ErrorKind::NotADirectory => "it is not a directory",
                _ => return error,
            };
            no_log_in(storage.dir(), reason)
        }
        _ => error,
    })
}
