//! Whether the disk has space for a log's next segment, as another process can tell.
//!
//! This lists the directory once, and opens only the last two segments and the spares.

use crate::engine::maintenance::stats::or_gone;
use crate::engine::options::{Builder, LogOptions};
use crate::engine::supply::machine::next_segment_bytes;
use crate::error::Result;
use crate::io::{Access, Beacon, StdStorage, Storage, ballast};
use crate::segment::name::{is_emergency, is_spare, lock_name, segments_among};
use crate::sys::{available_bytes, lacks_inodes};

/// The space for a log to grow. `None` means unknown. For the command; not stable.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskSpace {
    /// The free space that the file system reports. A quota may allow less.
    pub free_bytes: Option<u64>,
    /// Whether the file system has no inode for a new file.
    pub lacks_inodes: bool,
    /// Whether a spare and the free space together suffice for the next segment.
    pub next_segment_fits: Option<bool>,
}

impl Builder {
    /// Takes no lock and changes nothing. For the command; not stable.
    #[doc(hidden)]
    pub fn disk_space(self) -> Result<DiskSpace> {
        let storage = StdStorage::new(&self.options.dir);
        let LogOptions { shard, first_segment_bytes, .. } = self.options;
        let names = storage.list()?;
        let length = |name: &str| match or_gone(storage.open(name, Access::Read))? {
            Some(file) => file.bytes(),
            None => Ok(0),
        };
        let mut spare_bytes = 0;
        for name in &names {
            if is_spare(shard, name) && !is_emergency(shard, name) && !ballast::owns(name) {
                spare_bytes = length(name)?.max(spare_bytes);
            }
        }
        // A close trims the last segment, and only the one before it then shows the usual size.
        let mut last_bytes = 1;
        for (_, name) in segments_among(shard, names).iter().rev().take(2) {
            last_bytes = length(name)?.max(last_bytes);
        }
        // Without a writer to show its `segment_bytes`, the answer must hold for any value.
        let caps = match Beacon::of(&storage, &lock_name(shard)) {
            Ok(Beacon::Lit(segment_bytes)) => [segment_bytes; 2],
            // The next open begins with a small segment again.
            Ok(Beacon::Dark) => [last_bytes.min(first_segment_bytes), u64::MAX],
            Ok(Beacon::Unknown) | Err(_) => [last_bytes, u64::MAX],
        };
        let Some(free_bytes) = storage.dir_file().and_then(available_bytes) else {
            return Ok(DiskSpace::default());
        };
        let lacks_inodes = storage.dir_file().is_some_and(lacks_inodes);
        let has_file = spare_bytes > 0 || !lacks_inodes;
        let [smallest_fits, largest_fits] = caps.map(|cap| {
            let next_bytes = next_segment_bytes(last_bytes, first_segment_bytes, cap);
            has_file && next_bytes <= free_bytes.saturating_add(spare_bytes)
        });
        let next_segment_fits = (smallest_fits == largest_fits).then_some(largest_fits);
        Ok(DiskSpace { free_bytes: Some(free_bytes), lacks_inodes, next_segment_fits })
    }
}
