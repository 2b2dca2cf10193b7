//! Checks a log's kind and label against what the caller expects.
//!
//! 1. A log of another kind or label is rejected before any record is replayed or any file changed.
//! 2. A log without a kind or label adopts those of its first writer. That applies to a new log, a
//!    directory of stand-alone batches, and a `state` that has none.
//! 3. A log of any kind may be opened read-only as raw records, as tools do.
//! 4. Only its own writer may change a replica, or read an incomplete one.

use std::path::Path;

use crate::engine::manifest::state_file::unless_replacing;
use crate::error::{Error, ReplicationError, Result};
use crate::format::State;
use crate::io::Storage;
use crate::kind::{Kind, LABEL_BYTES, NO_LABEL};
use crate::segment::name::Role;
use crate::shard::ShardId;

/// Whether recovery may change files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Repair the log so that it can be appended to; damage is an error.
    Repair,
    /// Change and sync nothing; damage is in the report.
    ReadOnly,
    /// [`ReadOnly`](Self::ReadOnly) for a caller that has already read the whole log. Skips most of
    /// the preallocated zeros after the last batch.
    ReadAgain,
}

/// The kind and label that a log must have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Identity {
    /// `None` accepts any kind.
    pub(crate) kind: Option<Kind>,
    /// The user's label; `None` accepts any.
    pub(crate) label: Option<[u8; LABEL_BYTES]>,
    /// Whether the caller is the writer of a replica.
    pub(crate) is_replica: bool,
    /// The caller writes dense segments, which a new `state` then says from the start.
    pub(crate) is_dense: bool,
    /// A shortened last segment is tolerated under any recovery policy, as an event log does by
    /// default.
    pub(crate) tolerates_shortened: bool,
    /// For that rule, the length up to which any segment has space for another batch.
    pub(crate) unfilled_bytes_max: u64,
}

impl Identity {
    /// Fails if `names`, the files in `storage`, mark a replica that the caller may not use.
    pub(crate) fn check_replica(
        &self,
        storage: &dyn Storage,
        shard: ShardId,
        names: &[String],
        mode: Mode,
    ) -> Result<()> {
        let path = storage.dir().to_path_buf();
        let refusal = match Role::of(shard, |marker| names.contains(marker)) {
            _ if self.is_replica => return Ok(()),
            Role::IncompleteReplica => ReplicationError::Incomplete { path },
            Role::Replica if mode == Mode::Repair => ReplicationError::IsReplica { path },
            Role::Replica | Role::Log => return Ok(()),
        };
        Err(unless_replacing(storage, shard, refusal.into()))
    }

    /// Fails if the log in `dir` has another kind or label.
    pub(crate) fn check(&self, dir: &Path, state: &State, mode: Mode) -> Result<()> {
        let reads_raw = mode != Mode::Repair && self.kind == Some(Kind::Raw);
        if let (Some(wanted), Some(found)) = (self.kind, state.kind)
            // By the byte, because a program may name a kind as `Unknown` that is known by now.
            && wanted.to_byte() != found.to_byte()
            && !reads_raw
        {
            return Err(Error::OtherKind { path: dir.to_path_buf(), found, wanted });
        }
        match self.label {
            Some(wanted) if state.label != NO_LABEL && state.label != wanted => {
                let path = dir.to_path_buf();
                let found = state.label;
                Err(Error::OtherLabel { path, found, wanted })
            }
            _ => Ok(()),
        }
    }

    /// Fills in the kind and label that `state` lacks. `state` must have passed the check.
    pub(crate) fn completed(&self, state: &State) -> State {
        let mut state = state.clone();
        // A log that began in format 1 may be of any kind, even if it is opened as a raw one.
        let was_v1 = state.cuts.v1_before() > 0;
        state.kind = state.kind.or(self.kind.filter(|&kind| kind != Kind::Raw || !was_v1));
        if state.label == NO_LABEL {
            state.label = self.label.unwrap_or(NO_LABEL);
        }
        state
    }
}
