//! The gate: holds back the next spare until retention has freed disk space for it.
//!
//! Only a log with a byte limit uses it. The supply closes it, which wakes the upkeep thread. That
//! thread reads the [`Shortfall`], runs a *round* of retention, reports an [`Allowance`], and opens
//! the gate, whether or not it could free anything. It also runs a round once a second. A
//! consumer's commit starts none, but the next blocked append does.
//!
//! A round frees the oldest sealed segments that no consumer and no checkpoint needs, as far as the
//! limit requires. If the disk is full, it frees about one segment even below the limit. If the
//! active segment is the only one, and an append is blocked, it seals that segment first.

use std::path::Path;

use crate::error::{Error, Result};
use crate::sync::thread::Thread;

#[derive(Debug, Default)]
pub(crate) struct Gate {
    /// The thread that opens the gate. Without one, the gate never closes.
    keeper: Option<Thread>,
    shortfall: Shortfall,
    /// What the last round has allowed, less the spares since. `None` without a byte limit.
    allowance: Option<Allowance>,
}

/// What the supply needs from the next round of retention.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Shortfall {
    /// No spare starts until the round has ended.
    pub(crate) is_closed: bool,
    /// The size of a spare that does not fit. Retention tries to free that much.
    pub(crate) unmet_bytes: Option<u64>,
    /// The disk has refused a spare within the quota, and no segment has been freed since (S5).
    pub(crate) is_disk_full: bool,
}

/// What a round of retention has left for new spares.
#[derive(Debug, Default)]
pub(crate) struct Allowance {
    /// The part of the byte limit that no segment and no spare takes. Recycled files lie within it.
    pub(crate) unused_bytes: u64,
    /// The disk space that spares may take before one closes the gate (S3).
    pub(crate) credit_bytes: u64,
    /// The disk space of a full segment. A spare counts as a whole number of them.
    pub(crate) segment_bytes: u64,
    /// Set in a spool.
    pub(crate) quota: Option<Quota>,
}

/// The disk space that the new spares of a spool may take. The supply only spends it. Retention
/// sets it, once the files that it has freed are gone.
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
    /// The gate of a log with a byte limit. Until the first round, none of it counts as unused.
    pub(crate) fn limited(quota: Option<Quota>) -> Gate {
        Gate { allowance: Some(Allowance { quota, ..Allowance::default() }), ..Gate::default() }
    }

    pub(crate) fn set_keeper(&mut self, keeper: Thread) {
        self.keeper = Some(keeper);
    }

    pub(crate) fn shortfall(&self) -> Shortfall {
        self.shortfall
    }

    /// Records why a round has failed, for the appends that a spool refuses.
    pub(crate) fn round_failed(&mut self, error: &Error) {
        if let Some(Allowance { quota: Some(quota), .. }) = &mut self.allowance {
            quota.reason = format!("retention cannot free space: {error}");
        }
    }

    /// Whether the quota, if there is one, allows a spare of `bytes`.
    pub(crate) fn allows(&self, bytes: u64) -> bool {
        self.quota().is_none_or(|quota| quota.after(bytes).is_some())
    }

    pub(super) fn renew(&mut self, allowance: Allowance) {
        self.allowance = Some(allowance);
    }

    pub(super) fn quota(&self) -> Option<&Quota> {
        self.allowance.as_ref()?.quota.as_ref()
    }

    /// `None` without a byte limit.
    pub(super) fn unused_bytes(&self) -> Option<u64> {
        self.allowance.as_ref().map(|allowance| allowance.unused_bytes)
    }

    /// A consumer or the checkpoint can keep a log over its limit, unless it is a spool.
    pub(super) fn may_be_over_limit(&self) -> bool {
        self.unused_bytes() == Some(0) && self.quota().is_none()
    }

    /// Closes the gate if a spare of `bytes` needs a round first (S4, S5). Returns whether it did.
    pub(super) fn holds_back(&mut self, bytes: u64, is_on_demand: bool) -> bool {
        let exceeds_quota = !self.allows(bytes);
        let is_disk_full = self.shortfall.is_disk_full;
        // Retention may seal the active segment for unmet bytes. On a full disk, that would waste
        // the rest of the segment unless an append is blocked already.
        let is_unmet = exceeds_quota || is_disk_full && is_on_demand;
        self.shortfall.unmet_bytes = if is_unmet { Some(bytes) } else { None };
        if exceeds_quota || is_disk_full {
            self.close();
        }
        self.shortfall.is_closed
    }

    fn close(&mut self) {
        if let Some(keeper) = &self.keeper {
            self.shortfall.is_closed = true;
            // This runs under the queue's lock, which is safe because `unpark` neither waits for
            // the keeper nor runs its code. The keeper needs that lock to look at the gate.
            keeper.unpark();
        }
    }

    pub(super) fn open(&mut self) {
        self.shortfall.is_closed = false;
        self.shortfall.unmet_bytes = None;
    }

    /// Takes a spare of `bytes` from the byte limit of the log in `dir`. Fails if it exceeds the
    /// quota.
    pub(super) fn spend(&mut self, bytes: u64, dir: &Path) -> Result<()> {
        let Some(allowance) = &mut self.allowance else { return Ok(()) };
        if let Some(quota) = &mut allowance.quota {
            quota.free_bytes = quota.after(bytes).ok_or_else(|| Error::LogFull {
                path: dir.to_path_buf(),
                limit: quota.limit,
                reason: quota.reason.clone(),
            })?;
        }
        let bytes = bytes.max(allowance.segment_bytes);
        allowance.unused_bytes = allowance.unused_bytes.saturating_sub(bytes);
        Ok(())
    }

    /// Closes the gate behind a new spare of `bytes`, unless the credit covers it (S3).
    pub(super) fn admit(&mut self, bytes: u64) {
        let Some(allowance) = &mut self.allowance else { return };
        let bytes = bytes.max(1).checked_next_multiple_of(allowance.segment_bytes);
        if let Some(bytes) = bytes
            && bytes <= allowance.credit_bytes
        {
            allowance.credit_bytes -= bytes;
        } else {
            allowance.credit_bytes = 0;
            self.close();
        }
    }

    pub(super) fn is_disk_full(&self) -> bool {
        self.shortfall.is_disk_full
    }

    pub(super) fn set_disk_full(&mut self, is_disk_full: bool) {
        self.shortfall.is_disk_full = is_disk_full;
    }

    /// Segments were freed, and files of `recycled_bytes` were kept.
    pub(super) fn freed(&mut self, recycled_bytes: u64) {
        self.shortfall.is_disk_full = false;
        // Until the next round, those files would count as segments too, and be removed as surplus.
        if let Some(allowance) = &mut self.allowance {
            allowance.unused_bytes = allowance.unused_bytes.saturating_add(recycled_bytes);
        }
    }
}
