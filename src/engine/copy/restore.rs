//! Restores a backup: copies it as a backup does, and puts the copy in place of the log.
//!
//! Threading: one thread.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use crate::engine::Log;
use crate::engine::consumer::registry::Consumers;
use crate::engine::copy::backup::require_log;
use crate::engine::copy::replace::maker::{Contents, Maker};
use crate::engine::copy::replace::{NewLog, Replaced, Replacement};
use crate::engine::copy::shard_set::ShardSet;
use crate::engine::copy::shards_backup::ShardsBackup;
use crate::engine::dir::log_dir::find_log_dir;
use crate::engine::dir::look::exists;
use crate::engine::dir::shard_files::ShardReaders;
use crate::engine::options::Builder;
use crate::error::{Error, Result};
use crate::kind::Kind;
use crate::segment::name::EVENTS_DIR;
use crate::shard::ShardId;
use crate::shell::absolute_word;
use crate::wakers::may_block;

impl Log {
    /// Replaces the log in `dir`, of any kind, with a copy of every shard of `backup`. `dir` may
    /// also be missing or empty. The backup is not changed.
    ///
    /// The copy is made and verified inside `dir`, so both logs must fit on its disk. The old files
    /// then move to a subdirectory ([`Replaced::old_dir`]), and nothing is deleted. Other files,
    /// and the shards that the backup lacks, stay as they are.
    ///
    /// The log has the [consumers](crate::manual::backup#consumers-in-a-copy) of the backup and
    /// those of the replaced log.
    ///
    /// `backup` may be any log of the same kind and label, such as a salvage. Check
    /// [`Replaced::unrelated`] if you expect a copy of the replaced log.
    ///
    /// After a crash, `dir` has the old log or the new one, or an open fails with
    /// [`Error::Replacing`]. Repeat the call then; the directories may have other paths by now.
    ///
    /// ```
    /// use ringwal::Log;
    ///
    /// let dir = tempfile::tempdir()?;
    /// let (path, backup) = (dir.path().join("log"), dir.path().join("monday"));
    /// let log = Log::open(&path)?;
    /// log.append("one")?;
    /// log.backup_to(&backup)?;
    /// log.append("a mistake")?;
    /// log.close()?;
    ///
    /// Log::restore(&backup, &path)?;
    /// assert_eq!(Log::open(&path)?.durable_seq().get(), 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// These errors change nothing:
    ///
    /// - [`Error::Locked`] or [`ConsumerError::InUse`](crate::ConsumerError::InUse) while a writer,
    ///   a follower or a consumer has one of those shards open.
    /// - [`Error::Corrupt`] if the backup is damaged. [`Error::NotALog`] if it is no log or lacks
    ///   one of its shards, or if `dir` has only other files.
    /// - [`Error::OtherKind`] or [`Error::OtherLabel`] if the two logs differ in that.
    /// - [`Error::NoSpace`]; the copy is removed.
    ///
    /// After [`Error::Io`], repeat the call.
    pub fn restore(backup: impl AsRef<Path>, dir: impl AsRef<Path>) -> Result<Replaced> {
        restore(backup.as_ref(), dir.as_ref(), None)
    }
}

impl Builder {
    /// Like [`Log::restore`], for only this builder's [`shard`](Self::shard).
    ///
    /// # Errors
    ///
    /// As [`Log::restore`].
    pub fn restore_from(self, backup: impl AsRef<Path>) -> Result<Replaced> {
        self.options.require_real("restore")?;
        restore(backup.as_ref(), &self.options.dir, Some(self.options.shard))
    }
}

fn restore(backup: &Path, dir: &Path, shard: Option<ShardId>) -> Result<Replaced> {
    may_block()?;
    let mut command = format!("ringwal restore {} {}", absolute_word(backup), absolute_word(dir));
    command.extend(shard.map(|shard| format!(" --shard {shard}")));
    let replacement = Replacement::new(dir, shard, Maker::Restore, command)?;
    let has_finished = replacement.finished().iter().any(|done| !done.shards.is_empty());
    let (source, new) = examine(backup, dir, shard).map_err(|mut error| {
        if has_finished && let Error::NotALog { reason, .. } = &mut error {
            *reason += "; the interrupted restore is finished all the same, so the log opens";
        }
        error
    })?;
    let is_copy = |shard, log: Builder| {
        let backup = Log::builder(&source).shard(shard);
        Ok(Contents::of(backup.clone())?.is_restored_in(log.clone())? && has_cursors(log, backup))
    };
    if let Some(done) = replacement.done(&new, is_copy)? {
        return Ok(done);
    }
    let is_below = new.kind == Some(Kind::Events) && !dir.ends_with(EVENTS_DIR);
    let replaced = replacement.run_blocking(&new, |target| {
        let inner = is_below.then_some(EVENTS_DIR);
        let copy = ShardsBackup::begin(&source, &new.shards, target, inner)?;
        new.shards.iter().try_for_each(|&shard| copy.add(shard).map(drop))?;
        copy.finish().map(|()| true)
    })?;
    Ok(replaced.expect("the copy was made"))
}

/// Whether `log` is known to have each consumer of `backup`, with the same commit or a later one.
/// Two snapshots of an idle log differ in nothing else.
fn has_cursors(log: Builder, backup: Builder) -> bool {
    let (Ok(own), Ok(wanted)) = (log.consumers().list(), backup.consumers().list()) else {
        return false;
    };
    let own = BTreeMap::from_iter(own.iter().map(|it| (&it.name, it.committed_nanos)));
    wanted.iter().all(|it| own.get(&it.name).is_some_and(|nanos| *nanos >= it.committed_nanos))
}

/// The directory that has the files of `backup`, and what a restore makes of them.
fn examine(backup: &Path, dir: &Path, shard: Option<ShardId>) -> Result<(PathBuf, NewLog)> {
    let source = find_log_dir(backup)?;
    let log = find_log_dir(dir)?;
    let real = |path: &Path| fs::canonicalize(path).map_err(|it| Error::io("find", path, it));
    if exists(&source)? && exists(&log)? && real(&source)? == real(&log)? {
        let reason = "it is the backup itself; name the log's directory";
        return Err(Error::io(
            "restore to",
            dir,
            io::Error::new(ErrorKind::InvalidFilename, reason),
        ));
    }
    let shards = match shard {
        Some(shard) => BTreeSet::from([present(&source, shard)?]),
        None => all_shards(&source)?,
    };
    let readers = ShardReaders::of(&source, shards.iter().copied())?;
    let mut identities = Vec::new();
    for &shard in &shards {
        require_log(&*readers.storage(shard), shard)?;
        identities.push(Consumers::of_files(readers.storage(shard), shard).identity()?);
    }
    // An event log of format 1 shows its kind only by its subdirectory.
    let is_events = source != backup || identities[0].kind == Some(Kind::Events);
    let kind = is_events.then_some(Kind::Events);
    Ok((source.clone(), NewLog { shards, kind, identities, source: Some(source) }))
}

/// Fails if `backup` has other shards but not this one.
fn present(backup: &Path, shard: ShardId) -> Result<ShardId> {
    let found = ShardSet::of(backup)?;
    if found.has(shard) || found.logs().is_empty() {
        return Ok(shard);
    }
    let reason = format!("it has other shards, but not shard {shard}; select one that it has");
    Err(Error::NotALog { path: backup.to_path_buf(), reason })
}

/// The shards of a backup, which must have all that it shows to have existed.
fn all_shards(backup: &Path) -> Result<BTreeSet<ShardId>> {
    let found = ShardSet::of(backup)?;
    if found.logs().is_empty() {
        // The caller reports that it has no log.
        return Ok(BTreeSet::from([ShardId::SINGLE]));
    }
    let shards = found.expected();
    let Some(missing) = shards.iter().find(|shard| !found.has(**shard)) else { return Ok(shards) };
    let reason = format!(
        "it lacks shard {missing}; restore a complete backup, or select each shard that this one \
         has (--shard, or `restore_from`)"
    );
    Err(Error::NotALog { path: backup.to_path_buf(), reason })
}
