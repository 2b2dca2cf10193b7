//! [`Disk`]: the reader of everything that judges damage.
//!
//! A good copy in the page cache hides damage on the disk, so a verdict comes from
//! [uncached reads](StorageFile::read_uncached_at). Some file systems allow those only after an
//! eviction, which destroys what may be the only good copy of a record. A reader therefore says
//! whether it may evict.
//!
//! Threading: any thread.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::error::Result;
#[cfg(doc)]
use crate::io::StorageFile;
use crate::io::bad_blocks::read_range;
use crate::io::{Access, Eviction, StdStorage, Storage, Uncached};

/// A directory as it is on the disk. Only for the commands.
#[doc(hidden)]
#[derive(Debug)]
pub struct Disk {
    storage: Arc<dyn Storage>,
    has_read_cache: Arc<AtomicBool>,
}

impl Disk {
    /// A reader that evicts a file from the page cache if it cannot read the disk otherwise.
    pub fn evicting(dir: &Path) -> Disk {
        Disk::of(Arc::new(StdStorage::new(dir).with_eviction(Eviction::FileIfNeeded)))
    }

    pub(crate) fn of(storage: Arc<dyn Storage>) -> Disk {
        Disk { storage, has_read_cache: Arc::default() }
    }

    /// A reader that evicts nothing, and so may have to [read the cache](Self::has_read_cache).
    pub fn keeping_cache(dir: &Path) -> Disk {
        let has_read_cache = Arc::default();
        let eviction = Eviction::Nothing(Arc::clone(&has_read_cache));
        Disk { storage: Arc::new(StdStorage::new(dir).with_eviction(eviction)), has_read_cache }
    }

    /// The reader of a command that changes the log unless it is a dry run.
    pub fn for_run(dir: &Path, is_dry_run: bool) -> Disk {
        if is_dry_run { Disk::keeping_cache(dir) } else { Disk::evicting(dir) }
    }

    /// Whether a read has gone through the page cache for lack of an eviction.
    pub fn has_read_cache(&self) -> bool {
        self.has_read_cache.load(Ordering::Relaxed)
    }

    /// Reads `len` bytes of the file `name`, or fewer if it ends.
    ///
    /// # Errors
    ///
    /// [`Error::Io`](crate::Error::Io).
    pub fn read(&self, name: &str, offset: u64, len: u64) -> Result<Vec<u8>> {
        let file = Uncached(self.storage.open(name, Access::Read)?);
        let len = len.min(file.0.bytes()?.saturating_sub(offset));
        let mut bytes = vec![0; usize::try_from(len).unwrap_or(usize::MAX)];
        let read = read_range(&file, &mut bytes, offset)?;
        bytes.truncate(read);
        Ok(bytes)
    }

    /// The directory. Its files are those of the disk only through an [`Uncached`] view.
    pub(crate) fn storage(&self) -> Arc<dyn Storage> {
        Arc::clone(&self.storage)
    }
}
