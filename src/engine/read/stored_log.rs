//! [`StoredLog`]: what the files of a log say about it. The log may be closed or damaged.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::engine::catalog::state_watch::with_history;
use crate::engine::manifest::history_file;
use crate::engine::manifest::summary::LogIdentity;
use crate::engine::read::tail::Tail;
use crate::engine::recovery::cursors;
use crate::error::{Error, Result};
use crate::format::{History, Lineage, State};
use crate::io::{Access, Storage};
use crate::kind::Kind;
use crate::segment::name::{EVENTS_DIR, Role, is_expected, is_harmless};
use crate::shard::ShardId;

/// One shard of a directory. It takes no lock.
#[derive(Clone, Debug)]
pub(crate) struct StoredLog {
    pub(crate) storage: Arc<dyn Storage>,
    pub(crate) shard: ShardId,
}

impl StoredLog {
    pub(crate) fn state(&self) -> Result<State> {
        Ok(Tail::require_state(&*self.storage, self.shard)?.state()?.0)
    }

    pub(crate) fn history(&self) -> Result<History> {
        Ok(with_history(&*self.storage, || self.state())?.1)
    }

    pub(crate) fn history_even_without_state(&self) -> Result<History> {
        self.history().or_else(|_| history_file::load_newest(&*self.storage, self.shard))
    }

    pub(crate) fn identity(&self) -> Result<LogIdentity> {
        Ok(LogIdentity::of(&self.state()?))
    }

    pub(crate) fn lineage(&self) -> Result<Lineage> {
        Ok(Lineage::new(self.state()?.log_id, self.history()?.origin()))
    }

    /// See [`cursors::committed_seq`].
    pub(crate) fn committed_seq(&self, state: &State) -> Result<u64> {
        cursors::committed_seq(&*self.storage, state, &self.storage.list()?)
    }

    pub(crate) fn role(&self) -> Result<Role> {
        // A waiting archiver keeps asking, and a listing would read every shard's names each time.
        match Role::of(self.shard, |marker| self.storage.open(marker, Access::Read).is_ok()) {
            Role::Log => {
                let names = self.storage.list()?;
                Ok(Role::of(self.shard, |marker| names.contains(marker)))
            }
            replica => Ok(replica),
        }
    }

    pub(crate) fn is_replica(&self) -> Result<bool> {
        Ok(self.role()? != Role::Log)
    }

    /// See [`Consumers::has_moved`](crate::Consumers::has_moved).
    pub(crate) fn has_moved(&self) -> bool {
        use ErrorKind::{NotADirectory, NotFound, Other};
        let storage = &self.storage;
        // The check also covers the files of a replica that was opened with this storage. A later
        // follower may have freed or replaced those.
        matches!(storage.check_place(), Err(Error::Io { path, source, .. })
            if path == storage.dir() && matches!(source.kind(), NotFound | NotADirectory | Other))
    }

    /// See [`Consumers::other_files`](crate::Consumers::other_files).
    pub(crate) fn other_files(&self) -> Result<Vec<PathBuf>> {
        let storage = &self.storage;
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
        if dir.ends_with(EVENTS_DIR) && !self.is_simulated() && may_be_events() {
            paths.extend(next_to(dir));
        }
        Ok(paths)
    }

    pub(crate) fn stepper(&self) -> crate::io::Stepper {
        self.storage.stepper(self.shard)
    }

    /// Whether the log is on a simulated disk, which only its owner's thread may use.
    pub(crate) fn is_simulated(&self) -> bool {
        // Under a model checker, such a log has threads.
        cfg!(unix) && !cfg!(ringwal_model) && self.storage.dir_file().is_none()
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

#[cfg(unix)]
impl StoredLog {
    /// Whether the modes of the log, or of a directory above it, keep some users from reading it.
    pub(crate) fn is_private(&self) -> bool {
        use crate::engine::dir::target_dir::permissions::CopyPermissions;
        !self.is_simulated() && CopyPermissions::is_private(&self.storage.real_path("."))
    }

    /// Identifies the log's lock file for as long as one process holds it; 0 if there is none.
    pub(crate) fn lock_id(&self) -> u64 {
        use std::os::unix::fs::MetadataExt;
        let path = self.storage.real_path(&crate::segment::name::lock_name(self.shard));
        let Some(Ok(lock)) = (!self.is_simulated()).then(|| path.metadata()) else { return 0 };
        // Clones of a disk have the same inodes. Each holder writes the file, which sets its time.
        let parts = [lock.dev(), lock.ino(), lock.mtime() as u64, lock.mtime_nsec() as u64];
        let hash = blake3::hash(parts.map(u64::to_le_bytes).as_flattened());
        u64::from_le_bytes(std::array::from_fn(|at| hash.as_bytes()[at]))
    }
}

#[cfg(not(unix))]
impl StoredLog {
    pub(crate) fn is_private(&self) -> bool {
        false
    }

    pub(crate) fn lock_id(&self) -> u64 {
        0
    }
}
