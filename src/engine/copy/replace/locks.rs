//! The locks that keep writers and followers out of the shards that are being replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::engine::consumer::cursor_file::Cursors;
use crate::engine::dir::log_dir::create_all;
use crate::engine::dir::look::exists;
use crate::engine::dir::shard_files::ShardFiles;
use crate::engine::read::stored_log::StoredLog;
use crate::error::Result;
use crate::io::{Access, LockGuard, StdStorage, Storage};
use crate::segment::name::{lock_name, state_name};
use crate::shard::ShardId;

#[derive(Debug)]
pub(super) struct Locks {
    pub(super) dir: PathBuf,
    writers: BTreeMap<ShardId, Box<dyn LockGuard>>,
    /// The lock files that did not exist. After a refusal, an empty directory must be empty again.
    pub(super) created_files: Vec<PathBuf>,
    pub(super) is_dir_created: bool,
}

impl Locks {
    /// Creates `dir` if it is missing. Also fails if a consumer of these shards is open.
    pub(super) fn take(dir: &Path, shards: &BTreeSet<ShardId>) -> Result<Locks> {
        let mut locks = Locks {
            dir: dir.to_path_buf(),
            writers: BTreeMap::new(),
            created_files: Vec::new(),
            is_dir_created: !exists(dir)?,
        };
        create_all(dir)?;
        let storage = StdStorage::new(dir);
        for &shard in shards {
            let path = dir.join(lock_name(shard));
            let is_new = !exists(&path)?;
            let lock = storage.lock(&lock_name(shard))?;
            locks.created_files.extend(is_new.then_some(path));
            lock.sign()?;
            locks.writers.insert(shard, lock);
            // A writer whose lock file was deleted still has this lock.
            match storage.open(&state_name(shard), Access::Write) {
                Err(error) if error.is_missing() => {}
                state => drop(state?.lock()?),
            }
        }
        locks.idle_cursors()?;
        Ok(locks)
    }

    /// The cursors of the locked shards. Fails if a consumer is open.
    pub(super) fn idle_cursors(&self) -> Result<BTreeMap<ShardId, Cursors>> {
        let files = ShardFiles::of(&self.dir)?;
        let of_shard = |&shard| Ok((shard, stored_log(&files, shard).idle_cursors()?));
        self.writers.keys().map(of_shard).collect()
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

pub(super) fn stored_log(files: &ShardFiles, shard: ShardId) -> StoredLog {
    StoredLog { storage: Arc::new(files.storage(shard)), shard }
}
