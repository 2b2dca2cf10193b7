//! Finds the [`Grant`] of the files that move from a draft into a log's directory, on Unix.
//!
//! They get that of the `state` which they replace, except that users who cannot read a backup lose
//! their access by its restore. The service never does. In a directory without a log, they are a
//! copy in a new place.

use std::collections::btree_map::{BTreeMap, Entry};
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::engine::dir::private::{close, is_draft_private};
use crate::engine::dir::target_dir::parent_of;
use crate::engine::dir::target_dir::permissions::CopyPermissions;
use crate::engine::dir::target_dir::source::{ListedFile, Source, common_rights, files_in};
use crate::error::{Error, Result};
use crate::io::{Grant, Owner, READ, ROOT, Rights, WRITE, open_unfollowed};
use crate::segment::name::{
    incomplete_name, is_replaced_with_log, lock_name, parse_segment, replica_name, state_name,
};
use crate::shard::ShardId;
use crate::shell::absolute_word;

/// The move of a new log into a directory.
#[derive(Debug)]
pub(crate) struct Move<'a> {
    /// The directory as the caller has named it, and the one that has the log's files.
    pub(crate) given: &'a Path,
    pub(crate) dir: &'a Path,
    /// The directory in which the new log was made.
    pub(crate) draft: &'a Path,
    /// The backup that it is a copy of.
    pub(crate) source: Option<&'a Path>,
    /// The command that a refusal advises.
    pub(crate) command: &'a str,
}

/// Makes the new subdirectory `inner` admit the same users as `dir`.
pub(crate) fn prepare_like(dir: &Path, inner: &Path) -> Result<()> {
    Grant::like_dir(dir).and_then(|grant| grant.give_to_dir(inner)).map_err(failed(inner))
}

fn failed(path: &Path) -> impl Fn(io::Error) -> Error + '_ {
    move |error| Error::io("set the permissions of the new files in", path, error)
}

impl Move<'_> {
    /// Gives the files in `made` and the new lock files their rights, durably. The directory
    /// `aside`, which gets the old files, admits the same users as their present one.
    pub(crate) fn set_rights(&self, made: &Path, aside: &Path, locks: &[PathBuf]) -> Result<()> {
        let failed = failed(self.dir);
        let is_listed =
            |name: &str| is_replaced_with_log(name) || name == lock_name(ShardId::of_file(name));
        let mut old = files_in(self.dir, is_listed).map_err(&failed)?;
        old.retain(|file| !locks.iter().any(|lock| lock.ends_with(&file.name)));
        let new = fs::read_dir(made).and_then(|all| all.map(|it| Ok(it?.path())).collect());
        let mut new: Vec<PathBuf> = new.map_err(&failed)?;
        new.extend_from_slice(locks);

        let is_private = is_draft_private(self.draft).map_err(&failed)?;
        let given = if old.iter().any(|file| is_replaced_with_log(&file.name)) {
            let is_marker = |path: &PathBuf| {
                [replica_name, incomplete_name].iter().any(|it| path.ends_with(it(shard_of(path))))
            };
            // A log that is restored from the archive keeps its readers.
            let closes = is_private && new.iter().any(is_marker);
            let given = self.replacing(&old, &new, closes).map_err(&failed)?;
            if closes {
                close(self.given)?;
            }
            given
        } else {
            if is_private {
                close(self.given)?;
            }
            self.in_new_place(made, &new, is_private).map_err(&failed)?
        };
        self.give_to_dirs(made, aside, &given).map_err(failed)
    }

    /// Returns the grant of one of the files.
    fn replacing(&self, old: &[ListedFile], new: &[PathBuf], closes: bool) -> io::Result<Grant> {
        let source = self.source.map(|path| {
            let source = Source::of(path, parent_of(self.dir));
            source.ok_or_else(|| io::Error::other("the backup cannot be listed; try again"))
        });
        let source = source.transpose()?;
        let dir = Grant::like_dir(self.dir)?.rights;
        let mut of_shard = BTreeMap::<ShardId, Vec<&ListedFile>>::new();
        for file in old {
            of_shard.entry(ShardId::of_file(&file.name)).or_default().push(file);
        }
        // A shard that is new here follows the others.
        let any = of_shard.values().find_map(|files| grant_of(files));
        let any = any.expect("a shard has a file of a log");

        let mut grants = BTreeMap::new();
        for path in new {
            let grant = match grants.entry(shard_of(path)) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(unknown) => {
                    let files = of_shard.get(unknown.key()).map_or(&[][..], Vec::as_slice);
                    let old = grant_of(files).unwrap_or_else(|| any.clone());
                    let mut rights = if closes { old.rights.closed() } else { old.rights.clone() };
                    if let Some(source) = &source {
                        // A backup on a read-only medium must not make the log read-only.
                        rights = source.guarded(rights.within(&source.files.admitting(READ)), &dir);
                    }
                    unknown.insert(self.keeping_service(old, rights, files)?)
                }
            };
            let file = open_unfollowed(path)?;
            if grant.require(&file, path, self.command)?.is_changed {
                file.sync_all()?;
            }
        }
        Ok(grants.into_values().next().unwrap_or(any))
    }

    /// Narrows `old` to `rights`, for all but the service.
    ///
    /// That is usually the owner of `state`. But if an operator has replaced the file, the service
    /// has an entry in its list, and still owns the directory unless that is root's. And a service
    /// that writes through a group owns the lock file or a segment.
    fn keeping_service(
        &self,
        old: Grant,
        mut rights: Rights,
        files: &[&ListedFile],
    ) -> io::Result<Grant> {
        let of_dir = Owner::of(self.dir, &fs::metadata(self.dir)?).user;
        let mut users = old.rights.named_writers();
        users.retain(|user| *user == u64::from(of_dir) || of_dir == ROOT && old.user != ROOT);
        // The group's rights cannot stand in for an entry, because its user may be no member.
        for &user in &users {
            rights = rights.with_user(user, READ | WRITE);
        }
        for ListedFile { name, owner, .. } in files {
            let (shard, user) = (ShardId::of_file(name), owner.user);
            let is_writers = *name == lock_name(shard) || parse_segment(shard, name).is_some();
            let is_other = ![old.user, ROOT].contains(&user);
            if is_writers && is_other && old.rights.may_write(user.into()) {
                users.push(user.into());
            }
        }
        for &user in &users {
            if !rights.may_write(user) {
                rights = rights.with_user(user, READ | WRITE);
            }
        }
        if let Some(source) = self.source
            && old.user == ROOT
            && users.is_empty()
            && !rights.has_writers_of(&old.rights)
        {
            let (source, dir) = (absolute_word(source), absolute_word(self.dir));
            let reason = format!(
                "the log belongs to root, and its service may be among the users who can write to \
                 it but cannot read the backup; the log is unchanged, so let those users read \
                 {source}, or give the log to its service first: chown -R USER {dir}"
            );
            return Err(io::Error::new(ErrorKind::PermissionDenied, reason));
        }
        Ok(Grant { rights, ..old })
    }

    /// Returns the grant of the files.
    fn in_new_place(&self, made: &Path, new: &[PathBuf], is_private: bool) -> io::Result<Grant> {
        // The subdirectory of an event log may be new, and then belongs to this process.
        let mut place = self.given;
        if fs::metadata(place)?.uid() == ROOT {
            place = self.dir;
        }
        let found = fs::metadata(place)?;
        // No file has the empty path, so it counts as a pipe does.
        let source = self.source.or(is_private.then_some(Path::new("")));
        let mut copy = CopyPermissions::new(source, place, Some(&found));
        // Whoever owns the directory is the service, even if an operator owns the backup.
        copy.keeps_owners = found.uid() != ROOT;
        let (dir_mode, top) = (fs::metadata(made)?.mode(), Grant::like_dir(self.given)?.rights);
        let state = made.join(state_name(shard_of(&new[0])));
        let grant = copy.of_file(&state, dir_mode, &top)?;
        new.iter().try_for_each(|path| grant.give_durably(path))?;
        Ok(grant)
    }

    /// Whoever can write to the new files may have to finish the replacement.
    fn give_to_dirs(&self, made: &Path, aside: &Path, files: &Grant) -> io::Result<()> {
        let writers = files.rights.admitting(WRITE);
        let mut readers = Grant::like_dir(self.dir)?.rights.limited(0o755);
        for user in writers.named_writers() {
            readers = readers.with_user(user, 7);
        }
        for (path, rights) in [(made, writers), (aside, readers)] {
            Grant { rights, mode: 0o700, ..*files }.give_durably(path)?;
        }
        Ok(())
    }
}

fn shard_of(path: &Path) -> ShardId {
    ShardId::of_file(&path.file_name().unwrap_or_default().to_string_lossy())
}

/// The grant of the log that has these files: that of `state`, or else what the rest share.
fn grant_of(files: &[&ListedFile]) -> Option<Grant> {
    let is_state = |file: &&&ListedFile| file.name == state_name(ShardId::of_file(&file.name));
    if let Some(state) = files.iter().find(is_state) {
        return Some(Grant::for_file(state.owner.user, &state.rights));
    }
    let rest = files.iter().copied().filter(|file| is_replaced_with_log(&file.name));
    let model = rest.clone().find(|file| file.owner.user != ROOT).or(rest.clone().next())?;
    Some(Grant::for_file(model.owner.user, &common_rights(rest, model.owner)))
}
