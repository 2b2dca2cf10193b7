//! Read-only views of a [`Storage`] and of its files.
//!
//! A wrapper that omits a method silently gets the trait's default, and may lose a check with it.
//! So a view implements only how it reads, and this file decides all other methods: questions go
//! to the inner storage or file, and changes are refused.

use std::fmt::Debug;
use std::fs::File;
use std::ops::{Deref, Range};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::error::{Error, Result};
use crate::io::stepper::Stepper;
use crate::io::{Access, BallastLock, DirWatch, LockGuard, Storage, StorageFile, opens};
use crate::shard::ShardId;

/// A read-only [`Storage`] on top of another.
pub(crate) trait StorageView: Send + Sync + Debug {
    fn inner(&self) -> &dyn Storage;

    fn names(&self) -> Result<Vec<String>> {
        self.inner().list()
    }

    fn open_to_read(&self, name: &str) -> Result<Box<dyn StorageFile>>;
}

/// A read-only [`StorageFile`] on top of another.
pub(crate) trait FileView: Send + Sync + Debug {
    fn inner(&self) -> &dyn StorageFile;

    /// As [`StorageFile::read_at`].
    fn read(&self, buf: &mut [u8], offset: u64) -> Result<usize>;

    /// As [`StorageFile::read_uncached_at`].
    fn read_uncached(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        self.inner().drop_cache();
        self.read(buf, offset)
    }

    /// Whether its reads come from the page cache, so that a prefetch serves them.
    fn reads_cache(&self) -> bool {
        true
    }
}

/// A file as it is on the disk, as far as [`StorageFile::read_uncached_at`] can tell.
///
/// After a failed writeback, Linux keeps the pages and marks them clean. The cache then shows bytes
/// that no later sync writes, and that a reboot removes. Evicting the file does not suffice,
/// because a page stays while any process has it mapped.
#[derive(Debug)]
pub(crate) struct Uncached<F>(pub(crate) F);

impl<F: Deref<Target = dyn StorageFile> + Send + Sync + Debug> FileView for Uncached<F> {
    fn inner(&self) -> &dyn StorageFile {
        &*self.0
    }

    fn read(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        self.0.read_uncached_at(buf, offset)
    }

    fn read_uncached(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        self.read(buf, offset)
    }

    fn reads_cache(&self) -> bool {
        false
    }
}

/// A directory whose files are all [`Uncached`].
#[derive(Debug)]
pub(crate) struct UncachedStorage(pub(crate) Arc<dyn Storage>);

impl StorageView for UncachedStorage {
    fn inner(&self) -> &dyn Storage {
        &*self.0
    }

    fn open_to_read(&self, name: &str) -> Result<Box<dyn StorageFile>> {
        Ok(Box::new(Uncached(self.0.open(name, Access::Read)?)))
    }
}

#[warn(clippy::missing_trait_methods)]
impl<V: StorageView> Storage for V {
    fn dir(&self) -> &Path {
        self.inner().dir()
    }

    fn real_path(&self, name: &str) -> PathBuf {
        self.inner().real_path(name)
    }

    fn dir_file(&self) -> Option<&File> {
        self.inner().dir_file()
    }

    fn must_keep(&self, name: &str) -> Result<()> {
        self.inner().must_keep(name)
    }

    fn keep_sealed(&self, name: &str) -> Result<()> {
        self.inner().keep_sealed(name)
    }

    fn check_kept(&self) -> Result<()> {
        self.inner().check_kept()
    }

    fn check_present(&self, sealed_max: usize) -> Result<bool> {
        self.inner().check_present(sealed_max)
    }

    fn check_place(&self) -> Result<()> {
        self.inner().check_place()
    }

    fn list(&self) -> Result<Vec<String>> {
        self.names()
    }

    fn has(&self, name: &str) -> Result<bool> {
        opens(self, name)
    }

    fn list_recent(&self, _shard: ShardId) -> Result<Vec<String>> {
        self.names()
    }

    fn open(&self, name: &str, access: Access) -> Result<Box<dyn StorageFile>> {
        if access == Access::Read { self.open_to_read(name) } else { Err(Error::ReadOnly) }
    }

    fn open_for_commits(&self, _name: &str) -> Result<Box<dyn StorageFile>> {
        Err(Error::ReadOnly)
    }

    fn register_spare(&self, _name: &str, _file: &File) -> Result<()> {
        Err(Error::ReadOnly)
    }

    fn install(&self, _from: &str, _to: &str) -> Result<()> {
        Err(Error::ReadOnly)
    }

    fn is_shared(&self, name: &str) -> bool {
        self.inner().is_shared(name)
    }

    fn resizing(&self, _name: &str, _resize: &dyn Fn() -> Result<()>) -> Result<()> {
        Err(Error::ReadOnly)
    }

    fn rename(&self, _from: &str, _to: &str) -> Result<()> {
        Err(Error::ReadOnly)
    }

    fn recycle(&self, _from: &str, _to: &str) -> Result<bool> {
        Err(Error::ReadOnly)
    }

    fn hold_headroom(&self, _hold: bool) {}

    fn block_bytes(&self) -> u64 {
        self.inner().block_bytes()
    }

    fn ballast_lock(&self) -> Option<&BallastLock> {
        None
    }

    fn remove(&self, _name: &str) -> Result<()> {
        Err(Error::ReadOnly)
    }

    fn sync_dir(&self) -> Result<()> {
        Err(Error::ReadOnly)
    }

    fn sync_parent(&self) -> Result<()> {
        Err(Error::ReadOnly)
    }

    fn watch(&self, shard: ShardId) -> Option<Box<dyn DirWatch>> {
        self.inner().watch(shard)
    }

    fn stepper(&self, shard: ShardId) -> Stepper {
        self.inner().stepper(shard)
    }

    fn lock(&self, _name: &str) -> Result<Box<dyn LockGuard>> {
        Err(Error::ReadOnly)
    }
}

/// The methods of a read-only [`StorageFile`] that would change it. The caller imports `Error`,
/// `Result` and `LockGuard`.
macro_rules! refuse_changes {
    () => {
        fn write_at(&self, _data: &[u8], _offset: u64) -> Result<()> {
            Err(Error::ReadOnly)
        }

        fn write_zeros(&self, _from: u64, _to: u64) -> Result<()> {
            Err(Error::ReadOnly)
        }

        fn reserve(&self, _bytes: u64) -> Result<bool> {
            Err(Error::ReadOnly)
        }

        fn set_bytes(&self, _bytes: u64) -> Result<()> {
            Err(Error::ReadOnly)
        }

        fn lock(&self) -> Result<Option<Box<dyn LockGuard>>> {
            Err(Error::ReadOnly)
        }

        fn sync(&self) -> Result<()> {
            Err(Error::ReadOnly)
        }

        fn set_name(&mut self, _name: &str) {}

        fn replace_with(&self, _content: &[u8]) -> Result<()> {
            Err(Error::ReadOnly)
        }

        fn write_back(&self) -> Result<()> {
            Err(Error::ReadOnly)
        }

        fn start_writeback(&self, _offset: u64, _bytes: u64) {}
    };
}
pub(crate) use refuse_changes;

#[warn(clippy::missing_trait_methods)]
impl<V: FileView> StorageFile for V {
    refuse_changes!();

    fn bytes(&self) -> Result<u64> {
        self.inner().bytes()
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        self.read(buf, offset)
    }

    fn peek_at(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        self.read(buf, offset)
    }

    fn read_uncached_at(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        self.read_uncached(buf, offset)
    }

    fn next_data(&self, from: u64) -> Result<Option<u64>> {
        self.inner().next_data(from)
    }

    fn pin(&self) -> Result<bool> {
        self.inner().pin()
    }

    fn read_ahead(&self) -> Option<Arc<dyn StorageFile>> {
        // Its reads would bypass the view.
        None
    }

    fn prefetch(&self, range: Range<u64>) -> bool {
        self.reads_cache() && self.inner().prefetch(range)
    }

    fn is_renamed(&self) -> Result<bool> {
        self.inner().is_renamed()
    }

    fn replacement(&self) -> Result<Option<Box<dyn StorageFile>>> {
        // A view stays with the file that it was opened on.
        Ok(None)
    }

    fn drop_cache(&self) {
        self.inner().drop_cache();
    }
}
