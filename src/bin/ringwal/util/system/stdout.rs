//! The pipe or socket at standard output: its size, what it holds, and closing it.

#[cfg(target_os = "linux")]
use std::{io::stdout, os::fd::AsFd};

#[cfg(target_os = "linux")]
use nix::{
    errno::Errno,
    fcntl::{FcntlArg, fcntl},
    poll::{PollFd, PollFlags, PollTimeout, poll},
    sys::socket::{setsockopt, sockopt},
};

/// The longest write that a pipe takes whole or not at all: `PIPE_BUF`, or the least that POSIX
/// allows for it.
pub(crate) const ATOMIC_WRITE_BYTES: usize = if cfg!(target_os = "linux") { 4096 } else { 512 };

/// Closes standard output. A copy of standard input takes its number, which the next file that is
/// opened would otherwise get.
#[cfg(unix)]
pub(crate) fn close_stdout() -> std::io::Result<()> {
    nix::unistd::dup2_stdout(std::io::stdin()).map_err(ringwal::cli_support::os_error)
}

/// Closes standard output.
#[cfg(windows)]
pub(crate) fn close_stdout() -> std::io::Result<()> {
    use std::os::windows::io::{AsRawHandle, FromRawHandle, OwnedHandle};

    #[link(name = "kernel32")]
    unsafe extern "system" {
        safe fn SetStdHandle(stream: u32, handle: usize) -> i32;
    }
    const STD_OUTPUT_HANDLE: u32 = -11_i32 as u32;

    // No write is in progress while this is held.
    let locked = std::io::stdout().lock();
    let handle = locked.as_raw_handle();
    if SetStdHandle(STD_OUTPUT_HANDLE, 0) == 0 {
        return Err(std::io::Error::last_os_error());
    }
    if !handle.is_null() {
        // SAFETY: the handle is open, and the standard library, which asks for it before each
        // write, no longer finds it.
        drop(unsafe { OwnedHandle::from_raw_handle(handle) });
    }
    Ok(())
}

/// The capacity of standard output, if it is a pipe.
#[cfg(target_os = "linux")]
fn stdout_pipe_bytes() -> Option<i32> {
    fcntl(stdout(), FcntlArg::F_GETPIPE_SZ).ok().filter(|&bytes| bytes > 0)
}

/// The capacity of the pipe at standard output, if it is empty.
pub(crate) fn empty_stdout_pipe_bytes() -> Option<usize> {
    #[cfg(target_os = "linux")]
    {
        let mut unread: libc::c_int = 0;
        // SAFETY: the request writes one `int`, to a local.
        let code = unsafe { libc::ioctl(libc::STDOUT_FILENO, libc::FIONREAD, &raw mut unread) };
        if code == 0 && unread == 0 {
            return stdout_pipe_bytes().map(|bytes| bytes as usize);
        }
    }
    None
}

/// If standard output is a pipe on Linux, enlarges it as far towards `bytes` as the system allows.
#[cfg(target_os = "linux")]
pub(crate) fn enlarge_stdout_pipe(mut bytes: i32) {
    let Some(current_bytes) = stdout_pipe_bytes() else { return };
    while bytes > current_bytes && fcntl(stdout(), FcntlArg::F_SETPIPE_SZ(bytes)).is_err() {
        bytes /= 2;
    }
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn enlarge_stdout_pipe(_bytes: i32) {}

/// Enlarges the socket at standard output as far towards `bytes` as Linux allows. A seccomp filter
/// may kill the process for that call, so it is made only if the reader lags.
#[cfg(target_os = "linux")]
pub(crate) fn enlarge_filling_stdout_socket(bytes: i32) {
    if poll_stdout(PollFlags::POLLOUT) == Ok(PollFlags::empty()) {
        let _refused = setsockopt(&stdout(), sockopt::SndBuf, &(bytes as usize));
    }
}

/// Which of `events` standard output has now, together with any error or hangup.
#[cfg(target_os = "linux")]
fn poll_stdout(events: PollFlags) -> nix::Result<PollFlags> {
    let stdout = stdout();
    let mut asked = [PollFd::new(stdout.as_fd(), events)];
    poll(&mut asked, PollTimeout::ZERO)?;
    asked[0].revents().ok_or(Errno::EINVAL)
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn enlarge_filling_stdout_socket(_bytes: i32) {}

/// What `poll` reports of the other end of a pipe or a socket.
#[derive(Clone, Copy, Debug, PartialEq)]
#[cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "only Linux is asked"))]
pub(crate) enum Peer {
    Open,
    Closed,
}

/// At least the number of bytes that the reader of standard output has yet to take, and its state
/// after that count. Other systems than Linux do not count those bytes for the writer.
pub(crate) fn stdout_backlog() -> Option<(u64, Peer)> {
    #[cfg(target_os = "linux")]
    {
        let bytes = super::descriptors::unread_bytes(stdout().as_fd())?;
        let peer = loop {
            match poll_stdout(PollFlags::empty()) {
                Err(Errno::EINTR) => {}
                Err(_) => return None,
                Ok(events) if events.is_empty() => break Peer::Open,
                Ok(_) => break Peer::Closed,
            }
        };
        Some((u64::try_from(bytes).ok()?, peer))
    }
    #[cfg(not(target_os = "linux"))]
    None
}
