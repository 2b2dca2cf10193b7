//! The locks that keep writers, followers and consumers out of the shards that are being replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::engine::consumer::registry::Consumers;
use crate::engine::dir::log_dir::create_all;
use crate::error::Result;
use crate::io::{Access, LockGuard, StdStorage, Storage};
use crate::segment::name::{lock_name, state_name};
use crate::shard::ShardId;

#[derive(Debug)]
pub(super) struct Locks {
    dir: PathBuf,
    writers: Vec<Box<dyn LockGuard>>,
    consumers: BTreeMap<ShardId, BTreeMap<String, Box<dyn LockGuard>>>,
    /// The lock files that did not exist. After a refusal, an empty directory must be empty again.
    created_files: Vec<PathBuf>,
    is_dir_created: bool,
}

impl Locks {
    /// Creates `dir` if it is missing.
    pub(super) fn take(dir: &Path, shards: &BTreeSet<ShardId>) -> Result<Locks> {
        let mut locks = Locks {
            dir: dir.to_path_buf(),
            writers: Vec::new(),
            consumers: shards.iter().map(|shard| (*shard, BTreeMap::new())).collect(),
            created_files: Vec::new(),
            is_dir_created: !dir.exists(),
        };
        create_all(dir)?;
        let storage = StdStorage::new(dir);
        for &shard in shards {
            let path = dir.join(lock_name(shard));
            let is_new = !path.exists();
            let lock = storage.lock(&lock_name(shard))?;
            lock.sign()?;
            locks.writers.push(lock);
            locks.created_files.extend(is_new.then_some(path));
            // A writer whose lock file was deleted still has this lock.
            match storage.open(&state_name(shard), Access::Write) {
                Err(error) if error.is_missing() => {}
                state => drop(state?.lock()?),
            }
        }
        locks.take_consumers()?;
        Ok(locks)
    }

    /// Locks the consumers that are not locked yet.
    pub(super) fn take_consumers(&mut self) -> Result<()> {
        let storage: Arc<dyn Storage> = Arc::new(StdStorage::new(&self.dir));
        for (shard, held) in &mut self.consumers {
            Consumers::of_files(Arc::clone(&storage), *shard).lock_all(held)?;
        }
        Ok(())
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Leaves the lock files and the directory in place, because they now belong to a log.
    pub(super) fn keep_files(&mut self) {
        self.created_files.clear();
        self.is_dir_created = false;
    }
}

impl Drop for Locks {
    fn drop(&mut self) {
        // Best effort, and while the locks are held: a leftover lock file stops nothing.
        for path in &self.created_files {
            let _removed = fs::remove_file(path);
        }
        self.writers.clear();
        if self.is_dir_created {
            let _removed = fs::remove_dir(&self.dir);
        }
    }
}
