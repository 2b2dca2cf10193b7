//! Single reads and writes of a descriptor, and waits for it.

use std::io::{self, Seek};
use std::os::fd::{AsRawFd, BorrowedFd};
use std::os::unix::fs::{FileExt, FileTypeExt};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{MsgFlags, recv, send};
use ringwal::cli_support::os_error;

/// The longest single read or write that every Unix accepts.
const CALL_BYTES_MAX: usize = 1 << 30;

/// The readiness to wait for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Ready {
    ToRead,
    ToWrite,
}

/// Writes some of `bytes` in one call.
pub(crate) fn write(fd: BorrowedFd<'_>, bytes: &[u8]) -> io::Result<usize> {
    nix::unistd::write(fd, &bytes[..bytes.len().min(CALL_BYTES_MAX)]).map_err(os_error)
}

/// Like [`write()`], to a socket, which takes up to [`super::ATOMIC_WRITE_BYTES`] whole.
///
/// Without `MSG_EOR`, Linux's TCP adds the first bytes to the packet of the previous write, and
/// only then waits for room.
pub(crate) fn send_whole(fd: BorrowedFd<'_>, bytes: &[u8]) -> io::Result<usize> {
    if !cfg!(target_os = "linux") {
        return write(fd, bytes);
    }
    match send(fd.as_raw_fd(), &bytes[..bytes.len().min(CALL_BYTES_MAX)], MsgFlags::MSG_EOR) {
        // The protocol refuses the flag, or a seccomp filter the call.
        Err(Errno::EOPNOTSUPP | Errno::EINVAL | Errno::EPERM | Errno::EACCES | Errno::ENOSYS) => {
            write(fd, bytes)
        }
        sent => sent.map_err(os_error),
    }
}

/// Reads into `buf` in one call.
pub(crate) fn read(fd: BorrowedFd<'_>, buf: &mut [u8]) -> io::Result<usize> {
    let len = buf.len().min(CALL_BYTES_MAX);
    nix::unistd::read(fd, &mut buf[..len]).map_err(os_error)
}

/// Copies the next bytes of a file, a socket or, on Linux, a pipe, and leaves them there. Fails
/// with `WouldBlock` if there are none yet.
pub(crate) fn peek(fd: BorrowedFd<'_>, buf: &mut [u8]) -> io::Result<usize> {
    let mut file = std::fs::File::from(fd.try_clone_to_owned()?);
    let kind = file.metadata()?.file_type();
    if kind.is_file() {
        let offset = file.stream_position()?;
        return file.read_at(buf, offset);
    }
    if kind.is_socket() {
        let flags = MsgFlags::MSG_PEEK | MsgFlags::MSG_DONTWAIT;
        return recv(fd.as_raw_fd(), buf, flags).map_err(os_error);
    }
    #[cfg(target_os = "linux")]
    if kind.is_fifo() {
        let (mut copy, writer) = io::pipe()?;
        let flags = nix::fcntl::SpliceFFlags::SPLICE_F_NONBLOCK;
        let copied = nix::fcntl::tee(fd, &writer, buf.len(), flags).map_err(os_error)?;
        return io::Read::read_exact(&mut copy, &mut buf[..copied]).map(|()| copied);
    }
    Err(io::ErrorKind::Unsupported.into())
}

/// How much of what was written to a socket, a terminal or a pipe is still in it, if known.
pub(crate) fn unread_bytes(fd: BorrowedFd<'_>) -> Option<i32> {
    // The types of the requests vary by platform.
    for request in [libc::TIOCOUTQ as _, libc::FIONREAD as _] {
        let mut bytes: libc::c_int = 0;
        // SAFETY: the descriptor is borrowed for the call, and both requests write one `int`.
        if unsafe { libc::ioctl(fd.as_raw_fd(), request, &raw mut bytes) } == 0 {
            return Some(bytes);
        }
    }
    None
}

/// Waits until a descriptor is ready or at its end. A signal makes it fail with `Interrupted`.
pub(crate) fn wait_until(fd: BorrowedFd<'_>, ready: Ready) -> io::Result<()> {
    let events = match ready {
        Ready::ToRead => PollFlags::POLLIN,
        Ready::ToWrite => PollFlags::POLLOUT,
    };
    poll(&mut [PollFd::new(fd, events)], PollTimeout::NONE).map_err(os_error)?;
    Ok(())
}
