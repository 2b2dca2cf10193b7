//! Shows the durable watermark to the tails of other processes, in the file `state.durable`.
//!
//! Such a tail cannot see a sync finish. Without this file, it would return the last batch only
//! after the next one, or after the next write of `state`, which costs a sync. The records are
//! durable already, so the file needs none.
//!
//! The commit path does not write the file. A write into the page cache can wait for a journal or
//! for writeback, and an append must not.
//!
//! Threading: one owner.

use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, Instant};

use crate::engine::commit::shared_state::SharedState;
use crate::engine::for_readers::proof::Needs;
use crate::engine::manifest::unsynced_file::UnsyncedFile;
use crate::format::shown::Shown;
use crate::io::{Storage, TailLocks};
use crate::segment::name::shown_name;
use crate::shard::ShardId;

/// The least time between two looks for tails.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// How long a log whose batches follow each other is left to prove its records by itself.
const BUSY_PAUSE: Duration = Duration::from_micros(500);

/// The file `state.durable` of a log or a replica, and whether anybody reads it.
#[derive(Debug)]
pub(crate) struct ShownWatermark {
    /// `None` where a writer cannot notice tails.
    tails: Option<Arc<TailLocks>>,
    shard: ShardId,
    looked_at: Option<Instant>,
    is_followed: bool,
    /// It stays when the last tail has left. A tail that has it open would not notice a new file.
    file: UnsyncedFile,
    shown: Shown,
}

impl ShownWatermark {
    pub(crate) fn new(storage: &Arc<dyn Storage>, shard: ShardId) -> ShownWatermark {
        ShownWatermark {
            tails: TailLocks::of(&**storage),
            shard,
            looked_at: None,
            is_followed: false,
            file: UnsyncedFile::new(Arc::clone(storage), shown_name(shard)),
            shown: Shown::default(),
        }
    }

    /// Looks for tails, unless it has just done so. Returns whether there are any.
    pub(crate) fn look(&mut self, now: Instant) -> bool {
        if let Some(tails) = &self.tails
            && self.looked_at.is_none_or(|at| now >= at + LOOK_INTERVAL)
        {
            self.looked_at = Some(now);
            self.is_followed = matches!(tails.first_needed(self.shard), Ok(Some(_)));
            if self.is_followed {
                self.file.check_name();
            }
        }
        self.is_followed
    }

    pub(crate) fn show(&mut self, watermark: Shown) {
        self.file.write(&watermark.encode());
        self.shown = watermark;
        // On a full disk, each batch would otherwise try to create the file.
        self.is_followed &= self.file.exists();
    }

    /// Shows `watermark` if that is new, and returns whether it is.
    #[cfg(any(test, feature = "sim"))]
    pub(crate) fn advance(&mut self, watermark: Shown) -> bool {
        let is_new = watermark.salt != 0 && watermark != self.shown;
        if is_new {
            self.show(watermark);
        }
        is_new
    }
}

/// The housekeeping thread's part: keeps the [`ShownWatermark`] of an open log current.
pub(super) struct Showing {
    watermark: ShownWatermark,
    /// Wakes the thread that runs this.
    waker: Waker,
    /// The durable watermark in the previous round.
    seen_seq: u64,
}

impl Showing {
    pub(super) fn new(watermark: ShownWatermark, waker: Waker) -> Showing {
        Showing { watermark, waker, seen_seq: 0 }
    }

    /// Whether each durable record will be shown.
    pub(super) fn is_active(&self) -> bool {
        self.watermark.is_followed && self.watermark.file.exists()
    }

    /// Returns when to call again. The caller must also do so after a wake-up.
    pub(super) fn run(&mut self, shared: &SharedState, now: Instant) -> Option<Instant> {
        let current = shared.shown_watermark();
        let durable = current.durable_seq;
        if current.salt == 0 {
            // No batch was written yet, and `state` proves all that the open has found.
            return None;
        }
        let has_advanced = std::mem::replace(&mut self.seen_seq, durable) != durable;
        let proven = shared.proof.proven_seq();
        let is_awaited = shared.proof.wanted_seq(Needs::AnyProof) > proven;
        let watermark = &mut self.watermark;
        if has_advanced || durable > proven {
            if is_awaited && !watermark.is_followed {
                // The copy may have connected since the last look, and the wait costs a sync.
                watermark.looked_at = None;
            }
            // Even a log that proves its records by itself shows each segment once, which tells a
            // shipper that this writer reads what it shows in turn.
            if watermark.look(now)
                && (!watermark.file.exists()
                    || current.salt != watermark.shown.salt
                    || durable > proven.max(watermark.shown.durable_seq))
            {
                watermark.show(current);
            }
        }
        if !watermark.is_followed {
            return None;
        }
        // The next batch has stated this watermark before it could be shown. A wake-up for each
        // batch of such a log would only slow its appends down.
        if has_advanced && durable <= proven && !is_awaited {
            return Some(now + BUSY_PAUSE);
        }
        shared.watermarks.follow(durable + 1, self.waker.clone());
        (shared.shown_watermark() != current).then_some(now)
    }
}
