//! Finds the [`Grant`] of a copy in a new place, on Unix.
//!
//! 1. It grants no more than its source and the umask do. Within those limits it has its source's
//!    list, and none that it has inherited.
//! 2. An empty directory or a file that it replaces keeps its rights, within those of the source.
//! 3. It belongs to the owner of what it replaces. If that is root, or if it replaces nothing, it
//!    belongs to the owner of the source, so that a service can open a copy that root made.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::engine::dir::private::{closed_dir, file_limit};
use crate::engine::dir::target_dir::parent_of;
use crate::engine::dir::target_dir::source::Source;
use crate::io::{
    DefaultList, Grant, Owner, READ, ROOT, Rights, SETGID, allowed_by_umask, loses_setgid,
    open_unfollowed,
};

/// The most that a copy may grant, and its owner.
#[derive(Debug)]
pub(crate) struct CopyPermissions {
    /// `None` keeps the user and the group of the process.
    owner: Option<Owner>,
    /// See [`Grant::keeps_owners`].
    pub(super) keeps_owners: bool,
    source: Option<Source>,
    /// The source itself, if it is a directory.
    source_dir: Option<Model>,
    /// Whether the source has no permissions to pass on.
    is_private: bool,
    /// The directory or the file that the copy replaces.
    replaced: Option<Model>,
    /// The bits of a mode that the umask allows, if that is known.
    allowed: Option<u32>,
}

/// A file or a directory that the copy is to resemble.
#[derive(Debug)]
struct Model {
    mode: u32,
    rights: Rights,
    default: DefaultList,
}

impl CopyPermissions {
    /// The permissions for a copy of `path` that gets the path `target`, where it replaces
    /// `replaced`. The source is a directory or a file. Anything else, such as a pipe, counts as
    /// private.
    pub(crate) fn new(path: Option<&Path>, target: &Path, replaced: Option<&Metadata>) -> Self {
        let source =
            path.and_then(|path| Source::of(path, parent_of(target))).map(Source::unmatched);
        let source_dir = path.zip(source.as_ref()).and_then(|(path, source)| {
            let mode = fs::metadata(path).ok().filter(Metadata::is_dir)?.mode();
            Some(Model { mode, rights: source.dir.clone(), default: DefaultList::of(path) })
        });
        let mut owner = source.as_ref().map(|source| source.owner);
        let mut keeps_owners = false;
        if let Some(replaced) = replaced {
            let Owner { user, group } = Owner::of(target, replaced);
            owner = match owner {
                Some(of_source) if user == ROOT && replaced.mode() & SETGID != 0 => {
                    Some(Owner { group, ..of_source })
                }
                Some(of_source) if user == ROOT && of_source.user != ROOT => owner,
                _ => Some(Owner { user, group }),
            };
            // An entry for anybody else could make the copy more open than its source.
            keeps_owners = user != ROOT && source.as_ref().is_none_or(|it| it.owner.user == user);
        }
        let replaced = replaced.and_then(|found| {
            let rights = Rights::of(target, found).ok()?;
            Some(Model { mode: found.mode(), rights, default: DefaultList::of(target) })
        });
        CopyPermissions {
            is_private: path.is_some() && source.is_none(),
            allowed: allowed_by_umask(),
            owner,
            keeps_owners,
            source,
            source_dir,
            replaced,
        }
    }

    /// Makes an export take the place of the open file `old`, which may have no name. It gets the
    /// owner of that file, even if that is root: the owner of the source would be a new reader.
    #[cfg(feature = "cli-support")]
    pub(crate) fn succeed(&mut self, old: &File) -> io::Result<()> {
        let found = old.metadata()?;
        let path = PathBuf::from(format!("/dev/fd/{}", std::os::fd::AsRawFd::as_raw_fd(old)));
        let owner = Owner::of(&path, &found);
        // Without that path, a list that denies what the mode grants would go unnoticed.
        let rights = Rights::of(&path, &found).unwrap_or_else(|_| Rights::of_mode(0, owner.group));
        self.owner = Some(owner);
        self.replaced = Some(Model { mode: 0o600, rights, default: DefaultList::of(&path) });
        Ok(())
    }

    /// Whether the rights of `source`, or of a directory above it, keep some users from reading it.
    pub(crate) fn is_private(source: &Path) -> bool {
        // A replica is on another machine, so it shares no directory with the log but the root.
        let source = Source::of(source, Path::new("/"));
        source.is_none_or(|source| source.readers().of_everybody() & READ == 0)
    }

    /// Applies the permissions to the new directory `dir` and to everything in it, durably. Returns
    /// the directory that has the copy now.
    pub(crate) fn apply_to_dir(&self, dir: &Path) -> io::Result<PathBuf> {
        let found = fs::metadata(dir)?;
        let mut top = self.of_dir(dir, &found)?;
        if let Some(model) = self.replaced.as_ref().or(self.source_dir.as_ref()) {
            top.mode = model.mode | 0o700;
        }
        top.rights = match (&self.replaced, &self.source) {
            (Some(replaced), Some(source)) => source.dir.within(&replaced.rights),
            (Some(replaced), None) if self.is_private => closed_dir(&replaced.rights),
            (Some(replaced), None) => replaced.rights.clone(),
            (None, None) if self.is_private => top.rights.limited(0),
            (None, _) => top.rights,
        }
        .for_group(self.ids(&found).group);
        // The content comes first, while the directory still belongs to this process.
        self.apply_below(dir, &top.rights)?;
        let keeps_bit = top.mode & SETGID != 0 && top.rights.gid() == Owner::of(dir, &found).group;
        if keeps_bit && loses_setgid(&found) {
            let inner = dir.join("setgid");
            top.create_dir(&inner)?;
            let made = Grant::like_dir(&inner)?;
            if made.user == top.user && made.rights.within(&top.rights) == made.rights {
                return move_into(dir, inner);
            }
            fs::remove_dir(&inner)?;
        }
        self.give_to_dir(dir, top)?;
        Ok(dir.to_path_buf())
    }

    fn apply_below(&self, dir: &Path, top: &Rights) -> io::Result<()> {
        let allowed = fs::metadata(dir)?.mode();
        for entry in fs::read_dir(dir)? {
            let path = entry?.path();
            let found = fs::symlink_metadata(&path)?;
            if found.is_dir() {
                self.apply_below(&path, top)?;
                self.give_to_dir(&path, self.of_dir(&path, &found)?)?;
            } else {
                self.of_file(&path, allowed, top)?.give_durably(&path)?;
            }
        }
        Ok(())
    }

    fn give_to_dir(&self, path: &Path, mut grant: Grant) -> io::Result<()> {
        let file = open_unfollowed(path)?;
        let mut defaults = self.source_dir.iter().chain(&self.replaced).map(|model| &model.default);
        let mut is_changed = false;
        if let Some(default) = defaults.clone().find(|it| it.exists()).or(defaults.next()) {
            match default.apply(&file, path) {
                Ok(has_changed) => is_changed = has_changed,
                // Without that list, the files that a program creates there could be exposed.
                Err(_) => grant.rights = grant.rights.limited(0),
            }
        }
        if grant.give(&file, path)?.is_changed || is_changed { file.sync_all() } else { Ok(()) }
    }

    /// For the new directory at `path`.
    fn of_dir(&self, path: &Path, found: &Metadata) -> io::Result<Grant> {
        let rights = match &self.source {
            Some(source) => source.dir.limited(self.allowed_in(found.mode())),
            None => Rights::of(path, found)?.owned_by(self.ids(found).group),
        };
        Ok(self.grant(found, &rights, found.mode() | 0o700))
    }

    /// For the new file at `path`, in a copy whose directory gets the rights `top`. The umask, or a
    /// default list, has left `dir_mode` to the new directory that it is in now.
    pub(super) fn of_file(&self, path: &Path, dir_mode: u32, top: &Rights) -> io::Result<Grant> {
        let found = fs::symlink_metadata(path)?;
        let rights = if let Some(source) = &self.source {
            source.guarded(source.files.limited(self.allowed_in(dir_mode)), top)
        } else {
            let own = Rights::of(path, &found)?.owned_by(self.ids(&found).group);
            match file_limit(top) {
                Some(limit) if self.is_private => own.within(&limit),
                _ => own,
            }
        };
        Ok(self.grant(&found, &rights, 0o600))
    }

    /// The mode with which to create an export, before its group is known. A replacement stays
    /// private until it has the owner and the rights of the old file.
    pub(crate) fn export_mode(&self) -> u32 {
        let (Some(source), None) = (&self.source, &self.replaced) else { return 0o600 };
        Grant::for_file(ROOT, &source.readers()).first_mode()
    }

    /// Applies the permissions to a new export, which is at `path`.
    pub(crate) fn apply_to_export(&self, file: &File, path: &Path) -> io::Result<()> {
        let found = file.metadata()?;
        let rights = match (&self.source, &self.replaced) {
            (Some(source), Some(replaced)) => source.readers().within(&replaced.rights),
            (Some(source), None) => source.readers().limited(self.allowed.unwrap_or(found.mode())),
            (None, Some(replaced)) => replaced.rights.clone(),
            (None, None) => Rights::of_mode(0, found.gid()),
        };
        let mode = self.replaced.as_ref().map_or(found.mode(), |model| model.mode);
        self.grant(&found, &rights, mode).give(file, path).map(drop)
    }

    /// What the umask allows in a directory that was created with `mode`. That mode is no proof,
    /// because a default list takes the place of the umask.
    fn allowed_in(&self, mode: u32) -> u32 {
        self.allowed.unwrap_or(0o777) & mode
    }

    /// The user and the group for a new file.
    fn ids(&self, found: &Metadata) -> Owner {
        self.owner.unwrap_or(Owner { user: found.uid(), group: found.gid() })
    }

    fn grant(&self, found: &Metadata, rights: &Rights, mode: u32) -> Grant {
        let Owner { user, group } = self.ids(found);
        Grant { user, rights: rights.for_group(group), mode, keeps_owners: self.keeps_owners }
    }
}

/// Moves the rest of `dir` into its subdirectory `inner`, durably.
fn move_into(dir: &Path, inner: PathBuf) -> io::Result<PathBuf> {
    for entry in fs::read_dir(dir)?.collect::<io::Result<Vec<_>>>()? {
        if entry.path() != inner {
            fs::rename(entry.path(), inner.join(entry.file_name()))?;
        }
    }
    open_unfollowed(&inner)?.sync_all()?;
    Ok(inner)
}

#[cfg(feature = "internals")]
impl crate::engine::options::Builder {
    /// If `export` is a regular file, revokes the access that this log does not grant. Returns
    /// whether its rights changed.
    #[doc(hidden)]
    pub fn restrict_export(&self, export: &Path) -> io::Result<bool> {
        self.options.require_real("read the rights of").map_err(io::Error::other)?;
        let Some(found) = fs::metadata(export).ok().filter(Metadata::is_file) else {
            return Ok(false);
        };
        let real = fs::canonicalize(export).unwrap_or_default();
        let Some(source) = Source::of(&self.options.dir, parent_of(&real)) else {
            return Ok(false);
        };
        let old = Rights::of(export, &found)?;
        let rights = old.limited(0o666).within(&source.unmatched().readers());
        if rights == old.limited(0o666) {
            return Ok(false);
        }
        let file = crate::open_file(File::options().append(true), export)?;
        let grant = Grant { user: found.uid(), rights, mode: found.mode(), keeps_owners: false };
        Ok(grant.give(&file, export)?.is_changed)
    }
}
