//! Reads and writes the POSIX access control lists of a file, on Linux. `io/dir/rights` gives the
//! bytes their meaning.

use std::ffi::CStr;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;

use nix::errno::Errno;

use crate::sys::at::c_path;
use crate::sys::errno::os_error;

/// The kernel's limit for the value of an extended attribute.
const LIST_BYTES_MAX: usize = 64 << 10;

/// The list that `path` has under the attribute `name`, if it has one.
pub(crate) fn read_acl(path: &Path, name: &CStr) -> io::Result<Option<Vec<u8>>> {
    let path = c_path(path)?;
    let mut list = vec![0_u8; LIST_BYTES_MAX];
    let buffer = list.as_mut_ptr().cast();
    // SAFETY: the path and the name are C strings, and the kernel writes at most `list.len()` bytes
    // to `list`, which outlives the call.
    let len = unsafe { libc::getxattr(path.as_ptr(), name.as_ptr(), buffer, list.len()) };
    match Errno::result(len) {
        Ok(len) => Ok(Some(list[..len as usize].to_vec())),
        Err(Errno::ENODATA | Errno::EOPNOTSUPP) => Ok(None),
        Err(errno) => Err(os_error(errno)),
    }
}

/// Stores `list` under the attribute `name`.
pub(crate) fn write_acl(file: &File, name: &CStr, list: &[u8]) -> io::Result<()> {
    let (file, bytes) = (file.as_raw_fd(), list.as_ptr().cast());
    // SAFETY: the descriptor is open, the name is a C string, and the kernel reads `list.len()`
    // bytes of `list`, which outlives the call.
    let code = unsafe { libc::fsetxattr(file, name.as_ptr(), bytes, list.len(), 0) };
    if code == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
