//! A backup of several shards into one directory, for the command and for a restore.
//!
//! Each shard is copied as [`backup`](super::backup) describes, one after the other. The directory
//! gets its name only after the last one.
//!
//! Threading: one thread.

#![cfg_attr(not(feature = "internals"), allow(unreachable_pub, reason = "the command uses it"))]

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Instant;

use crate::engine::copy::backup::{BackupReport, copy_on, require_log};
use crate::engine::copy::new_log::NewDir;
use crate::engine::dir::shard_files::ShardReaders;
use crate::error::Result;
use crate::io::{StdStorage, Storage};
use crate::shard::ShardId;

/// An unfinished backup. Dropping it removes the copy.
#[derive(Debug)]
pub struct ShardsBackup {
    source: ShardReaders,
    copy: PathBuf,
    dir: NewDir,
}

impl ShardsBackup {
    /// Starts a copy of these shards of the directory `log`. With `inner`, they go into that
    /// subdirectory of `target`.
    ///
    /// # Errors
    ///
    /// As [`Builder::backup_to`](crate::Builder::backup_to), which also applies to the other calls.
    pub fn begin(
        log: &Path,
        shards: &BTreeSet<ShardId>,
        target: &Path,
        inner: Option<&str>,
    ) -> Result<ShardsBackup> {
        let source = ShardReaders::of(log, shards.iter().copied())?;
        let dir = NewDir::begin(target, Some(&source.real_path()))?;
        Ok(ShardsBackup { source, copy: dir.storage(inner)?.dir().to_path_buf(), dir })
    }

    /// Copies, syncs and verifies one more shard.
    pub fn add(&self, shard: ShardId) -> Result<BackupReport> {
        let start = Instant::now();
        let source = self.source.storage(shard);
        require_log(&*source, shard)?;
        let copy = self.dir.paced(StdStorage::with_names(&self.copy, Vec::new()), shard);
        let report = copy_on(source, shard, &copy)?;
        Ok(BackupReport { elapsed: start.elapsed(), ..report })
    }

    /// Renames the copy to its target, durably.
    pub fn finish(self) -> Result<()> {
        self.dir.finish()
    }
}
