//! Gives each bulk reader and each copy of a log its [`Pacer`].
//!
//! - `writer`: shows a pacer the log's writer, in this process or in another.
//! - `slots`: paces an iterator over the records of a store.
//! - `output`: paces the writes of a store's export and of a command's output.
//!
//! A compaction brings its own pacer, because writers may be waiting for it. Nothing is paced on a
//! file server, whose pieces may not stay in the cache and would be read twice: FUSE drops a file's
//! pages each time that it is opened, and some mounts cache nothing.
//!
//! A copy is paced on every local file system, because nothing cheap shows whether two of them
//! share a disk: each btrfs subvolume and each partition has a device number of its own. On an
//! overlay, the call that writes a piece back has no effect.

pub(crate) mod output;
pub(crate) mod slots;
#[cfg(test)]
#[cfg(all(target_os = "linux", target_pointer_width = "64", not(ringwal_model)))]
mod tests;
mod writer;

use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use crate::engine::Log;
use crate::error::Result;
use crate::filesystem::is_local;
use crate::io::paced::{PacedFile, Pacer, Writer};
use crate::io::{Access, Storage, StorageFile, StorageView};
use crate::segment::name::parse_segment;
use crate::shard::ShardId;

pub(crate) use writer::IDLE_AFTER;
use writer::WriterElsewhere;

impl Log {
    /// This log as a pacer sees it; `None` if its readers are not paced.
    pub(crate) fn as_writer(&self) -> Option<Arc<dyn Writer>> {
        let is_paced = has_page_cache(&*self.inner.storage) && !self.backend().is_remote;
        is_paced.then(|| Arc::clone(&self.inner.shared) as _)
    }
}

/// Whichever process writes the log in `storage`; `None` if its readers are not paced.
pub(super) fn writer_of(storage: &dyn Storage, shard: ShardId) -> Option<Arc<dyn Writer>> {
    has_page_cache(storage).then(|| writer_in(storage.dir(), shard))
}

/// Whichever process writes the log in `dir`.
pub(crate) fn writer_in(dir: &Path, shard: ShardId) -> Arc<dyn Writer> {
    Arc::new(WriterElsewhere::new(dir, shard))
}

/// Whether the files take hints. A simulated disk has no page cache.
fn has_page_cache(storage: &dyn Storage) -> bool {
    cfg!(target_os = "linux") && storage.dir_file().is_some()
}

/// The pacer for a copy of the log in `source` that is written into the directory `target`; `None`
/// if that is on a file server.
pub(crate) fn pacer_of_copy(source: &Path, shard: ShardId, target: &File) -> Option<Arc<Pacer>> {
    is_local(target).then(|| Pacer::new(writer_in(source, shard)))
}

/// A read-only view of `storage` for one job, which paces the bulk reads of the shard's segments.
pub(crate) fn paced(storage: Arc<dyn Storage>, shard: ShardId) -> Arc<dyn Storage> {
    match writer_of(&*storage, shard) {
        Some(writer) => Arc::new(PacedStorage { storage, shard, pacer: Pacer::new(writer) }),
        None => storage,
    }
}

#[derive(Debug)]
struct PacedStorage {
    storage: Arc<dyn Storage>,
    shard: ShardId,
    pacer: Arc<Pacer>,
}

impl StorageView for PacedStorage {
    fn inner(&self) -> &dyn Storage {
        &*self.storage
    }

    fn open_to_read(&self, name: &str) -> Result<Box<dyn StorageFile>> {
        let file = self.storage.open(name, Access::Read)?;
        if parse_segment(self.shard, name).is_none() {
            return Ok(file);
        }
        Ok(Box::new(PacedFile::new(file.into(), u64::MAX, &self.pacer)))
    }
}
