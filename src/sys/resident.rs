//! Lets tests look at the page cache without changing it.

use std::fs::File;
use std::os::fd::AsRawFd;

/// Whether the file's first page is in the cache. [`is_cached`](super::is_cached) would start to
/// read a missing page, and report it as cached if the disk is faster than the thread.
pub(crate) fn is_resident(file: &File) -> bool {
    let (anywhere, fd) = (std::ptr::null_mut(), file.as_raw_fd());
    // SAFETY: the mapping is new, and nothing reads or writes through it.
    let page = unsafe { libc::mmap(anywhere, 1, libc::PROT_READ, libc::MAP_SHARED, fd, 0) };
    assert_ne!(page, libc::MAP_FAILED);
    let mut state = 0_u8;
    // SAFETY: the mapping has one page, and `state` is the byte for it.
    assert_eq!(unsafe { libc::mincore(page, 1, &raw mut state) }, 0);
    // SAFETY: no reference points into the mapping.
    assert_eq!(unsafe { libc::munmap(page, 1) }, 0);
    state & 1 == 1
}
