//! [`Dir`]: a directory that is opened once and then used through its descriptor.
//!
//! 1. On Linux, files are accessed relative to the descriptor. A `chdir`, a `chroot`, a rename, or
//!    the loss of access to a parent directory does not affect them. Other platforms use the
//!    absolute path, which is valid until the directory is renamed.
//! 2. Renaming, removing and syncing need no additional descriptor.
//! 3. [`is_in_place`](Dir::is_in_place) checks whether the next open of the log would find this
//!    directory.
//!
//! Threading: any thread may call any method.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use crate::error::Result;
use crate::error::retry::twice;
use crate::filesystem::has_mandatory_locks;
use crate::io::dir::fs::{Entry, OpenMode};
#[cfg(unix)]
use crate::io::dir::fs::{FileIdentity, identity};
use crate::sync::Process;
use crate::sys::{self, ProcessFile};

#[cfg(test)]
thread_local! {
    /// How many listings this thread has made.
    pub(crate) static LISTED: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// An open directory, or the path of one that could not be opened.
#[derive(Debug)]
pub(crate) struct Dir {
    /// The path as the caller gave it.
    shown: PathBuf,
    /// The absolute path, or `shown` if the process cannot use the absolute path.
    path: PathBuf,
    open: Option<ProcessFile>,
    process: Process,
    #[cfg(unix)]
    location: Option<Location>,
    /// A lock on a file blocks I/O through other descriptors.
    pub(crate) has_mandatory_locks: bool,
}

/// Where a directory was when it was opened.
#[cfg(unix)]
#[derive(Debug)]
struct Location {
    own: FileIdentity,
    /// The root directory of the process, which changes with a `chroot`.
    root: Option<FileIdentity>,
    /// The parent, and the path from the directory through that parent to itself: `../name`.
    parent: Option<(FileIdentity, PathBuf)>,
}

impl Dir {
    /// Opens `shown` if it exists.
    pub(crate) fn new(shown: PathBuf) -> Dir {
        let is_usable = |path: &PathBuf| match fs::metadata(path) {
            Ok(_) => true,
            Err(error) => error.kind() == ErrorKind::NotFound,
        };
        let path = std::path::absolute(&shown).ok().filter(is_usable);
        // Without the descriptor, the file system and the rights are unknown for good, which a
        // passing error must not cause.
        let open = cfg!(unix).then(|| twice(|| open_dir(&shown)).ok()).flatten();
        let dir = Dir {
            path: path.unwrap_or_else(|| shown.clone()),
            shown,
            has_mandatory_locks: open.as_ref().is_some_and(has_mandatory_locks),
            open: open.map(ProcessFile::new),
            process: Process::current(),
            #[cfg(unix)]
            location: None,
        };
        #[cfg(unix)]
        let dir = Dir { location: dir.locate(), ..dir };
        dir
    }

    /// The path for messages.
    pub(crate) fn shown(&self) -> &Path {
        &self.shown
    }

    pub(crate) fn file(&self) -> Option<&File> {
        self.open.as_ref()?.get().ok()
    }

    /// Like [`file`](Self::file), but a forked child fails instead of falling back to the path.
    fn descriptor(&self) -> io::Result<Option<&File>> {
        self.open.as_ref().map(ProcessFile::get).transpose()
    }

    /// Fails in a forked child.
    pub(crate) fn require_own_process(&self) -> Result<()> {
        self.process.require_own(&self.shown)
    }

    /// A path to the directory, for calls that take no descriptor. With `/proc` mounted, it is
    /// valid even after a rename.
    pub(crate) fn real_path(&self) -> PathBuf {
        #[cfg(target_os = "linux")]
        if let (Some(open), Some(location)) = (self.file(), &self.location) {
            // `/proc/self` refers to the main thread, which may exit before the process does.
            let fd = std::os::fd::AsRawFd::as_raw_fd(open);
            let path = PathBuf::from(format!("/proc/thread-self/fd/{fd}"));
            if identify(&path).is_ok_and(|found| found == location.own) {
                return path;
            }
        }
        self.path.clone()
    }

    /// Opens a regular file; returns it with its length.
    pub(crate) fn open(&self, name: &str, mode: OpenMode) -> io::Result<(File, u64)> {
        self.open_creating(name, mode, 0o666)
    }

    /// Like [`open`](Self::open), with the permission bits for a file that it creates.
    pub(super) fn open_creating(
        &self,
        name: &str,
        mode: OpenMode,
        bits: u32,
    ) -> io::Result<(File, u64)> {
        #[cfg(target_os = "linux")]
        if let Some(open) = self.descriptor()? {
            return mode.open_at(open, name, bits);
        }
        mode.open_creating(&self.path.join(name), bits)
    }

    /// Describes the entry `name`, without following a symbolic link.
    pub(crate) fn entry(&self, name: impl AsRef<Path>) -> io::Result<Entry> {
        #[cfg(target_os = "linux")]
        if let Some(open) = self.descriptor()? {
            let found = sys::at::stat(open, name)?;
            let uid = found.st_uid;
            let gid = found.st_gid;
            let mode = found.st_mode;
            let is_file = mode & libc::S_IFMT == libc::S_IFREG;
            let identity = (found.st_dev, found.st_ino);
            #[allow(clippy::useless_conversion, reason = "the times have 32 bits on some targets")]
            let version = (found.st_size as u64, found.st_mtime.into(), found.st_mtime_nsec.into());
            let is_shared = found.st_nlink > 1;
            return Ok(Entry { is_file, is_shared, identity, uid, gid, mode, version });
        }
        fs::symlink_metadata(self.path.join(name)).map(|found| Entry::of(&found))
    }

    /// All names. One that is not UTF-8 is converted lossily: it belongs to no log, but it shows
    /// that the directory is not empty.
    pub(crate) fn list(&self) -> io::Result<Vec<String>> {
        #[cfg(test)]
        LISTED.set(LISTED.get() + 1);
        #[cfg(target_os = "linux")]
        if let Some(open) = self.descriptor()? {
            return sys::at::list(open);
        }
        sys::fill_standard_streams();
        let entries = fs::read_dir(&self.path)?;
        entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }

    pub(crate) fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        #[cfg(target_os = "linux")]
        if let Some(open) = self.descriptor()? {
            return sys::at::rename(open, from, to);
        }
        fs::rename(self.path.join(from), self.path.join(to))
    }

    pub(crate) fn remove(&self, name: &str) -> io::Result<()> {
        #[cfg(target_os = "linux")]
        if let Some(open) = self.descriptor()? {
            return sys::at::remove(open, name);
        }
        fs::remove_file(self.path.join(name))
    }

    /// Makes creations, renames and removals in the directory durable.
    pub(crate) fn sync(&self) -> io::Result<()> {
        match self.descriptor()? {
            Some(open) => open.sync_all(),
            None => sync_dir(&self.path),
        }
    }

    /// Makes the directory's own name durable. If the process may not open the parent, Linux syncs
    /// the whole file system instead.
    pub(crate) fn sync_parent(&self) -> io::Result<()> {
        // On Windows, syncing a directory covers its name. A mount point has no name to sync.
        if cfg!(windows) || self.is_mount_point() {
            return Ok(());
        }
        let is_denied = |error: &io::Error| error.kind() == ErrorKind::PermissionDenied;
        #[cfg(target_os = "linux")]
        if let Some(open) = self.descriptor()? {
            let parent = sys::at::open(open, "..", libc::O_RDONLY | libc::O_DIRECTORY);
            return match parent.and_then(|parent| parent.sync_all()) {
                Err(error) if is_denied(&error) => sys::sync_file_system(open),
                synced => synced,
            };
        }
        match sync_dir(&self.path.join("..")) {
            Err(error) if is_denied(&error) => Ok(()),
            synced => synced,
        }
    }
}

#[cfg(unix)]
impl Dir {
    fn locate(&self) -> Option<Location> {
        let own = identity(&self.file()?.metadata().ok()?);
        let through_parent = |path: &Path| {
            let back = Path::new("..").join(path.file_name()?);
            let parent = self.entry("..").ok()?.identity;
            (self.entry(&back).ok()?.identity == own).then_some((parent, back))
        };
        // The path may end in a symbolic link or in `..`.
        let resolved = || through_parent(&fs::canonicalize(&self.shown).ok()?);
        let parent = through_parent(&self.path).or_else(resolved);
        Some(Location { own, root: identify(Path::new("/")).ok(), parent })
    }

    fn is_mount_point(&self) -> bool {
        let devices = [".", ".."].map(|name| self.entry(name).map(|entry| entry.identity.0));
        matches!(devices, [Ok(own), Ok(parent)] if own != parent)
    }

    /// Whether the directory is still where it was opened. Returns false if another directory has
    /// replaced it, and `NotFound` if it was moved or deleted.
    pub(crate) fn is_in_place(&self) -> io::Result<bool> {
        let (Some(open), Some(location)) = (self.descriptor()?, &self.location) else {
            return Ok(true);
        };
        let is_at = |path: &Path| identify(path).map(|found| found == location.own);
        let by_path = is_at(&self.path);
        // A relative path stays valid when the working directory is renamed.
        if matches!(by_path, Ok(true)) || matches!(is_at(&self.shown), Ok(true)) {
            return Ok(true);
        }
        let is_denied = |error: &io::Error| error.kind() == ErrorKind::PermissionDenied;
        let is_conclusive = self.path.is_absolute()
            && !by_path.as_ref().is_err_and(is_denied)
            && identify(Path::new("/")).ok() == location.root;
        if is_conclusive {
            return by_path;
        }
        // The process can no longer follow the path, so check the entry in the parent.
        let not_found = || Err(io::Error::from_raw_os_error(libc::ENOENT));
        if std::os::unix::fs::MetadataExt::nlink(&open.metadata()?) == 0 {
            return not_found();
        }
        let Some((parent, back)) = &location.parent else { return Ok(true) };
        let by_parent = self.entry("..").and_then(|now| match now.identity {
            // The directory has become the root of the process, which hides its parent.
            now if now == location.own => Ok(true),
            now if now == *parent => Ok(self.entry(back)?.identity == location.own),
            _ => not_found(),
        });
        by_parent.or_else(|error| if is_denied(&error) { Ok(true) } else { Err(error) })
    }
}

#[cfg(not(unix))]
impl Dir {
    fn is_mount_point(&self) -> bool {
        false
    }

    pub(crate) fn is_in_place(&self) -> io::Result<bool> {
        Ok(true)
    }
}

#[cfg(unix)]
fn identify(path: &Path) -> io::Result<FileIdentity> {
    fs::metadata(path).map(|found| identity(&found))
}

fn open_dir(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::custom_flags(&mut options, libc::O_DIRECTORY);
    sys::open_file(options.read(true), path)
}

#[cfg(unix)]
fn sync_dir(dir: &Path) -> io::Result<()> {
    open_dir(dir)?.sync_all()
}

#[cfg(not(unix))]
use sync_by_new_file as sync_dir;

/// Windows cannot sync a directory. NTFS journals name changes in order, so syncing a new file
/// makes all earlier changes durable. After a crash, the leftover file counts as a spare.
#[cfg(any(not(unix), test))]
fn sync_by_new_file(dir: &Path) -> io::Result<()> {
    use std::sync::atomic::{AtomicU64, Ordering};
    static NEXT: AtomicU64 = AtomicU64::new(u64::MAX);
    loop {
        let number = NEXT.fetch_sub(1, Ordering::Relaxed);
        let path = dir.join(format!("spare-{number:020}.tmp"));
        match File::create_new(&path) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            created => {
                let synced = created?.sync_all();
                return fs::remove_file(&path).and(synced);
            }
        }
    }
}

#[cfg(unix)]
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_that_is_renamed_or_replaced_is_still_the_one_that_was_opened() {
        let parent = tempfile::tempdir().unwrap();
        let (path, away) = (parent.path().join("dir"), parent.path().join("away"));
        fs::create_dir(&path).unwrap();
        fs::write(path.join("mine"), "1").unwrap();
        let dir = Dir::new(path.clone());
        assert!(dir.is_in_place().unwrap());
        fs::rename(&path, &away).unwrap();
        assert_eq!(dir.is_in_place().unwrap_err().kind(), ErrorKind::NotFound);
        fs::create_dir(&path).unwrap();
        assert!(!dir.is_in_place().unwrap());
        if cfg!(target_os = "linux") {
            assert_eq!(dir.list().unwrap(), ["mine"]);
            assert_eq!(fs::read(dir.real_path().join("mine")).unwrap(), b"1");
        }
        dir.sync().unwrap();
        dir.sync_parent().unwrap();
    }

    #[test]
    fn a_sync_by_a_new_file_takes_no_name_that_exists_and_leaves_nothing_behind() {
        let dir = tempfile::tempdir().unwrap();
        let taken = dir.path().join(format!("spare-{}.tmp", u64::MAX));
        fs::write(&taken, "1").unwrap();
        sync_by_new_file(dir.path()).unwrap();
        assert_eq!(fs::read(taken).unwrap(), b"1");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
        assert!(sync_by_new_file(&dir.path().join("missing")).is_err());
    }

    #[test]
    fn a_directory_that_is_not_there_yet_is_found_by_its_path() {
        let parent = tempfile::tempdir().unwrap();
        let dir = Dir::new(parent.path().join("dir"));
        assert!(dir.sync().is_err());
        fs::create_dir(dir.real_path()).unwrap();
        dir.sync().unwrap();
        dir.sync_parent().unwrap();
        assert!(dir.is_in_place().unwrap());
    }
}
