//! Switches a log between direct I/O and the page cache, at the request of its
//! [housekeeping](crate::engine::housekeeping).
//!
//! Buffered writes allow only one sync at a time (P7), and that holds for as long as any of their
//! pages is dirty. So the committer takes no more batches, makes the submitted ones durable, and
//! only then changes the files.
//!
//! It begins that only when a sync is due anyway. Otherwise any reader in another process could
//! sync records that were to wait for a flush or for `sync_after`.

use std::sync::Arc;

use crate::engine::commit::committer::Committer;
use crate::io::{CommitFile, FileId, IoQueue};

impl Committer {
    pub(crate) fn want_cached(&mut self, is_cached: bool) {
        self.next_is_cached = (is_cached != self.cache_mode().is_cached()).then_some(is_cached);
    }

    /// Whether the next batch must wait for a switch.
    pub(super) fn is_switching(&self) -> bool {
        self.next_is_cached.is_some() && !self.pipeline.stays_unsynced()
    }

    /// Makes a switch that has begun, or requests the sync for which it waits.
    pub(super) fn switch_if_settled(&mut self) {
        if !self.is_switching() || !self.pipeline.settle() || self.replacement.is_some() {
            return;
        }
        let wants_cached = self.next_is_cached.take().expect("a switch was requested");
        // The rules for buffered writes suit direct ones too. So they apply if any file may be
        // buffered, and a refused call does not stop the log.
        let mut is_cached = wants_cached;
        for file in self.files.values().filter_map(|file| file.commits.as_ref()) {
            is_cached |= file.set_direct(!wants_cached).is_err();
        }
        self.pipeline.set_cached(is_cached);
    }

    /// The handle of a file that was just opened, which then writes as the others do.
    pub(super) fn commit_file(
        &self,
        file: FileId,
        io: &impl IoQueue,
    ) -> Option<Arc<dyn CommitFile>> {
        let commits = io.commit_file(file)?;
        if self.config.opens_direct && self.cache_mode().is_cached() {
            let _stays_direct = commits.set_direct(false);
        }
        Some(commits)
    }
}
