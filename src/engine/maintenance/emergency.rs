//! Appends that free disk space, and the emergency segments that they may use.

use crate::engine::Log;
#[cfg(feature = "machine")]
use crate::engine::{append::ticket::Commit, supply::Purpose};
use crate::error::{Error, Result};
use crate::wakers::may_block;

impl Log {
    /// The number of complete emergency segments, and the size of all.
    pub(crate) fn emergency_usage(&self) -> (u64, u64) {
        self.shared().emergency.usage()
    }

    /// Called after segments were freed. If the active segment is an emergency segment, seals it to
    /// free its unused space: normal writes cannot use that space, and the replacement may need it.
    pub(crate) fn restore_emergency_segments(&self) -> Result<()> {
        if self.shared().queue().writes_to_emergency_segment() {
            self.seal_for_space()?;
        }
        self.refill_emergency_segments();
        Ok(())
    }

    /// Starts to replace the emergency segments that have been used.
    pub(crate) fn refill_emergency_segments(&self) {
        let shared = self.shared();
        let files = &self.shared().emergency;
        if files.is_in_use() && files.usage().0 < files.names().len() as u64 {
            shared.queue().supply.request_emergency_segments();
            shared.wake_ring();
        }
    }

    /// Like [`rotate`](Self::rotate), for a full disk. An append that has a permit must not fail.
    pub(crate) fn seal_for_space(&self) -> Result<()> {
        self.require_own_process()?;
        may_block()?;
        let _state = self.inner.state();
        self.inner.seal_unless_permitted()
    }

    /// Runs an attempt to append copies. The caller holds no lock.
    pub(crate) fn copying<T>(&self, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
        match attempt() {
            // The missing space may be in the active segment's file, too little for this batch.
            Err(Error::NoSpace { .. }) => self.seal_for_space().and_then(|()| attempt()),
            admitted => admitted,
        }
    }

    /// Submits a record of a copy that is larger than a segment.
    #[cfg(feature = "machine")]
    pub(crate) fn submit_copy(&self, record: &[u8]) -> Result<Commit> {
        let payload = self.payload(&record, Purpose::Compact)?;
        self.copying(|| self.at(self.durability()).submit_payload(&payload))
    }

    /// Sets aside `bytes` for the next such copy, from the next segment on.
    #[cfg(feature = "machine")]
    pub(crate) fn set_aside_for_copy(&self, bytes: u64) {
        self.shared().emergency.copy_bytes.store(bytes, std::sync::atomic::Ordering::Relaxed);
    }
}
