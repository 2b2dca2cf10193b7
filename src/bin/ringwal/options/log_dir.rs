//! Resolves a path to a log directory, and finds the log's files.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use ringwal::cli_support::left_out::list;
pub(crate) use ringwal::cli_support::log_dir;
use ringwal::cli_support::{ShardSet, exists, is_harmless, names_in, no_log_in};
use ringwal::io::{StdStorage, Storage};
use ringwal::replication::ShardId;
use ringwal::wal::segment::segment_filename;
use ringwal::{Builder, Error, Kind, Log, Recovery};

/// Like [`log_dir`] if that log has segments. Otherwise returns `dir`, where a new log is created.
pub(crate) fn existing_or(dir: &Path) -> PathBuf {
    let found =
        Some(log_dir(dir)).filter(|found| !segment_files(found, ShardId::SINGLE).is_empty());
    found.unwrap_or_else(|| dir.to_path_buf())
}

/// Returns an error unless the log exists. Opening would create a missing log, which would hide a
/// wrong directory, a wrong shard or a missing mount.
///
/// # Errors
///
/// [`Error::NotALog`] if the directory has neither a segment nor a `state` file of the shard.
pub(crate) fn require_log(dir: &Path, shard: ShardId) -> Result<(), Error> {
    // With many shards, a listing for each of them would take long.
    if state_path(dir, shard).is_file() {
        return Ok(());
    }
    let shards = match ShardSet::of(dir) {
        Ok(shards) => shards,
        Err(error @ Error::NotALog { .. }) => return Err(error),
        // The engine reports a directory that cannot be listed.
        Err(_) => return Ok(()),
    };
    if names_in(dir).iter().any(|name| is_of(shard, name)) {
        return Ok(());
    }
    match list(shards.logs().iter().map(ShardId::to_string)) {
        Some(others) if !shards.has(shard) => {
            let reason = format!("it has no shard {shard}, but shard {others} (--shard)");
            Err(Error::NotALog { path: dir.to_path_buf(), reason })
        }
        _ => Err(no_shard_in(dir)),
    }
}

/// The error for a directory that has no log.
pub(crate) fn no_shard_in(dir: &Path) -> Error {
    let names = names_in(dir);
    let Some(first) = names.first() else { return no_log_in(dir, "the directory is empty") };
    let foreign = |name: &&String| *name != "lock" && !is_harmless(name);
    let found = names.iter().find(foreign).unwrap_or(first);
    no_log_in(dir, &format!("it has no segments, but other files such as {found}"))
}

/// Whether the open that made this report has created the log.
pub(crate) fn is_new(found: &Recovery) -> bool {
    found.format_version.is_none() && !found.state_missing && found.tolerated.is_none()
}

/// Returns whether only the owning program can tell which records are live. For example, the oldest
/// record of a key-value log may hold the current value of a key.
pub(crate) fn knows_what_it_needs(kind: Kind) -> bool {
    !matches!(kind, Kind::Raw | Kind::Events)
}

/// Returns the id of the process that has the log open for writing, if the system reports it.
/// `None` does not prove that there is no writer: one in another container is hidden.
#[cfg(target_os = "linux")]
pub(crate) fn writer_of(dir: &Path, shard: ShardId) -> Option<u32> {
    // `lock` may have been deleted while the writer runs, so `state` is checked first.
    let paths = ["state", "lock"].map(|name| dir.join(prefix(shard) + name));
    crate::util::lock_holder::holders(&paths).into_iter().flatten().next()
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn writer_of(_dir: &Path, _shard: ShardId) -> Option<u32> {
    None
}

/// Whether the shard is a replica that still lacks records from before its first one.
pub(crate) fn is_incomplete_replica(dir: &Path, shard: ShardId) -> Result<bool, Error> {
    exists(&dir.join(prefix(shard) + "replica.incomplete"))
}

/// Returns the segment files of a shard, keyed by the first sequence number in their names.
pub(crate) fn segment_files(dir: &Path, shard: ShardId) -> BTreeMap<u64, PathBuf> {
    let own = |name: String| Some((segment_number(shard, &name)?, dir.join(name)));
    names_in(dir).into_iter().filter_map(own).collect()
}

/// While the result exists, [`listed_log`] and [`segment_bytes`] share one listing of `dir` for all
/// shards, which is renewed at most once a second.
pub(crate) fn share_listing(dir: &Path) -> Result<impl Sized, Error> {
    let storage = StdStorage::new(dir);
    storage.list_recent(ShardId::SINGLE)?;
    Ok(storage)
}

/// A shard to read once, with a listing that may be [shared](share_listing).
pub(crate) fn listed_log(dir: &Path, shard: ShardId) -> Result<Builder, Error> {
    Ok(Log::builder(dir).shard(shard).listed(StdStorage::new(dir).list_recent(shard)?))
}

/// Returns the total size of a shard's segments, for a progress bar.
pub(crate) fn segment_bytes(dir: &Path, shard: ShardId) -> u64 {
    let names = StdStorage::new(dir).list_recent(shard).unwrap_or_default();
    let segments = names.iter().filter(|name| segment_number(shard, name).is_some());
    segments.filter_map(|name| Some(fs::metadata(dir.join(name)).ok()?.len())).sum()
}

/// Returns the disk space of a shard's files other than its segments and spares.
pub(crate) fn auxiliary_bytes(dir: &Path, shard: ShardId) -> Result<u64, Error> {
    let starts =
        ["state", "history", "lock", "lost-", "consumer-"].map(|start| prefix(shard) + start);
    let mut bytes = 0;
    for name in names_in(dir) {
        if !starts.iter().any(|start| name.starts_with(start)) {
            continue;
        }
        let path = dir.join(name);
        match fs::symlink_metadata(&path) {
            Ok(found) => bytes += found.len().next_multiple_of(4096),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(Error::io("look at", path, error)),
        }
    }
    Ok(bytes)
}

fn state_path(dir: &Path, shard: ShardId) -> PathBuf {
    dir.join(prefix(shard) + "state")
}

/// Parses the first sequence number from a segment's file name.
pub(crate) fn segment_number(shard: ShardId, name: &str) -> Option<u64> {
    let number = name.strip_prefix(&prefix(shard))?.strip_prefix("wal-")?.strip_suffix(".seg")?;
    number.parse().ok()
}

/// Whether a file name is that of a segment or `state` file of the shard.
fn is_of(shard: ShardId, name: &str) -> bool {
    name.strip_prefix(&prefix(shard)).is_some_and(|own| {
        own == "state" || own.strip_prefix("wal-").is_some_and(|rest| rest.ends_with(".seg"))
    })
}

/// Returns the prefix of the shard's file names.
fn prefix(shard: ShardId) -> String {
    let first = segment_filename(shard, 1);
    first.split_once("wal-").map_or_else(String::new, |(prefix, _)| prefix.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_belong_to_the_shard_that_they_state() {
        let seven = segment_filename(ShardId::new(7), 42);
        for (name, shard) in [
            ("state", Some(0)),
            (&segment_filename(ShardId::SINGLE, 42), Some(0)),
            (&seven, Some(7)),
            ("s00007-state", Some(7)),
            ("s00007-lock", None),
            ("lock", None),
            ("statement", None),
            ("s7-state", None),
        ] {
            let owner = [0, 7].into_iter().find(|number| is_of(ShardId::new(*number), name));
            assert_eq!(owner, shard, "{name}");
        }
        assert!(is_of(ShardId::new(7), &seven) && !is_of(ShardId::SINGLE, &seven));
    }
}
