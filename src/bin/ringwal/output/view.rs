//! A read-only view of a log, which moves on if a writer overtakes it before it is used.
//!
//! Verifying a large log takes longer than a busy writer needs to free its oldest segment. Holding
//! the segments, as a backup does, would let a forgotten `dump | less` fill the service's disk.
//!
//! 1. A view is replaced as a whole. Skipping to the new start would not do: the copies or the
//!    snapshot that replace the freed records can lie beyond the old end.
//! 2. A new view of an intact log does not verify it again, or it would be overtaken too. Its
//!    reader verifies each record that it returns.
//! 3. A view never moves to another log that has taken the directory's place, as in a restore.

use std::path::{Path, PathBuf};

use ringwal::cli_support::check_history;
use ringwal::format::State;
use ringwal::replication::{History, ShardId};
use ringwal::{Builder, Corruption, Error, Log, Reader, Recovery, Result, Seq, Verdict};

use crate::options::old_kind::read_state;
use crate::output::advice::log_arguments;
use crate::output::exit::Failure;

/// How often a command begins again because a writer has overtaken it.
pub(crate) const RESTARTS_MAX: u32 = 10;

pub(crate) struct View {
    /// The directory that contains the segments.
    pub(crate) dir: PathBuf,
    shard: ShardId,
    pub(crate) reader: Reader,
    /// Read before `reader` was opened, so that no truncation falls between the two.
    state: Option<State>,
    restarts: u32,
}

impl View {
    /// Verifies the log, or only its last segment for a command that reads a part of it.
    pub(crate) fn open(dir: &Path, shard: ShardId, is_part: bool) -> Result<View> {
        let state = read_state(dir, shard);
        let reader = Log::builder(dir).shard(shard).fast_open(is_part).read_only()?;
        let reader = reader.finishing_its_buffer();
        Ok(View { dir: dir.to_path_buf(), shard, reader, state, restarts: 0 })
    }

    pub(crate) fn log(&self) -> Builder {
        Log::builder(&self.dir).shard(self.shard)
    }

    /// The log's `state` from just before the view was opened.
    pub(crate) fn state(&self) -> Option<&State> {
        self.state.as_ref()
    }

    pub(crate) fn recovery(&self) -> &Recovery {
        self.reader.recovery().expect("a read-only open has a report")
    }

    /// Takes a new view if a writer has removed any of this one's records from `seq` on, at most
    /// [`RESTARTS_MAX`] times. Returns whether it did.
    pub(crate) fn restart_if_overtaken(&mut self, seq: Seq) -> Result<bool> {
        if self.restarts == RESTARTS_MAX {
            return Ok(false);
        }
        // A log without a valid `state` has no writer.
        let Some(before) = self.state.clone() else { return Ok(false) };
        let Some(now) = self.successor_of(&before) else { return Ok(false) };
        let is_freed = now.first_seq > before.first_seq.max(seq.get());
        if !is_freed && last_kept(&before, &now) >= self.reader.end_seq() {
            return Ok(false);
        }
        // A fast open would overlook the damage, and the view would then reach beyond it.
        let reader = self.log().fast_open(self.damage().is_none()).read_only()?;
        // The new view can also show a restore that came while it was opened.
        if self.successor_of(&before).is_none() {
            return Ok(false);
        }
        self.reader = reader.finishing_its_buffer();
        self.state = Some(now);
        self.restarts += 1;
        Ok(true)
    }

    /// The last record that no cut has removed since the view was opened.
    pub(crate) fn last_kept(&self) -> Seq {
        let kept = |before| Some(last_kept(before, &self.successor_of(before)?));
        self.state.as_ref().and_then(kept).unwrap_or(Seq::new(u64::MAX))
    }

    /// The current state, if a writer can have reached it from `before`.
    fn successor_of(&self, before: &State) -> Option<State> {
        read_state(&self.dir, self.shard).filter(|now| {
            now.log_id == before.log_id
                && now.generation >= before.generation
                && now.first_seq >= before.first_seq
                // Only a cut lowers the durable watermark.
                && (now.cuts.count(), now.last_seq) >= (before.cuts.count(), before.last_seq)
        })
    }

    /// The damage that opening the view has found.
    pub(crate) fn damage(&self) -> Option<&Corruption> {
        let found = self.recovery();
        if found.verdict == Verdict::Corrupt { found.corruption.as_ref() } else { None }
    }

    /// Adds the next step to an [`Error::Truncated`] of this view.
    pub(crate) fn overtaken(&self, error: Error) -> Failure {
        let log = log_arguments(&self.dir);
        let advice = format!("run `ringwal backup {log} NEWDIR`, and read that copy");
        Failure::overtaken(&error, &advice)
    }
}

/// The history of a log, which is empty if that has no valid `state`.
pub(crate) fn history_of(log: Builder) -> Result<History> {
    match log.consumers().history() {
        Err(error @ Error::Io { .. }) => Err(error),
        history => Ok(history.unwrap_or_default()),
    }
}

/// Warns if the log's history cannot be read, for a command that works without it.
pub(crate) fn warn_of_lost_history(dir: &Path, shard: ShardId) {
    if let Some(state) = read_state(dir, shard) {
        check_history(dir, &state);
    }
}

/// The last record that survives the cuts between two states.
fn last_kept(before: &State, after: &State) -> Seq {
    Seq::new(after.cuts.lowest_since(before.cuts.count(), after.first_seq).unwrap_or(u64::MAX))
}
