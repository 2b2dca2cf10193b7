//! [`Grant`]: who may open a new file. Every file and directory of a log, a copy or an archive gets
//! its owner, its mode and its list here.
//!
//! 1. A file that joins or replaces a log can be opened by the log's service, and by nobody who
//!    cannot open `state`. So it has the grant of `state`, whatever the umask.
//! 2. No copy is more open than its source, and one in a new place also obeys the umask.
//! 3. Only root can give a file away, and only a member can give it to a group. Any other process
//!    names that user or that group in the file's list instead.
//! 4. A file that cannot get its list keeps the one that it has inherited, if that has the entries
//!    of `state`. Otherwise it gets narrower rights, with a warning. If that could lock the service
//!    out, a repair or a replacement refuses ([`Grant::require`]), and a writer or a consumer
//!    continues.
//! 5. No file is given to an id that a user namespace does not map, and no list can name one. The
//!    ids of a grant therefore come from [`Owner`], never straight from a file's metadata.
//!
//! `joining` applies the first rule to the files of a storage. `engine/dir/target_dir` finds the
//! limits of the second.
//!
//! A service's system call filter may kill the process for a call that it has never needed. So this
//! calls `fchown`, `fchmod` and `fsetxattr` only to change something, and `process` learns the
//! umask and the groups without a call of their own.

use std::fmt::Display;
use std::fs::{self, DirBuilder, File, Metadata, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, fchown};
use std::path::Path;

use crate::error::warnings::warn_and_trace;
use crate::filesystem::is_fuse;
use crate::io::dir::owner::{Owner, ROOT, UNMAPPED};
use crate::io::dir::process::loses_setgid;
use crate::io::dir::rights::{READ, Rights, WRITE};
use crate::sys::open_file;

pub(crate) const SETGID: u32 = 0o2000;
const NO_LIST: &str = "their access control list cannot be set, as in a user namespace or on a \
                       file system without lists";

/// The owner and the rights that a new file or directory is to have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Grant {
    pub(crate) user: u32,
    /// They include the owning group.
    pub(crate) rights: Rights,
    /// Only the owner's bits and the special ones count.
    pub(crate) mode: u32,
    /// Whether rule 3 applies. Otherwise the user and the group lose their access to a file that
    /// cannot be given to them, as those of a backup's source do.
    pub(crate) keeps_owners: bool,
}

/// What [`Grant::give`] has done.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Given {
    pub(crate) is_changed: bool,
    /// Whether the service is sure to have access.
    admits_service: bool,
}

impl Grant {
    /// For a file that stands beside one with this owner and these rights.
    pub(crate) fn for_file(user: u32, rights: &Rights) -> Grant {
        Grant { user, rights: rights.limited(0o666), mode: 0o600, keeps_owners: true }
    }

    /// For a file that stands beside the one at `path`.
    pub(crate) fn like_file(path: &Path) -> io::Result<Grant> {
        let found = fs::metadata(path)?;
        Ok(Grant::for_file(Owner::of(path, &found).user, &Rights::of(path, &found)?))
    }

    /// For a directory that admits the same users as the one at `path`.
    pub(crate) fn like_dir(path: &Path) -> io::Result<Grant> {
        let found = fs::metadata(path)?;
        let rights = Rights::of(path, &found)?;
        let user = Owner::of(path, &found).user;
        Ok(Grant { user, rights, mode: found.mode() | 0o700, keeps_owners: true })
    }

    /// The mode with which to create the file, before its group and its list are known. Whoever
    /// opened it under a wider one would keep the descriptor, and read its records later.
    pub(crate) fn first_mode(&self) -> u32 {
        0o600 | ((self.rights.of_everybody() & (READ | WRITE)) * 0o11)
    }

    fn owner(&self) -> Owner {
        Owner { user: self.user, group: self.rights.gid() }
    }

    /// Gives this to `file`, which is at `path`, as far as the process and the file system allow.
    pub(crate) fn give(&self, file: &File, path: &Path) -> io::Result<Given> {
        let before = file.metadata()?;
        let found = try_chown(file, before.clone(), None, Some(self.rights.gid()))?;
        let gid = self.owner().counterpart(path, &found).group;
        let plain = self.rights.for_group(gid);
        let mut rights =
            if self.keeps_owners { self.rights.naming_group(gid) } else { plain.clone() };
        let mut is_changed = found.gid() != before.gid();
        if found.uid() == ROOT && self.user != ROOT {
            // Root in a container may lack the right to change a file that it has given away.
            is_changed |= rights.apply(file, path, self.mode, &plain)?.is_changed;
        }
        let found = try_chown(file, found, Some(self.user), None)?;
        let uid = self.owner().counterpart(path, &found).user;
        if self.keeps_owners && ![uid, ROOT].contains(&self.user) {
            rights = rights.with_user(self.user.into(), self.mode >> 6 & 7);
        }
        let applied = rights.apply(file, path, self.mode, &plain)?;
        if !applied.is_exact && self.keeps_owners && found.is_file() {
            warn_of_narrower(path.parent().unwrap_or(path), NO_LIST);
        }
        // If the log is root's, its service may have access only through a group.
        let needs_list = !rights.named_writers().is_empty()
            || self.user == ROOT && !rights.without_list().has_writers_of(&rights);
        Ok(Given {
            is_changed: is_changed || applied.is_changed || found.uid() != before.uid(),
            admits_service: applied.is_exact || !needs_list,
        })
    }

    /// Like [`give`](Self::give), but fails if the log's service might be unable to open the file.
    /// The error advises another user for `command`.
    pub(crate) fn require(&self, file: &File, path: &Path, command: &str) -> io::Result<Given> {
        let given = self.give(file, path)?;
        let user = self.user;
        let is_owned = self.owner().counterpart(path, &file.metadata()?).user == user;
        // Only the list then admits the owner of `state`. A FUSE mount can store a list that it
        // does not enforce, and nothing tells.
        let is_in_doubt =
            !is_owned && user != ROOT && self.rights.of_everybody() & WRITE == 0 && is_fuse(file);
        if given.admits_service && !is_in_doubt {
            return Ok(given);
        }
        let reason = if user == UNMAPPED {
            format!(
                "the log's service might be unable to open the new files, because this user \
                 namespace may not map the owner of `state`; the log is unchanged, so run this as \
                 its owner, or as root outside the container: {command}"
            )
        } else if user == ROOT && self.rights.gid() == UNMAPPED {
            format!(
                "the log's service might be unable to open the new files, because the log belongs \
                 to root, and this user namespace may not map its group; the log is unchanged, so \
                 give it to the service with `chown -R`, or become root outside the container; \
                 then run: {command}"
            )
        } else if is_owned {
            format!(
                "the log has other writers than its owner, and the new files cannot get the access \
                 control list that admits them; the log is unchanged, so let them read any backup \
                 that it is to get, or give all its files to the service with `chown -R` and \
                 `setfacl -R -b`; then run: {command}"
            )
        } else {
            format!(
                "the log's service might be unable to open the new files, because this user cannot \
                 give them the owner of `state`, and they cannot get an access control list; the \
                 log is unchanged, so run this as root or as its owner: sudo -u '#{user}' {command}"
            )
        };
        Err(io::Error::new(ErrorKind::PermissionDenied, reason))
    }

    /// Gives this to the file or the directory at `path`, durably.
    pub(crate) fn give_durably(&self, path: &Path) -> io::Result<()> {
        let file = open_unfollowed(path)?;
        if self.give(&file, path)?.is_changed { file.sync_all() } else { Ok(()) }
    }

    /// Creates a directory with as much of this as `mkdir` can give. Unlike a later change of its
    /// mode, that keeps a setgid bit that it inherits.
    pub(crate) fn create_dir(&self, path: &Path) -> io::Result<()> {
        DirBuilder::new().mode(0o700 | self.rights.without_list().mode()).create(path)
    }

    /// Like [`give_durably`](Self::give_durably), unless the directory would lose its setgid bit.
    /// Its files would then get another group, and they have rights of their own in any case.
    pub(crate) fn give_to_dir(&self, path: &Path) -> io::Result<()> {
        if loses_setgid(&fs::metadata(path)?) { Ok(()) } else { self.give_durably(path) }
    }
}

/// Reports that a file in `dir` lacks some rights of the log. It names no file, so that the next
/// one repeats the same warning, which is left out.
pub(super) fn warn_of_narrower(dir: &Path, cause: impl Display) {
    // The path may be that of a descriptor.
    let dir = fs::canonicalize(dir).unwrap_or_else(|_| dir.to_path_buf());
    let text = format!(
        "new files in {} lack some rights of the log, so fewer users can open them: {cause}; \
         compare them with `getfacl`, and see \"Permissions\" in the manual",
        dir.display()
    );
    warn_and_trace(dir, text);
}

/// If root has created `file` in the directory `dir`, where no log says whose it is, gives it to
/// the owner of that directory. Returns whether it has.
pub(crate) fn adopt(file: &File, dir: &Path) -> io::Result<bool> {
    let (new, found) = (file.metadata()?, dir.metadata()?);
    // A shared directory does not tell whose log this is.
    let shared = if found.gid() == new.gid() { 0o022 } else { 0o002 };
    if new.uid() != ROOT || found.uid() == ROOT || found.mode() & shared != 0 {
        return Ok(false);
    }
    let Owner { user, group } = Owner::of(dir, &found);
    Ok(try_chown(file, new, Some(user), Some(group))?.uid() != ROOT)
}

/// Changes the ids in which `found` differs, if the process may. Returns the new metadata, because
/// some file systems ignore the call.
fn try_chown(
    file: &File,
    found: Metadata,
    user: Option<u32>,
    group: Option<u32>,
) -> io::Result<Metadata> {
    let user = user.filter(|user| ![found.uid(), UNMAPPED].contains(user));
    let group = group.filter(|group| ![found.gid(), UNMAPPED].contains(group));
    if user.is_none() && group.is_none() {
        return Ok(found);
    }
    let _refused = fchown(file, user, group);
    file.metadata()
}

/// Opens a file or a directory to change its rights. The owner of the directory above could replace
/// it with a link, and so make root change another file.
pub(crate) fn open_unfollowed(path: &Path) -> io::Result<File> {
    open_file(OpenOptions::new().read(true).custom_flags(libc::O_NOFOLLOW), path)
}
