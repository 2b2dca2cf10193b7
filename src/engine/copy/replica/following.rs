//! What a follower that runs for a long time needs from its [`Replica`], besides the writes.

use super::Replica;
use crate::engine::read::tail::Span;
use crate::error::Result;
use crate::seq::Seq;

impl Replica {
    /// False on a simulated disk, where nothing may depend on the time.
    pub(crate) fn has_clock(&self) -> bool {
        self.is_on_disk
    }

    /// Notes that the replica's source has the records up to `seq`, and that the caller has
    /// received those up to `received`. Only for the archive.
    #[doc(hidden)]
    pub fn note_source_end(&mut self, seq: Seq, received: Seq) {
        self.note_leader_end(seq, received);
    }

    /// The segments, oldest first.
    pub(crate) fn segments(&self) -> &[Span] {
        match &self.open {
            Some(open) => &open.writer.segments,
            None => &[],
        }
    }

    /// Frees the disk space that the replica holds for reuse, also after a failure. Returns whether
    /// it held any.
    pub(crate) fn release_files(&mut self) -> bool {
        match &mut self.open {
            Some(open) => open.writer.release(),
            None => false,
        }
    }

    /// If a change has failed for lack of descriptors, opens the replica again without releasing
    /// its lock. Unsynced batches may be gone, so the caller must continue from the new position.
    pub(crate) fn reopen_after_shortage(&mut self) -> Result<()> {
        self.require_own_process()?;
        if !self.failure.as_ref().is_some_and(|failure| failure.lacks_descriptors()) {
            return Ok(());
        }
        self.guarded(|replica| {
            // If the shortage has stopped `create`, there is nothing to load, and the caller
            // creates the replica again.
            if replica.open.is_some() || replica.exists()? {
                replica.lock()?;
                replica.load(replica.options.skip)?;
            }
            Ok(())
        })?;
        self.failure = None;
        Ok(())
    }
}
