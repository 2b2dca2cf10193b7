//! What a copy of a log must know about the log and its directory.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use crate::engine::consumer::owner::{ArchiveId, Claimant, is_sink};
use crate::engine::consumer::registry::Consumers;
use crate::engine::manifest::summary::LogIdentity;
use crate::engine::read::position::Position;
use crate::engine::read::tail::TailFrom;
use crate::error::{Error, Result};
use crate::format::{Comparison, History, Lineage, State};
use crate::kind::Kind;
use crate::segment::name::{EVENTS_DIR, is_expected, is_harmless};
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
    /// [`Error::NotALog`], [`Error::Io`].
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
    /// As [`list`](Self::list), and [`Error::Corrupt`].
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
    /// [`Error::Io`] if the log's directory cannot be listed.
    pub fn is_replica(&self) -> Result<bool> {
        self.stored().is_replica()
    }

    /// Whether the log's path is known to lead to another directory, or to none. This handle still
    /// shows the old one. Only for the archive.
    #[doc(hidden)]
    pub fn has_moved(&self) -> bool {
        use ErrorKind::{NotADirectory, NotFound, Other};
        let storage = &self.0.dir.storage;
        // The check also covers the files of a replica that was opened with this storage. A later
        // follower may have freed or replaced those.
        matches!(storage.check_place(), Err(Error::Io { path, source, .. })
            if path == storage.dir() && matches!(source.kind(), NotFound | NotADirectory | Other))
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
    /// [`Error::Io`] if the log's directory cannot be listed.
    pub fn other_files(&self) -> Result<Vec<PathBuf>> {
        let storage = &self.0.dir.storage;
        let dir = storage.dir();
        // `history.replaced` is a user's file that the log has renamed.
        let is_other = |name: &String| {
            !is_expected(name)
                || name.ends_with("history.replaced")
                || is_harmless(name) && may_hold_state(&storage.real_path(name))
        };
        let names = storage.list()?.into_iter().filter(is_other);
        let mut paths: Vec<_> = names.map(|name| dir.join(name)).collect();
        paths.sort_unstable();
        // A log of format 1, or one whose `state` is lost, does not say that it has events.
        let may_be_events =
            || matches!(self.state().ok().and_then(|it| it.kind), None | Some(Kind::Events));
        if dir.ends_with(EVENTS_DIR) && !self.stored().is_simulated() && may_be_events() {
            paths.extend(next_to(dir));
        }
        Ok(paths)
    }
}

/// Whether an entry that a new log ignores may be a program's saved state, so that a copy must say
/// that it lacks it. File servers show their snapshots under this name too, but as a directory.
pub fn may_hold_state(path: &Path) -> bool {
    path.ends_with(".snapshot") && path.symlink_metadata().is_ok_and(|found| !found.is_dir())
}

/// The other entries of the directory that contains an event log's `wal`, sorted.
fn next_to(dir: &Path) -> Vec<PathBuf> {
    let parent = dir.parent().filter(|it| *it != Path::new("")).unwrap_or(Path::new("."));
    // The log itself does not need the permission to list its parent.
    let entries = fs::read_dir(parent).into_iter().flatten().flatten();
    let is_other = |it: &fs::DirEntry| {
        it.file_name() != EVENTS_DIR && (!is_harmless(it.file_name()) || may_hold_state(&it.path()))
    };
    let mut paths: Vec<_> = entries.filter(is_other).map(|entry| entry.path()).collect();
    paths.sort_unstable();
    paths
}
