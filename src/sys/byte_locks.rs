//! Advisory read locks on single bytes, which belong to the open file. They exist only on Linux,
//! and their offsets need 64 bits.

use std::fs::File;
use std::io;
use std::ops::Range;

pub(crate) use platform::open_again;
use platform::request;

#[derive(Clone, Copy)]
enum Request {
    Lock,
    Unlock,
    Find,
}

pub(crate) fn lock_byte(file: &File, offset: u64) -> io::Result<()> {
    request(file, Request::Lock, offset..offset + 1).map(drop)
}

pub(crate) fn unlock_byte(file: &File, offset: u64) -> io::Result<()> {
    request(file, Request::Unlock, offset..offset + 1).map(drop)
}

/// The start of a lock that another open file holds within `range`.
pub(crate) fn find_lock(file: &File, range: Range<u64>) -> io::Result<Option<u64>> {
    // A length of zero would mean the rest of the file.
    if range.is_empty() { Ok(None) } else { request(file, Request::Find, range) }
}

#[cfg(all(target_os = "linux", target_pointer_width = "64"))]
mod platform {
    use std::os::unix::fs::MetadataExt;

    use nix::fcntl::{FcntlArg, fcntl};

    use super::{File, Range, Request, io};
    use crate::sys::at::open;
    use crate::sys::os_error;

    /// Opens a directory as a file with locks of its own. Returns it with its device and inode.
    pub(crate) fn open_again(dir: &File) -> io::Result<(File, (u64, u64))> {
        let file = open(dir, ".", libc::O_RDONLY | libc::O_DIRECTORY)?;
        let found = file.metadata()?;
        Ok((file, (found.dev(), found.ino())))
    }

    pub(super) fn request(file: &File, what: Request, at: Range<u64>) -> io::Result<Option<u64>> {
        let kind = match what {
            Request::Lock => libc::F_RDLCK,
            Request::Unlock => libc::F_UNLCK,
            Request::Find => libc::F_WRLCK,
        };
        let mut lock = libc::flock {
            l_type: kind as _,
            l_whence: libc::SEEK_SET as _,
            l_start: at.start.cast_signed(),
            l_len: (at.end - at.start).cast_signed(),
            l_pid: 0,
        };
        let call = match what {
            Request::Lock | Request::Unlock => FcntlArg::F_OFD_SETLK(&lock),
            Request::Find => FcntlArg::F_OFD_GETLK(&mut lock),
        };
        fcntl(file, call).map_err(os_error)?;
        Ok((i32::from(lock.l_type) != libc::F_UNLCK).then_some(lock.l_start.cast_unsigned()))
    }
}

#[cfg(not(all(target_os = "linux", target_pointer_width = "64")))]
mod platform {
    use super::{File, Range, Request, io};

    pub(crate) fn open_again(_dir: &File) -> io::Result<(File, (u64, u64))> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(super) fn request(_: &File, _: Request, _: Range<u64>) -> io::Result<Option<u64>> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
