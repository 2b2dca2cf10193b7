//! Platform-specific helpers for [`StdStorage`](crate::io::StdStorage): opening regular files,
//! positional I/O, locks and file identity.
//!
//! Unix uses `pread` and `pwrite`; the Windows equivalents also move the file position. Only Unix
//! identifies files by inode and can refuse to follow symbolic links.

use std::fs::{File, Metadata, OpenOptions, TryLockError};
use std::io;
#[cfg(unix)]
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::filesystem::{has_mandatory_locks, is_linked_on_server, is_local, lock_error};
use crate::io::{Access, LockGuard};
use crate::sync::plain::Mutex;
use crate::sys::byte_locks::{lock_byte, unlock_byte};
use crate::sys::{self, ProcessFile};

/// How to open a file. Only regular files open: symbolic links and FIFOs are rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OpenMode {
    Buffered(Access),
    /// With `O_DIRECT`.
    #[cfg(target_os = "linux")]
    Direct(Access),
    /// A lock file, which is created if it is missing.
    Lock,
}

impl OpenMode {
    /// Opens `path`; returns the file and its length.
    pub(crate) fn open(self, path: &Path) -> io::Result<(File, u64)> {
        self.open_creating(path, 0o666)
    }

    /// Like [`open`](Self::open), with the permission bits for a file that it creates.
    pub(super) fn open_creating(self, path: &Path, bits: u32) -> io::Result<(File, u64)> {
        #[cfg(unix)]
        return self.open_lockable(|mode| mode.open_once(path, bits));
        #[cfg(not(unix))]
        self.open_once(path, bits)
    }

    /// Opens `name` in `dir`; returns the file and its length.
    #[cfg(target_os = "linux")]
    pub(crate) fn open_at(self, dir: &File, name: &str, bits: u32) -> io::Result<(File, u64)> {
        self.open_lockable(|mode| mode.open_once_at(dir, name, bits))
    }

    /// Opens a file that may be new a second time. On a bind mount of Docker Desktop, a lock
    /// through the descriptor that created a file excludes nobody, so a new log would admit a
    /// second writer.
    #[cfg(unix)]
    fn open_lockable(
        self,
        open: impl Fn(OpenMode) -> io::Result<(File, u64)>,
    ) -> io::Result<(File, u64)> {
        let first = open(self)?;
        let existing = match self {
            OpenMode::Lock | OpenMode::Buffered(Access::Create) => {
                OpenMode::Buffered(Access::Write)
            }
            #[cfg(target_os = "linux")]
            OpenMode::Direct(Access::Create) => OpenMode::Direct(Access::Write),
            _ => return Ok(first),
        };
        // Another program may have given the name to another file meanwhile.
        if let Ok(second) = open(existing)
            && let (Ok(created), Ok(named)) = (first.0.metadata(), second.0.metadata())
            && identity(&created) == identity(&named)
        {
            return Ok(second);
        }
        // The umask or a lack of descriptors can refuse the second open. That must not stop a log,
        // because on every other file system the first descriptor is as good.
        Ok(first)
    }

    fn open_once(self, path: &Path, bits: u32) -> io::Result<(File, u64)> {
        let mut options = OpenOptions::new();
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, bits);
        #[cfg(not(unix))]
        let _only_unix_has_modes = bits;
        options.read(true).write(self.access() != Access::Read);
        options.create(self == OpenMode::Lock).create_new(self.access() == Access::Create);
        #[cfg(windows)]
        if self == OpenMode::Lock {
            /// Other processes may read and write the file, but not delete it.
            const SHARE_READ_WRITE: u32 = 1 | 2;
            std::os::windows::fs::OpenOptionsExt::share_mode(&mut options, SHARE_READ_WRITE);
        }
        #[cfg(unix)]
        let opened = self.with_flags(|flags| {
            let options = std::os::unix::fs::OpenOptionsExt::custom_flags(&mut options, flags);
            sys::open_file(options, path)
        });
        #[cfg(not(unix))]
        let opened = sys::open_file(&options, path);
        require_regular(opened?)
    }

    #[cfg(target_os = "linux")]
    fn open_once_at(self, dir: &File, name: &str, bits: u32) -> io::Result<(File, u64)> {
        let access = match self.access() {
            Access::Read => libc::O_RDONLY,
            Access::Write if self == OpenMode::Lock => libc::O_RDWR | libc::O_CREAT,
            Access::Write => libc::O_RDWR,
            Access::Create => libc::O_RDWR | libc::O_CREAT | libc::O_EXCL,
        };
        let open = |flags| sys::at::open_creating(dir, name, access | flags, bits);
        require_regular(self.with_flags(open)?)
    }

    fn access(self) -> Access {
        match self {
            OpenMode::Buffered(access) => access,
            #[cfg(target_os = "linux")]
            OpenMode::Direct(access) => access,
            OpenMode::Lock => Access::Write,
        }
    }

    #[cfg(unix)]
    fn with_flags(self, mut open: impl FnMut(i32) -> io::Result<File>) -> io::Result<File> {
        let flags = match self {
            #[cfg(target_os = "linux")]
            OpenMode::Direct(_) => libc::O_NOFOLLOW | libc::O_DIRECT,
            _ => libc::O_NOFOLLOW,
        };
        // `O_NONBLOCK` keeps a FIFO from blocking the open.
        match open(flags | libc::O_NONBLOCK) {
            // A file server holds a lease on this regular file. Wait until the kernel breaks it.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => open(flags),
            Err(error) if error.raw_os_error() == Some(libc::ELOOP) => Err(symbolic_link()),
            opened => opened,
        }
    }
}

fn require_regular(file: File) -> io::Result<(File, u64)> {
    let found = file.metadata()?;
    if found.is_file() { Ok((file, found.len())) } else { Err(not_regular()) }
}

fn not_regular() -> io::Error {
    let reason = "it is not a regular file, so it is not part of a log";
    io::Error::new(io::ErrorKind::InvalidFilename, reason)
}

/// Ends a message about a symbolic link that has the name of one of a log's files.
pub(crate) const IS_LINK: &str =
    "is a symbolic link, not a regular file; put the file itself back in its place";

#[cfg(unix)]
fn symbolic_link() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidFilename, format!("it {IS_LINK}"))
}

/// A directory entry.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry {
    pub(crate) is_file: bool,
    /// The file has another hard link.
    pub(crate) is_shared: bool,
    #[cfg(unix)]
    pub(crate) identity: FileIdentity,
    #[cfg(unix)]
    pub(super) uid: u32,
    #[cfg(unix)]
    pub(super) gid: u32,
    #[cfg(unix)]
    pub(super) mode: u32,
    #[cfg(unix)]
    pub(super) version: FileVersion,
}

impl Entry {
    pub(super) fn of(found: &Metadata) -> Entry {
        Entry {
            is_file: found.is_file(),
            is_shared: is_shared(found),
            #[cfg(unix)]
            identity: identity(found),
            #[cfg(unix)]
            uid: found.uid(),
            #[cfg(unix)]
            gid: found.gid(),
            #[cfg(unix)]
            mode: found.mode(),
            #[cfg(unix)]
            version: (found.len(), found.mtime(), found.mtime_nsec()),
        }
    }
}

#[cfg(unix)]
fn is_shared(found: &Metadata) -> bool {
    found.nlink() > 1
}

/// The standard library does not report the links of a file here.
#[cfg(not(unix))]
fn is_shared(_: &Metadata) -> bool {
    false
}

/// Device and inode, which identify a file regardless of its name.
#[cfg(unix)]
pub(crate) type FileIdentity = (u64, u64);

/// The length of a file, and the seconds and nanoseconds of its last modification.
#[cfg(unix)]
pub(super) type FileVersion = (u64, i64, i64);

#[cfg(unix)]
pub(crate) fn identity(found: &Metadata) -> FileIdentity {
    (found.dev(), found.ino())
}

#[cfg(unix)]
pub(crate) fn write_all_at(file: &File, data: &[u8], offset: u64) -> io::Result<()> {
    std::os::unix::fs::FileExt::write_all_at(file, data, offset)
}

#[cfg(unix)]
fn read_once(file: &File, buf: &mut [u8], offset: u64) -> io::Result<usize> {
    std::os::unix::fs::FileExt::read_at(file, buf, offset)
}

#[cfg(windows)]
pub(crate) fn write_all_at(file: &File, mut data: &[u8], mut offset: u64) -> io::Result<()> {
    while !data.is_empty() {
        match std::os::windows::fs::FileExt::seek_write(file, data, offset) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => {
                data = data.get(written..).unwrap_or_default();
                offset += written as u64;
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

#[cfg(windows)]
fn read_once(file: &File, buf: &mut [u8], offset: u64) -> io::Result<usize> {
    std::os::windows::fs::FileExt::seek_read(file, buf, offset)
}

/// Reads until `buf` is full or the file ends; returns how many bytes.
pub(crate) fn read_at(file: &File, buf: &mut [u8], offset: u64) -> io::Result<usize> {
    // No file is this large, and the system would reject the offset.
    if offset.saturating_add(buf.len() as u64) > i64::MAX as u64 {
        return Ok(0);
    }
    let mut len = 0;
    while let Some(rest) = buf.get_mut(len..).filter(|rest| !rest.is_empty()) {
        match read_once(file, rest, offset + len as u64) {
            Ok(0) => break,
            Ok(read) => len += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(len)
}

/// Holds the lock of an open file.
///
/// The lock belongs to the open file description, which a spawned process shares until its
/// exec. Closing the file may therefore not release it, so `drop` unlocks explicitly.
#[derive(Debug)]
pub(crate) struct FileLock {
    file: ProcessFile,
    /// The offset of its [beacon](super::beacon).
    shown: Mutex<Option<u64>>,
}

impl FileLock {
    /// [`File::try_lock`], with the same result for a lock that is taken on every file system.
    pub(crate) fn try_lock(file: &File) -> Result<(), TryLockError> {
        file.try_lock().map_err(|error| lock_error(error, has_mandatory_locks(file)))
    }

    /// Wraps a file that is already locked.
    pub(crate) fn held(file: File) -> FileLock {
        FileLock { file: ProcessFile::new(file), shown: Mutex::default() }
    }

    /// Whether the file has another hard link, and so must not be written.
    pub(crate) fn is_shared(&self) -> bool {
        let Ok(file) = self.file() else { return false };
        file.metadata().is_ok_and(|found| is_shared(&found))
            || has_mandatory_locks(file) && is_linked_on_server(file, "")
    }

    /// Fails in a forked child.
    pub(crate) fn file(&self) -> io::Result<&File> {
        self.file.get()
    }
}

impl LockGuard for FileLock {
    fn show(&self, number: u64) {
        // A beacon serves only monitoring, so its failure must not stop the holder.
        let Ok(file) = self.file() else { return };
        let mut shown = self.shown.lock();
        // The new byte comes first, so that the beacon is never dark.
        if *shown != Some(number)
            && is_local(file)
            && lock_byte(file, number).is_ok()
            && let Some(before) = shown.replace(number)
        {
            let _unlocked = unlock_byte(file, before);
        }
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        // In a forked child the lock is still the parent's.
        if let Ok(file) = self.file.get() {
            // If unlocking fails, closing the file releases the lock.
            let _unlocked = file.unlock();
            if let Some(offset) = *self.shown.get_mut() {
                let _unlocked = unlock_byte(file, offset);
            }
        }
    }
}

#[cfg(unix)]
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_file_keeps_its_first_descriptor_unless_its_name_opens_the_same_file() {
        let accidents: [fn(&Path) -> io::Result<()>; 3] = [
            |_| Err(io::ErrorKind::PermissionDenied.into()),
            |path| std::fs::remove_file(path),
            |path| std::fs::remove_file(path).and_then(|()| std::fs::write(path, "another file")),
        ];
        for creating in [OpenMode::Lock, OpenMode::Buffered(Access::Create)] {
            for accident in accidents {
                let dir = tempfile::tempdir().unwrap();
                let path = dir.path().join("new");
                let open = |mode: OpenMode| {
                    if mode != creating {
                        accident(&path)?;
                        return mode.open_once(&path, 0o666);
                    }
                    let opened = mode.open_once(&path, 0o666)?;
                    write_all_at(&opened.0, b"first", 0)?;
                    Ok(opened)
                };
                let (file, _) = creating.open_lockable(open).unwrap();
                assert_eq!(io::read_to_string(file).unwrap(), "first");
            }
        }
    }
}
