//! File operations relative to an open directory, on Linux.

use std::ffi::{CString, c_int};
use std::fs::File;
use std::io;
use std::mem::{MaybeUninit, offset_of};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::{OFlag, openat, renameat};
use nix::sys::stat::Mode;
use nix::unistd::{UnlinkatFlags, unlinkat};

use crate::sys::errno::os_error;
use crate::sys::streams::above_standard_streams;

/// Opens `path` relative to `dir` with these flags of `open(2)`, on a descriptor above 2.
pub(crate) fn open(dir: &File, path: impl AsRef<Path>, flags: c_int) -> io::Result<File> {
    open_creating(dir, path, flags, 0o666)
}

/// Like [`open`], with the mode for a file that it creates.
pub(crate) fn open_creating(
    dir: &File,
    path: impl AsRef<Path>,
    flags: c_int,
    mode: u32,
) -> io::Result<File> {
    let flags = OFlag::from_bits_retain(flags) | OFlag::O_CLOEXEC | OFlag::O_LARGEFILE;
    let mode = Mode::from_bits_retain(mode);
    above_standard_streams(|| retry(|| openat(dir, path.as_ref(), flags, mode)).map(File::from))
}

/// The status of `path` relative to `dir`. Does not follow a final symbolic link.
pub(crate) fn stat(dir: &File, path: impl AsRef<Path>) -> io::Result<libc::stat64> {
    let dir = dir.as_raw_fd();
    let path = c_path(path.as_ref())?;
    let mut found = MaybeUninit::<libc::stat64>::zeroed();
    let flags = libc::AT_SYMLINK_NOFOLLOW;
    // SAFETY: `dir` is open, `path` is a C string, and `found` is large enough for one `stat64`.
    let mut call = || unsafe { libc::fstatat64(dir, path.as_ptr(), found.as_mut_ptr(), flags) };
    retry(|| Errno::result(call()))?;
    // SAFETY: the kernel filled it, and zeros are a valid value of this plain C struct.
    Ok(unsafe { found.assume_init() })
}

pub(crate) fn rename(dir: &File, from: &str, to: &str) -> io::Result<()> {
    retry(|| renameat(dir, from, dir, to))
}

pub(crate) fn remove(dir: &File, name: &str) -> io::Result<()> {
    retry(|| unlinkat(dir, name, UnlinkatFlags::NoRemoveDir))
}

/// The names in `dir`, without `.` and `..`. Invalid UTF-8 is replaced. The `Dir` of `nix` fails on
/// 32 bits if an inode's number has more.
pub(crate) fn list(dir: &File) -> io::Result<Vec<String>> {
    const LENGTH_AT: usize = offset_of!(libc::dirent64, d_reclen);
    const NAME_AT: usize = offset_of!(libc::dirent64, d_name);
    // A separate descriptor, because concurrent listings would share the position of `dir`.
    let own = open(dir, ".", libc::O_RDONLY | libc::O_DIRECTORY)?;
    let mut names = Vec::new();
    let mut buf = vec![0_u8; 32 << 10];
    loop {
        let read = retry(|| {
            // SAFETY: the descriptor is open, and the kernel writes at most `buf.len()` bytes.
            Errno::result(unsafe {
                libc::syscall(libc::SYS_getdents64, own.as_raw_fd(), buf.as_mut_ptr(), buf.len())
            })
        });
        let mut rest = match read {
            Ok(len @ 1..) => &buf[..len as usize],
            // A deleted directory reports ENOENT; it is empty.
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => return Ok(names),
        };
        while rest.len() > NAME_AT {
            #[allow(clippy::host_endian_bytes, reason = "the kernel writes in native byte order")]
            let len = u16::from_ne_bytes([rest[LENGTH_AT], rest[LENGTH_AT + 1]]);
            let (entry, next) = rest.split_at(usize::from(len).clamp(NAME_AT, rest.len()));
            let name = entry[NAME_AT..].split(|&byte| byte == 0).next().unwrap_or_default();
            if name != b"." && name != b".." {
                names.push(String::from_utf8_lossy(name).into_owned());
            }
            rest = next;
        }
    }
}

pub(super) fn c_path(path: &Path) -> io::Result<CString> {
    Ok(CString::new(path.as_os_str().as_bytes())?)
}

/// Repeats a system call while a signal interrupts it.
fn retry<T>(mut call: impl FnMut() -> nix::Result<T>) -> io::Result<T> {
    loop {
        match call() {
            Err(Errno::EINTR) => {}
            result => return result.map_err(os_error),
        }
    }
}
