//! Keeps the library's descriptors away from standard input, output and error.

use std::fs::{File, OpenOptions};
use std::io;
#[cfg(unix)]
use std::os::fd::AsRawFd;
use std::path::Path;

#[cfg(unix)]
use nix::{fcntl, fcntl::OFlag, sys::stat::Mode};

/// Opens a file on a descriptor above 2; see [`fill_standard_streams`].
pub(crate) fn open_file(options: &OpenOptions, path: &Path) -> io::Result<File> {
    above_standard_streams(|| options.open(path))
}

/// Runs `open`, and makes sure that its descriptor is above 2.
pub(super) fn above_standard_streams(open: impl FnOnce() -> io::Result<File>) -> io::Result<File> {
    fill_standard_streams();
    let file = open()?;
    // Another thread may have closed a stream meanwhile. A clone is always above 2.
    #[cfg(unix)]
    if file.as_raw_fd() <= libc::STDERR_FILENO {
        return file.try_clone();
    }
    Ok(file)
}

/// Opens `/dev/null` on each of the descriptors 0 to 2 that is closed, and leaves it open.
///
/// Otherwise the next file would become a standard stream, and a message to that stream would
/// overwrite it. Moving the descriptor after the open is not enough: another thread could print in
/// between.
pub(crate) fn fill_standard_streams() {
    #[cfg(unix)]
    for stream in 0..=libc::STDERR_FILENO {
        // SAFETY: the call takes only numbers, and fails if the descriptor is closed.
        if unsafe { libc::fcntl(stream, libc::F_GETFD) } >= 0 {
            continue;
        }
        let open = |path, flags| fcntl::open(path, flags, Mode::empty());
        // A chroot may have no `/dev`. A directory rejects writes as a closed stream does.
        let filler = open("/dev/null", OFlag::O_RDWR)
            .or_else(|_| open("/", OFlag::O_RDONLY | OFlag::O_CLOEXEC));
        // With a higher number, it is closed again: another thread has filled the gap first.
        if let Ok(filler) = filler
            && filler.as_raw_fd() <= libc::STDERR_FILENO
        {
            std::mem::forget(filler);
        }
    }
}
