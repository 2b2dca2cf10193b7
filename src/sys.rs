//! Safe wrappers of the few system calls that the standard library lacks. An unsafe island.
//!
//! Each function is safe to call with any arguments; each unsafe block holds one call and states
//! why it is sound. A call that a platform lacks is absent or answers "unknown".
//!
//! Threading: any thread may call any of them.

#![allow(unsafe_code)]

use std::fs::{File, OpenOptions};
use std::io;
#[cfg(unix)]
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};

/// How many forks lie between this process and the ancestor that first called [`watch_forks`]. A
/// log belongs to the process that opened it: it remembers the count and compares.
pub(crate) fn forks() -> u32 {
    FORKS.load(Ordering::Relaxed)
}

/// Counts forks from now on, and returns [`forks`]. A fork by a bare system call, around the C
/// library, goes unnoticed.
pub(crate) fn watch_forks() -> u32 {
    #[cfg(unix)]
    {
        static WATCHED: std::sync::Once = std::sync::Once::new();
        extern "C" fn in_the_child() {
            FORKS.fetch_add(1, Ordering::Relaxed);
        }
        WATCHED.call_once(|| {
            // SAFETY: the handler is a plain function that touches one atomic and nothing else,
            // which is allowed in the child of a process with threads.
            let _out_of_memory = unsafe { libc::pthread_atfork(None, None, Some(in_the_child)) };
        });
    }
    forks()
}

static FORKS: AtomicU32 = AtomicU32::new(0);

/// The system's error for a process that may not open another file.
#[cfg(any(test, feature = "sim"))]
pub(crate) const NO_DESCRIPTOR: i32 = SHORTAGES[0];

/// Errors of a system without descriptors or memory that the standard library has no kind for.
#[cfg(unix)]
pub(crate) const SHORTAGES: [i32; 3] = [libc::EMFILE, libc::ENFILE, libc::ENOMEM];
/// `ERROR_TOO_MANY_OPEN_FILES` of Windows.
#[cfg(not(unix))]
pub(crate) const SHORTAGES: [i32; 1] = [4];

/// How many descriptors this process may have open; `None` if unlimited or unknown.
#[cfg(unix)]
pub(crate) fn descriptors_max() -> Option<u64> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the kernel writes one such struct to where the pointer points.
    let code = unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit) };
    #[allow(clippy::unnecessary_cast, reason = "the type differs between systems")]
    let found = limit.rlim_cur as u64;
    (code == 0 && limit.rlim_cur != libc::RLIM_INFINITY).then_some(found)
}

#[cfg(not(unix))]
pub(crate) fn descriptors_max() -> Option<u64> {
    None
}

/// The size of a page of memory in bytes; 0 where the standard library does not tell.
#[cfg(unix)]
pub(crate) fn page_bytes() -> u64 {
    // SAFETY: the call takes a number only.
    u64::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).unwrap_or(0)
}

#[cfg(not(unix))]
pub(crate) fn page_bytes() -> u64 {
    0
}

/// Opens a file on a descriptor above 2; see [`fill_standard_streams`].
pub(crate) fn open_file(options: &OpenOptions, path: &Path) -> io::Result<File> {
    above_standard_streams(|| options.open(path))
}

/// Runs `open`, and makes sure that its descriptor is above 2.
fn above_standard_streams(open: impl FnOnce() -> io::Result<File>) -> io::Result<File> {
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
        // SAFETY: the path is a constant C string.
        let mut filler = unsafe { libc::open(c"/dev/null".as_ptr(), libc::O_RDWR) };
        if filler < 0 {
            // A chroot may have no `/dev`. A directory rejects writes as a closed stream does.
            // SAFETY: the path is a constant C string.
            filler = unsafe { libc::open(c"/".as_ptr(), libc::O_RDONLY | libc::O_CLOEXEC) };
        }
        if filler > libc::STDERR_FILENO {
            // SAFETY: the descriptor was just opened; another thread filled the gap first.
            unsafe { libc::close(filler) };
        }
    }
}

/// Describes the file system of `file`.
#[cfg(any(target_os = "linux", target_os = "macos"))]
pub(crate) fn statfs(file: &File) -> Option<libc::statfs> {
    let mut answer = std::mem::MaybeUninit::<libc::statfs>::zeroed();
    // SAFETY: the descriptor is open, and `answer` is large enough for one `statfs`.
    if unsafe { libc::fstatfs(file.as_raw_fd(), answer.as_mut_ptr()) } != 0 {
        return None;
    }
    // SAFETY: the kernel filled it, and zeros are a valid value of this plain C struct.
    Some(unsafe { answer.assume_init() })
}

#[cfg(target_os = "linux")]
pub(crate) mod at;

#[cfg(target_os = "linux")]
pub(crate) use linux::{
    DirEvent, dir_events, drop_cache, next_data, reserve, sync_file_system, unwatch_dir, watch_dir,
};
#[cfg(all(target_os = "linux", any(ringwal_uring, test)))]
pub(crate) use linux::{direct_alignment, eventfd, write_durably};
#[cfg(target_os = "linux")]
#[allow(unused_imports, reason = "the models of threads bring their own futex")]
pub(crate) use linux::{futex_wait, futex_wake};

#[cfg(target_os = "linux")]
mod linux {
    use std::fs::File;
    use std::os::fd::AsRawFd;
    use std::path::Path;
    use std::sync::atomic::AtomicU32;
    use std::time::Duration;

    use super::at::{c_path, new_descriptor};

    #[cfg(any(ringwal_uring, test))]
    /// The alignment that direct I/O on a file needs, in bytes.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub(crate) struct DirectAlignment {
        /// The alignment of memory; zero where direct I/O is not supported.
        pub(crate) mem: u32,
        /// The alignment of offsets and lengths; zero where direct I/O is not supported.
        pub(crate) offset: u32,
    }

    #[cfg(any(ringwal_uring, test))]
    /// The alignment that direct I/O on `file` needs; `None` if the kernel or the file system does
    /// not tell. No kernel before 6.1 does.
    pub(crate) fn direct_alignment(file: &File) -> Option<DirectAlignment> {
        let mut answer = std::mem::MaybeUninit::<libc::statx>::zeroed();
        // Not by its function, which musl has only since 1.2.5.
        // SAFETY: the path is a constant empty C string, the descriptor is open, and `answer` has
        // room for one `statx`.
        let code = unsafe {
            libc::syscall(
                libc::SYS_statx,
                file.as_raw_fd(),
                c"".as_ptr(),
                libc::AT_EMPTY_PATH,
                libc::STATX_DIOALIGN,
                answer.as_mut_ptr(),
            )
        };
        if code != 0 {
            return None;
        }
        // SAFETY: the kernel filled it, and zeros are a valid value of this plain C struct.
        let answer = unsafe { answer.assume_init() };
        if answer.stx_mask & libc::STATX_DIOALIGN == 0 {
            return None;
        }
        Some(DirectAlignment { mem: answer.stx_dio_mem_align, offset: answer.stx_dio_offset_align })
    }

    /// Asks the kernel to drop the clean pages that it caches of `file`.
    pub(crate) fn drop_cache(file: &File) {
        // SAFETY: the call takes numbers only, and the descriptor is open.
        let _hint =
            unsafe { libc::posix_fadvise(file.as_raw_fd(), 0, 0, libc::POSIX_FADV_DONTNEED) };
    }

    /// Makes everything durable that is on the file system of `file`.
    pub(crate) fn sync_file_system(file: &File) -> std::io::Result<()> {
        // SAFETY: the call takes a number only, and the descriptor is open.
        match unsafe { libc::syncfs(file.as_raw_fd()) } {
            0 => Ok(()),
            _ => Err(std::io::Error::last_os_error()),
        }
    }

    /// Extends `file` to `bytes` and reserves the blocks that it lacks. Returns false if the file
    /// system cannot reserve, if the process may not ask it to, or if signals keep interrupting it:
    /// then tmpfs begins anew each time.
    pub(crate) fn reserve(file: &File, bytes: u64) -> std::io::Result<bool> {
        const TRIES: u32 = 8;
        let end = libc::off64_t::try_from(bytes).map_err(std::io::Error::other)?;
        for _ in 0..TRIES {
            // SAFETY: the call takes numbers only, and the descriptor is open.
            if unsafe { libc::fallocate64(file.as_raw_fd(), 0, 0, end) } == 0 {
                return Ok(true);
            }
            let error = std::io::Error::last_os_error();
            match error.raw_os_error() {
                Some(libc::EINTR) => {}
                // EPERM from a seccomp filter, EINVAL from file systems of others.
                Some(libc::EOPNOTSUPP | libc::ENOSYS | libc::EPERM | libc::EINVAL) => {
                    return Ok(false);
                }
                _ => return Err(error),
            }
        }
        Ok(false)
    }

    /// The offset of the next data in `file` at or after `from`; `None` if a hole reaches to the
    /// end. If the file system cannot tell holes from data, all of it counts as data. The call
    /// moves the file's position, which nothing here uses.
    pub(crate) fn next_data(file: &File, from: u64) -> std::io::Result<Option<u64>> {
        let Ok(at) = libc::off64_t::try_from(from) else { return Ok(Some(from)) };
        // SAFETY: the call takes numbers only, and the descriptor is open.
        let found = unsafe { libc::lseek64(file.as_raw_fd(), at, libc::SEEK_DATA) };
        if let Ok(found) = u64::try_from(found) {
            return Ok(Some(found));
        }
        let error = std::io::Error::last_os_error();
        match error.raw_os_error() {
            Some(libc::ENXIO) => Ok(None),
            Some(libc::EINVAL | libc::EOPNOTSUPP | libc::ENOSYS) => Ok(Some(from)),
            _ => Err(error),
        }
    }

    /// Writes all of `data` at `offset` with `RWF_DSYNC`, continuing after a short write.
    #[cfg(any(ringwal_uring, test))]
    pub(crate) fn write_durably(file: &File, mut data: &[u8], mut at: u64) -> std::io::Result<()> {
        i64::try_from(at).map_err(std::io::Error::other)?;
        while !data.is_empty() {
            let part =
                libc::iovec { iov_base: data.as_ptr().cast_mut().cast(), iov_len: data.len() };
            // The kernel takes the offset in two words, and ignores the second on 64-bit systems.
            let (low, high) = (at as libc::c_long, (at >> 32) as libc::c_long);
            // A raw system call, because musl has the wrapper only since 1.2.5.
            // SAFETY: the descriptor is open. `part` describes `data`, which is borrowed during
            // the call and which the kernel only reads.
            let written = unsafe {
                libc::syscall(
                    libc::SYS_pwritev2,
                    file.as_raw_fd(),
                    &raw const part,
                    1_usize,
                    low,
                    high,
                    libc::RWF_DSYNC,
                )
            };
            match usize::try_from(written).map_err(|_| std::io::Error::last_os_error()) {
                Ok(0) => return Err(std::io::ErrorKind::WriteZero.into()),
                Ok(written) => {
                    data = data.get(written..).unwrap_or_default();
                    at += written as u64;
                }
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// A new eventfd with its counter at zero. It is blocking on purpose: a ring completes a read
    /// of a non-blocking one at once instead of waiting.
    #[cfg(any(ringwal_uring, test))]
    pub(crate) fn eventfd() -> std::io::Result<File> {
        // SAFETY: the call takes only numbers.
        let create = || unsafe { libc::eventfd(0, libc::EFD_CLOEXEC) };
        // SAFETY: `eventfd` returns a new descriptor or fails.
        unsafe { new_descriptor(create) }
    }

    /// What happened in a directory.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub(crate) enum DirEvent {
        /// The entry of this name was written to, created, renamed to, or removed. Without a name:
        /// the directory itself was renamed.
        Entry(String),
        /// More happened than the kernel remembers.
        Much,
        /// The directory is gone or no longer watched: nothing follows.
        End,
    }

    /// Watches the entries of `dir`. Returns what [`dir_events`] reads from, and the number that
    /// [`unwatch_dir`] takes.
    pub(crate) fn watch_dir(dir: &Path) -> std::io::Result<(File, i32)> {
        const EVENTS: u32 = libc::IN_MODIFY
            | libc::IN_CREATE
            | libc::IN_MOVED_TO
            | libc::IN_DELETE
            | libc::IN_MOVE_SELF
            | libc::IN_ONLYDIR;
        let path = c_path(dir)?;
        // SAFETY: the call takes only numbers.
        let create = || unsafe { libc::inotify_init1(libc::IN_CLOEXEC) };
        // SAFETY: `inotify_init1` returns a new descriptor or fails.
        let events = unsafe { new_descriptor(create) }?;
        // SAFETY: the descriptor is open, and `path` is a C string that lives through the call.
        let watch = unsafe { libc::inotify_add_watch(events.as_raw_fd(), path.as_ptr(), EVENTS) };
        if watch < 0 { Err(std::io::Error::last_os_error()) } else { Ok((events, watch)) }
    }

    /// Ends a watch: a thread in [`dir_events`] gets [`DirEvent::End`].
    pub(crate) fn unwatch_dir(events: &File, watch: i32) {
        // SAFETY: the call takes numbers only, and the descriptor is open.
        let _was_gone = unsafe { libc::inotify_rm_watch(events.as_raw_fd(), watch) };
    }

    /// Blocks until something happens in a watched directory, and at most for so many milliseconds:
    /// then much may have happened.
    pub(crate) fn dir_events(mut events: &File, millis: i32) -> std::io::Result<Vec<DirEvent>> {
        const HEAD: usize = size_of::<libc::inotify_event>();
        let mut ready = libc::pollfd { fd: events.as_raw_fd(), events: libc::POLLIN, revents: 0 };
        // SAFETY: the descriptor is open, and the one entry is a local that lives through the call.
        match unsafe { libc::poll(&raw mut ready, 1, millis) } {
            0 => return Ok(vec![DirEvent::Much]),
            1 => {}
            _ => return Err(std::io::Error::last_os_error()),
        }
        let mut bytes = [0; 4096];
        let len = std::io::Read::read(&mut events, &mut bytes)?;
        let (mut found, mut rest) = (Vec::new(), &bytes[..len]);
        while let Some(head) = rest.get(..HEAD) {
            // SAFETY: `head` has as many bytes as the struct, which has numbers only, so any bytes
            // are a valid value; and the read needs no alignment.
            let event = unsafe { head.as_ptr().cast::<libc::inotify_event>().read_unaligned() };
            let end = (HEAD + event.len as usize).min(rest.len());
            let name = rest[HEAD..end].split(|&byte| byte == 0).next().unwrap_or(&[]);
            found.push(match event.mask {
                mask if mask & libc::IN_IGNORED != 0 => DirEvent::End,
                mask if mask & libc::IN_Q_OVERFLOW != 0 => DirEvent::Much,
                _ => DirEvent::Entry(String::from_utf8_lossy(name).into_owned()),
            });
            rest = &rest[end..];
        }
        Ok(found)
    }

    /// Sleeps while `word` is `expected`, until a wake or `timeout` (`None`: for ever). It may
    /// return at any time, so the caller checks again.
    pub(crate) fn futex_wait(word: &AtomicU32, expected: u32, timeout: Option<Duration>) {
        let timeout = timeout.map(|timeout| libc::timespec {
            // Clamped to the narrowest type that a platform gives this field.
            tv_sec: timeout.as_secs().min(i32::MAX as u64) as _,
            tv_nsec: timeout.subsec_nanos() as _,
        });
        let timeout_ptr = timeout.as_ref().map_or(std::ptr::null(), std::ptr::from_ref);
        // SAFETY: `word` is borrowed through the call and the kernel only reads it. The timeout is
        // null or points to a local that lives through the call.
        let _code = unsafe {
            libc::syscall(
                libc::SYS_futex,
                word.as_ptr(),
                libc::FUTEX_WAIT | libc::FUTEX_PRIVATE_FLAG,
                expected,
                timeout_ptr,
            )
        };
    }

    /// Wakes up to `count` of the threads that sleep on `word`.
    pub(crate) fn futex_wake(word: &AtomicU32, count: u32) {
        // SAFETY: the kernel uses the address of `word` only as a key.
        let _woken = unsafe {
            libc::syscall(
                libc::SYS_futex,
                word.as_ptr(),
                libc::FUTEX_WAKE | libc::FUTEX_PRIVATE_FLAG,
                count.min(i32::MAX as u32),
            )
        };
    }
}

#[cfg(test)]
mod tests;
