//! Converts the errors of `nix`, on Unix.

use std::io;

use nix::errno::Errno;

/// Converts the error of the call that this thread has just made. `nix` turns a code that it does
/// not know, such as the kernel's `ENOTSUPP`, into 0, which `?` would report as "Success".
pub fn os_error(errno: Errno) -> io::Error {
    match errno {
        Errno::UnknownErrno => io::Error::last_os_error(),
        known => known.into(),
    }
}
