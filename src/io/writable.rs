//! [`WritableFile`]: a file that is never changed while it has another hard link.
//!
//! The other link usually belongs to a backup, or to the log of which this one is a copy. So each
//! change first *unshares* such a file: it gives the name to a copy, and continues with that.
//!
//! 1. The copy is durable before it gets the name, and the name is durable before the change. A
//!    crash leaves the old content under the name, and at most a temporary file.
//! 2. If the handle holds the file's lock, the copy is locked before it gets the name. The old
//!    file is unlocked last, so the other directory's writer cannot change it too early.
//! 3. If there is no space for the copy, the change fails as on a full disk, and has no effect.
//! 4. On SMB, no copy is made, and the change fails in the same way. The client replaces an open
//!    file by deleting it first, so a crash could leave no file under the name.
//! 5. NFS and FUSE hide an open file before they replace it, so a failure or a crash there can
//!    leave only the copy. It is then kept, and recovery says how to give it the name.
//!
//! A copy also shortens a file inside its last block, which a trim must not do
//! ([`StorageFile::replace_with`]). That is optional, so it is done only where a rename is atomic.
//!
//! Threading: any thread may call any method. Only one handle at a time may change a file.

use std::fmt::Debug;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Weak};

use crate::error::{Error, Result, calls, shortage};
use crate::io::{LockGuard, StorageFile, copy_name};
use crate::sync::plain::{Mutex, MutexGuard};

const COPY_BUFFER_BYTES: u64 = 256 << 10;

/// The system calls that unsharing needs, on a real or a simulated disk.
pub(super) trait LinkedDir: Send + Sync + Debug {
    type File: StorageFile;

    /// The directory, for messages.
    fn path(&self) -> &Path;

    /// Fails in a forked child.
    fn require_own_process(&self) -> Result<()>;

    fn has_other_link(&self, file: &Self::File) -> Result<bool>;

    /// Fails with `kind` if the file is on SMB, where no copy can replace it (invariant 4).
    fn refuse_uncopyable(&self, name: &str, file: &Self::File, kind: ErrorKind) -> Result<()>;

    /// Creates the empty file `temp` with the owner and the mode of `old`.
    fn create_like(&self, temp: &str, old: &Self::File) -> Result<Self::File>;

    /// Whether `copy` has got the owner and the mode of `old`.
    fn can_stand_in(&self, copy: &Self::File, old: &Self::File) -> Result<bool>;

    /// Whether a rename is known to replace an open file in one step.
    fn renames_atomically(&self) -> bool;

    /// Gives the name of the file `old` to its copy `temp`.
    fn replace(&self, name: &str, old: &Self::File, temp: &str) -> Result<()>;

    /// Removes the copy of `name` if it can, unless the original has lost its name (invariant 5).
    fn discard_copy(&self, name: &str);

    /// As [`Storage::sync_dir`](super::Storage::sync_dir).
    fn sync_names(&self) -> Result<()>;

    /// As [`Storage::resizing`](super::Storage::resizing).
    fn announce_resize(&self, name: &str, resize: &dyn Fn() -> Result<()>) -> Result<()>;
}

#[derive(Debug)]
pub(super) struct WritableFile<D: LinkedDir> {
    dir: D,
    name: String,
    current: Mutex<Current<D::File>>,
}

#[derive(Debug)]
struct Current<F> {
    file: F,
    lock: Weak<MovableLock>,
    /// Why the name of the copy is not durable. No later change could be durable either.
    failure: Option<Error>,
}

/// The lock of whichever file has the name.
#[derive(Debug)]
struct MovableLock(Mutex<Option<Box<dyn LockGuard>>>);

impl LockGuard for Arc<MovableLock> {
    fn show(&self, number: u64) {
        if let Some(lock) = &*self.0.lock() {
            lock.show(number);
        }
    }
}

impl<D: LinkedDir> WritableFile<D> {
    pub(super) fn new(dir: D, file: D::File, name: &str) -> Self {
        let current = Mutex::new(Current { file, lock: Weak::new(), failure: None });
        WritableFile { dir, name: name.to_owned(), current }
    }

    /// Fails in a forked child, where the mutex may be held forever.
    fn current(&self) -> Result<MutexGuard<'_, Current<D::File>>> {
        self.dir.require_own_process()?;
        Ok(self.current.lock())
    }

    /// The file, with no other link. A copy gets only the first `bytes_max` bytes.
    fn unshared(&self, bytes_max: u64) -> Result<MutexGuard<'_, Current<D::File>>> {
        let mut current = self.current()?;
        if let Some(failure) = &current.failure {
            return Err(failure.clone());
        }
        // With any other kind, a link would poison an open log at its next write of `state`.
        self.dir.refuse_uncopyable(&self.name, &current.file, ErrorKind::StorageFull)?;
        if self.dir.has_other_link(&current.file)? {
            self.unshare(&mut current, bytes_max).map_err(|error| {
                // Best effort: the next attempt or the next recovery removes it otherwise.
                self.dir.discard_copy(&self.name);
                self.explained(error)
            })?;
        }
        Ok(current)
    }

    fn unshare(&self, current: &mut Current<D::File>, bytes_max: u64) -> Result<()> {
        let temp = copy_name(&self.name);
        // If a leftover cannot be removed, the creation fails.
        self.dir.discard_copy(&self.name);
        let mut copy = self.dir.create_like(&temp, &current.file)?;
        copy_durably(&current.file, &copy, current.file.bytes()?.min(bytes_max))?;
        let lock = current.lock.upgrade();
        let new_lock = if lock.is_some() { copy.lock()? } else { None };
        self.dir.replace(&self.name, &current.file, &temp)?;
        copy.set_name(&self.name);
        current.file = copy;
        let synced = self.dir.sync_names();
        if let Some(lock) = lock {
            *lock.0.lock() = new_lock;
        }
        let Err(Error::Io { source, .. }) = synced else { return synced };
        // The kind is hidden, because callers repeat a change that has found no space.
        let failure = Error::io(calls::SYNC_DIR, self.dir.path(), io::Error::other(source));
        current.failure = Some(failure.clone());
        Err(failure)
    }

    /// Does the work of [`StorageFile::replace_with`], but may leave `temp` behind.
    fn install(&self, file: &D::File, temp: &str, content: &[u8]) -> Result<()> {
        let copy = self.dir.create_like(temp, file)?;
        if !self.dir.can_stand_in(&copy, file)? {
            return Ok(());
        }
        copy.write_at(content, 0)?;
        copy.sync()?;
        self.dir.announce_resize(&self.name, &|| self.dir.replace(&self.name, file, temp))?;
        self.dir.sync_names()
    }

    /// Adds why a change needed a new file.
    fn explained(&self, error: Error) -> Error {
        let Error::Io { source, .. } = &error else { return error };
        let name = &self.name;
        let why = format!("`{name}` has another hard link, so it must be copied first: {source}");
        // A lack of descriptors or memory changes nothing either, and must not poison the log.
        let source = match error.is_shortage() {
            true => shortage::explained(why, source),
            false => io::Error::other(why),
        };
        Error::io("change", self.dir.path().join(name), source)
    }
}

#[warn(clippy::missing_trait_methods)]
impl<D: LinkedDir> StorageFile for WritableFile<D> {
    fn bytes(&self) -> Result<u64> {
        self.current()?.file.bytes()
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        self.current()?.file.read_at(buf, offset)
    }

    fn peek_at(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        self.current()?.file.peek_at(buf, offset)
    }

    fn read_uncached_at(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        self.current()?.file.read_uncached_at(buf, offset)
    }

    fn next_data(&self, from: u64) -> Result<Option<u64>> {
        self.current()?.file.next_data(from)
    }

    fn write_at(&self, data: &[u8], offset: u64) -> Result<()> {
        self.unshared(u64::MAX)?.file.write_at(data, offset)
    }

    fn write_zeros(&self, from: u64, to: u64) -> Result<()> {
        self.unshared(u64::MAX)?.file.write_zeros(from, to)
    }

    fn reserve(&self, bytes: u64) -> Result<bool> {
        self.unshared(u64::MAX)?.file.reserve(bytes)
    }

    fn set_bytes(&self, bytes: u64) -> Result<()> {
        let resize = || self.unshared(bytes)?.file.set_bytes(bytes);
        self.dir.announce_resize(&self.name, &resize)
    }

    fn lock(&self) -> Result<Option<Box<dyn LockGuard>>> {
        self.dir.refuse_uncopyable(&self.name, &self.current()?.file, ErrorKind::Other)?;
        let Some(lock) = self.current()?.file.lock()? else { return Ok(None) };
        let lock = Arc::new(MovableLock(Mutex::new(Some(lock))));
        self.current()?.lock = Arc::downgrade(&lock);
        // The lock of a shared file would also keep out the other directory's writer.
        match self.unshared(u64::MAX) {
            Err(error) if !error.is_shortage() => Err(error),
            _ => Ok(Some(Box::new(lock))),
        }
    }

    fn pin(&self) -> Result<bool> {
        self.current()?.file.pin()
    }

    fn sync(&self) -> Result<()> {
        self.current()?.file.sync()
    }

    fn read_ahead(&self) -> Option<Arc<dyn StorageFile>> {
        self.current().ok()?.file.read_ahead()
    }

    fn prefetch(&self, range: Range<u64>) -> bool {
        self.current().is_ok_and(|current| current.file.prefetch(range))
    }

    fn set_name(&mut self, name: &str) {
        name.clone_into(&mut self.name);
        self.current.get_mut().file.set_name(name);
    }

    fn is_renamed(&self) -> Result<bool> {
        self.current()?.file.is_renamed()
    }

    fn replacement(&self) -> Result<Option<Box<dyn StorageFile>>> {
        self.current()?.file.replacement()
    }

    fn replace_with(&self, content: &[u8]) -> Result<()> {
        if !self.dir.renames_atomically() {
            return Ok(());
        }
        let temp = copy_name(&self.name);
        let replaced = self.install(&self.current()?.file, &temp, content);
        self.dir.discard_copy(&self.name);
        replaced
    }

    fn write_back(&self) -> Result<()> {
        self.current()?.file.write_back()
    }

    fn drop_cache(&self) {
        if let Ok(current) = self.current() {
            current.file.drop_cache();
        }
    }

    fn start_writeback(&self, offset: u64, bytes: u64) {
        if let Ok(current) = self.current() {
            current.file.start_writeback(offset, bytes);
        }
    }
}

/// Zeros are written too, so that later overwrites need no space.
fn copy_durably(from: &dyn StorageFile, to: &dyn StorageFile, bytes: u64) -> Result<()> {
    let mut buf = vec![0; bytes.min(COPY_BUFFER_BYTES) as usize];
    for offset in (0..bytes).step_by(COPY_BUFFER_BYTES as usize) {
        let wanted = (bytes - offset).min(COPY_BUFFER_BYTES) as usize;
        let len = from.read_at(&mut buf[..wanted], offset)?;
        to.write_at(&buf[..len], offset)?;
    }
    to.sync()
}

#[cfg(test)]
mod tests;
