//! Saves the batches that recovery cuts off although they may be valid.
//!
//! Damage to records without a witness looks exactly like an interrupted write. The log must open
//! after every crash, so it cuts them, but it first copies their bytes to a file.
//!
//! 1. The file is durable before anything is cut. Its name follows from the batches, so a recovery
//!    that is repeated after a crash saves nothing twice.
//! 2. The files are limited in number and size, and the oldest are removed first.
//! 3. A lack of space does not fail the recovery. The bytes are then cut without a copy.

use std::ops::Range;
use std::path::{Path, PathBuf};

use super::lost;
use crate::error::{Error, Result};
use crate::io::{Access, Storage};
use crate::segment::name::{is_torn, segment_filename, torn_name};
use crate::shard::ShardId;

/// The limits for all files of a shard together. The size is that of two default segments.
const FILES_MAX: usize = 8;
const BYTES_MAX: u64 = 64 << 20;
/// They take at most this part of the byte limit of a retention.
const LIMIT_PART: u64 = 16;

/// Bytes at the end of a segment that contain batches of the log.
#[derive(Debug)]
pub(crate) struct TornTail {
    pub(super) segment: u64,
    pub(super) bytes: Range<u64>,
    /// The time of one of the batches.
    pub(super) time_nanos: u64,
}

/// The saved tails of a shard among the names in its directory, oldest first.
pub(super) fn saved_among(dir: &Path, shard: ShardId, names: &[String]) -> Vec<PathBuf> {
    let saved = names.iter().filter(|name| is_torn(shard, name));
    let mut paths: Vec<_> = saved.map(|name| dir.join(name)).collect();
    paths.sort_unstable();
    paths
}

/// Durably saves a tail, if the disk has space for it.
pub(super) fn save(storage: &dyn Storage, shard: ShardId, tail: &TornTail) -> Result<()> {
    let name = torn_name(shard, tail.time_nanos, tail.segment);
    let mut names = storage.list()?;
    let new_bytes = (tail.bytes.end - tail.bytes.start).min(BYTES_MAX);
    if names.contains(&name) {
        // A killed recovery may have left the name unsynced.
        storage.sync_dir()?;
    } else {
        let bytes = tail.bytes.start..tail.bytes.start + new_bytes;
        let source = (segment_filename(shard, tail.segment), bytes);
        match lost::create(storage, shard, &name, Some(&source)) {
            Err(Error::NoSpace { .. }) => return Ok(()),
            created => created?,
        }
    }
    // The new file stays even if the clock has stepped back, and makes it look like the oldest.
    names.retain(|other| is_torn(shard, other) && *other != name);
    keep_newest(storage, names, FILES_MAX - 1, BYTES_MAX - new_bytes);
    Ok(())
}

/// Removes the oldest files of a log with a byte limit, and returns the others. They count towards
/// that limit, so a few ordinary crashes could otherwise leave no space for records.
pub(crate) fn fit_limit(storage: &dyn Storage, shard: ShardId, limit: u64) -> Result<Vec<PathBuf>> {
    let mut names = storage.list()?;
    names.retain(|name| is_torn(shard, name));
    keep_newest(storage, names, FILES_MAX, limit / LIMIT_PART);
    Ok(saved_among(storage.dir(), shard, &storage.list()?))
}

fn keep_newest(storage: &dyn Storage, mut names: Vec<String>, files_max: usize, bytes_max: u64) {
    names.sort_unstable();
    let mut total_bytes: u64 = 0;
    for (index, name) in names.iter().rev().enumerate() {
        // An operator may have moved or protected the file, which must not keep the log closed.
        let Ok(file_bytes) = storage.open(name, Access::Read).and_then(|file| file.bytes()) else {
            continue;
        };
        total_bytes = total_bytes.saturating_add(file_bytes);
        if index >= files_max || total_bytes > bytes_max {
            let _removed = storage.remove(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::{SimDisk, SimFault, StdStorage};
    use crate::segment::name::lost_temp_name;

    const SHARD: ShardId = ShardId(7);

    fn create_segment(storage: &dyn Storage, bytes: u64) {
        let file = storage.open(&segment_filename(SHARD, 1), Access::Create).unwrap();
        file.write_at(&[1; 4096], 0).unwrap();
        file.set_bytes(bytes).unwrap();
    }

    /// Saves a tail, and returns the sizes of all saved files.
    fn sizes_after(storage: &dyn Storage, time_nanos: u64, bytes: u64) -> Vec<u64> {
        save(storage, SHARD, &TornTail { segment: 1, bytes: 0..bytes, time_nanos }).unwrap();
        let names = saved_among(Path::new(""), SHARD, &storage.list().unwrap());
        let open = |name: &PathBuf| storage.open(name.to_str().unwrap(), Access::Read).unwrap();
        names.iter().map(|name| open(name).bytes().unwrap()).collect()
    }

    #[test]
    fn the_newest_files_are_kept_within_both_limits_and_none_is_saved_twice() {
        let dir = tempfile::tempdir().unwrap();
        let storage = StdStorage::new(dir.path());
        create_segment(&storage, 2 * BYTES_MAX);
        for time in 1..=10 {
            sizes_after(&storage, time, time);
        }
        assert_eq!(sizes_after(&storage, 10, 10), [3, 4, 5, 6, 7, 8, 9, 10]);
        assert_eq!(sizes_after(&storage, 11, BYTES_MAX - 19), [9, 10, BYTES_MAX - 19]);
        assert_eq!(sizes_after(&storage, 0, 2 * BYTES_MAX), [BYTES_MAX]);

        std::fs::create_dir(dir.path().join(torn_name(SHARD, 12, 1))).unwrap();
        let tail = TornTail { segment: 1, bytes: 0..1, time_nanos: 13 };
        assert!(save(&storage, SHARD, &tail).is_ok(), "a file that does not open is left alone");
    }

    #[test]
    fn a_saved_tail_survives_a_kill_and_a_power_cut_and_is_not_written_again() {
        for seed in 0..100 {
            let disk = SimDisk::new(seed);
            disk.sync_parent().unwrap();
            create_segment(&disk, 4096);
            disk.fail_at(seed % 12, SimFault::PowerCut);
            let _killed =
                save(&disk, SHARD, &TornTail { segment: 1, bytes: 0..512, time_nanos: 1 });
            let disk = disk.kill();
            let _as_recovery_does = disk.remove(&lost_temp_name(SHARD));
            sizes_after(&disk, 1, 512);
            let disk = disk.crash();
            disk.damage(&segment_filename(SHARD, 1), 0, &[2; 512]);
            assert_eq!(sizes_after(&disk, 1, 512), [512]);
            assert_eq!(disk.content(&torn_name(SHARD, 1, 1)), Some(vec![1; 512]));
        }
    }

    #[test]
    fn a_full_disk_is_no_error_and_costs_no_earlier_file() {
        let disk = SimDisk::new(1);
        create_segment(&disk, 4096);
        disk.set_capacity(Some(6000));
        assert_eq!(sizes_after(&disk, 1, 512), [512]);
        assert_eq!(sizes_after(&disk, 2, 4096), [512]);
        assert_eq!(disk.names().len(), 2);
    }
}
