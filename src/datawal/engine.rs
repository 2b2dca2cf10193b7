//! The engine options and directory rules of datawal-compatible logs.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};

use crate::datawal::errors::to_anyhow;
use crate::datawal::lock::{self, DirLock, LOCK_FILENAME};
use crate::datawal::presence::{STATE_NAME, entry, has_log};
use crate::datawal::segment;
use crate::kv::partial::sync_parent;
use crate::kv::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::{BackendKind, Builder, Durability, Error, Kind, Log};

/// A quarter of the key-value log's segment size: files are preallocated, datawal programs may open
/// many logs, and a concurrent reader reads the whole last file. At 2 MiB, every second 1 MiB value
/// would start a new file and take several times as long.
const SEGMENT_BYTES: u64 = 8 << 20;
/// An import writes everything and closes the log, so it uses the key-value log's segment size.
pub(crate) const BULK_SEGMENT_BYTES: u64 = 32 << 20;
/// The kind, the length of the key, the key, and the payload.
const RECORD_BYTES_MAX: usize = 1 + 2 + KEY_BYTES_MAX + VALUE_BYTES_MAX;

/// About when Linux writes back the files of the crate datawal. Each sync ends a block, so with the
/// engine's default, every put of a slow writer would take 4 KiB.
const SYNC_AFTER: Duration = Duration::from_secs(30);

/// The temporary directory used to create a log in a directory that holds other files.
const BEGUN_NAME: &str = "ringwal-begun.partial";

/// The engine's builder for `dir`.
pub(crate) fn builder(dir: &Path, backend: BackendKind) -> Builder {
    Log::builder(dir)
        .backend(backend)
        // Use the key-value kind. `kv` rejects the records that it cannot represent.
        .kind(Some(Kind::Kv))
        .durability(Durability::Written)
        .sync_after(Some(SYNC_AFTER))
        .segment_bytes(SEGMENT_BYTES)
        .record_bytes_max(RECORD_BYTES_MAX)
        .recycle_segments(0)
        // Nothing appears in the directory between two calls: datawal programs remove
        // or replace the directory of an open store.
        .spare_segments(0)
}

/// Fails if there is no log but other files use the names that a log needs.
fn refuse_foreign(dir: &Path) -> Result<()> {
    if has_log(dir)? {
        return Ok(());
    }
    let is_lock = |path: &Path| {
        let open = || crate::open_file(fs::File::options().read(true), path);
        let file = fs::symlink_metadata(path)?.is_file().then(open);
        file.map_or(Ok(false), |file| lock::is_lock(&file?))
    };
    let state = dir.join(STATE_NAME);
    let lock = dir.join(LOCK_FILENAME);
    // Another process may have created `state` since the first check.
    let foreign = if entry(&state)?.is_some() && !has_log(dir)? {
        STATE_NAME
    } else if entry(&lock)?.is_some() && !is_lock(&lock).unwrap_or(true) {
        LOCK_FILENAME
    } else {
        return Ok(());
    };
    let reason = format!(
        "its {foreign:?} belongs to another program, and a log needs that name; name another \
                 directory, or rename that file"
    );
    bail!(Error::NotALog { path: dir.to_path_buf(), reason })
}

/// Returns the OS error if `dir` is a file.
pub(crate) fn refuse_file(dir: &Path) -> Result<()> {
    if fs::metadata(dir).is_ok_and(|found| !found.is_dir()) {
        let made = fs::create_dir(dir);
        made.with_context(|| format!("datawal: create_dir_all {}: it is a file", dir.display()))?;
    }
    Ok(())
}

/// Fails if the directory holds datawal files, whose records a new empty log would hide.
pub(crate) fn refuse_unimported(dir: &Path) -> Result<()> {
    // If the listing fails, there is nothing to hide; opening reports the error.
    let Ok(files) = segment::list(dir) else { return Ok(()) };
    if let Some(&id) = files.first() {
        let reason = format!(
            "it has {}, which the crate datawal wrote; `ringwal import --from datawal {} NEWDIR` \
             moves its records to a new directory",
            segment::segment_path(Path::new(""), id).display(),
            dir.display()
        );
        bail!(Error::NotALog { path: dir.to_path_buf(), reason });
    }
    Ok(())
}

/// Creates a log in a directory that holds other files, which datawal allows and the engine does
/// not. The log is created in a temporary subdirectory and its first file is moved up, so the
/// directory always holds a whole log or none.
pub(crate) fn begin_among_other_files(dir: &Path, backend: BackendKind) -> Result<()> {
    let is_other = |entry: std::io::Result<fs::DirEntry>| {
        entry.is_ok_and(|entry| entry.file_name() != LOCK_FILENAME)
    };
    // If the directory cannot be listed, opening reports the error.
    let Ok(mut entries) = fs::read_dir(dir) else { return Ok(()) };
    refuse_foreign(dir)?;
    if !entries.any(is_other) || has_log(dir)? {
        return Ok(());
    }
    begin_unless_begun(dir, backend)
}

/// Checks again under the lock, so that a new `state` never replaces that of a log created
/// concurrently.
fn begin_unless_begun(dir: &Path, backend: BackendKind) -> Result<()> {
    let _lock = DirLock::acquire(dir)?;
    if has_log(dir)? {
        return Ok(());
    }
    let failed = || format!("datawal: begin a log in {}", dir.display());
    let begun = dir.join(BEGUN_NAME);
    let state = dir.join(STATE_NAME);
    let made = builder(&begun, backend).open().and_then(|log| log.close());
    made.map_err(to_anyhow).with_context(failed)?;
    fs::rename(begun.join(STATE_NAME), &state).with_context(failed)?;
    sync_parent(&state).map_err(to_anyhow).with_context(failed)?;
    match sync_parent(dir) {
        // No permission to sync the parent: making the directory's name durable is up to its
        // creator.
        Err(error) if error.has_kind(ErrorKind::PermissionDenied) => {}
        synced => synced.map_err(to_anyhow).with_context(failed)?,
    }
    fs::remove_dir_all(&begun).with_context(failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_opener_that_saw_no_log_leaves_the_one_alone_that_was_begun_meanwhile() {
        let dir = tempfile::tempdir().unwrap();
        let open = || builder(dir.path(), BackendKind::Std).open().unwrap();
        let log = open();
        let seq = log.append("kept").unwrap();
        log.close().unwrap();
        begin_unless_begun(dir.path(), BackendKind::Std).unwrap();
        assert_eq!(open().durable_seq(), seq);
    }
}
