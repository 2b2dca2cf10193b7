//! Records that a router has yet to create some of its shards.
//!
//! The shards themselves cannot show that. A directory whose first shards are empty, and whose last
//! one is missing, may come from an interrupted creation, or may have lost its only records.
//!
//! 1. The marker is durable before the first shard is created.
//! 2. Its removal is durable before the caller gets a shard.
//!
//! Threading: one thread.

use std::fs;
use std::path::{Path, PathBuf};

use crate::engine::copy::shard_set::ShardSet;
use crate::engine::dir::log_dir::create_all;
use crate::engine::dir::look::{exists, is_directory};
use crate::error::{Error, Result};
use crate::io::{Access, StdStorage, Storage};
use crate::segment::name::{EVENTS_DIR, SHARDS_INCOMPLETE};

/// The directories that may have the shards of `dir`. An event log keeps them in a subdirectory.
pub(super) fn places(dir: &Path) -> [PathBuf; 2] {
    [dir.to_path_buf(), dir.join(EVENTS_DIR)]
}

/// The places of `dir` that have the marker.
fn marked(dir: &Path) -> Result<Vec<PathBuf>> {
    let mut marked = Vec::new();
    for place in places(dir) {
        if exists(&place.join(SHARDS_INCOMPLETE))? {
            marked.push(place);
        }
    }
    Ok(marked)
}

/// Whether a creation in `dir` has begun and not finished.
pub(super) fn is_unfinished(dir: &Path) -> Result<bool> {
    Ok(!marked(dir)?.is_empty())
}

/// Records that `dir` has all its shards.
pub(super) fn finish(dir: &Path) -> Result<()> {
    for place in marked(dir)? {
        let storage = StdStorage::new(place);
        storage.remove(SHARDS_INCOMPLETE)?;
        storage.sync_dir()?;
    }
    Ok(())
}

/// A creation that this process has begun.
pub(super) struct Creation<'a> {
    dir: &'a Path,
    /// The directories that were created for the marker, innermost first.
    made: Vec<&'a Path>,
}

impl Creation<'_> {
    pub(super) fn begin(dir: &Path) -> Result<Creation<'_>> {
        let is_missing = |at: &&Path| *at != Path::new("") && matches!(exists(at), Ok(false));
        let made = dir.ancestors().take_while(is_missing).collect();
        create_all(dir)?;
        // An event log needs no right to write to its base if its own directory exists.
        let [base, inner] = places(dir);
        let storage = StdStorage::new(if is_directory(&inner)? { inner } else { base });
        let marker = storage.open(SHARDS_INCOMPLETE, Access::Create);
        marker.map_err(|error| error.or_no_space(dir.to_path_buf(), 0))?.sync()?;
        storage.sync_dir()?;
        Ok(Creation { dir, made })
    }

    /// Removes the traces of a creation that has failed before it has labelled a shard, as with a
    /// wrong path or a log that must exist.
    pub(super) fn abandon(self, error: &Error) {
        let has_label = |place: &PathBuf| match ShardSet::of(place) {
            Ok(shards) => shards.count().is_some(),
            Err(error) => !matches!(error, Error::NotALog { .. }),
        };
        // The process that has the lock may be about to create a shard.
        if matches!(error, Error::Locked { .. }) || places(self.dir).iter().any(has_label) {
            return;
        }
        // Best effort: the caller needs the first error, and the next creation reuses what stays.
        drop(finish(self.dir));
        self.made.iter().for_each(|made| drop(fs::remove_dir(made)));
    }
}
