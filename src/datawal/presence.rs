//! Whether a directory has a log.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use crate::copy_name;
use crate::format::STATE_BYTES;

/// The file that every log has since its first opening.
pub(crate) const STATE_NAME: &str = "state";

/// Whether a log was ever opened in `dir`: there are segments, or a file that may be its `state`.
pub(crate) fn has_log(dir: &Path) -> Result<bool> {
    let is_segment = |name: &str| name.starts_with("wal-") && name.ends_with(".seg");
    let failed = || format!("datawal: list {}", dir.display());
    for entry in fs::read_dir(dir).with_context(failed)? {
        if entry.with_context(failed)?.file_name().to_str().is_some_and(is_segment) {
            return Ok(true);
        }
    }
    // A log creates it with its full length.
    let is_state = |found: fs::Metadata| found.is_file() && found.len() == STATE_BYTES as u64;
    let has = |name: &str| entry(&dir.join(name)).map(|found| found.is_some_and(is_state));
    Ok(has(STATE_NAME)? || has(&copy_name(STATE_NAME))?)
}

/// The metadata of `path` itself, unless it is known to be missing. A new log's `state` is renamed
/// over a file that counts as missing.
pub(crate) fn entry(path: &Path) -> Result<Option<fs::Metadata>> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        found => found.map(Some).with_context(|| format!("datawal: look at {}", path.display())),
    }
}
