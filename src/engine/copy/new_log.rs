//! A log that is made as files: a backup, what was salvaged, or records from elsewhere.
//!
//! 1. Its directory gets its name when all of it is complete and durable ([`PartialDir`]).
//! 2. It is read back from the device, as strictly as opening reads it, before it gets its name.
//!
//! Threading: one thread.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::engine::dir::partial_dir::PartialDir;
use crate::engine::dir::target_dir;
use crate::engine::manifest::identity::{Identity, Mode};
use crate::engine::recovery::{self, Recovered, Recovery, RecoveryPolicy};
use crate::error::{Error, Result};
use crate::format::{State, state_file};
use crate::io::{Access, StdStorage, Storage};
use crate::mutation::mutated;
use crate::replication::ShardId;
use crate::segment::name::state_name;

/// The directory of a new log, under its temporary name.
#[derive(Debug)]
pub(crate) struct NewDir {
    partial: PartialDir,
    /// The directory whose permissions it gets.
    pub(super) like: Option<PathBuf>,
}

impl NewDir {
    /// Begins the directory `given`, which must be missing or empty. It gets the permissions of
    /// the log `like`, if it is a copy of one. A copy in the log's own directory is refused.
    pub(crate) fn begin(given: &Path, like: Option<&Path>) -> Result<NewDir> {
        let target = target_dir::replaceable(given)?;
        if let Some(log) = like {
            target_dir::require_outside(log, &target)?;
        }
        let partial = PartialDir::beside(given, target)?;
        create_dir(&partial.content())?;
        Ok(NewDir { partial, like: like.map(Path::to_path_buf) })
    }

    /// The storage for the log: the directory itself, or a new one in it.
    pub(crate) fn storage(&self, inner: Option<&str>) -> Result<StdStorage> {
        let content = self.partial.content();
        let Some(inner) = inner else { return Ok(StdStorage::new(content)) };
        let dir = content.join(inner);
        create_dir(&dir)?;
        Ok(StdStorage::new(dir))
    }

    /// Gives it its name, durably.
    pub(crate) fn finish(self) -> Result<()> {
        StdStorage::new(self.partial.content()).sync_dir()?;
        self.partial.finish(self.like.as_deref())
    }
}

fn create_dir(dir: &Path) -> Result<()> {
    fs::create_dir(dir).map_err(|error| Error::io("create", dir, error))
}

/// Reads a log, as strictly as opening does.
pub(crate) fn verify(storage: &dyn Storage, shard: ShardId) -> Result<Recovered> {
    let (policy, any) = (RecoveryPolicy::Strict, Identity::default());
    recovery::recover(storage, shard, policy, &any, Mode::ReadOnly, &mut |_| Ok(()))
}

/// Completes the files of a new log: creates its `state`, syncs everything, and reads it back. It
/// must have `records` records, from the first to the last one that `state` names.
pub(crate) fn complete(
    storage: &dyn Storage,
    shard: ShardId,
    state: Option<&State>,
    (first_seq, last_seq, records): (u64, u64, u64),
) -> Result<Recovery> {
    if let Some(state) = state {
        let file = storage.open(&state_name(shard), Access::Create)?;
        file.write_at(&state_file(state, None), 0)?;
    }
    for name in storage.list()? {
        let file = storage.open(&name, Access::Write)?;
        if !mutated("skip_backup_sync") {
            let bytes = file.bytes()?;
            file.sync().map_err(|e| e.or_no_space(storage.dir().join(&name), bytes))?;
        }
        // Read it back from the device, not from the page cache.
        file.drop_cache();
    }
    storage.sync_dir()?;
    let failed =
        |what: String| Error::io("read a new copy back", storage.dir(), io::Error::other(what));
    let back = verify(storage, shard)?.report;
    if let Some(damage) = back.corruption {
        return Err(failed(damage.to_string()));
    }
    let found = (back.first_seq.get(), back.last_seq.get(), back.records);
    if found != (first_seq, last_seq, records) {
        return Err(failed(format!(
            "it has records {} to {}, and should have {first_seq} to {last_seq}",
            found.0, found.1
        )));
    }
    Ok(back)
}
