//! Chooses the owner and the rights of files that move from a copy into a log's directory, on Unix.
//!
//! The files of a private copy are often readable by all, and only the mode or the list of their
//! directory keeps others out. They leave that directory, so unless the log's directory keeps the
//! same users out, each file must do so by itself.

use std::collections::btree_map::{BTreeMap, Entry};
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::permissions::{Files, open_unfollowed};
use crate::io::{ENTER, Rights, WRITE, try_set_owner};
use crate::segment::name::{is_replaced_with_log, state_name};
use crate::shard::ShardId;

#[derive(Debug)]
pub(crate) struct MovedPermissions {
    /// The log's directory.
    dir: Metadata,
    dir_rights: Rights,
    user: u32,
    group: u32,
    /// The most that a file may grant.
    limit: Rights,
    /// Whether the files get all of `limit`. Their own rights then come only from the umask, which
    /// would shut out a writer that relies on the group.
    gets_limit: bool,
}

/// Gives the empty directory `copy` the group and the rights of the log's directory `dir`. A copy
/// grants no more than the directory that it replaces, so the umask would otherwise decide who can
/// read the new log.
pub(crate) fn prepare_like(dir: &Path, copy: &Path) -> io::Result<()> {
    let (found, file) = (fs::metadata(dir)?, open_unfollowed(copy)?);
    try_set_owner(&file, file.metadata()?.uid(), found.gid());
    let rights = Rights::of(dir, &found)?.for_group(file.metadata()?.gid());
    rights.apply(&file, copy, found.mode() | 0o700).map(drop)
}

impl MovedPermissions {
    /// For the files in `made`, which is the directory `copy` or lies in it, and which move to
    /// `dir`. They belong to the owner of the log there, and grant no more than its files do.
    /// `has_rights` says that they have those of a source, which limit them too.
    pub(crate) fn new(
        copy: &Path,
        made: &Path,
        dir: &Path,
        has_rights: bool,
    ) -> io::Result<MovedPermissions> {
        let old = Files::of(dir, is_replaced_with_log, Rights::of)?;
        let (found, new) = (fs::metadata(dir)?, fs::metadata(made)?);
        let first = old.metadata().next();
        // A service may own its files but not their directory, and root may have prepared that.
        let others = if first.is_none() { vec![&found, &new] } else { vec![&found] };
        let owner = old.metadata().chain(others).find(|it| it.uid() != 0);
        let owner = owner.or(first).unwrap_or(&found);
        let (user, group) = (owner.uid(), owner.gid());

        let dir_rights = Rights::of(dir, &found)?;
        let admitted = dir_rights.admitting(ENTER);
        let mut limit = old.common_rights(group);
        let guard = Rights::of(copy, &fs::metadata(copy)?)?.admitting(ENTER);
        if admitted.within(&guard) != admitted {
            limit = limit.within(&guard);
        }
        let gets_limit = !has_rights && first.is_some();
        Ok(MovedPermissions { dir: found, dir_rights, user, group, limit, gets_limit })
    }

    /// Applies the permissions to the files in `made` and to the new lock files, durably. The
    /// directory `aside`, which gets the old files, admits the same users as their present one.
    pub(crate) fn apply(&self, made: &Path, aside: &Path, locks: &[PathBuf]) -> io::Result<()> {
        // The cursors of the replaced log were added after the copy had got its rights, so each
        // file takes those of its shard's `state`.
        let mut of_shard = BTreeMap::new();
        let files = fs::read_dir(made)?.map(|entry| entry.map(|entry| entry.path()));
        for path in files.chain(locks.iter().cloned().map(Ok)) {
            let path = path?;
            let shard = ShardId::of_file(&path.file_name().unwrap_or_default().to_string_lossy());
            let rights = match of_shard.entry(shard) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) if self.gets_limit => new.insert(self.limit.clone()),
                Entry::Vacant(new) => {
                    let state = made.join(state_name(shard));
                    new.insert(Rights::of(&state, &fs::metadata(&state)?)?.within(&self.limit))
                }
            };
            self.change(&path, self.group, 0o600, |_| rights.clone())?;
        }
        // The log's owner may have to finish the replacement.
        self.change(made, self.group, 0o700, |own| own.map(|_| 0))?;
        self.change(aside, self.dir.gid(), 0o700, |_| self.dir_rights.map(|it| it & !WRITE))
    }

    /// Gives `path` to the log's owner, with `mode`, and to `group`. Everybody else gets what
    /// `rights` makes of their present rights.
    fn change(
        &self,
        path: &Path,
        group: u32,
        mode: u32,
        rights: impl Fn(Rights) -> Rights,
    ) -> io::Result<()> {
        let file = open_unfollowed(path)?;
        let before = file.metadata()?;
        let rights = rights(Rights::of(path, &before)?);
        try_set_owner(&file, self.user, group);
        let after = file.metadata()?;
        let has_new_owner = (before.uid(), before.gid()) != (after.uid(), after.gid());
        if rights.for_group(after.gid()).apply(&file, path, mode)? || has_new_owner {
            file.sync_all()?;
        }
        Ok(())
    }
}
