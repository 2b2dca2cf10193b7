//! Finds which kind of command has begun an exchange, and whether its new log is the wanted one.
//!
//! Both follow from the new log itself. The text of a command cannot tell: a directory has another
//! path in another container, and the same path can lead to another backup.

use crate::engine::copy::replace::swap::Swap;
use crate::engine::dir::look::exists;
use crate::engine::manifest::checkpoint::Checkpoint;
use crate::engine::manifest::history_file;
use crate::engine::manifest::summary::LogIdentity;
use crate::engine::options::Builder;
use crate::engine::recovery::live::{current_state, replaced};
use crate::error::Result;
use crate::format::{EpochReason, History};
use crate::io::StdStorage;
use crate::kind::{Kind, LABEL_BYTES};
use crate::segment::name::{history_name, incomplete_name, replica_name, state_name};
use crate::seq::Seq;
use crate::shard::ShardId;

/// The kind of command that makes a new log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Maker {
    /// A restore from a backup or from the archive.
    Restore,
    /// A salvage.
    Salvage,
    /// A follower of a leader or of the archive that starts anew.
    Follower,
}

impl Maker {
    /// The maker of the new log of a shard that has the guard of `swap`.
    pub(super) fn of(swap: &Swap, shard: ShardId) -> Result<Maker> {
        for marker in [replica_name(shard), incomplete_name(shard)] {
            if exists(&swap.place_of(&marker).join(&marker))? {
                return Ok(Maker::Follower);
            }
        }
        let storage_of = |name: String| StdStorage::new(swap.place_of(&name));
        let Some(state) = current_state(&storage_of(state_name(shard)), shard) else {
            return Err(replaced(&swap.aside, "its new `state` file cannot be read"));
        };
        let history = history_file::load(&storage_of(history_name(shard)), &state)?;
        // A salvage that keeps the old epochs ends them with a `Restore` epoch, as a restore does.
        // The ids differ: a salvaged log has a new id, which is also the origin of its history. A
        // restored log is its own origin only if its id has the mark of an earlier salvage, and the
        // log that it replaces then usually has that id too.
        let old = current_state(&StdStorage::new(&swap.aside), shard);
        let is_new_log = history.origin() == Some(state.log_id)
            && old.is_some_and(|old| old.log_id != state.log_id);
        Ok(match history.epochs().last().map(|epoch| epoch.reason) {
            Some(EpochReason::Backup) => Maker::Restore,
            Some(EpochReason::Restore) if !is_new_log => Maker::Restore,
            _ => Maker::Salvage,
        })
    }
}

/// What identifies the source of a restored log.
///
/// Numbers and times do not: an edited import keeps them. But each backup, import, salvage and open
/// begins an epoch with a random id, and a restore records its source's newest epoch just before
/// its own. The other fields show how far the source had come in that epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contents {
    epoch: Option<u64>,
    kind: Option<Kind>,
    label: [u8; LABEL_BYTES],
    first_seq: Seq,
    /// The last record and its time, if there is one.
    last: Option<(Seq, u64)>,
    checkpoint: Option<Checkpoint>,
    vote: Vec<u8>,
}

impl Contents {
    /// Those of a log without a vote, which ends at `last_seq` with a batch of this time.
    pub fn new(
        identity: LogIdentity,
        history: &History,
        first_seq: Seq,
        last_seq: Seq,
        last_time_nanos: u64,
        checkpoint: Option<Checkpoint>,
    ) -> Contents {
        let LogIdentity { kind, label, .. } = identity;
        let last = (first_seq <= last_seq).then_some((last_seq, last_time_nanos));
        let epoch = history.epochs().last().map(|epoch| epoch.id);
        Contents { epoch, kind, label, first_seq, last, checkpoint, vote: Vec::new() }
    }

    /// Those of a backup.
    pub(crate) fn of(backup: Builder) -> Result<Contents> {
        Contents::read(backup, 0)
    }

    /// Whether `log` is known to be a restore of this source. One without a history never is.
    ///
    /// # Errors
    ///
    /// As [`Builder::read_only`].
    pub fn is_restored_in(&self, log: Builder) -> Result<bool> {
        Ok(self.epoch.is_some() && *self == Contents::read(log, 1)?)
    }

    /// Reads the end of a log, and ignores its newest `own_epochs` epochs.
    fn read(log: Builder, own_epochs: usize) -> Result<Contents> {
        let consumers = log.clone().consumers();
        let (state, history) = (consumers.state()?, consumers.history()?);
        let last = log.fast_open(true).read_only()?.next_back().transpose()?;
        Ok(Contents {
            epoch: history.epochs().iter().nth_back(own_epochs).map(|epoch| epoch.id),
            kind: state.kind,
            label: state.label,
            first_seq: Seq::new(state.first_seq),
            last: last.map(|record| (record.seq(), record.time_nanos())),
            checkpoint: Checkpoint::of(&state),
            vote: state.vote,
        })
    }
}
