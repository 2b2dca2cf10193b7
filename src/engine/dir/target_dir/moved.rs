//! Chooses the owner and the mode of files that move from a copy into a log's directory, on Unix.
//!
//! The files of a private copy are often readable by all, and only their directory keeps others
//! out. They leave that directory, so each must keep those users out by itself.

use std::fs::{self, Metadata, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

use super::permissions::{classes_with, for_group};
use crate::io::{effective_mode, try_set_owner};
use crate::segment::name::is_replaced_with_log;

#[derive(Debug)]
pub(crate) struct MovedPermissions {
    /// The log's directory.
    dir: Metadata,
    user: u32,
    group: u32,
    /// The most that a file may grant.
    mode: u32,
}

impl MovedPermissions {
    /// For the files in `made`, which is the directory `copy` or lies in it, and which move to
    /// `dir`. They belong to the owner of the log there, and grant no more than its files do.
    pub(crate) fn new(copy: &Path, made: &Path, dir: &Path) -> io::Result<MovedPermissions> {
        let mut old = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            if entry.file_name().to_str().is_some_and(is_replaced_with_log)
                && let Ok(found) = entry.metadata()
            {
                old.push(found);
            }
        }
        let (dir, new) = (fs::metadata(dir)?, fs::metadata(made)?);
        // A service may own its files but not their directory, and root may have prepared that.
        let others = if old.is_empty() { vec![&dir, &new] } else { vec![&dir] };
        let owner = old.iter().chain(others).find(|it| it.uid() != 0);
        let owner = owner.or(old.first()).unwrap_or(&dir);
        let (user, group) = (owner.uid(), owner.gid());

        let mut mode = 0o666;
        for file in &old {
            mode &= for_group(file.mode(), file.gid() == group);
        }
        for path in [copy, made] {
            let found = fs::metadata(path)?;
            let granted = for_group(effective_mode(path, found.mode()), found.gid() == group);
            mode &= classes_with(0o1, granted);
        }
        Ok(MovedPermissions { dir, user, group, mode })
    }

    /// Applies the permissions to the files in `made`, durably. The directory `aside`, which gets
    /// the old files, becomes like the one that they leave.
    pub(crate) fn apply(&self, made: &Path, aside: &Path) -> io::Result<()> {
        for entry in fs::read_dir(made)? {
            self.change(&entry?.path(), |before, after| {
                let mode = for_group(before.mode(), before.gid() == after.gid());
                mode & for_group(self.mode, after.gid() == self.group) | 0o600
            })?;
        }
        // The log's owner may have to finish the replacement.
        self.change(made, |_, _| 0o700)?;
        self.change(aside, |_, after| {
            for_group(self.dir.mode(), after.gid() == self.dir.gid()) & 0o755 | 0o700
        })
    }

    /// Sets the owner, and then the mode that `mode` computes from the metadata before and after.
    fn change(&self, path: &Path, mode: impl Fn(&Metadata, &Metadata) -> u32) -> io::Result<()> {
        let file =
            crate::open_file(OpenOptions::new().read(true).custom_flags(libc::O_NOFOLLOW), path)?;
        let before = file.metadata()?;
        try_set_owner(&file, self.user, self.group);
        let after = file.metadata()?;
        let mode = mode(&before, &after);
        let has_new_mode = mode != after.mode() & 0o7777;
        if has_new_mode {
            file.set_permissions(Permissions::from_mode(mode))?;
        }
        if has_new_mode || (before.uid(), before.gid()) != (after.uid(), after.gid()) {
            file.sync_all()?;
        }
        Ok(())
    }
}
