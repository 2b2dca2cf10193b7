//! Overlap: when a batch starts during another flush.
//!
//! With one flush at a time, an append waits half a flush on average before its own begins. A
//! network volume runs several flushes at once, and starting them at even intervals shortens that
//! wait. But on a disk that a flush blocks, or one that throttles, the second flush only waits
//! for the first, and the appends that it could still have taken need a third.
//!
//! ```text
//!   a disk that overlaps    ─ 1 ─────── 3 ───────       one that blocks    ─ 1 ──────····· 3 ──
//!                                ─ 2 ─────── 4 ───────                          ····· 2 ─────
//! ```
//!
//! Only a trial distinguishes them. A flush that starts early saves its appends about half of its
//! head start, and costs them the time by which it is slower than a flush alone:
//!
//! ```text
//!   head start = latency alone − time since the previous start
//!   gain       = head start / 2 − (latency − latency alone)
//! ```
//!
//! Flushes overlap until the sum of their gains is negative. Then the log [backs
//! off](super::backoff).

use std::time::{Duration, Instant};

use crate::engine::commit::owner::Due;
use crate::engine::commit::policy::average::smoothed;
use crate::engine::commit::policy::backoff::Backoff;

/// A flush is *short* if it takes less than this.
pub(crate) const SHORT_FLUSH: Duration = Duration::from_micros(300);
/// The number of flushes for which a short one is remembered.
const SHORT_MEMORY: u32 = 64;

/// The sum of gains is capped at this many flushes, and one flush loses at most half of it. So a
/// single slow flush does not end the overlap, and a disk that begins to throttle soon does.
const CREDIT_MAX: u32 = 2;

/// After this many overlapping flushes, one starts alone, in case the disk's latency has changed.
const STREAK_MAX: u32 = 32;

/// Appenders lead again after this many flushes during which no append arrived.
const LONE_FLUSHES: u32 = 8;

/// How many flushes the policy may have in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Depth {
    /// Up to this many, while that pays.
    Measured(u32),
    /// As many as the pipeline accepts, whether that pays or not.
    Unlimited,
}

impl Depth {
    /// The writes of a network volume are limited and shared. A second flush has half of the
    /// possible gain, and at most doubles them.
    pub(crate) const DEFAULT: Depth = Depth::Measured(2);
}

#[derive(Debug)]
pub(crate) struct Overlap {
    depth_max: Depth,
    /// The number of flushes that pays, as far as is known.
    depth: u32,
    interval: Duration,
    is_suspended: bool,
    /// The latency of a flush that starts alone: an estimate, the average and the last sample.
    alone: Duration,
    average_alone: Duration,
    last_alone: Duration,
    /// The sum of the gains.
    credit: Duration,
    backoff: Backoff,
    /// The number of consecutive flushes that started early, had no company, or were not short.
    streak: u32,
    lone_flushes: u32,
    long_flushes: u32,
    /// The time between the last two starts.
    spacing: Duration,
    last_start: Option<Instant>,
    last_end: Option<Instant>,
}

impl Overlap {
    pub(super) fn new(depth_max: Depth) -> Overlap {
        Overlap {
            depth_max,
            depth: 1,
            interval: Duration::ZERO,
            is_suspended: false,
            alone: Duration::ZERO,
            average_alone: Duration::ZERO,
            last_alone: Duration::ZERO,
            credit: Duration::ZERO,
            backoff: Backoff::default(),
            streak: 0,
            lone_flushes: LONE_FLUSHES,
            long_flushes: SHORT_MEMORY,
            spacing: Duration::ZERO,
            last_start: None,
            last_end: None,
        }
    }

    /// When the oldest batch is due, while one or more `flushes` are in flight.
    #[inline(always)]
    pub(crate) fn due(&self, flushes: u32, now: Instant) -> Due {
        if self.depth_max == Depth::Unlimited {
            return Due::Now;
        }
        if flushes >= self.depth || self.is_suspended || self.streak >= STREAK_MAX {
            return Due::AfterCompletion;
        }
        let time = self.last_start.expect("a flush is in flight") + self.interval;
        if now < time { Due::At(time) } else { Due::Now }
    }

    /// Whether the ring thread should write the next batch. No flush can overlap a leader's.
    #[inline(always)]
    pub(crate) fn needs_ring(&self) -> bool {
        self.pays() && !self.is_suspended && self.lone_flushes < LONE_FLUSHES
    }

    /// Whether overlap has paid lately, or is due for a trial.
    #[inline(always)]
    pub(super) fn pays(&self) -> bool {
        self.depth > 1
    }

    /// Whether a recent flush was short. The typical latency would not show that, because it
    /// includes waits for a contended CPU.
    ///
    /// This depends on the load as well as on the disk: large batches take long on a fast disk, and
    /// unsynced ones can be short on a slow one. Only their length decides whether they overlap.
    fn has_short_flushes(&self) -> bool {
        self.long_flushes < SHORT_MEMORY
    }

    /// The time between the starts of two flushes in a log that is never idle.
    pub(super) fn interval(&self) -> Duration {
        self.interval
    }

    pub(super) fn set_suspended(&mut self, is_suspended: bool) {
        self.is_suspended = is_suspended;
    }

    pub(crate) fn started(&mut self, now: Instant) {
        if let Some(last_start) = self.last_start.replace(now) {
            self.spacing = now - last_start;
        }
    }

    /// Learns from a flush. `had_company` says that other appends are queued or in flight.
    pub(super) fn completed(
        &mut self,
        took: Duration,
        typical: Duration,
        had_company: bool,
        is_cached: bool,
        now: Instant,
    ) {
        self.lone_flushes = if had_company { 0 } else { self.lone_flushes.saturating_add(1) };
        self.long_flushes =
            if took < SHORT_FLUSH { 0 } else { self.long_flushes.saturating_add(1) };
        let was_early = self.last_end.replace(now).is_some_and(|last_end| now - last_end < took);
        if !was_early {
            self.completed_alone(took, is_cached);
        } else if self.pays() {
            self.completed_early(took);
        }
        self.interval = typical / self.depth;
    }

    fn completed_alone(&mut self, took: Duration, is_cached: bool) {
        // The estimate takes only flushes that started alone. The others may have queued, and by
        // their standard a disk that blocks or throttles would seem to overlap. So it would after
        // large batches, which is why the last two samples cap it; a single one is too often low.
        let recent = took.max(std::mem::replace(&mut self.last_alone, took));
        self.average_alone = smoothed(self.average_alone, took);
        self.alone = self.average_alone.min(recent + recent / 8);
        self.streak = 0;
        let Depth::Measured(depth_max) = self.depth_max else { return };
        if self.has_short_flushes() || is_cached {
            // With short flushes, the timer and the thread handoffs would cost what the overlap
            // gains. Through the page cache, the pipeline allows only one sync at a time (P7).
            self.depth = 1;
        } else if !self.is_suspended && self.backoff.allows() {
            self.depth = depth_max;
        }
    }

    fn completed_early(&mut self, took: Duration) {
        self.streak += 1;
        let credit_max = self.alone * CREDIT_MAX;
        // Appends wait less only if flushes start more often. On a volume at its limit of IOPS,
        // two flushes overlap for long, but only because both are slow.
        let head_start = self.alone.saturating_sub(self.spacing.max(self.alone / self.depth));
        let break_even = self.alone + head_start / 2;
        let took = took.min(break_even + credit_max / 2);
        match (self.credit.min(credit_max) + break_even).checked_sub(took) {
            Some(credit) => {
                self.credit = credit;
                if credit >= credit_max / 2 {
                    self.backoff.succeeded();
                }
            }
            None => {
                self.credit = Duration::ZERO;
                self.depth = 1;
                self.backoff.failed();
            }
        }
    }
}
