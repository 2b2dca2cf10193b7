//! Chooses the owner and the mode of a copy, on Unix.
//!
//! 1. A copy grants no user more access than its source does. A directory above the source that
//!    keeps users out counts as part of the source's mode, unless it is above the copy as well.
//! 2. A copy grants no more access than the empty directory or the file that it replaces.
//! 3. It belongs to the owner of what it replaces. If that is root, or if it replaces nothing, it
//!    belongs to the owner of the source, so that a service can open a copy that root made.
//! 4. Only root can change an owner. If the group cannot be set either, the group of the copy gets
//!    only the access that everyone has to the source.
//! 5. Access control lists are not copied. On Linux, the group gets a list's mask only as far as
//!    its own entry allows ([`effective_mode`]). Entries that deny access, and a default list on
//!    the copy's parent, are exceptions to invariants 1 and 2.
//! 6. A copy that has inherited such a default list keeps the mask of a source with a list, unless
//!    its owning group would gain by that ([`CopyPermissions::with_mask`]).

use std::fs::{self, File, Metadata, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use crate::io::effective_mode;
use crate::segment::name::is_harmless;
use crate::sys::acl_group_rights;

const ROOT: u32 = 0;
const GROUP: u32 = 0o070;
const OTHERS: u32 = 0o007;

/// The most that a copy may grant, and its owner.
#[derive(Debug)]
pub(crate) struct CopyPermissions {
    source: Option<PathBuf>,
    /// The user and the group; `None` keeps those of the process.
    owner: Option<(u32, u32)>,
    /// The group to which the group bits of both modes refer, if any.
    group: Option<u32>,
    dir_mode: u32,
    file_mode: u32,
    /// The group bits of both modes, whatever a list allows the owning group.
    dir_mask: u32,
    file_mask: u32,
    /// Whether the source is a directory, whose mode applies regardless of the umask.
    is_dir: bool,
    /// The directory or the file that the copy replaces.
    replaced: Option<Replaced>,
}

#[derive(Clone, Copy, Debug)]
struct Replaced {
    group: u32,
    mode: u32,
    /// The group bits, whatever a list allows the owning group.
    mask: u32,
}

/// Returns what the file at a path, which has this mode, grants.
type ModeOf = fn(&Path, u32) -> u32;

impl CopyPermissions {
    const OPEN: CopyPermissions = CopyPermissions {
        source: None,
        owner: None,
        group: None,
        dir_mode: 0o7777,
        file_mode: 0o7777,
        dir_mask: 0,
        file_mask: 0,
        is_dir: false,
        replaced: None,
    };

    /// The permissions for a copy of `source` that gets the path `target`, where it replaces
    /// `replaced`. The source is a directory or a file. Anything else, such as a pipe, counts as
    /// private unless the user has prepared a target.
    pub(crate) fn new(source: Option<&Path>, target: &Path, replaced: Option<&Metadata>) -> Self {
        let parent = super::parent_of(target);
        let mut new = match source.map(|source| Self::of(source, parent, effective_mode)) {
            Some(Some(known)) => known,
            Some(None) if replaced.is_none() => Self { dir_mode: 0o700, ..Self::OPEN },
            _ => Self::OPEN,
        };
        let has_other_owner = new.owner.is_some_and(|(user, _)| user != ROOT);
        if let Some(replaced) = replaced.filter(|it| it.uid() != ROOT || !has_other_owner) {
            new.owner = Some((replaced.uid(), replaced.gid()));
        }
        new.replaced = replaced.map(|it| Replaced {
            group: it.gid(),
            mode: effective_mode(target, it.mode()),
            mask: it.mode() & GROUP,
        });
        new
    }

    /// Whether the modes of `source`, or of a directory above it, keep some users from reading it.
    pub(crate) fn is_private(source: &Path) -> bool {
        // A replica is on another machine, so it shares no directory with the log but the root. No
        // list is read, because a mask grants nothing to others.
        let known = Self::of(source, Path::new("/"), |_, mode| mode);
        known.is_none_or(|known| known.export_mode() & 0o004 == 0)
    }

    fn of(source: &Path, parent: &Path, mode_of: ModeOf) -> Option<Self> {
        let found = fs::metadata(source).ok()?;
        let (mut new, above) = match found.is_dir() {
            true => (Self::of_dir(source, &found, mode_of)?, source.join("..")),
            false if found.is_file() => {
                let new = Self::of_file(&found, mode_of(source, found.mode()));
                (new, fs::canonicalize(source).ok()?.parent()?.to_path_buf())
            }
            false => return None,
        };
        let shared = ancestors(parent);
        for (path, dir) in ancestors(&above) {
            if !shared.iter().any(|(_, it)| is_same(it, &dir)) {
                let admitted =
                    |mode| classes_with(0o1, for_group(mode, Some(dir.gid()) == new.group));
                new.dir_mode &= admitted(mode_of(&path, dir.mode()));
                new.dir_mask &= admitted(dir.mode());
            }
        }
        Some(Self { source: Some(source.to_path_buf()), ..new })
    }

    fn of_dir(source: &Path, dir: &Metadata, mode_of: ModeOf) -> Option<Self> {
        let mut files = Vec::new();
        for entry in fs::read_dir(source).ok()?.flatten() {
            let Ok(found) = entry.metadata() else { continue };
            if found.is_file() && !is_harmless(entry.file_name()) {
                files.push((entry.path(), found));
            }
        }
        // A service may own its files but not their directory.
        let mut owners = std::iter::once(dir).chain(files.iter().map(|(_, file)| file));
        let owner = owners.find(|it| it.uid() != ROOT).unwrap_or(dir);
        let mode = |path: &Path, found: &Metadata| {
            for_group(mode_of(path, found.mode()), found.gid() == owner.gid())
        };
        let mask = |found: &Metadata| for_group(found.mode(), found.gid() == owner.gid()) & GROUP;
        Some(Self {
            owner: Some((owner.uid(), owner.gid())),
            group: Some(owner.gid()),
            dir_mode: mode(source, dir),
            file_mode: files.iter().fold(0o666, |least, (path, file)| least & mode(path, file)),
            dir_mask: mask(dir),
            file_mask: files.iter().fold(0o060, |least, (_, file)| least & mask(file)),
            is_dir: true,
            ..Self::OPEN
        })
    }

    fn of_file(file: &Metadata, mode: u32) -> Self {
        let mode = classes_with(0o4, mode);
        let owner = Some((file.uid(), file.gid()));
        let group = Some(file.gid());
        let mask = classes_with(0o4, file.mode()) & GROUP;
        let modes = Self { owner, group, dir_mode: mode, file_mode: mode, ..Self::OPEN };
        Self { dir_mask: mask, file_mask: mask, ..modes }
    }

    /// Applies the permissions to a new directory and to everything in it, durably.
    pub(crate) fn apply_to_dir(&self, dir: &Path) -> io::Result<()> {
        let own_mode = self.is_dir.then_some(self.dir_mode);
        self.apply_below(dir, self.replaced, own_mode)
    }

    fn apply_below(
        &self,
        path: &Path,
        replaced: Option<Replaced>,
        own_mode: Option<u32>,
    ) -> io::Result<()> {
        let file =
            crate::open_file(OpenOptions::new().read(true).custom_flags(libc::O_NOFOLLOW), path)?;
        let before = file.metadata()?;
        if before.is_dir() {
            // The content comes first, while the directory still belongs to this process.
            fs::read_dir(path)?.try_for_each(|it| self.apply_below(&it?.path(), None, None))?;
        }
        let owned = self.set_owner(&file)?;
        let base = replaced.map(|it| for_group(it.mode, it.group == owned.gid()));
        let base = base.or(own_mode).unwrap_or(before.mode());
        // The owner must be able to open the log, and to rename or remove the copy.
        let mode = match before.is_dir() {
            true => base & self.limit(self.dir_mode, &owned) | 0o700,
            false => base & self.limit(self.file_mode, &owned) | 0o600,
        };
        let mask = match replaced {
            Some(replaced) => replaced.mask & self.dir_mask,
            None if own_mode.is_some() => self.dir_mask,
            None if before.is_dir() => before.mode() & self.dir_mask,
            None => before.mode() & self.file_mask,
        };
        let mode = self.with_mask(path, &owned, mode, mask);
        let has_new_owner = (owned.uid(), owned.gid()) != (before.uid(), before.gid());
        if set_mode(&file, &owned, mode)? || has_new_owner {
            file.sync_all()?;
        }
        Ok(())
    }

    /// The mode with which to create an export, before its group is known.
    pub(crate) fn export_mode(&self) -> u32 {
        for_group(self.readers(), false) & 0o666
    }

    /// Applies the permissions to a new export, which is at `path`.
    pub(crate) fn apply_to_export(&self, file: &File, path: &Path) -> io::Result<()> {
        let owned = self.set_owner(file)?;
        let base =
            self.replaced.map_or(owned.mode(), |it| for_group(it.mode, it.group == owned.gid()));
        let mode = base & self.limit(self.readers(), &owned);
        // A new file lacks the group bits that `export_mode` has withheld.
        let mask = self.replaced.map_or(self.file_mask & !self.export_mode(), |it| it.mask);
        let mode = self.with_mask(path, &owned, mode, mask & self.readers_mask());
        set_mode(file, &owned, mode).map(drop)
    }

    /// Adds `mask` to the `mode` of the file `copy`, if both that and the source have a list, and
    /// the owning group gains nothing. The mask limits every user that the list names, so without
    /// it, a reader whom both lists admit could not read the copy.
    fn with_mask(&self, copy: &Path, found: &Metadata, mode: u32, mask: u32) -> u32 {
        let added = mask & !mode;
        // This comes first, because a system call filter may kill the process for reading a list.
        if added == 0 || !self.source_has_list() {
            return mode;
        }
        // The list can also admit the owning group, or that of the source, by its name.
        match acl_group_rights(copy, &[found.gid(), self.group.unwrap_or(found.gid())]) {
            Some(rights) if (rights << 3) & added == 0 => mode | added,
            _ => mode,
        }
    }

    /// A list on one of its files or on a directory above it counts if it has narrowed a mode.
    fn source_has_list(&self) -> bool {
        let is_narrowed =
            self.dir_mask & !self.dir_mode != 0 || self.file_mask & !self.file_mode != 0;
        is_narrowed || self.source.as_ref().is_some_and(|it| acl_group_rights(it, &[]).is_some())
    }

    /// The group bits if the masks of the source admit readers, and otherwise 0.
    fn readers_mask(&self) -> u32 {
        classes_with(0o1, self.dir_mask) & classes_with(0o4, self.file_mask) & GROUP
    }

    /// A mask that removes the classes without read access to the source.
    fn readers(&self) -> u32 {
        classes_with(0o1, self.dir_mode) & classes_with(0o4, self.file_mode)
    }

    /// The mask that `mode`, a mode of the source, puts on `copy`.
    fn limit(&self, mode: u32, copy: &Metadata) -> u32 {
        for_group(mode, self.group.is_none_or(|group| group == copy.gid())) | 0o7700
    }

    /// Sets the user and the group as far as this process may. Returns the new metadata.
    fn set_owner(&self, file: &File) -> io::Result<Metadata> {
        if let Some((user, group)) = self.owner {
            // If the group stays, the caller restricts the mode: invariant 4.
            crate::io::try_set_owner(file, user, group);
        }
        file.metadata()
    }
}

#[cfg(feature = "internals")]
impl crate::engine::options::Builder {
    /// If `export` is a regular file, revokes the access of users without read access to this log.
    /// Returns whether its mode changed.
    #[doc(hidden)]
    pub fn restrict_export(&self, export: &Path) -> io::Result<bool> {
        let Some(found) = fs::metadata(export).ok().filter(Metadata::is_file) else {
            return Ok(false);
        };
        let real = fs::canonicalize(export).unwrap_or_default();
        let source = CopyPermissions::new(Some(&self.options.dir), &real, None);
        let mode = found.mode() & source.limit(source.readers(), &found);
        let mode = source.with_mask(export, &found, mode, found.mode() & source.readers_mask());
        let differs = mode != found.mode() & 0o7777;
        if differs {
            fs::set_permissions(export, Permissions::from_mode(mode))?;
        }
        Ok(differs)
    }
}

/// Returns whether the mode changed.
fn set_mode(file: &File, found: &Metadata, mode: u32) -> io::Result<bool> {
    let differs = (found.mode() ^ mode) & 0o7777 != 0;
    if differs {
        file.set_permissions(Permissions::from_mode(mode & 0o7777))?;
    }
    Ok(differs)
}

/// Translates a mode to a file of the same group or of another one. With another group, a user may
/// move between the classes "group" and "others", so both get only what both had.
pub(super) fn for_group(mode: u32, is_same_group: bool) -> u32 {
    let common = mode & (mode >> 3) & OTHERS;
    if is_same_group { mode } else { mode & !(GROUP | OTHERS) | common << 3 | common }
}

/// A mask that removes the classes "group" and "others" unless they have `permission` in `mode`.
pub(super) fn classes_with(permission: u32, mode: u32) -> u32 {
    let keep = |class: u32| if mode & class & (permission * 0o11) == 0 { 0 } else { class };
    0o7700 | keep(GROUP) | keep(OTHERS)
}

/// `dir` and the directories above it, as far as this process may see them.
fn ancestors(dir: &Path) -> Vec<(PathBuf, Metadata)> {
    let mut path = dir.to_path_buf();
    let mut found = Vec::<(PathBuf, Metadata)>::new();
    while let Ok(next) = fs::metadata(&path)
        && !found.last().is_some_and(|(_, last)| is_same(last, &next))
    {
        found.push((path.clone(), next));
        path.push("..");
    }
    found
}

fn is_same(a: &Metadata, b: &Metadata) -> bool {
    (a.dev(), a.ino()) == (b.dev(), b.ino())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_group_gets_only_what_both_the_group_and_others_had() {
        let modes = [0o750, 0o705, 0o775].map(|mode| for_group(mode, false));
        assert_eq!(modes, [0o700, 0o700, 0o755]);
        assert_eq!(for_group(0o750, true), 0o750);
    }
}
