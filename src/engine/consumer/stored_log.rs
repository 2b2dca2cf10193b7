//! [`StoredLog`]: what the files of a log say about it. The log may be closed or damaged.

use std::sync::Arc;

use crate::engine::catalog::state_watch::with_history;
use crate::engine::manifest::history_file;
use crate::engine::manifest::summary::LogIdentity;
use crate::engine::read::tail::Tail;
use crate::engine::recovery::cursors;
use crate::error::Result;
use crate::format::{History, Lineage, State};
use crate::io::{Access, Storage};
use crate::segment::name::Role;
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

    pub(super) fn history_even_without_state(&self) -> Result<History> {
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

    /// Whether the log is on a simulated disk, which only its owner's thread may use.
    pub(crate) fn is_simulated(&self) -> bool {
        // Under a model checker, such a log has threads.
        cfg!(unix) && !cfg!(ringwal_model) && self.storage.dir_file().is_none()
    }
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
