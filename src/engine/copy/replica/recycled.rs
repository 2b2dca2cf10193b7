//! The files of freed segments, which a busy replica overwrites with its next ones.
//!
//! A sync that extends a file also commits the file system's journal, which takes up to three times
//! as long. So a replica keeps freed files while it is *busy*: its last two segments began less
//! than 10 seconds apart, and the last one less than 10 seconds ago. As in a [busy
//! log](crate::engine::supply::busy), they take at most a tenth of the space that they leave free:
//! 100 MB if 1 GB remains.
//!
//! 1. Recovery cannot mistake the old batches of a file for new ones: their digests are bound to a
//!    freed segment, and they lack the new segment's salt.
//! 2. The files have the names of spares, which an open of the replica removes. So a crash does not
//!    leak their space.
//!
//! Threading: one owner.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use crate::engine::options::LogOptions;
use crate::engine::supply::busy::{BusyMode, FREE_PER_EXTRA, IDLE_AFTER, RECYCLED_MAX};
use crate::error::Result;
use crate::filesystem::Filesystem;
use crate::io::{Access, Storage, StorageFile};
use crate::sys::available_bytes;

#[derive(Debug)]
pub(super) struct RecycledFiles {
    storage: Arc<dyn Storage>,
    mode: BusyMode,
    bytes_max: u64,
    /// Names and lengths, oldest first.
    files: VecDeque<(String, u64)>,
    /// When the last segment began, and whether that was soon after the one before.
    began_at: Option<Instant>,
    began_soon: bool,
}

impl RecycledFiles {
    pub(super) fn new(
        storage: Arc<dyn Storage>,
        options: &LogOptions,
        filesystem: &Filesystem,
    ) -> RecycledFiles {
        // With copy-on-write, an overwrite allocates new blocks too, so reuse gains nothing. And on
        // a full disk, the writer must be able to remove these files and repeat its write. A file
        // server may report that only at the sync, which cannot be repeated.
        let is_suitable = storage.ballast_lock().is_none() && !filesystem.is_remote;
        RecycledFiles {
            storage,
            mode: if is_suitable { options.busy_mode } else { BusyMode::Never },
            bytes_max: RECYCLED_MAX.saturating_mul(options.segment_bytes),
            files: VecDeque::new(),
            began_at: None,
            began_soon: false,
        }
    }

    pub(super) fn count_segment(&mut self, now: Instant) {
        self.began_soon = self.began_at.is_some_and(|at| now < at + IDLE_AFTER);
        self.began_at = Some(now);
    }

    /// The most bytes that the replica may hold for reuse. It holds `extra_bytes` now, which count
    /// as free space, or else keeping a file would lower the limit.
    fn allowed_bytes(&self, extra_bytes: u64, now: Instant) -> u64 {
        if self.mode == BusyMode::Forced {
            return self.bytes_max;
        }
        let is_busy = self.began_soon && self.began_at.is_some_and(|at| now < at + IDLE_AFTER);
        if self.mode == BusyMode::Never || !is_busy {
            return 0;
        }
        let Some(free_bytes) = self.storage.dir_file().and_then(available_bytes) else { return 0 };
        self.bytes_max.min(free_bytes.saturating_add(extra_bytes) / (FREE_PER_EXTRA + 1))
    }

    fn bytes(&self) -> u64 {
        self.files.iter().map(|(_, bytes)| bytes).sum()
    }

    /// Keeps a freed segment of `bytes` under the name `spare`, or removes it. The caller must sync
    /// the directory before it takes a file. Otherwise a power cut could bring back the segment's
    /// name, on a file with other batches.
    pub(super) fn add(&mut self, name: &str, spare: String, bytes: u64) -> Result<()> {
        let extra_bytes = self.bytes() + bytes;
        let is_wanted = (self.files.len() as u64) < RECYCLED_MAX
            && extra_bytes < self.allowed_bytes(extra_bytes, Instant::now());
        if !is_wanted || !self.storage.recycle(name, &spare)? {
            return self.storage.remove(name);
        }
        let Ok(file) = self.storage.open(&spare, Access::Read) else {
            return self.storage.remove(&spare);
        };
        // Nobody reads the old batches again, so they must not occupy the page cache.
        file.drop_cache();
        // The file is longer than its batches if a hard link has prevented its trim.
        self.files.push_back((spare, file.bytes()?));
        Ok(())
    }

    /// Opens the oldest file, unless another program has removed it or given it a hard link. The
    /// link may belong to a backup, which the new batches would overwrite.
    pub(super) fn take(&mut self) -> Option<(String, Box<dyn StorageFile>)> {
        let (name, _) = self.files.pop_front()?;
        if !self.storage.is_shared(&name)
            && let Ok(file) = self.storage.open_for_commits(&name)
        {
            return Some((name, file));
        }
        self.remove(&name);
        None
    }

    /// Removes the files that are no longer allowed. Returns whether the active segment may keep
    /// the `stale_bytes` at its end, which count too.
    pub(super) fn review(&mut self, stale_bytes: u64, now: Instant) -> bool {
        let allowed_bytes = self.allowed_bytes(self.bytes() + stale_bytes, now);
        while self.bytes() + stale_bytes > allowed_bytes
            && let Some((name, _)) = self.files.pop_front()
        {
            self.remove(&name);
        }
        stale_bytes <= allowed_bytes
    }

    /// Removes all files, and returns whether there were any.
    pub(super) fn clear(&mut self) -> bool {
        let files = std::mem::take(&mut self.files);
        for (name, _) in &files {
            self.remove(name);
        }
        !files.is_empty()
    }

    fn remove(&self, name: &str) {
        // No record depends on it, and the next open tries again.
        let _removed = self.storage.remove(name);
    }
}

#[cfg(test)]
#[cfg(any(target_os = "linux", target_os = "macos"))]
mod tests {
    use super::*;
    use crate::Log;
    use crate::io::StdStorage;

    #[test]
    fn files_are_kept_only_while_segments_keep_beginning() {
        let dir = tempfile::tempdir().unwrap();
        let storage = Arc::new(StdStorage::new(dir.path()));
        let options = Log::builder(dir.path()).options;
        let mut files = RecycledFiles::new(storage.clone(), &options, &Filesystem::default());
        files.mode = BusyMode::ByRate;
        let free = |files: &mut RecycledFiles| {
            for number in 0..2 * RECYCLED_MAX {
                std::fs::write(dir.path().join("segment"), "x").unwrap();
                files.add("segment", format!("spare{number}"), 1).unwrap();
            }
            storage.list().unwrap().len() as u64
        };
        // So far ahead that the real time, which `add` uses, never makes the replica idle.
        let now = Instant::now() + 1000 * IDLE_AFTER;
        files.count_segment(now - IDLE_AFTER);
        files.count_segment(now);
        assert_eq!(free(&mut files), 0);
        files.count_segment(now);
        assert_eq!(free(&mut files), RECYCLED_MAX);
        assert!(files.review(1, now + IDLE_AFTER / 2));
        assert_eq!(files.bytes(), RECYCLED_MAX);
        assert!(!files.review(1, now + IDLE_AFTER));
        assert!(storage.list().unwrap().is_empty());
    }
}
