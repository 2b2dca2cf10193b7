//! What a copy of a log must know about the log and its directory.

use std::path::PathBuf;

use crate::engine::consumer::owner::{ArchiveId, Claimant, is_sink};
use crate::engine::consumer::registry::Consumers;
use crate::engine::manifest::summary::LogIdentity;
use crate::engine::read::position::Position;
use crate::engine::read::tail::TailFrom;
use crate::error::Result;
use crate::format::{Comparison, History, Lineage, State};
use crate::seq::Seq;

impl Consumers {
    /// A handle for periodic work, whose cost must not grow with the files of other shards. It may
    /// find a new consumer some seconds late, so it must not decide what is freed.
    pub(crate) fn recent(&self) -> Consumers {
        let mut recent = self.clone();
        recent.0.dir.may_lag = true;
        recent
    }

    /// The log's history. It is empty if the log has none, or if its file is missing or damaged.
    ///
    /// # Errors
    ///
    /// As [`state`](Self::state).
    pub fn history(&self) -> Result<History> {
        self.stored().history()
    }

    /// Compares the log with a copy that has the history `copy` and ends at `end`. This is
    /// [`History::compare`], with the log's own last record and its record at that position.
    ///
    /// # Errors
    ///
    /// As [`position`](Self::position).
    pub fn compare(&self, copy: &History, end: Position) -> Result<Comparison> {
        self.0.view(TailFrom::First)?.compare(end, &copy.links(), None)
    }

    /// The log's `state` file: its identity, first record, checkpoint and tail truncations.
    ///
    /// # Errors
    ///
    /// [`Error::NotALog`](crate::Error::NotALog), [`Error::Io`](crate::Error::Io).
    pub fn state(&self) -> Result<State> {
        self.stored().state()
    }

    /// The log's identity.
    ///
    /// # Errors
    ///
    /// As [`state`](Self::state).
    pub fn identity(&self) -> Result<LogIdentity> {
        self.stored().identity()
    }

    /// The log's id and origin. Only for the commands and the archive.
    #[doc(hidden)]
    pub fn lineage(&self) -> Result<Lineage> {
        self.stored().lineage()
    }

    /// The log's history and its last written record, with no cut between the two reads. Only for
    /// the archive.
    #[doc(hidden)]
    pub fn history_and_end(&self) -> Result<(History, Seq)> {
        loop {
            let view = self.0.view(TailFrom::First)?;
            if view.is_current(&view.current_state()?) {
                return Ok((view.history, view.tail.written_seq()));
            }
        }
    }

    /// The position of record `seq`; `None` if the log does not have it.
    ///
    /// # Errors
    ///
    /// As [`list`](Self::list), and [`Error::Corrupt`](crate::Error::Corrupt).
    pub fn position(&self, seq: Seq) -> Result<Option<Position>> {
        let record = self.0.view(TailFrom::First)?.tail.record_at(seq)?;
        Ok(record.map(|record| record.position()))
    }

    /// Fails with `Taken` if an archiver of `archive` may not use the consumer
    /// `name`, or with `InUse` if its owner also has it open. This changes
    /// nothing. Only for the archive.
    #[doc(hidden)]
    pub fn require_own_name(&self, name: &str, archive: ArchiveId) -> Result<()> {
        Claimant::Archiver(archive).require_claim(&self.0.dir, name)
    }

    /// Whether the log has a consumer other than the followers of replicas that have none. One
    /// whose cursor cannot be read counts. A `recent` handle may overlook a new consumer, but never
    /// counts a removed one. For the engine and the command; not stable.
    #[doc(hidden)]
    pub fn have_sink(&self) -> Result<bool> {
        if self.last_holder().is_some_and(|(_, cursor)| is_sink(&cursor)) {
            return Ok(true);
        }
        for name in self.0.dir.names()? {
            if let Some((_, read)) = self.0.dir.read_each(vec![name])?.pop()
                && read.as_ref().ok().is_none_or(is_sink)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The last record that a commit proves durable, in a log that has `state`.
    pub(crate) fn proven_seq(&self, state: &State) -> Result<u64> {
        self.stored().committed_seq(state)
    }

    /// Whether the log is a [replica](crate::replication::Replica) now, complete or not.
    ///
    /// # Errors
    ///
    /// [`Error::Io`](crate::Error::Io) if the log's directory cannot be listed.
    pub fn is_replica(&self) -> Result<bool> {
        self.stored().is_replica()
    }

    /// Whether the log's path is known to lead to another directory, or to none. This handle still
    /// shows the old one. Only for the archive.
    #[doc(hidden)]
    pub fn has_moved(&self) -> bool {
        self.stored().has_moved()
    }

    /// The entries of the log's directory that belong to no log, such as a snapshot file, sorted.
    /// No backup, replica or archive contains them. For an event log, those next to `wal` follow.
    /// It omits those that [a new log ignores](crate::manual::durability#the-directory), except a
    /// file named `.snapshot`.
    ///
    /// ```
    /// let dir = tempfile::tempdir()?;
    /// let log = ringwal::Log::open(dir.path())?;
    /// std::fs::write(dir.path().join("snapshot"), "balance 200")?;
    /// assert_eq!(log.consumers().other_files()?, [dir.path().join("snapshot")]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Io`](crate::Error::Io) if the log's directory cannot be listed.
    pub fn other_files(&self) -> Result<Vec<PathBuf>> {
        self.stored().other_files()
    }
}
