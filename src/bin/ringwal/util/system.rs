//! System calls that the standard library does not wrap, through `nix` where it has them. All
//! unsafe code of the command is here, because the library's own wrappers are private.
//!
//! Each function is safe to call with any arguments. On a platform without the call, the function
//! is absent or returns `None`.

#![allow(unsafe_code)]

#[cfg(target_os = "linux")]
use std::{io::stdout, os::fd::AsFd};

#[cfg(target_os = "linux")]
use nix::{
    errno::Errno,
    fcntl::{FcntlArg, fcntl},
    poll::{PollFd, PollFlags, PollTimeout, poll},
    sys::socket::{setsockopt, sockopt},
};

/// A resource limit of a process.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Limit {
    /// File size: `ulimit -f`.
    FileBytes,
    /// Open descriptors: `ulimit -n`.
    Descriptors,
    /// Address space: `ulimit -v`.
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    AddressBytes,
}

#[cfg(unix)]
pub(crate) use unix::{
    Ready, available_bytes, ignore_file_size_signal, is_ignored, peek, read, reap_children,
    restore_default_action, send_whole, soft_limit, unread_bytes, wait_until, with_blocked, write,
};

/// The longest write that a pipe takes whole or not at all: `PIPE_BUF`, or the least that POSIX
/// allows for it.
pub(crate) const ATOMIC_WRITE_BYTES: usize = if cfg!(target_os = "linux") { 4096 } else { 512 };

/// Error codes without a stable `ErrorKind`. `None` if the platform has no such code.
#[cfg(unix)]
pub(crate) mod errno {
    /// The process has no free descriptor.
    pub(crate) const NO_DESCRIPTOR: Option<i32> = Some(libc::EMFILE);
    /// The system has no free descriptor.
    pub(crate) const NO_SYSTEM_DESCRIPTOR: Option<i32> = Some(libc::ENFILE);
    /// No thread or process can be started.
    pub(crate) const NO_THREAD: Option<i32> = Some(libc::EAGAIN);
    /// Symbolic links form a loop.
    pub(crate) const SYMLINK_LOOP: Option<i32> = Some(libc::ELOOP);
}

#[cfg(not(unix))]
pub(crate) mod errno {
    pub(crate) const NO_DESCRIPTOR: Option<i32> = None;
    pub(crate) const NO_SYSTEM_DESCRIPTOR: Option<i32> = None;
    pub(crate) const NO_THREAD: Option<i32> = None;
    pub(crate) const SYMLINK_LOOP: Option<i32> = None;
}

pub(crate) fn has_errno(error: &std::io::Error, code: Option<i32>) -> bool {
    code.is_some() && error.raw_os_error() == code
}

#[cfg(not(unix))]
pub(crate) fn ignore_file_size_signal() {}

#[cfg(not(unix))]
pub(crate) fn available_bytes(_path: &std::path::Path) -> Option<u64> {
    None
}

#[cfg(not(unix))]
pub(crate) fn soft_limit(_limit: Limit) -> Option<u64> {
    None
}

#[cfg(not(unix))]
pub(crate) fn reap_children(_wanted: Option<u32>) -> Option<std::process::ExitStatus> {
    None
}

/// Makes all threads share one heap if the address space is limited (`ulimit -v`).
///
/// glibc maps 64 MiB of it for each thread's heap for as long as that succeeds. A command that
/// needs 30 MiB would then run out of memory under some limits of several hundred.
pub(crate) fn share_heap_if_limited() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    if soft_limit(Limit::AddressBytes).is_some() {
        // SAFETY: the call takes only numbers, and `main` makes it before it starts a thread.
        unsafe { libc::mallopt(libc::M_ARENA_MAX, 1) };
    }
}

/// Whether a process has this id, even one that may not be signalled.
#[cfg(target_os = "linux")]
pub(crate) fn process_exists(pid: u32) -> bool {
    let Ok(pid @ 1..) = libc::pid_t::try_from(pid) else { return false };
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), None) != Err(Errno::ESRCH)
}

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
        let bytes = unread_bytes(stdout().as_fd())?;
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

pub(crate) use interruption::{interrupt, interruptible};

/// Lets one thread end a read or write in which another is blocked. Making the stream non-blocking
/// instead would affect every process that shares it.
#[cfg(unix)]
mod interruption {
    use std::sync::{Mutex, MutexGuard, PoisonError};

    use nix::sys::pthread::{Pthread, pthread_kill, pthread_self};
    use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, sigaction};

    /// It is ignored by default, so a handler that does nothing changes nothing for other senders.
    const SIGNAL: Signal = Signal::SIGURG;

    /// The thread that is inside [`interruptible`]. With musl, a `pthread_t` is not `Send`.
    static THREAD: Mutex<Option<usize>> = Mutex::new(None);

    fn thread() -> MutexGuard<'static, Option<usize>> {
        THREAD.lock().unwrap_or_else(PoisonError::into_inner)
    }

    struct Entered;

    impl Drop for Entered {
        fn drop(&mut self) {
            *thread() = None;
        }
    }

    /// Runs `work` as the target of [`interrupt`]. There is one target at a time.
    pub(crate) fn interruptible<T>(work: impl FnOnce() -> T) -> T {
        // The parent process may have left the signal blocked.
        let _refused = SigSet::from(SIGNAL).thread_unblock();
        let _entered = Entered;
        *thread() = Some(pthread_self() as usize);
        work()
    }

    /// Makes a blocked call of the target return what it has done so far, or `Interrupted`. A call
    /// that has yet to block is not affected, so repeat this.
    pub(crate) fn interrupt() {
        extern "C" fn do_nothing(_signal: libc::c_int) {}

        let locked = thread();
        let Some(target) = *locked else { return };
        // Without `SA_RESTART`, the call returns.
        let action =
            SigAction::new(SigHandler::Handler(do_nothing), SaFlags::empty(), SigSet::empty());
        // SAFETY: the handler does nothing, and the previous one is not used.
        let _before = unsafe { sigaction(SIGNAL, &action) };
        // The thread is alive, because it needs the lock to leave `interruptible`.
        let _refused = pthread_kill(target as Pthread, SIGNAL);
    }
}

/// On other systems, no signal asks for a clean stop.
#[cfg(not(unix))]
mod interruption {
    pub(crate) fn interruptible<T>(work: impl FnOnce() -> T) -> T {
        work()
    }

    pub(crate) fn interrupt() {}
}

pub(crate) use cpu_clock::CpuClock;

#[cfg(target_os = "linux")]
mod cpu_clock {
    use std::os::unix::thread::JoinHandleExt;
    use std::thread::JoinHandle;
    use std::time::Duration;

    /// The CPU-time clock of a thread or of the process.
    #[derive(Clone, Copy, Debug)]
    pub(crate) struct CpuClock(libc::clockid_t);

    impl CpuClock {
        pub(crate) fn of_process() -> Option<CpuClock> {
            Some(CpuClock(libc::CLOCK_PROCESS_CPUTIME_ID))
        }

        pub(crate) fn of_thread(thread: &JoinHandle<()>) -> Option<CpuClock> {
            let (thread, mut clock) = (thread.as_pthread_t() as libc::pthread_t, 0);
            // SAFETY: the handle is borrowed, so the thread is neither joined nor detached. The
            // call writes one number to a local.
            let code = unsafe { libc::pthread_getcpuclockid(thread, &raw mut clock) };
            (code == 0).then_some(CpuClock(clock))
        }

        /// `None` once its thread has ended.
        pub(crate) fn read(self) -> Option<Duration> {
            nix::time::ClockId::from_raw(self.0).now().ok().map(Duration::from)
        }
    }
}

#[cfg(not(target_os = "linux"))]
mod cpu_clock {
    #[derive(Clone, Copy, Debug)]
    pub(crate) enum CpuClock {}

    impl CpuClock {
        pub(crate) fn of_process() -> Option<CpuClock> {
            None
        }

        pub(crate) fn of_thread(_thread: &std::thread::JoinHandle<()>) -> Option<CpuClock> {
            None
        }

        pub(crate) fn read(self) -> Option<std::time::Duration> {
            match self {}
        }
    }
}

#[cfg(unix)]
mod unix {
    use std::io::{self, Seek};
    use std::os::fd::{AsRawFd, BorrowedFd};
    use std::os::unix::fs::{FileExt, FileTypeExt};
    use std::os::unix::process::ExitStatusExt;
    use std::path::Path;
    use std::process::ExitStatus;

    use nix::errno::Errno;
    use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
    use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit};
    use nix::sys::signal::{SigSet, SigmaskHow, Signal};
    use nix::sys::socket::{MsgFlags, recv, send};
    use ringwal::cli_support::os_error;

    use super::Limit;

    /// The longest single read or write that every Unix accepts.
    const CALL_BYTES_MAX: usize = 1 << 30;

    /// The readiness to wait for.
    #[derive(Clone, Copy, Debug)]
    pub(crate) enum Ready {
        ToRead,
        ToWrite,
    }

    /// Makes a write beyond the file-size limit fail instead of killing the process.
    pub(crate) fn ignore_file_size_signal() {
        // SAFETY: no handler is installed: the signal is ignored from now on.
        let _before = unsafe { libc::signal(libc::SIGXFSZ, libc::SIG_IGN) };
    }

    /// Returns whether `signal` is ignored, as SIGHUP is under `nohup`.
    pub(crate) fn is_ignored(signal: i32) -> bool {
        let mut action = std::mem::MaybeUninit::<libc::sigaction>::zeroed();
        // SAFETY: no new action is installed, and `action` is valid for writing the current one.
        let code = unsafe { libc::sigaction(signal, std::ptr::null(), action.as_mut_ptr()) };
        if code != 0 {
            return false;
        }
        // SAFETY: it was zeroed, which is a valid value of this plain C struct, and then filled.
        let action = unsafe { action.assume_init() };
        action.sa_sigaction == libc::SIG_IGN
    }

    /// Removes the handler of `signal`.
    pub(crate) fn restore_default_action(signal: i32) {
        // SAFETY: no handler is installed.
        let _before = unsafe { libc::signal(signal, libc::SIG_DFL) };
    }

    /// Runs `work` with `signals` blocked in this thread. Threads that it starts keep them blocked.
    pub(crate) fn with_blocked<T>(signals: &[i32], work: impl FnOnce() -> T) -> T {
        let set: SigSet = signals.iter().flat_map(|&signal| Signal::try_from(signal)).collect();
        let before = set.thread_swap_mask(SigmaskHow::SIG_BLOCK);
        let result = work();
        let _refused = before.and_then(|before| before.thread_set_mask());
        result
    }

    /// The soft limit; `None` if there is none or it is unknown.
    #[allow(clippy::unnecessary_cast, reason = "the type varies by platform")]
    pub(crate) fn soft_limit(limit: Limit) -> Option<u64> {
        let resource = match limit {
            Limit::FileBytes => Resource::RLIMIT_FSIZE,
            Limit::Descriptors => Resource::RLIMIT_NOFILE,
            #[cfg(all(target_os = "linux", target_env = "gnu"))]
            Limit::AddressBytes => Resource::RLIMIT_AS,
        };
        let (soft, _hard) = getrlimit(resource).ok()?;
        (soft != RLIM_INFINITY).then_some(soft as u64)
    }

    /// Returns the disk space available to this user on the file system of `path`, if known.
    #[allow(clippy::unnecessary_cast, reason = "the types vary by platform")]
    pub(crate) fn available_bytes(path: &Path) -> Option<u64> {
        let stats = nix::sys::statvfs::statvfs(path).ok()?;
        (stats.fragment_size() as u64).checked_mul(stats.blocks_available() as u64)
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
            Err(
                Errno::EOPNOTSUPP | Errno::EINVAL | Errno::EPERM | Errno::EACCES | Errno::ENOSYS,
            ) => write(fd, bytes),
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

    /// Reaps every child that has ended, without waiting. If the process `wanted` is among them,
    /// returns its status, which nothing else can learn any more.
    pub(crate) fn reap_children(wanted: Option<u32>) -> Option<ExitStatus> {
        let mut found = None;
        loop {
            let mut status = 0;
            // The `waitpid` of `nix` loses a child that a real-time signal has killed.
            // SAFETY: the call writes one number to a local.
            let pid = unsafe { libc::waitpid(-1, &raw mut status, libc::WNOHANG) };
            if pid <= 0 {
                return found;
            }
            if wanted == Some(pid as u32) {
                found = Some(ExitStatus::from_raw(status));
            }
        }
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
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn a_signal_is_ignored_once_it_is() {
        assert!(!is_ignored(libc::SIGXFSZ) && !is_ignored(0));
        ignore_file_size_signal();
        assert!(is_ignored(libc::SIGXFSZ));
    }

    #[test]
    fn available_space_is_known_only_for_an_existing_path() {
        assert!(available_bytes(std::path::Path::new(".")).is_some());
        assert_eq!(available_bytes(std::path::Path::new("/no/such/place")), None);
    }

    #[test]
    fn there_is_a_limit_of_descriptors_or_none() {
        assert!(soft_limit(Limit::Descriptors).is_none_or(|most| most > 0));
        assert!(soft_limit(Limit::FileBytes).is_none_or(|most| most > 0));
    }
}
