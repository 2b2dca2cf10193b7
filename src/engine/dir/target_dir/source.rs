//! Finds who can read the source of a copy, on Unix.
//!
//! A directory above the source that keeps users out counts as part of the source's rights, unless
//! it is above the copy as well.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::error::retry::twice;
use crate::io::{ENTER, Owner, READ, ROOT, Rights};
use crate::segment::name::{is_harmless, is_replaced_with_log};

#[derive(Debug)]
pub(super) struct Source {
    pub(super) owner: Owner,
    /// The most that a directory of the copy may grant, and the most that a file may.
    pub(super) dir: Rights,
    pub(super) files: Rights,
}

impl Source {
    /// `None` unless `path` is a directory or a file. The copy will be in `parent`.
    pub(super) fn of(path: &Path, parent: &Path) -> Option<Source> {
        // The copy of an unknown source is private, which a passing error must not cause.
        Source::look_at(path, parent).or_else(|| Source::look_at(path, parent))
    }

    fn look_at(path: &Path, parent: &Path) -> Option<Source> {
        let found = fs::metadata(path).ok()?;
        let rights = Rights::of(path, &found).ok()?;
        let owner = Owner::of(path, &found);
        let (mut new, above) = if found.is_dir() {
            (Source::of_dir(path, owner, &rights)?, path.join(".."))
        } else if found.is_file() {
            (Source::of_file(owner, &rights), fs::canonicalize(path).ok()?.parent()?.to_path_buf())
        } else {
            return None;
        };
        let shared = ancestors(parent);
        for (path, dir) in ancestors(&above) {
            if !shared.iter().any(|(_, it)| is_same(it, &dir)) {
                new.dir = new.dir.within(&Rights::of(&path, &dir).ok()?.admitting(ENTER));
            }
        }
        Some(new)
    }

    fn of_dir(path: &Path, dir: Owner, rights: &Rights) -> Option<Source> {
        let mut files = files_in(path, is_replaced_with_log).ok()?;
        if files.is_empty() {
            // The source of an import has other names.
            files = files_in(path, |name| !is_harmless(name)).ok()?;
        }
        // A service may own its files but not their directory.
        let mut owners = std::iter::once(dir).chain(files.iter().map(|file| file.owner));
        let owner = owners.find(|it| it.user != ROOT).unwrap_or(dir);
        let (dir, files) = (rights.for_group(owner.group), common_rights(&files, owner));
        Some(Source { owner, dir, files })
    }

    fn of_file(owner: Owner, rights: &Rights) -> Source {
        let files = rights.within(&rights.admitting(READ)).limited(0o666);
        Source { owner, dir: files.entering(), files }
    }

    /// For a copy in a new place. A list that it inherits there must not pass for that of its
    /// source because both name users whom a user namespace does not map.
    pub(super) fn unmatched(self) -> Source {
        Source { dir: self.dir.unmatched(), files: self.files.unmatched(), ..self }
    }

    /// The most that one file with all the records may grant.
    pub(super) fn readers(&self) -> Rights {
        self.files.within(&self.files.admitting(READ)).within(&self.dir.admitting(ENTER))
    }

    /// Limits the rights of a file in a directory with the rights `dir`. The files of a private
    /// source are often readable by all, and only their directory keeps others out. So unless the
    /// new directory keeps the same users out, each file must do so by itself.
    pub(super) fn guarded(&self, file: Rights, dir: &Rights) -> Rights {
        let (admitted, guard) = (dir.admitting(ENTER), self.dir.admitting(ENTER));
        if admitted.within(&guard) == admitted { file } else { file.within(&guard) }
    }
}

/// A regular file of a directory.
#[derive(Debug)]
pub(super) struct ListedFile {
    pub(super) name: String,
    pub(super) owner: Owner,
    pub(super) rights: Rights,
}

pub(super) fn files_in(dir: &Path, has: fn(&str) -> bool) -> io::Result<Vec<ListedFile>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        // An open log may remove a file at any time, and a damaged one must remain replaceable.
        if has(&name)
            && let Ok(found) = twice(|| entry.metadata())
            && found.is_file()
            && let Ok(rights) = Rights::of(&entry.path(), &found)
        {
            files.push(ListedFile { name, owner: Owner::of(&entry.path(), &found), rights });
        }
    }
    Ok(files)
}

/// What all the files grant, for a file with the user and the group of `owner`.
pub(super) fn common_rights<'a>(
    files: impl IntoIterator<Item = &'a ListedFile>,
    owner: Owner,
) -> Rights {
    let rights = |file: &ListedFile| {
        let rights = file.rights.for_group(owner.group);
        // The other files name this user, whose own file needs no such entry.
        if rights.has_list() && ![owner.user, ROOT].contains(&file.owner.user) {
            return rights.with_user(file.owner.user.into(), 6);
        }
        rights
    };
    let all = files.into_iter().map(rights).reduce(|all, next| all.within(&next));
    all.unwrap_or_else(|| Rights::of_mode(0o666, owner.group)).limited(0o666)
}

/// `dir` and the directories above it, as far as this process may see them.
fn ancestors(dir: &Path) -> Vec<(PathBuf, Metadata)> {
    let mut path = dir.to_path_buf();
    let mut found = Vec::<(PathBuf, Metadata)>::new();
    // One failed look must not hide a directory that keeps users out.
    while let Ok(next) = twice(|| fs::metadata(&path))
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
