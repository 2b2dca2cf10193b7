//! The file names of an event log's segments.

use std::path::{Path, PathBuf};

use crate::segment::name;
use crate::shard::ShardId;
use crate::{Error, Result};

/// The name of the segment whose first record is `first_seq`.
pub fn segment_filename(shard: ShardId, first_seq: u64) -> String {
    name::segment_filename(shard, first_seq)
}

/// Lists the segments of the log in `dir` (`<dir>/wal` of a handle) in ascending order, as first
/// sequence number and path. Segments of other shards are omitted.
///
/// # Errors
///
/// [`Error::Io`] if the directory cannot be listed.
pub fn list_segments(dir: &Path) -> Result<Vec<(u64, PathBuf)>> {
    let failed = |source| Error::io("list", dir, source);
    let mut names = Vec::new();
    for entry in std::fs::read_dir(dir).map_err(failed)? {
        // Segment names are always UTF-8.
        names.extend(entry.map_err(failed)?.file_name().into_string());
    }
    let segments = name::segments_among(ShardId::SINGLE, names);
    Ok(segments.into_iter().map(|(first_seq, name)| (first_seq, dir.join(name))).collect())
}
