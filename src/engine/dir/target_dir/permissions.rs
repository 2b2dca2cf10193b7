//! Chooses the owner, the mode and the access control list of a copy, on Unix.
//!
//! 1. A copy grants no user more access than its source does. A directory above the source that
//!    keeps users out counts as part of the source's rights, unless it is above the copy as well.
//! 2. A copy grants no more access than the empty directory or the file that it replaces.
//! 3. It belongs to the owner of what it replaces. If that is root, or if it replaces nothing, it
//!    belongs to the owner of the source, so that a service can open a copy that root made.
//! 4. Only root can change an owner. If the group cannot be set either, the group of the copy gets
//!    only the access that everyone has to the source.
//! 5. Within these limits, a copy has its source's list, and none that it has inherited. The umask
//!    limits only a copy without a list, as it would shut out the users that a list names. Nor
//!    does it limit a restore, whose files the service must be able to write.

use std::fs::{self, File, Metadata, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use crate::engine::dir::private::closed_mode;
use crate::io::{DefaultList, ENTER, READ, Rights, WRITE, try_set_owner};
use crate::segment::name::{is_harmless, is_replaced_with_log, is_replacement};

const ROOT: u32 = 0;

/// The most that a copy may grant, and its owner.
#[derive(Debug)]
pub(crate) struct CopyPermissions {
    /// The user and the group; `None` keeps those of the process.
    owner: Option<(u32, u32)>,
    source: Option<Source>,
    /// Whether the source has no permissions to pass on, and the user has prepared no target.
    is_private: bool,
    /// Whether the source has none, and the prepared target gets its [`closed_mode`].
    closes_target: bool,
    /// The directory or the file that the copy replaces.
    replaced: Option<Model>,
    ignores_umask: bool,
}

#[derive(Debug)]
struct Source {
    owner: (u32, u32),
    /// The most that a directory of the copy may grant, and the most that a file may.
    dir: Rights,
    files: Rights,
    /// The source itself, if it is a directory.
    model: Option<Model>,
}

/// A file or a directory that the copy is to resemble, regardless of the umask.
#[derive(Debug)]
struct Model {
    mode: u32,
    rights: Rights,
    default: DefaultList,
}

/// Finds the rights of the file at a path, which has this metadata.
type RightsOf = fn(&Path, &Metadata) -> io::Result<Rights>;

impl Source {
    /// `None` unless `path` is a directory or a file. The copy will be in `parent`.
    fn of(path: &Path, parent: &Path, rights_of: RightsOf) -> Option<Source> {
        let found = fs::metadata(path).ok()?;
        let rights = rights_of(path, &found).ok()?;
        let (mut new, above) = if found.is_dir() {
            (Source::of_dir(path, &found, &rights, rights_of)?, path.join(".."))
        } else if found.is_file() {
            (Source::of_file(&found, &rights), fs::canonicalize(path).ok()?.parent()?.to_path_buf())
        } else {
            return None;
        };
        let shared = ancestors(parent);
        for (path, dir) in ancestors(&above) {
            if !shared.iter().any(|(_, it)| is_same(it, &dir)) {
                new.dir = new.dir.within(&rights_of(&path, &dir).ok()?.admitting(ENTER));
            }
        }
        Some(new)
    }

    fn of_dir(path: &Path, dir: &Metadata, rights: &Rights, rights_of: RightsOf) -> Option<Source> {
        let mut files = Files::of(path, is_replaced_with_log, rights_of).ok()?;
        if files.0.is_empty() {
            // The source of an import has other names.
            files = Files::of(path, |name| !is_harmless(name), rights_of).ok()?;
        }
        // A service may own its files but not their directory.
        let mut owners = std::iter::once(dir).chain(files.metadata());
        let owner = owners.find(|it| it.uid() != ROOT).unwrap_or(dir);
        let (dir, files) = (rights.for_group(owner.gid()), files.common_rights(owner.gid()));
        Some(Source { owner: (owner.uid(), owner.gid()), dir, files, model: None })
    }

    fn of_file(file: &Metadata, rights: &Rights) -> Source {
        let files = rights.within(&rights.admitting(READ));
        let dir = if files.has_list() {
            files.map(|granted| if granted == 0 { 0 } else { granted | ENTER })
        } else {
            files.admitting(READ)
        };
        let files = if files.has_list() { files } else { dir.clone() };
        Source { owner: (file.uid(), file.gid()), dir, files, model: None }
    }

    fn has_list(&self) -> bool {
        self.dir.has_list() || self.files.has_list()
    }

    /// The most that one file with all the records may grant.
    fn readers(&self) -> Rights {
        let files = self.files.admitting(READ);
        let files = if self.has_list() { self.files.within(&files) } else { files };
        files.within(&self.dir.admitting(ENTER))
    }
}

impl CopyPermissions {
    /// The permissions for a copy of `source` that gets the path `target`, where it replaces
    /// `replaced`. The source is a directory or a file. Anything else, such as a pipe, counts as
    /// private.
    pub(crate) fn new(path: Option<&Path>, target: &Path, replaced: Option<&Metadata>) -> Self {
        let source = path.and_then(|path| {
            let mut source = Source::of(path, super::parent_of(target), Rights::of)?;
            if let Some(dir) = fs::metadata(path).ok().filter(Metadata::is_dir) {
                let (rights, default) = (source.dir.clone(), DefaultList::of(path));
                source.model = Some(Model { mode: dir.mode(), rights, default });
            }
            Some(source)
        });
        let mut owner = source.as_ref().map(|source| source.owner);
        let has_other_owner = owner.is_some_and(|(user, _)| user != ROOT);
        if let Some(replaced) = replaced.filter(|it| it.uid() != ROOT || !has_other_owner) {
            owner = Some((replaced.uid(), replaced.gid()));
        }
        let replaced = replaced.and_then(|found| {
            let rights = Rights::of(target, found).ok()?;
            Some(Model { mode: found.mode(), rights, default: DefaultList::of(target) })
        });
        let is_unknown = path.is_some() && source.is_none();
        let is_private = is_unknown && replaced.is_none();
        // A log that is in use keeps its readers when its files are replaced.
        let replaces_log = target.iter().filter_map(|name| name.to_str()).any(is_replacement);
        let closes_target = is_unknown && replaced.is_some() && !replaces_log;
        CopyPermissions { owner, source, is_private, closes_target, replaced, ignores_umask: false }
    }

    pub(crate) fn ignoring_umask(self, ignores_umask: bool) -> Self {
        CopyPermissions { ignores_umask, ..self }
    }

    /// Whether the modes of `source`, or of a directory above it, keep some users from reading it.
    pub(crate) fn is_private(source: &Path) -> bool {
        // A replica is on another machine, so it shares no directory with the log but the root, and
        // the ids in a list mean nothing there.
        let by_mode: RightsOf = |_, found| Ok(Rights::of_mode(found.mode(), found.gid()));
        let source = Source::of(source, Path::new("/"), by_mode);
        source.is_none_or(|source| source.readers().of_everybody() & READ == 0)
    }

    /// Applies the permissions to a new directory and to everything in it, durably.
    pub(crate) fn apply_to_dir(&self, dir: &Path) -> io::Result<()> {
        self.apply_below(dir, true)?;
        if self.closes_target {
            let file = open_unfollowed(dir)?;
            let mode = file.metadata()?.mode() & 0o7777;
            if closed_mode(mode) != mode {
                file.set_permissions(Permissions::from_mode(closed_mode(mode)))?;
                file.sync_all()?;
            }
        }
        Ok(())
    }

    fn apply_below(&self, path: &Path, is_top: bool) -> io::Result<()> {
        let file = open_unfollowed(path)?;
        let before = file.metadata()?;
        if before.is_dir() {
            // The content comes first, while the directory still belongs to this process.
            fs::read_dir(path)?.try_for_each(|it| self.apply_below(&it?.path(), false))?;
        }
        let owned = self.set_owner(&file)?;
        let mut is_changed = (owned.uid(), owned.gid()) != (before.uid(), before.gid());

        let source = self.source.as_ref();
        let source_dir = source.and_then(|source| source.model.as_ref());
        let model = if is_top { self.replaced.as_ref().or(source_dir) } else { None };
        let limit = source.map(|it| if before.is_dir() { &it.dir } else { &it.files });
        let mut rights = self.rights_of(path, &owned, limit, model)?;
        let mut is_private = is_top && self.is_private;
        if before.is_dir() {
            let defaults = [source_dir, self.replaced.as_ref()].into_iter().flatten();
            let mut defaults = defaults.map(|model| &model.default);
            if let Some(default) = defaults.clone().find(|it| it.exists()).or(defaults.next()) {
                let applied = default.apply(&file, path);
                // Without that list, the files that the log creates later could be exposed.
                is_private |= applied.is_err();
                is_changed |= applied.unwrap_or(false);
            }
        }
        if is_private {
            rights = Rights::of_mode(0, owned.gid());
        }
        // The owner must be able to open the log, and to rename or remove the copy.
        let needed = if before.is_dir() { 0o700 } else { 0o600 };
        let mode = model.map_or(before.mode(), |model| model.mode) | needed;
        if rights.apply(&file, path, mode)? || is_changed {
            file.sync_all()?;
        }
        Ok(())
    }

    /// The mode with which to create an export, before its group is known.
    pub(crate) fn export_mode(&self) -> u32 {
        let Some(source) = &self.source else { return 0o600 };
        0o600 | ((source.readers().of_everybody() & (READ | WRITE)) * 0o11)
    }

    /// Applies the permissions to a new export, which is at `path`.
    pub(crate) fn apply_to_export(&self, file: &File, path: &Path) -> io::Result<()> {
        let owned = self.set_owner(file)?;
        let limit = self.source.as_ref().map(Source::readers);
        let rights = self.rights_of(path, &owned, limit.as_ref(), self.replaced.as_ref())?;
        let mode = self.replaced.as_ref().map_or(owned.mode(), |model| model.mode);
        rights.apply(file, path, mode).map(drop)
    }

    /// The rights for the new file at `path`, to which the source allows at most `limit`.
    fn rights_of(
        &self,
        path: &Path,
        found: &Metadata,
        limit: Option<&Rights>,
        model: Option<&Model>,
    ) -> io::Result<Rights> {
        let gid = found.gid();
        let Some(limit) = limit.map(|limit| limit.for_group(gid)) else {
            return match model {
                Some(model) => Ok(model.rights.for_group(gid)),
                None => Rights::of(path, found),
            };
        };
        Ok(match model {
            Some(model) => limit.within(&model.rights),
            None if self.ignores_umask || self.source.as_ref().is_some_and(Source::has_list) => {
                limit
            }
            None => limit.within(&Rights::of_mode(found.mode(), gid)),
        })
    }

    /// Sets the user and the group as far as this process may. Returns the new metadata.
    fn set_owner(&self, file: &File) -> io::Result<Metadata> {
        if let Some((user, group)) = self.owner {
            // If the group stays, the caller restricts the rights: invariant 4.
            try_set_owner(file, user, group);
        }
        file.metadata()
    }
}

#[cfg(feature = "internals")]
impl crate::engine::options::Builder {
    /// If `export` is a regular file, revokes the access of users without read access to this log.
    /// Returns whether its rights changed.
    #[doc(hidden)]
    pub fn restrict_export(&self, export: &Path) -> io::Result<bool> {
        let Some(found) = fs::metadata(export).ok().filter(Metadata::is_file) else {
            return Ok(false);
        };
        let real = fs::canonicalize(export).unwrap_or_default();
        let Some(source) = Source::of(&self.options.dir, super::parent_of(&real), Rights::of)
        else {
            return Ok(false);
        };
        let old = Rights::of(export, &found)?;
        let new = old.within(&source.readers());
        if new == old {
            return Ok(false);
        }
        let file = crate::open_file(OpenOptions::new().append(true), export)?;
        new.apply(&file, export, found.mode())
    }
}

/// Some regular files of a directory.
pub(super) struct Files(Vec<(Metadata, Rights)>);

impl Files {
    pub(super) fn of(dir: &Path, has: fn(&str) -> bool, rights_of: RightsOf) -> io::Result<Files> {
        let mut files = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            // An open log may remove a file at any time.
            if has(&entry.file_name().to_string_lossy())
                && let Some(found) = entry.metadata().ok().filter(Metadata::is_file)
                && let Ok(rights) = rights_of(&entry.path(), &found)
            {
                files.push((found, rights));
            }
        }
        Ok(Files(files))
    }

    pub(super) fn metadata(&self) -> impl Iterator<Item = &Metadata> {
        self.0.iter().map(|(found, _)| found)
    }

    /// What all of them grant, for a file of the group `gid`.
    pub(super) fn common_rights(&self, gid: u32) -> Rights {
        let most = Rights::of_mode(0o666, gid);
        let all = self.0.iter().map(|(_, rights)| rights.for_group(gid));
        all.reduce(|all, next| all.within(&next)).map_or(most.clone(), |all| all.within(&most))
    }
}

/// Opens a file or a directory to change its permissions. The owner of the directory above could
/// replace it with a link, and so make root change another file.
pub(super) fn open_unfollowed(path: &Path) -> io::Result<File> {
    crate::open_file(OpenOptions::new().read(true).custom_flags(libc::O_NOFOLLOW), path)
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
