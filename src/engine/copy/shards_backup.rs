//! A backup of several shards into one directory, for the command and for a restore.
//!
//! Each shard is copied as [`backup`](super::backup) describes, one after the other. The directory
//! gets its name only after the last one.
//!
//! Threading: one thread.

#![cfg_attr(not(feature = "internals"), allow(unreachable_pub, reason = "the command uses it"))]

use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use crate::engine::copy::backup::{BackupReport, copy_on, require_log};
use crate::engine::copy::new_log::NewDir;
use crate::error::Result;
use crate::io::{StdStorage, Storage};
use crate::shard::ShardId;

/// An unfinished backup. Dropping it removes the copy.
#[derive(Debug)]
pub struct ShardsBackup {
    source: Arc<dyn Storage>,
    copy: StdStorage,
    dir: NewDir,
}

impl ShardsBackup {
    /// Starts a copy of the directory `log`. With `inner`, the shards go into that subdirectory of
    /// `target`.
    ///
    /// # Errors
    ///
    /// As [`Builder::backup_to`](crate::Builder::backup_to), which also applies to the other calls.
    pub fn begin(log: &Path, target: &Path, inner: Option<&str>) -> Result<ShardsBackup> {
        let source = Arc::new(StdStorage::new(log));
        let dir = NewDir::begin(target, Some(&source.real_path(".")))?;
        Ok(ShardsBackup { source, copy: dir.storage(inner)?, dir })
    }

    /// Copies, syncs and verifies one more shard.
    pub fn add(&self, shard: ShardId) -> Result<BackupReport> {
        let start = Instant::now();
        require_log(&*self.source, shard)?;
        let report = copy_on(Arc::clone(&self.source), shard, &self.copy)?;
        Ok(BackupReport { elapsed: start.elapsed(), ..report })
    }

    /// Renames the copy to its target, durably.
    pub fn finish(self) -> Result<()> {
        // On Windows, an open directory cannot be renamed.
        drop(self.copy);
        self.dir.finish()
    }
}
