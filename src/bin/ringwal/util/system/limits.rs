//! The limits of this process and of a disk, and the error codes for reaching them.

#[cfg(unix)]
use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit};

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

/// The soft limit; `None` if there is none or it is unknown.
#[cfg(unix)]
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

#[cfg(not(unix))]
pub(crate) fn soft_limit(_limit: Limit) -> Option<u64> {
    None
}

/// Returns the disk space available to this user on the file system of `path`, if known.
#[cfg(unix)]
#[allow(clippy::unnecessary_cast, reason = "the types vary by platform")]
pub(crate) fn available_bytes(path: &std::path::Path) -> Option<u64> {
    let stats = nix::sys::statvfs::statvfs(path).ok()?;
    (stats.fragment_size() as u64).checked_mul(stats.blocks_available() as u64)
}

#[cfg(not(unix))]
pub(crate) fn available_bytes(_path: &std::path::Path) -> Option<u64> {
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

#[cfg(all(test, unix))]
mod tests {
    use super::*;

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
