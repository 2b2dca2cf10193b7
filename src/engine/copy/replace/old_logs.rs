//! The subdirectories with replaced logs, whose disk space no retention limit counts.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::engine::dir::log_dir::log_dir;
use crate::engine::dir::look::names_in;
use crate::error::Error;
use crate::error::shortage::explained;
use crate::segment::name::is_aside;

/// A subdirectory `replaced-TIME`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OldLog {
    /// The subdirectory.
    pub dir: PathBuf,
    /// The size of the files in it that this process can see.
    pub bytes: u64,
}

/// The replaced logs in the log's directory `dir`, oldest first. It is only for reports, so it
/// leaves out what cannot be read.
pub fn old_logs(dir: &Path) -> Vec<OldLog> {
    let mut logs = Vec::new();
    for name in names_in(dir) {
        if is_aside(&name) {
            let dir = dir.join(name);
            logs.push(OldLog { bytes: bytes_in(&dir), dir });
        }
    }
    logs.sort_unstable();
    logs
}

fn bytes_in(dir: &Path) -> u64 {
    let bytes = |entry: fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => bytes_in(&entry.path()),
        Ok(found) => found.len(),
        Err(_) => 0,
    };
    fs::read_dir(dir).into_iter().flatten().flatten().map(bytes).sum()
}

/// If `error` is a full disk, makes it name the replaced logs in `given`.
pub(super) fn name_in(error: &mut Error, given: &Path) {
    /// A message names no more than this many.
    const NAMED_MAX: usize = 8;
    *error = error.clone().or_no_space(given.to_path_buf(), 0);
    let is_disk_full = error.is_disk_full();
    let Error::NoSpace { source, .. } = error else { return };
    let logs = old_logs(&log_dir(given));
    if !is_disk_full || logs.is_empty() {
        return;
    }
    let show = |log: &OldLog| format!("{} ({} bytes)", log.dir.display(), log.bytes);
    let mut named = Vec::from_iter(logs.iter().take(NAMED_MAX).map(show)).join(", ");
    if logs.len() > NAMED_MAX {
        named += &format!(" and {} more", logs.len() - NAMED_MAX);
    }
    let why = format!("{source}; replaced logs take space until you delete them: {named}");
    *source = Arc::new(explained(why, source));
}
