//! Creates a log's directory, or checks that an existing one may hold a log.
//!
//! A log is created only in a directory without foreign files. No file is created or changed before
//! that check.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use crate::engine::dir::look::is_directory;
use crate::engine::dir::target_dir::found;
use crate::engine::manifest::state_file::read_guard;
use crate::engine::options::LogOptions;
use crate::engine::recovery;
use crate::error::{Error, Result};
use crate::filesystem::encryption::no_log_in;
use crate::io::{Access, IS_LINK, StdStorage, Storage};
use crate::segment::name;
use crate::shard::ShardId;

/// The directory with the files of the log in `dir`: its subdirectory `wal` for an event log, or
/// else `dir`. A directory that has a segment, or the guard of a replacement, is always the log
/// itself. A file named `state` proves nothing, because it may be the program's own.
///
/// If that cannot be determined, it is `wal` if that is known to exist. The next call that opens
/// the directory reports the cause.
pub fn log_dir(dir: &Path) -> PathBuf {
    find_log_dir(dir).unwrap_or_else(|_| {
        let inner = dir.join(name::EVENTS_DIR);
        if matches!(is_directory(&inner), Ok(true)) { inner } else { dir.to_path_buf() }
    })
}

/// Like [`log_dir`], for a caller that must not guess, because it moves or deletes files.
pub(crate) fn find_log_dir(dir: &Path) -> Result<PathBuf> {
    let inner = dir.join(name::EVENTS_DIR);
    if !is_directory(&inner)? {
        return Ok(dir.to_path_buf());
    }
    let storage = StdStorage::new(dir);
    for name in storage.list()? {
        let shard = ShardId::of_file(&name);
        let may_be_guard = name == name::state_name(shard) && !storage.is_irregular(&name);
        if name::parse_segment(shard, &name).is_some()
            || may_be_guard && read_guard(&storage, shard)?.is_some()
        {
            return Ok(dir.to_path_buf());
        }
    }
    Ok(inner)
}

/// Fails if the log does not exist and must not be created.
pub(crate) fn require_existing(options: &LogOptions, storage: &dyn Storage) -> Result<()> {
    if options.create_if_missing {
        return Ok(());
    }
    let shard = options.shard;
    let mut error = match recovery::list(storage) {
        Ok(names) if name::has_log(shard, &names) => return Ok(()),
        Ok(_) => {
            let state = name::state_name(shard);
            no_log_in(storage.dir(), &format!("it has neither the file `{state}` nor a segment"))
        }
        Err(error) => error,
    };
    if let Error::NotALog { reason, .. } = &mut error {
        *reason += "; check the path and that its file system is mounted, or set \
                    create_if_missing(true) to start an empty log";
    }
    Err(error)
}

/// Creates the directory durably, or checks that an existing one may hold a log.
pub(crate) fn make_dir(options: &LogOptions) -> Result<()> {
    let dir = &options.dir;
    match fs::metadata(dir) {
        Ok(found) if !found.is_dir() => {
            let reason = "it is a file, not a directory".to_owned();
            return Err(Error::NotALog { path: dir.clone(), reason });
        }
        Ok(_) => {}
        Err(error) if error.kind() == ErrorKind::NotFound => {
            found(dir).map_err(|error| Error::io("open", dir, error))?;
            create_all(dir)?;
        }
        Err(error) => return Err(Error::io("look at", dir, error)),
    }
    let storage = StdStorage::new(dir);
    let names = storage.list()?;
    let shard = options.shard;
    let state = name::state_name(options.shard);
    let lock = name::lock_name(shard);
    let is_own = |n: &str| n == state || n == lock || name::parse_segment(shard, n).is_some();
    if let Some(foreign) = names.iter().find(|n| is_own(n.as_str()) && storage.is_irregular(n)) {
        let what = if dir.join(foreign).is_symlink() { IS_LINK } else { "is not a regular file" };
        let reason = format!("{foreign:?} in it {what}");
        return Err(Error::NotALog { path: dir.clone(), reason });
    }
    if name::has_log(shard, &names) {
        return Ok(());
    }
    // A new log would be created here, so there must be no foreign files.
    let mut foreign = names.iter().find(|n| !name::is_expected(n));
    if foreign.is_none() && names.contains(&lock) && !is_lock(&storage, &lock)? {
        foreign = Some(&lock);
    }
    if let Some(foreign) = foreign {
        let reason = format!(
            "it contains other files, such as {foreign:?}, and no segment; check the path, or for \
             a new log, name a subdirectory of it"
        );
        return Err(no_log_in(dir, &reason));
    }
    Ok(())
}

/// Creates a directory and its missing ancestors. Each is durable before anything is created in it,
/// so an existing directory needs no sync. On failure, removes those that it created.
pub(crate) fn create_all(dir: &Path) -> Result<()> {
    let mut missing = Vec::new();
    for path in dir.ancestors() {
        if path == Path::new("") || is_directory(path)? {
            break;
        }
        missing.push(path);
    }
    let mut made = Vec::new();
    let created = missing.iter().rev().try_for_each(|path| {
        match fs::create_dir(path) {
            Ok(()) => made.push(path),
            // Another process was faster.
            Err(_) if is_directory(path)? => {}
            Err(source) => {
                let failed = Error::io("create the directory", dir, source);
                return Err(failed.or_no_space(dir.to_path_buf(), 0));
            }
        }
        StdStorage::new(*path).sync_parent()
    });
    if created.is_err() {
        // Best effort: another process may have put something there by now.
        made.iter().rev().for_each(|path| drop(fs::remove_dir(path)));
    }
    created
}

/// Whether this may be a log's lock file: empty, a process id, or zeros after a power failure.
fn is_lock(storage: &StdStorage, name: &str) -> Result<bool> {
    const BYTES_MAX: u64 = 16;
    let file = match storage.open(name, Access::Read) {
        Err(error) if error.is_missing() => return Ok(true),
        opened => opened?,
    };
    let mut bytes = [0; BYTES_MAX as usize];
    Ok(match (file.bytes(), file.read_at(&mut bytes, 0)) {
        (Ok(len), Ok(read)) if len <= BYTES_MAX => {
            bytes[..read].iter().all(|byte| byte.is_ascii_digit() || matches!(byte, b'\n' | 0))
        }
        // On Windows a locked file cannot be read. Locking it later will report the other writer.
        (Ok(len), Err(_)) if cfg!(windows) => len <= BYTES_MAX,
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    use crate::engine::Log;

    #[test]
    fn a_segment_that_is_retired_meanwhile_is_no_foreign_file() {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::builder(dir.path()).open().unwrap();
        let segment = dir.path().join(name::segment_filename(log.options().shard, 7));
        let retired = dir.path().join("retired");
        fs::write(&segment, "").unwrap();
        thread::scope(|scope| {
            let renames = scope.spawn(|| {
                for _ in 0..2000 {
                    fs::rename(&segment, &retired).unwrap();
                    fs::rename(&retired, &segment).unwrap();
                }
            });
            while !renames.is_finished() {
                make_dir(log.options()).unwrap();
            }
        });
    }
}
