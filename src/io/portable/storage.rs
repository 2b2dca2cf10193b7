//! [`StdStorage`]: a [`Storage`] on the real file system, for every platform.
//!
//! A failed [`lock`](Storage::lock) changes nothing, because the lock file is written only under
//! the lock. Locks use `flock`: they belong to a file rather than a name, and do not block readers,
//! except on Windows and SMB.
//!
//! In a forked child, every operation fails with [`Error::Forked`], as do those of the open files.
//!
//! Threading: any thread may call any method.

use std::collections::BTreeSet;
use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
#[cfg(unix)]
use std::{sync::OnceLock, time::Instant};

use crate::error::{Error, Result, calls};
#[cfg(target_os = "linux")]
use crate::filesystem::Filesystem;
use crate::filesystem::is_linked_on_server;
#[cfg(target_os = "linux")]
use crate::io::DirWatch;
use crate::io::dir::Dir;
#[cfg(unix)]
use crate::io::dir::fs::identity;
use crate::io::dir::fs::{FileLock, OpenMode, read_at, write_all_at};
#[cfg(target_os = "linux")]
use crate::io::dir::inotify::Inotify;
#[cfg(unix)]
use crate::io::dir::joining::Joining;
#[cfg(unix)]
use crate::io::dir::kept::{self, Kept};
#[cfg(unix)]
use crate::io::dir::listing::SharedListing;
#[cfg(unix)]
use crate::io::dir::spares::Spares;
#[cfg(unix)]
use crate::io::dir::writable::{WritableDir, replace_lock_file};
use crate::io::paced::{PacedFile, Pacer};
use crate::io::portable::file::StdFile;
#[cfg(unix)]
use crate::io::writable::WritableFile;
use crate::io::{Access, BallastLock, Eviction, LockGuard, Storage, StorageFile};
#[cfg(unix)]
use crate::shard::ShardId;
use crate::sync::plain::Mutex;
#[cfg(unix)]
use crate::sync::plain::MutexGuard;

/// A directory of the file system.
#[derive(Debug)]
pub struct StdStorage {
    dir: Arc<Dir>,
    /// The files that must keep their names; see [`Storage::must_keep`].
    #[cfg(unix)]
    kept: Arc<Mutex<Kept>>,
    #[cfg(unix)]
    joining: Arc<Joining>,
    #[cfg(unix)]
    spares: Spares,
    #[cfg(unix)]
    listing: OnceLock<Arc<SharedListing>>,
    /// The oldest lock that is held, which is the log's. The headroom is past its file's end.
    first_lock: Mutex<Weak<FileLock>>,
    ballast_lock: Option<BallastLock>,
    /// See [`with_names`](Self::with_names).
    names: Option<Mutex<BTreeSet<String>>>,
    eviction: Eviction,
    pacer: Option<Arc<Pacer>>,
}

impl StdStorage {
    /// A storage for `dir`, which must exist before the first use. If it exists now, Linux uses its
    /// descriptor from then on, even if the path is renamed or replaced. Otherwise files are
    /// accessed by absolute path.
    pub fn new(dir: impl Into<PathBuf>) -> StdStorage {
        let dir = Arc::new(Dir::new(dir.into()));
        StdStorage {
            ballast_lock: dir.file().and_then(BallastLock::of),
            dir,
            #[cfg(unix)]
            kept: Arc::default(),
            #[cfg(unix)]
            joining: Arc::default(),
            #[cfg(unix)]
            spares: Spares::default(),
            #[cfg(unix)]
            listing: OnceLock::new(),
            first_lock: Mutex::default(),
            names: None,
            eviction: Eviction::Range,
            pacer: None,
        }
    }

    /// A storage that lists `names`, with the changes that it makes itself, instead of reading the
    /// directory. It is for one shard of a directory that no other process changes.
    pub(crate) fn with_names(dir: &Path, names: Vec<String>) -> StdStorage {
        StdStorage { names: Some(Mutex::new(BTreeSet::from_iter(names))), ..StdStorage::new(dir) }
    }

    fn note_created(&self, name: &str) {
        if let Some(names) = &self.names {
            names.lock().insert(name.to_owned());
        }
    }

    fn note_removed(&self, name: &str) {
        if let Some(names) = &self.names {
            names.lock().remove(name);
        }
    }

    /// Fails in a forked child, where the lock may be held forever.
    #[cfg(unix)]
    fn kept(&self) -> Result<MutexGuard<'_, Kept>> {
        self.dir.require_own_process()?;
        Ok(self.kept.lock())
    }

    /// Call this before the log itself removes or renames a file.
    #[cfg(unix)]
    fn forget(&self, name: &str) -> Result<()> {
        self.kept()?.forget(name);
        self.spares.forget(name);
        Ok(())
    }

    fn replaced(&self) -> Error {
        let why = "another directory is there now; the log stopped, and its acknowledged records \
                   are in the directory that was there before";
        Error::io("find the log by its path", self.dir.shown(), io::Error::other(why))
    }

    /// Whether `name` exists and is not a regular file.
    pub(crate) fn is_irregular(&self, name: &str) -> bool {
        self.dir.entry(name).is_ok_and(|entry| !entry.is_file)
    }

    /// Chooses what the [uncached reads](StorageFile::read_uncached_at) of its files evict.
    pub(crate) fn with_eviction(self, eviction: Eviction) -> StdStorage {
        StdStorage { eviction, ..self }
    }

    /// Paces all writes and bulk reads, for the directory of a copy.
    pub(crate) fn with_pacer(self, pacer: Option<Arc<Pacer>>) -> StdStorage {
        StdStorage { pacer, ..self }
    }

    /// Opens a file in a mode that may create it. Returns it with its length.
    fn create(&self, name: &str, mode: OpenMode) -> io::Result<(File, u64)> {
        #[cfg(unix)]
        return self.joining.create(&self.dir, name, mode);
        #[cfg(not(unix))]
        self.dir.open(name, mode)
    }

    fn open_file(&self, name: &str, access: Access) -> Result<StdFile> {
        self.dir.require_own_process()?;
        let is_new = access == Access::Create;
        let op = if is_new { "create" } else { calls::OPEN };
        let mode = OpenMode::Buffered(access);
        let opened = if is_new { self.create(name, mode) } else { self.dir.open(name, mode) };
        let (file, bytes) = opened.map_err(|source| Error::io(op, self.path(name), source))?;
        if is_new {
            self.note_created(name);
        }
        let mut file = StdFile::new(file, self.dir.clone(), name, bytes, is_new);
        file.eviction = self.eviction.clone();
        file.pacer.clone_from(&self.pacer);
        Ok(file)
    }

    /// Moves a lock that was just taken to a file that no other directory shares.
    #[cfg(unix)]
    fn unshare_lock(&self, name: &str, lock: FileLock) -> Result<FileLock> {
        // This lock is the only one there, and a locked file may not be replaceable.
        if self.dir.has_mandatory_locks {
            return Ok(lock);
        }
        let own = lock.file().and_then(File::metadata);
        let (Ok(own), Ok(named)) = (own, self.dir.entry(name)) else { return Ok(lock) };
        if named.identity != identity(&own) {
            // Another process has replaced the file since it was opened, and holds the new one.
            return Err(Error::Locked { pid: None, path: self.path(name) });
        }
        // On a full disk the shared file has to do. It is then not written.
        if named.is_shared
            && let Ok(file) = replace_lock_file(&self.dir, &self.joining, name, &own)
        {
            return Ok(FileLock::held(file));
        }
        Ok(lock)
    }

    fn path(&self, name: &str) -> PathBuf {
        debug_assert!(!name.is_empty() && !name.contains(['/', '\\']), "{name:?} is not a name");
        self.dir.shown().join(name)
    }
}

impl Storage for StdStorage {
    fn dir(&self) -> &Path {
        self.dir.shown()
    }

    fn real_path(&self, name: &str) -> PathBuf {
        self.dir.real_path().join(name)
    }

    fn dir_file(&self) -> Option<&File> {
        self.dir.file()
    }

    fn check_place(&self) -> Result<()> {
        self.dir.require_own_process()?;
        match self.dir.is_in_place() {
            Ok(true) => self.check_kept(),
            Ok(false) => Err(self.replaced()),
            Err(error) => Err(Error::io("find the log by its path", self.dir.shown(), error)),
        }
    }

    #[cfg(unix)]
    fn check_present(&self, sealed_max: usize) -> Result<bool> {
        let is_over = self.kept()?.check_present(&self.dir, sealed_max)?;
        // A directory that was only moved has lost nothing, and may come back.
        match self.dir.is_in_place() {
            Ok(false) => Err(self.replaced()),
            _ => Ok(is_over),
        }
    }

    #[cfg(unix)]
    fn must_keep(&self, name: &str) -> Result<()> {
        self.kept()?.keep_written(&self.dir, name)
    }

    #[cfg(unix)]
    fn check_kept(&self) -> Result<()> {
        self.kept()?.check_written(&self.dir)
    }

    #[cfg(unix)]
    fn keep_sealed(&self, name: &str) -> Result<()> {
        self.kept()?.keep_sealed(&self.dir, name)
    }

    fn list(&self) -> Result<Vec<String>> {
        self.dir.require_own_process()?;
        if let Some(names) = &self.names {
            return Ok(names.lock().iter().cloned().collect());
        }
        self.dir.list().map_err(|source| Error::io("list", self.dir.shown(), source))
    }

    #[cfg(unix)]
    fn list_recent(&self, shard: ShardId) -> Result<Vec<String>> {
        self.dir.require_own_process()?;
        let listing = self.listing.get_or_init(|| SharedListing::of(&self.dir));
        let names = listing.names(&self.dir, shard, Instant::now());
        names.map_err(|source| Error::io("list", self.dir.shown(), source))
    }

    fn has(&self, name: &str) -> Result<bool> {
        self.dir.require_own_process()?;
        match self.dir.entry(name) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            found => {
                found.map(|it| it.is_file).map_err(|it| Error::io("stat", self.path(name), it))
            }
        }
    }

    fn open(&self, name: &str, access: Access) -> Result<Box<dyn StorageFile>> {
        let file = self.open_file(name, access)?;
        #[cfg(unix)]
        if access != Access::Read {
            let dir = WritableDir {
                dir: Arc::clone(&self.dir),
                kept: Arc::clone(&self.kept),
                joining: Arc::clone(&self.joining),
            };
            return Ok(Box::new(WritableFile::new(dir, file, name)));
        }
        match &self.pacer {
            Some(pacer) if access == Access::Read => {
                Ok(Box::new(PacedFile::new(Arc::new(file), u64::MAX, pacer)))
            }
            _ => Ok(Box::new(file)),
        }
    }

    fn open_for_commits(&self, name: &str) -> Result<Box<dyn StorageFile>> {
        let file = self.open_file(name, Access::Write)?;
        self.register_spare(name, file.file()?)?;
        Ok(Box::new(file))
    }

    #[cfg(unix)]
    fn register_spare(&self, name: &str, file: &File) -> Result<()> {
        self.dir.require_own_process()?;
        // Once its lease has expired, an NFSv4 client fails the writes through a descriptor that
        // had a lock, but reopens any other and continues. The lock is shared, like a reader's pin.
        #[cfg(target_os = "linux")]
        if crate::filesystem::is_nfs(file) {
            let _best_effort = file.try_lock_shared();
        }
        self.joining.renew(&self.dir, name, file);
        self.spares.register(name, file).map_err(|it| Error::io("stat", self.path(name), it))
    }

    #[cfg(unix)]
    fn install(&self, from: &str, to: &str) -> Result<()> {
        self.dir.require_own_process()?;
        let installed = self.spares.install(&self.dir, from, to);
        installed.map_err(|source| Error::io(calls::RENAME, self.path(from), source))
    }

    fn is_shared(&self, name: &str) -> bool {
        let Ok(entry) = self.dir.entry(name) else { return false };
        let is_hidden = self.dir.has_mandatory_locks
            && self.dir.file().is_some_and(|dir| is_linked_on_server(dir, name));
        entry.is_file && (entry.is_shared || is_hidden)
    }

    #[cfg(unix)]
    fn resizing(&self, name: &str, resize: &dyn Fn() -> Result<()>) -> Result<()> {
        kept::resizing(&self.kept, &self.dir, name, resize)
    }

    fn rename(&self, from: &str, to: &str) -> Result<()> {
        #[cfg(unix)]
        self.forget(from)?;
        self.dir
            .rename(from, to)
            .map_err(|source| Error::io(calls::RENAME, self.path(from), source))?;
        self.note_removed(from);
        self.note_created(to);
        Ok(())
    }

    #[cfg(unix)]
    fn recycle(&self, from: &str, to: &str) -> Result<bool> {
        self.dir.require_own_process()?;
        // Readers cannot pin files there, so any file may be in use.
        if self.dir.has_mandatory_locks {
            return Ok(false);
        }
        if self.is_shared(from) {
            return Ok(false);
        }
        // NFS grants an exclusive lock only on a file that is open for writing.
        let opened = self.dir.open(from, OpenMode::Buffered(Access::Write));
        // If the pin cannot be checked, let the caller remove the file, which needs no descriptor.
        let Ok((file, _)) = opened else { return Ok(false) };
        let is_pinned = matches!(file.try_lock(), Err(TryLockError::WouldBlock));
        if is_pinned {
            return Ok(false);
        }
        // Hold the lock during the rename, so that a reader that pins the file later sees the new
        // name.
        let _lock = FileLock::held(file);
        match self.rename(from, to) {
            Err(error) if error.is_shortage() => Ok(false),
            renamed => renamed.map(|()| true),
        }
    }

    #[cfg(target_os = "linux")]
    fn hold_headroom(&self, hold: bool) {
        let Some(lock) = self.first_lock.lock().upgrade() else { return };
        let Ok(file) = lock.file() else { return };
        let _best_effort = if hold {
            let reserve = |offset, bytes| crate::sys::preallocate_past_end(file, offset, bytes);
            let all = crate::filesystem::rename_bytes(file);
            let parts = 16;
            // XFS allocates nothing unless the whole request fits.
            reserve(0, all)
                .or_else(|_| (0..parts).try_for_each(|n| reserve(n * all / parts, all / parts)))
        } else {
            file.metadata().and_then(|found| file.set_len(found.len()))
        };
    }

    fn ballast_lock(&self) -> Option<&BallastLock> {
        self.ballast_lock.as_ref()
    }

    fn remove(&self, name: &str) -> Result<()> {
        #[cfg(unix)]
        self.forget(name)?;
        self.dir.remove(name).map_err(|source| Error::io("remove", self.path(name), source))?;
        self.note_removed(name);
        Ok(())
    }

    fn sync_dir(&self) -> Result<()> {
        self.dir.require_own_process()?;
        let failed = |source| Error::io(calls::SYNC_DIR, self.dir.shown(), source);
        self.dir.sync().map_err(failed)
    }

    fn sync_parent(&self) -> Result<()> {
        self.dir.require_own_process()?;
        let failed = |source| Error::io(calls::SYNC_PARENT, self.dir.shown(), source);
        self.dir.sync_parent().map_err(failed)
    }

    #[cfg(target_os = "linux")]
    fn watch(&self, shard: ShardId) -> Option<Box<dyn DirWatch>> {
        // inotify does not report writes by other machines.
        if Filesystem::of(self.dir.file()).is_remote {
            return None;
        }
        // Without `/proc`, the path may refer to another directory; the caller then polls.
        let path = self.dir.real_path();
        let own = self.dir.entry(".").ok()?.identity;
        let is_same = std::fs::metadata(&path).is_ok_and(|found| identity(&found) == own);
        if !is_same {
            return None;
        }
        Some(Box::new(Inotify::new(&self.dir, shard).ok()?))
    }

    fn lock(&self, name: &str) -> Result<Box<dyn LockGuard>> {
        self.dir.require_own_process()?;
        let path = self.path(name);
        let (file, bytes) = self
            .create(name, OpenMode::Lock)
            .map_err(|source| Error::io(calls::OPEN, &path, source))?;
        self.note_created(name);
        match FileLock::try_lock(&file) {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                return Err(Error::Locked { pid: read_pid(&file), path });
            }
            Err(TryLockError::Error(source)) => return Err(Error::io("lock", path, source)),
        }
        let lock = FileLock::held(file);
        #[cfg(unix)]
        let lock = self.unshare_lock(name, lock)?;
        let lock = LockFile { lock: Arc::new(lock), path, is_new: bytes == 0 };
        if !lock.is_new {
            // Write it now, or the file would name the previous process during recovery.
            lock.write_pid()?;
        }
        let mut first = self.first_lock.lock();
        if first.strong_count() == 0 {
            *first = Arc::downgrade(&lock.lock);
        }
        Ok(Box::new(lock))
    }
}

#[cfg(feature = "datawal")]
impl FileLock {
    /// Opens or creates the lock file `name` in `dir`, without locking it. Returns it with its
    /// length.
    pub(crate) fn open(dir: &Path, name: &str) -> io::Result<(File, u64)> {
        StdStorage::new(dir).create(name, OpenMode::Lock)
    }
}

/// A locked file that contains the holder's process id.
#[derive(Debug)]
struct LockFile {
    lock: Arc<FileLock>,
    path: PathBuf,
    is_new: bool,
}

impl LockFile {
    fn write_pid(&self) -> Result<()> {
        if self.lock.is_shared() {
            return Ok(());
        }
        let file = self.lock.file().map_err(|source| Error::io("write", &self.path, source))?;
        let pid = format!("{}\n", std::process::id());
        // Overwrite in place, which works even on a full disk. That reads the block, so a bad one
        // has to be freed first.
        let written = write_all_at(file, pid.as_bytes(), 0)
            .or_else(|_| file.set_len(0).and_then(|()| write_all_at(file, pid.as_bytes(), 0)))
            .and_then(|()| file.set_len(pid.len() as u64))
            .map_err(|source| Error::io("write", &self.path, source));
        written.or_else(|error| if error.is_shortage() { Ok(()) } else { Err(error) })
    }
}

impl LockGuard for LockFile {
    fn sign(&self) -> Result<()> {
        if self.is_new { self.write_pid() } else { Ok(()) }
    }

    fn show(&self, number: u64) {
        self.lock.show(number);
    }
}

fn read_pid(file: &File) -> Option<u32> {
    let mut bytes = [0; 16];
    let len = read_at(file, &mut bytes, 0).ok()?;
    std::str::from_utf8(bytes.get(..len)?).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests;
