//! New files for a log and its baseline, which the same calls fill with zeros.
//!
//! A file's speed depends on where it lies on the disk: on a virtual disk, the same loop differed
//! by 30% between two files. So no comparison of writes keeps its files for a second round.

use std::path::{Path, PathBuf};

use ringwal::io::{Access, StdStorage, Storage};
use ringwal::{Blocks, Builder, Log};

use crate::rounds::Outcome;

/// A new log with one zero-filled segment of `bytes`, and otherwise default options. It has no
/// spare, whose preparation would run during the measurement.
pub(crate) fn prepared_builder(dir: &Path, bytes: usize) -> Builder {
    let builder = Log::builder(dir).segment_bytes(bytes as u64).first_segment_bytes(bytes as u64);
    builder.spare_segments(0).preallocate(Some(Blocks::Written))
}

/// A new file of `bytes` zeros, written as that log writes its segment.
pub(crate) fn prepared_file(dir: &Path, name: &str, bytes: usize) -> Outcome<PathBuf> {
    let file = StdStorage::new(dir).open(name, Access::Create)?;
    file.write_zeros(0, bytes as u64)?;
    file.sync()?;
    file.drop_cache();
    Ok(dir.join(name))
}

/// Evicts a log from the page cache, where that is possible.
#[cfg(target_os = "linux")]
pub(crate) fn evict(dir: &Path) -> Outcome<()> {
    let storage = StdStorage::new(dir);
    for name in storage.list()? {
        storage.open(&name, Access::Read)?.drop_cache();
    }
    Ok(())
}
