//! Parts: how a log on a fast disk writes a group of appenders that is slow to return.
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
//! A split takes more writes, so it loses on a disk that limits them. The time of a flush does not
//! show that limit, because a disk on a busy host is just as slow without one. So the log tries
//! both ways, and splits only while that acknowledges appends about as fast.

use std::time::{Duration, Instant};

use crate::engine::commit::policy::average::smoothed;
use crate::engine::commit::policy::backoff::Backoff;
use crate::engine::commit::policy::overlap::SHORT_FLUSH;

/// A group that returns within this share of a flush is worth waiting for.
const SHORT: f32 = 0.2;
const PARTS: u32 = 3;

/// The flushes of one trial.
const TRIAL_FLUSHES: u32 = 16;

/// A split has lost if it is slower by this factor. A smaller difference could be chance.
const LOSS_MIN: f32 = 1.1;

/// After this many split trials, one is whole, in case the load or the disk has changed.
const STREAK_MAX: u32 = 32;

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
    /// Those that the last flush has acknowledged.
    pub(super) returning: u32,
    /// The time between two that return.
    pub(super) pace: Duration,
}

/// Some flushes of a group that is slow to return, all split or all whole.
#[derive(Debug, Default)]
struct Trial {
    is_split: bool,
    flushes: u32,
    acknowledged: u32,
    spent: Duration,
}

#[derive(Debug, Default)]
pub(super) struct Splitter {
    trial: Trial,
    last_end: Option<Instant>,
    /// The time for each acknowledged append. Its latency would favour a split, which moves some of
    /// the waiting out of the log, to appenders that have been woken but have yet to run.
    whole_cost: Duration,
    split_cost: Duration,
    /// The consecutive split trials.
    streak: u32,
    backoff: Backoff,
}

impl Splitter {
    /// Decides after a flush that `took` this long and has ended `now`.
    pub(super) fn split(
        &mut self,
        group: Group,
        took: Duration,
        typical: Duration,
        now: Instant,
    ) -> Split {
        let time = group.pace * group.appends;
        let since_last = self.last_end.replace(now).map_or(took, |last_end| now - last_end);
        // Parts of a single append would give up the group commit.
        if time < typical.mul_f32(SHORT) || group.appends < 2 * PARTS {
            return Split::Whole;
        }
        // A pause of the appenders says nothing of either way.
        self.trial.spent += since_last.min(took + 2 * time);
        self.trial.acknowledged = self.trial.acknowledged.saturating_add(group.returning);
        self.trial.flushes += 1;
        if self.trial.flushes == TRIAL_FLUSHES {
            self.end_trial();
        }
        // On a disk that has just stalled, further flushes would only queue.
        if !self.trial.is_split || took >= 2 * SHORT_FLUSH {
            return Split::Whole;
        }
        if time < typical { Split::Parts(group.appends / PARTS) } else { Split::Continuous }
    }

    fn end_trial(&mut self) {
        let trial = std::mem::take(&mut self.trial);
        let cost = trial.spent / trial.acknowledged.max(1);
        if trial.is_split {
            self.streak += 1;
            self.split_cost = smoothed(self.split_cost, cost);
            if self.split_cost <= self.whole_cost.mul_f32(LOSS_MIN) {
                self.backoff.succeeded();
            } else {
                self.backoff.failed();
                self.split_cost = Duration::ZERO;
            }
        } else {
            self.streak = 0;
            self.whole_cost = smoothed(self.whole_cost, cost);
        }
        self.trial.is_split = self.backoff.allows() && self.streak < STREAK_MAX;
    }
}
