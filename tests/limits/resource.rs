//! System calls without a safe wrapper: resource limits, users, leases, system call filters, the
//! page cache and file system shutdown.

#![allow(unsafe_code)]

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::path::Path;
use std::thread::{self, JoinHandle};

/// A limit of the process.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Limit {
    /// The maximum file size. A write across it is short, and the next one fails.
    FileBytes,
    /// The maximum number of descriptors.
    Descriptors,
    /// The number of threads of the user.
    Threads,
    /// The locked memory of the user.
    LockedBytes,
    /// The address space.
    AddressBytes,
}

impl Limit {
    /// Sets the soft limit; `None` lifts it.
    pub(crate) fn set(self, most: Option<u64>) {
        let resource = match self {
            Limit::FileBytes => libc::RLIMIT_FSIZE,
            Limit::Descriptors => libc::RLIMIT_NOFILE,
            Limit::Threads => libc::RLIMIT_NPROC,
            Limit::LockedBytes => libc::RLIMIT_MEMLOCK,
            Limit::AddressBytes => libc::RLIMIT_AS,
        };
        let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
        // SAFETY: the kernel writes one such struct to where the pointer points.
        let got = unsafe { libc::getrlimit(resource, &raw mut limit) };
        assert_eq!(got, 0, "{}", io::Error::last_os_error());
        limit.rlim_cur = most.unwrap_or(limit.rlim_max).min(limit.rlim_max);
        // SAFETY: the kernel reads one such struct from where the pointer points.
        let set = unsafe { libc::setrlimit(resource, &raw const limit) };
        assert_eq!(set, 0, "{}", io::Error::last_os_error());
    }
}

/// Switches from root, which may open everything, to `nobody`.
pub(crate) fn become_nobody() {
    const NOBODY: u32 = 65534;
    // SAFETY: the call takes nothing and cannot fail.
    if unsafe { libc::getuid() } != 0 {
        return;
    }
    // SAFETY: the call takes a number only.
    let group = unsafe { libc::setgid(NOBODY) };
    // SAFETY: the call takes a number only.
    let user = unsafe { libc::setuid(NOBODY) };
    assert_eq!((group, user), (0, 0), "{}", io::Error::last_os_error());
}

/// Lets a write beyond the limit fail instead of ending the process.
pub(crate) fn ignore_file_size_signal() {
    // SAFETY: no handler is installed; the signal is ignored from now on.
    unsafe { libc::signal(libc::SIGXFSZ, libc::SIG_IGN) };
}

/// Shuts down the ext4 or xfs file system of `dir` immediately, without a flush.
pub(crate) fn shut_down(dir: &Path) -> io::Result<()> {
    /// `_IOR('X', 125, __u32)`, and its argument for "do not flush the journal".
    const SHUTDOWN: libc::c_ulong = 0x8004_587d;
    static NO_LOG_FLUSH: u32 = 2;
    let dir = File::open(dir)?;
    // SAFETY: the kernel reads one number from where the pointer points.
    let done = unsafe { libc::ioctl(dir.as_raw_fd(), SHUTDOWN as _, &raw const NO_LOG_FLUSH) };
    if done == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Keeps descriptors 0 to 2 closed until it is dropped.
pub(crate) struct ClosedStreams([OwnedFd; 3]);

impl ClosedStreams {
    pub(crate) fn new() -> ClosedStreams {
        ClosedStreams([0, 1, 2].map(|fd| {
            // SAFETY: a standard stream is open until the next call closes it.
            let saved = unsafe { BorrowedFd::borrow_raw(fd) }.try_clone_to_owned().unwrap();
            // SAFETY: no Rust object owns a standard stream.
            unsafe { libc::close(fd) };
            saved
        }))
    }
}

impl Drop for ClosedStreams {
    fn drop(&mut self) {
        for (saved, fd) in self.0.iter().zip(0..) {
            // SAFETY: the call takes only numbers.
            unsafe { libc::dup2(saved.as_raw_fd(), fd) };
        }
    }
}

/// Takes a read lease on a file. The thread releases it when the file is opened for writing.
pub(crate) fn take_read_lease(path: &Path) -> io::Result<JoinHandle<()>> {
    let file = File::open(path)?;
    // SAFETY: no handler is installed; the signal that announces a broken lease is ignored.
    unsafe { libc::signal(libc::SIGIO, libc::SIG_IGN) };
    // SAFETY: the call takes only numbers, and the descriptor is open.
    if unsafe { libc::fcntl(file.as_raw_fd(), libc::F_SETLEASE, libc::F_RDLCK) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(thread::spawn(move || {
        let deadline = support::Deadline::start();
        // SAFETY: the call takes only numbers, and the descriptor is open.
        while unsafe { libc::fcntl(file.as_raw_fd(), libc::F_GETLEASE) } == libc::F_RDLCK {
            deadline.check();
            thread::yield_now();
        }
    }))
}

/// Answers a system call with a seccomp `action`, on this thread and those that it starts.
pub(crate) fn filter_call(call: libc::c_long, action: u32) -> io::Result<()> {
    let step = |code: u32, jf: u8, k: u32| libc::sock_filter { code: code as u16, jt: 0, jf, k };
    let mut steps = [
        step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
        step(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, 1, call as u32),
        step(libc::BPF_RET | libc::BPF_K, 0, action),
        step(libc::BPF_RET | libc::BPF_K, 0, libc::SECCOMP_RET_ALLOW),
    ];
    let filter = libc::sock_fprog { len: steps.len() as u16, filter: steps.as_mut_ptr() };
    // SAFETY: the call takes only numbers.
    unsafe { libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1_usize, 0_usize, 0_usize, 0_usize) };
    let mode = libc::SECCOMP_MODE_FILTER as usize;
    // SAFETY: the kernel copies the filter and its steps, which outlive the call.
    let done = unsafe { libc::prctl(libc::PR_SET_SECCOMP, mode, &raw const filter) };
    if done == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// The number of pages that the page cache has of a file. Needs Linux 6.5.
pub(crate) fn cached_pages(path: &Path) -> io::Result<u64> {
    const CACHESTAT: libc::c_long = 451;
    let file = File::open(path)?;
    let whole_file = [0_u64; 2];
    let mut counts = [0_u64; 5];
    // SAFETY: the descriptor is open. The kernel reads two numbers, and writes five.
    let done = unsafe {
        libc::syscall(CACHESTAT, file.as_raw_fd(), whole_file.as_ptr(), counts.as_mut_ptr(), 0)
    };
    if done == 0 { Ok(counts[0]) } else { Err(io::Error::last_os_error()) }
}

/// Maps the start of a file, as a cache warmer does. The kernel then evicts none of those pages.
pub(crate) struct Mapping(*mut libc::c_void, usize);

impl Mapping {
    pub(crate) fn new(path: &Path, bytes: usize) -> Mapping {
        let file = File::open(path).unwrap();
        let flags = libc::MAP_SHARED | libc::MAP_POPULATE;
        // SAFETY: the kernel chooses an unused address, and nothing reads through it.
        let address = unsafe {
            libc::mmap(std::ptr::null_mut(), bytes, libc::PROT_READ, flags, file.as_raw_fd(), 0)
        };
        assert_ne!(address, libc::MAP_FAILED, "{}", io::Error::last_os_error());
        Mapping(address, bytes)
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: `new` has mapped this range, and nothing refers to it.
        unsafe { libc::munmap(self.0, self.1) };
    }
}
