//! Safe wrappers of the few system calls that the standard library lacks. An unsafe island.
//!
//! Each function is safe to call with any arguments; each unsafe block holds one call and states
//! why it is sound. A call that a platform lacks is absent or answers "unknown".
//!
//! Threading: any thread may call any of them.

#![allow(unsafe_code)]

#[cfg(any(target_os = "linux", target_os = "macos"))]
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

#[cfg(any(target_os = "linux", target_os = "macos"))]
fn c_path(path: &Path) -> Option<std::ffi::CString> {
    use std::os::unix::ffi::OsStrExt;
    std::ffi::CString::new(path.as_os_str().as_bytes()).ok()
}

/// Asks the kernel about the file system that `path` is on.
#[cfg(any(target_os = "linux", target_os = "macos"))]
pub(crate) fn statfs(path: &Path) -> Option<libc::statfs> {
    let path = c_path(path)?;
    let mut answer = std::mem::MaybeUninit::<libc::statfs>::zeroed();
    // SAFETY: `path` is a C string that lives through the call and `answer` has room for one
    // `statfs`.
    let code = unsafe { libc::statfs(path.as_ptr(), answer.as_mut_ptr()) };
    if code != 0 {
        return None;
    }
    // SAFETY: the kernel filled it, and zeros are a valid value of this plain C struct.
    Some(unsafe { answer.assume_init() })
}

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
    use std::os::fd::{FromRawFd, OwnedFd};
    use std::path::Path;
    use std::sync::atomic::AtomicU32;
    use std::time::Duration;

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

    /// Writes all of `data` at `offset` durably, in one call. A short write is an error.
    #[cfg(any(ringwal_uring, test))]
    pub(crate) fn write_durably(file: &File, data: &[u8], offset: u64) -> std::io::Result<()> {
        let parts = libc::iovec { iov_base: data.as_ptr().cast_mut().cast(), iov_len: data.len() };
        i64::try_from(offset).map_err(std::io::Error::other)?;
        // The kernel takes the offset in two words. With 64 bits the first one has all of it, and
        // the second one does not count.
        let (low, high) = (offset as libc::c_long, (offset >> 32) as libc::c_long);
        loop {
            // Not by its function, which musl has only since 1.2.5.
            // SAFETY: the descriptor is open. The one part is `data`, which is borrowed through
            // the call, and which the kernel only reads.
            let written = unsafe {
                libc::syscall(
                    libc::SYS_pwritev2,
                    file.as_raw_fd(),
                    &raw const parts,
                    1_usize,
                    low,
                    high,
                    libc::RWF_DSYNC,
                )
            };
            if written >= 0 {
                let all = usize::try_from(written).is_ok_and(|written| written == data.len());
                let short = || std::io::Error::from(std::io::ErrorKind::WriteZero);
                return all.then_some(()).ok_or_else(short);
            }
            let error = std::io::Error::last_os_error();
            if error.kind() != std::io::ErrorKind::Interrupted {
                return Err(error);
            }
        }
    }

    /// A new eventfd with its counter at zero. It is blocking on purpose: a ring completes a read
    /// of a non-blocking one at once instead of waiting.
    #[cfg(any(ringwal_uring, test))]
    pub(crate) fn eventfd() -> std::io::Result<File> {
        // SAFETY: the call takes numbers only.
        let fd = unsafe { libc::eventfd(0, libc::EFD_CLOEXEC) };
        if fd < 0 {
            return Err(std::io::Error::last_os_error());
        }
        // SAFETY: the kernel just returned this descriptor, so nothing else owns it.
        Ok(File::from(unsafe { OwnedFd::from_raw_fd(fd) }))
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
        let path = super::c_path(dir).ok_or(std::io::ErrorKind::InvalidFilename)?;
        // SAFETY: the call takes numbers only.
        let fd = unsafe { libc::inotify_init1(libc::IN_CLOEXEC) };
        if fd < 0 {
            return Err(std::io::Error::last_os_error());
        }
        // SAFETY: the kernel just returned this descriptor, so nothing else owns it.
        let events = File::from(unsafe { OwnedFd::from_raw_fd(fd) });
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
mod tests {
    use super::*;

    #[test]
    fn a_process_may_open_more_descriptors_than_the_standard_streams() {
        assert!(descriptors_max().is_none_or(|most| most > 3));
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn direct_alignments_are_powers_of_two_or_unknown() {
        let file = tempfile::tempfile().unwrap();
        if let Some(known) = direct_alignment(&file) {
            assert!(known.mem == 0 || known.mem.is_power_of_two());
            assert!(known.offset == 0 || known.offset.is_power_of_two());
        }
        drop_cache(&file);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_durable_write_is_there_and_refused_where_the_file_is_read_only() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let file = std::fs::File::create(&path).unwrap();
        match write_durably(&file, b"here", 3) {
            Err(error) if error.kind() == std::io::ErrorKind::Unsupported => {
                return skipped!("a_durable_write_is_there: {error}");
            }
            written => written.unwrap(),
        }
        assert_eq!(std::fs::read(&path).unwrap(), b"\0\0\0here");
        let read_only = std::fs::File::open(&path).unwrap();
        assert_eq!(write_durably(&read_only, b"x", 0).unwrap_err().raw_os_error(), Some(9));
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_reservation_keeps_the_content_and_reads_as_zeros() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        std::fs::write(&path, b"here").unwrap();
        let file = std::fs::OpenOptions::new().write(true).open(&path).unwrap();
        if reserve(&file, 10_000).unwrap() {
            let bytes = std::fs::read(&path).unwrap();
            assert_eq!((bytes.len(), &bytes[..4]), (10_000, &b"here"[..]));
            assert!(bytes[4..].iter().all(|&byte| byte == 0));
        }
        let error = reserve(&std::fs::File::open(&path).unwrap(), 20_000).unwrap_err();
        assert_eq!(error.raw_os_error(), Some(libc::EBADF));
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn files_may_be_larger_than_memory_has_addresses_on_32_bits() {
        let dir = tempfile::tempdir().unwrap();
        let file = std::fs::File::create_new(dir.path().join("file")).unwrap();
        let at = 5 << 30;
        std::os::unix::fs::FileExt::write_all_at(&file, b"here", at).unwrap();
        assert_eq!(next_data(&file, at).unwrap(), Some(at));
        assert_eq!(next_data(&file, at + 4096).unwrap(), None);
        // No disk has so much, and it is the kernel that says so.
        assert!(reserve(&file, 1 << 60).unwrap_err().raw_os_error().is_some());
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_watched_directory_tells_which_entry_changed_until_the_watch_ends() {
        let dir = tempfile::tempdir().unwrap();
        let (events, watch) = watch_dir(dir.path()).unwrap();
        std::fs::write(dir.path().join("one"), "x").unwrap();
        let found = dir_events(&events, 30_000).unwrap();
        assert!(!found.is_empty() && found.iter().all(|it| *it == DirEvent::Entry("one".into())));
        unwatch_dir(&events, watch);
        assert_eq!(dir_events(&events, 30_000).unwrap(), [DirEvent::End]);
        assert!(watch_dir(&dir.path().join("absent")).is_err());
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn an_eventfd_counts() {
        use std::io::{Read, Write};
        let mut event = eventfd().unwrap();
        event.write_all(&1u64.to_le_bytes()).unwrap();
        event.write_all(&1u64.to_le_bytes()).unwrap();
        let mut bytes = [0; 8];
        event.read_exact(&mut bytes).unwrap();
        assert_ne!(bytes, [0; 8]);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_futex_wait_ends_on_a_changed_word_a_timeout_and_a_wake() {
        use std::sync::atomic::{AtomicU32, Ordering};
        use std::time::Duration;
        let word = AtomicU32::new(1);
        futex_wait(&word, 0, None);
        futex_wait(&word, 1, Some(Duration::from_millis(1)));
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while word.load(Ordering::Acquire) == 1 {
                    futex_wait(&word, 1, None);
                }
            });
            word.store(2, Ordering::Release);
            futex_wake(&word, u32::MAX);
        });
    }
}
