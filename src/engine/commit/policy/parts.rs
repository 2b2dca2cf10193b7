//! Parts: how a fast disk gets a group of appenders that is slow to return.
//!
//! During a [delay](super::delay), the disk waits for the appenders, and then they wait for the
//! disk. That costs little if they return at once. Otherwise it is better to write the first part
//! of the group while the rest returns:
//!
//! ```text
//!   a delay      disk        ─ all ──────          ─ all ──────
//!                appenders               ─ all ────            ─ all ────
//!
//!   parts        disk        ─ A ──────    ─ A ──────    ─ A ──────
//!                                ─ B ──────    ─ B ──────    ─ B ──────
//!                appenders             ─ A ─ B ─     ─ A ─ B ─
//! ```
//!
//! The delay's own score does not show this, because it compares only with a group in two halves,
//! each of which waits for the other's flush.
//!
//! Parts take more writes, so they pause when the disk begins to throttle.

use std::time::Duration;

use crate::engine::commit::policy::overlap::FAST_FLUSH;

/// A group that returns within this share of a flush is worth waiting for.
const SHORT: f32 = 0.4;
const PARTS: u32 = 3;

/// After this many slow flushes in a row, the group stays whole for `PAUSE` flushes.
const SLOW_MAX: u32 = 2;
const PAUSE: u32 = 64;

/// How the next batches are formed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Split {
    /// The delay decides.
    Whole,
    /// A batch starts once it has this many appends, also during another flush.
    Parts(u32),
    /// The group takes longer than a flush, so it keeps the disk busy without a delay. Parts would
    /// only take CPU time from it.
    Continuous,
}

/// The appends that are queued, in flight or just acknowledged.
#[derive(Clone, Copy, Debug)]
pub(super) struct Group {
    pub(super) appends: u32,
    /// The time between two that return.
    pub(super) pace: Duration,
}

#[derive(Debug, Default)]
pub(super) struct Splitter {
    /// The consecutive slow flushes of a split group.
    slow_flushes: u32,
    /// The flushes that remain of a pause.
    pause: u32,
}

impl Splitter {
    /// Decides after a flush that `took` this long, on a fast disk.
    pub(super) fn split(&mut self, group: Group, took: Duration, typical: Duration) -> Split {
        let time = group.pace * group.appends;
        self.pause = self.pause.saturating_sub(1);
        let is_short = time < typical.mul_f32(SHORT);
        // Parts of a single append would give up the group commit.
        let is_small = group.appends < 2 * PARTS;
        // A disk that has stalled still counts as fast, but further flushes would only queue there.
        if is_short || is_small || self.pause > 0 || took >= 2 * FAST_FLUSH {
            self.slow_flushes = 0;
            return Split::Whole;
        }
        self.slow_flushes = if took < FAST_FLUSH { 0 } else { self.slow_flushes + 1 };
        if self.slow_flushes == SLOW_MAX {
            self.pause = PAUSE;
        }
        if time < typical { Split::Parts(group.appends / PARTS) } else { Split::Continuous }
    }
}
