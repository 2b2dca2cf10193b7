//! Reads what the access control list of a file grants to groups, on Linux.
//!
//! ```text
//! list:   version: u32 = 2, then entries
//! entry:  tag: u16, permissions: u16, id: u32     all little-endian
//! ```

use std::path::Path;

use crate::sys::at::c_path;

/// The kernel's limit for the value of an extended attribute.
const LIST_BYTES_MAX: usize = 64 << 10;
const VERSION: u32 = 2;
const ENTRY_BYTES: usize = 8;
const OWNING_GROUP: u16 = 4;
const NAMED_GROUP: u16 = 8;

/// The permissions, from 0 to 7, of the owning group's entry and of those that name one of
/// `groups`; `None` if `path` has no list or the call fails.
pub(crate) fn acl_group_rights(path: &Path, groups: &[u32]) -> Option<u32> {
    let path = c_path(path).ok()?;
    let name = c"system.posix_acl_access";
    let mut list = vec![0_u8; LIST_BYTES_MAX];
    let buffer = list.as_mut_ptr().cast();
    // SAFETY: the path and the name are C strings, and the kernel writes at most `list.len()` bytes
    // to `list`, which outlives the call.
    let len = unsafe { libc::getxattr(path.as_ptr(), name.as_ptr(), buffer, list.len()) };
    let entries = list.get(..usize::try_from(len).ok()?)?.strip_prefix(&VERSION.to_le_bytes())?;
    let mut rights = 0;
    for entry in entries.chunks_exact(ENTRY_BYTES) {
        let tag = u16::from_le_bytes([entry[0], entry[1]]);
        let id = u32::from_le_bytes([entry[4], entry[5], entry[6], entry[7]]);
        if tag == OWNING_GROUP || tag == NAMED_GROUP && groups.contains(&id) {
            rights |= u32::from(entry[2] & 0o7);
        }
    }
    Some(rights)
}
