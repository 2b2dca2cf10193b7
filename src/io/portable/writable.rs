//! [`WritableFile`]: a file that is never changed while it has another hard link, on Unix.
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
//!    file by deleting it first, which breaks invariant 1.
//!
//! Threading: any thread may call any method. Only one handle at a time may change a file.

use std::fs::{File, Metadata, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::sync::{Arc, Weak};

use crate::error::{Error, Result, calls};
use crate::filesystem::is_linked_on_server;
use crate::io::portable::dir::Dir;
use crate::io::portable::file::StdFile;
use crate::io::portable::fs::{OpenMode, identity};
use crate::io::portable::kept::{self, Kept};
use crate::io::portable::owner::try_set_owner;
use crate::io::{Access, LockGuard, StorageFile, UNSHARE_SUFFIX};
use crate::sync::plain::{Mutex, MutexGuard};

const COPY_BUFFER_BYTES: u64 = 256 << 10;

#[derive(Debug)]
pub(super) struct WritableFile {
    dir: Arc<Dir>,
    kept: Arc<Mutex<Kept>>,
    name: String,
    current: Mutex<Current>,
}

#[derive(Debug)]
struct Current {
    file: StdFile,
    lock: Weak<MovableLock>,
    /// Why the name of the copy is not durable. No later change could be durable either.
    failure: Option<Error>,
}

/// The lock of whichever file has the name.
#[derive(Debug)]
struct MovableLock(Mutex<Option<Box<dyn LockGuard>>>);

impl LockGuard for Arc<MovableLock> {}

impl WritableFile {
    pub(super) fn new(file: StdFile, name: &str, dir: Arc<Dir>, kept: Arc<Mutex<Kept>>) -> Self {
        let current = Mutex::new(Current { file, lock: Weak::new(), failure: None });
        WritableFile { dir, kept, name: name.to_owned(), current }
    }

    /// Fails in a forked child, where the mutex may be held forever.
    fn current(&self) -> Result<MutexGuard<'_, Current>> {
        self.dir.require_own_process()?;
        Ok(self.current.lock())
    }

    /// The file, with no other link. A copy gets only the first `bytes_max` bytes.
    fn unshared(&self, bytes_max: u64) -> Result<MutexGuard<'_, Current>> {
        let mut current = self.current()?;
        if let Some(failure) = &current.failure {
            return Err(failure.clone());
        }
        // With any other kind, a link would poison an open log at its next write of `state`.
        self.refuse_link_on_smb(&current.file, ErrorKind::StorageFull)?;
        let found = current.file.metadata()?;
        if found.nlink() > 1 {
            let unshared = self.unshare(&mut current, &found, found.len().min(bytes_max));
            unshared.map_err(|error| {
                // Best effort: the next attempt or the next recovery removes it otherwise.
                let _removed = self.dir.remove(&temp_name(&self.name));
                self.explained(error)
            })?;
        }
        Ok(current)
    }

    /// Invariant 4.
    fn refuse_link_on_smb(&self, file: &StdFile, kind: ErrorKind) -> Result<()> {
        if !self.dir.has_mandatory_locks {
            return Ok(());
        }
        if file.metadata()?.nlink() <= 1 && !is_linked_on_server(file.file()?, "") {
            return Ok(());
        }
        let name = &self.name;
        let why = format!(
            "`{name}` has another hard link, and SMB cannot replace it safely; delete the other \
             links, or use a full copy of the directory"
        );
        Err(Error::io("change", self.dir.shown().join(name), io::Error::new(kind, why)))
    }

    fn unshare(&self, current: &mut Current, old: &Metadata, bytes: u64) -> Result<()> {
        let temp = temp_name(&self.name);
        let failed = |op, source| Error::io(op, self.dir.shown().join(&temp), source);
        let file = create_like(&self.dir, &temp, old).map_err(|it| failed("create", it))?;
        let mut copy = StdFile::new(file, Arc::clone(&self.dir), &temp, 0, true);
        copy_durably(&current.file, &copy, bytes)?;
        let lock = current.lock.upgrade();
        let new_lock = if lock.is_some() { copy.lock()? } else { None };
        self.kept.lock().replace(&self.dir, &self.name, identity(old), &temp)?;
        copy.set_name(&self.name);
        current.file = copy;
        let synced = self.dir.sync();
        if let Some(lock) = lock {
            *lock.0.lock() = new_lock;
        }
        // The kind is hidden, because callers repeat a change that has found no space.
        let failed = |it| Error::io(calls::SYNC_DIR, self.dir.shown(), io::Error::other(it));
        synced.map_err(failed).inspect_err(|error| current.failure = Some(error.clone()))
    }

    /// Adds why a change needed a new file.
    fn explained(&self, error: Error) -> Error {
        let Error::Io { source, .. } = &error else { return error };
        // A lack of descriptors or memory changes nothing either, and must not poison the log.
        let kind = if error.is_shortage() { ErrorKind::StorageFull } else { ErrorKind::Other };
        let name = &self.name;
        let why = format!("`{name}` has another hard link, so it must be copied first: {source}");
        Error::io("change", self.dir.shown().join(name), io::Error::new(kind, why))
    }
}

#[deny(clippy::missing_trait_methods)]
impl StorageFile for WritableFile {
    fn bytes(&self) -> Result<u64> {
        self.current()?.file.bytes()
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        self.current()?.file.read_at(buf, offset)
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
        kept::resizing(&self.kept, &self.dir, &self.name, &resize)
    }

    fn lock(&self) -> Result<Option<Box<dyn LockGuard>>> {
        self.refuse_link_on_smb(&self.current()?.file, ErrorKind::Other)?;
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

/// Replaces the lock file `name`, which the caller holds, with an empty one that is locked too.
/// Nothing is synced, because no lock outlasts a crash.
pub(super) fn replace_lock_file(dir: &Dir, name: &str, old: &Metadata) -> io::Result<File> {
    let temp = temp_name(name);
    let file = create_like(dir, &temp, old)?;
    let locked = file.try_lock().map_err(io::Error::from);
    if let Err(error) = locked.and_then(|()| dir.rename(&temp, name)) {
        // Best effort: the next attempt removes it otherwise.
        let _removed = dir.remove(&temp);
        return Err(error);
    }
    Ok(file)
}

fn temp_name(name: &str) -> String {
    format!("{name}{UNSHARE_SUFFIX}")
}

/// Creates the empty file `temp` with the owner and the mode of `old`.
fn create_like(dir: &Dir, temp: &str, old: &Metadata) -> io::Result<File> {
    // If a leftover cannot be removed, the creation fails.
    let _removed = dir.remove(temp);
    let (file, _) = dir.open(temp, OpenMode::Buffered(Access::Create))?;
    // Best effort: not every file system has modes, and only root can give a file away.
    let _mode = file.set_permissions(Permissions::from_mode(old.mode() & 0o777));
    try_set_owner(&file, old.uid(), old.gid());
    Ok(file)
}

/// Zeros are written too, so that later overwrites need no space.
fn copy_durably(from: &StdFile, to: &StdFile, bytes: u64) -> Result<()> {
    let mut buf = vec![0; bytes.min(COPY_BUFFER_BYTES) as usize];
    for offset in (0..bytes).step_by(COPY_BUFFER_BYTES as usize) {
        let wanted = (bytes - offset).min(COPY_BUFFER_BYTES) as usize;
        let len = from.read_at(&mut buf[..wanted], offset)?;
        to.write_at(&buf[..len], offset)?;
    }
    to.sync()
}
