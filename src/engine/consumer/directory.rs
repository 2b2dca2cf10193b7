//! What a leader and its follower tell each other about their directories, on Unix.

use crate::engine::consumer::registry::Consumers;

#[cfg(unix)]
impl Consumers {
    /// Whether the modes of the log, or of a directory above it, keep some users from reading it.
    pub(crate) fn is_private(&self) -> bool {
        use crate::engine::dir::target_dir::permissions::CopyPermissions;
        // The copy is on another machine, so it shares no directory with the log but the root.
        let (log, root) = (self.0.dir.storage.real_path("."), std::path::Path::new("/"));
        !self.is_simulated()
            && CopyPermissions::new(Some(&log), root, None).export_mode() & 0o004 == 0
    }

    /// Identifies the log's lock file for as long as one process holds it; 0 if there is none.
    pub(crate) fn lock_id(&self) -> u64 {
        use std::os::unix::fs::MetadataExt;
        let dir = &self.0.dir;
        let path = dir.storage.real_path(&crate::segment::name::lock_name(dir.shard));
        let Some(Ok(lock)) = (!self.is_simulated()).then(|| path.metadata()) else { return 0 };
        // Clones of a disk have the same inodes. Each holder writes the file, which sets its time.
        let parts = [lock.dev(), lock.ino(), lock.mtime() as u64, lock.mtime_nsec() as u64];
        let hash = blake3::hash(parts.map(u64::to_le_bytes).as_flattened());
        u64::from_le_bytes(std::array::from_fn(|at| hash.as_bytes()[at]))
    }
}

#[cfg(not(unix))]
impl Consumers {
    pub(crate) fn is_private(&self) -> bool {
        false
    }

    pub(crate) fn lock_id(&self) -> u64 {
        0
    }
}
