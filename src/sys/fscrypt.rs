//! Finds out whether fscrypt encrypts a file.

use std::path::Path;

/// Whether fscrypt encrypts the file or directory that `path` leads to; `None` if the call fails.
/// It needs neither the key nor the right to read.
#[cfg(target_os = "linux")]
pub(crate) fn is_encrypted(path: &Path) -> Option<bool> {
    let path = super::at::c_path(path).ok()?;
    let found = super::linux::statx(None, &path, 0, libc::STATX_TYPE)?;
    Some(found.stx_attributes & libc::STATX_ATTR_ENCRYPTED as u64 != 0)
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn is_encrypted(_path: &Path) -> Option<bool> {
    None
}
