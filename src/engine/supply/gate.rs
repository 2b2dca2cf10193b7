//! Holds back the next spare until retention has freed disk space for it.

use std::path::Path;
use std::thread::Thread;

use crate::error::{Error, Result};

#[derive(Debug, Default)]
pub(crate) struct Gate {
    /// The thread that opens the gate. Without one, the gate never closes.
    pub(crate) keeper: Option<Thread>,
    pub(crate) is_closed: bool,
    /// The disk space that spares may take before one closes the gate. Retention sets it.
    pub(crate) credit: Credit,
    /// What the byte limit, if there is one, leaves for new spares and recycled files.
    pub(crate) unused_bytes: Option<u64>,
    /// Set if the log refuses appends at its byte limit.
    pub(crate) quota: Option<Quota>,
    /// The size of a requested spare that does not fit. Retention tries to free that much.
    pub(crate) unmet_bytes: Option<u64>,
    /// The disk has refused a spare within the quota, and no segment has been freed since (S5).
    pub(crate) is_disk_full: bool,
}

/// Disk space that needs no further round of retention.
#[derive(Debug, Default)]
pub(crate) struct Credit {
    pub(crate) bytes: u64,
    /// A spare counts as a whole number of segments of this size.
    pub(crate) segment_bytes: u64,
}

/// The disk space that new spares may take. The supply only spends it. Retention sets it, once
/// the files that it has freed are gone.
#[derive(Debug)]
pub(crate) struct Quota {
    pub(crate) limit: u64,
    pub(crate) free_bytes: u64,
    /// The size of a full segment, which a recycled file has however little is asked for.
    pub(crate) segment_bytes: u64,
    /// A file occupies whole blocks of this size.
    pub(crate) block_bytes: u64,
    /// The largest spare for which retention frees space.
    pub(crate) spare_bytes_max: u64,
    /// Why there is no more space, and the next step.
    pub(crate) reason: String,
}

impl Quota {
    /// The free bytes after a spare of `bytes`; `None` if it does not fit.
    fn after(&self, bytes: u64) -> Option<u64> {
        let bytes = bytes.max(self.segment_bytes).next_multiple_of(self.block_bytes);
        self.free_bytes.checked_sub(bytes)
    }
}

impl Gate {
    pub(super) fn close(&mut self) {
        if let Some(keeper) = &self.keeper {
            self.is_closed = true;
            // This runs under the queue's lock, which is safe because `unpark` neither waits for
            // the keeper nor runs its code. The keeper needs that lock to look at the gate.
            keeper.unpark();
        }
    }

    /// Counts a new spare of `bytes`, and closes the gate unless the credit covers it.
    pub(super) fn admit(&mut self, bytes: u64) {
        let bytes = bytes.max(1).checked_next_multiple_of(self.credit.segment_bytes);
        if let Some(bytes) = bytes
            && bytes <= self.credit.bytes
        {
            self.credit.bytes -= bytes;
        } else {
            self.credit.bytes = 0;
            self.close();
        }
    }

    /// Takes a spare of `bytes` from the quota, if there is one, of the log in `dir`.
    pub(super) fn spend_quota(&mut self, bytes: u64, dir: &Path) -> Result<()> {
        let Some(quota) = &mut self.quota else { return Ok(()) };
        quota.free_bytes = quota.after(bytes).ok_or_else(|| Error::LogFull {
            path: dir.to_path_buf(),
            limit: quota.limit,
            reason: quota.reason.clone(),
        })?;
        Ok(())
    }

    /// Returns what was taken for a spare of `bytes` that has failed.
    pub(super) fn refund(&mut self, bytes: u64) {
        self.unused_bytes = self.unused_bytes.map(|unused| unused.saturating_add(bytes));
        if let Some(quota) = &mut self.quota {
            quota.free_bytes = quota.free_bytes.saturating_add(bytes);
        }
    }

    /// Whether the byte limit, if there is one, has `bytes` to spare.
    pub(super) fn has_unused(&self, bytes: u64) -> bool {
        self.unused_bytes.is_none_or(|unused| bytes <= unused) && self.allows(bytes)
    }

    /// Whether the quota, if there is one, allows a spare of `bytes`.
    pub(crate) fn allows(&self, bytes: u64) -> bool {
        self.quota.as_ref().is_none_or(|quota| quota.after(bytes).is_some())
    }
}
