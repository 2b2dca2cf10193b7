//! [`Owner`]: the user and the group of a file, as ids that another file can be given.
//!
//! Linux shows every id that a user namespace does not map as the *overflow id*. A container with
//! the usual 65,536 ids also maps that number, to its `nobody` and `nogroup`. So `fchown` to it
//! succeeds, and so does a list that names it, but they admit a stranger in place of the service.
//! In such a namespace, the overflow id therefore counts as [`UNMAPPED`] unless it is shown to be
//! real:
//!
//! 1. The user is real if the file opens with `O_NOATIME`. Linux allows that to the owner, and to
//!    root if the owner is mapped. If the open fails for another reason, the user is real if it is
//!    the process's own.
//! 2. The group counts as real if it is the process's own, or if root has found a real `nobody` as
//!    the owner. Supplementary groups prove nothing, because the unmapped ones among them show as
//!    the overflow id too.
//! 3. The group is also real if root may override the file's mode, which Linux allows only if both
//!    ids are mapped. That cannot be seen on root's own file, or on one whose group or others may
//!    already read and write, so the group of such a file stays in doubt.
//!
//! The entries of a list need no such care, because the kernel marks the unmapped ones.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use nix::fcntl::{AT_FDCWD, AtFlags};
use nix::unistd::{AccessFlags, faccessat};

use crate::io::dir::process::{maps_every_id, own_id};
use crate::sys::open_file;

pub(crate) const ROOT: u32 = 0;
/// An id that this process cannot name. No file has it, and the kernel refuses a list with it.
pub(super) const UNMAPPED: u32 = u32::MAX;
/// The kernel's default for `overflowuid` and `overflowgid`.
const OVERFLOW: u32 = 65534;
const NO_ATIME: i32 = cfg_select! {
    target_os = "linux" => libc::O_NOATIME,
    _ => 0,
};

/// A user and a group. Either can be [`UNMAPPED`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Owner {
    pub(crate) user: u32,
    pub(crate) group: u32,
}

impl Owner {
    /// Of the file at `path`, which has the metadata `found`.
    pub(crate) fn of(path: &Path, found: &Metadata) -> Owner {
        Owner::shown_as(path, found.uid(), found.gid(), found.mode())
    }

    /// Of the file at `path`, whose metadata has these ids and this mode.
    pub(super) fn shown_as(path: &Path, uid: u32, gid: u32, mode: u32) -> Owner {
        let owner = Owner::by_ids(path, uid, gid);
        if owner.group == UNMAPPED && root_overrides(path, uid, mode) {
            return Owner { user: uid, group: gid };
        }
        owner
    }

    /// By rules 1 and 2, which do not depend on the file's mode.
    fn by_ids(path: &Path, uid: u32, gid: u32) -> Owner {
        let is_own = |field| own_id(field) == Some(OVERFLOW);
        let mut owner = Owner { user: uid, group: gid };
        if uid == OVERFLOW && !maps_every_id("uid_map") {
            let is_real = match open_as_owner(path) {
                Ok(_) => true,
                Err(error) => error.raw_os_error() != Some(libc::EPERM) && is_own("Uid"),
            };
            if !is_real {
                owner.user = UNMAPPED;
            }
        }
        if gid == OVERFLOW && !maps_every_id("gid_map") {
            let is_real = is_own("Gid") || owner.user == OVERFLOW && !is_own("Uid");
            if !is_real {
                owner.group = UNMAPPED;
            }
        }
        owner
    }

    /// The ids of the file at `path`, for a comparison with these. All unmapped ids look alike, so
    /// one that the file has inherited from a setgid directory counts as the wanted one. Rule 3
    /// does not apply: a new file's narrower mode could prove the group that is in doubt here.
    pub(super) fn counterpart(self, path: &Path, found: &Metadata) -> Owner {
        let mut ids = Owner { user: found.uid(), group: found.gid() };
        if self.user == UNMAPPED {
            ids.user = Owner::by_ids(path, found.uid(), found.gid()).user;
        }
        if self.group == UNMAPPED {
            ids.group = Owner::by_ids(path, found.uid(), found.gid()).group;
        }
        ids
    }
}

/// Whether this process is root, and has a permission on the file that its mode does not explain.
fn root_overrides(path: &Path, uid: u32, mode: u32) -> bool {
    // Another user overrides nothing, and its system call filter may not expect the question.
    if uid == ROOT || own_id("Uid") != Some(ROOT) {
        return false;
    }
    // Root may be in the group, or in the file's list, whose entries the group's bits limit.
    let explained = mode >> 3 | mode;
    [(0o4, AccessFlags::R_OK), (0o2, AccessFlags::W_OK)].into_iter().any(|(bit, access)| {
        explained & bit == 0 && faccessat(AT_FDCWD, path, access, AtFlags::AT_EACCESS).is_ok()
    })
}

fn open_as_owner(path: &Path) -> io::Result<File> {
    // A FIFO in the file's place must not block the open.
    open_file(File::options().read(true).custom_flags(NO_ATIME | libc::O_NONBLOCK), path)
}
