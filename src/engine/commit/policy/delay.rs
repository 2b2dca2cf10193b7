//! The commit delay: how long the open batch waits for more appends.
//!
//! **A batch waits for appenders that are expected back, as long as the wait costs less than the
//! flush that it saves. Otherwise it is written at once.**
//!
//! Appenders that return within one flush stay in one group. Slower ones split into two halves that
//! alternate:
//!
//! ```text
//!   one group    disk        ─ all ─────       ─ all ─────       ─ all ─────
//!                appenders              ─ all ─           ─ all ─
//!
//!   two halves   disk        ─ half A ─── half B ─── half A ─── half B ───
//!                appenders              ─ half A ─── half B ─── half A ───
//! ```
//!
//! | expected | the batch waits for | at most |
//! |---|---|---|
//! | appenders that the last batch acknowledged | all outstanding appends | about one flush |
//! | appenders that a follower has confirmed | as many appends | about one flush |
//! | appenders of the batches in flight | as many appends as those have | until they complete |
//!
//! Only a trial shows whether appenders return within a flush, so the log [backs
//! off](super::backoff) after a delay that times out. A group of hundreds is written in parts, so
//! that the disk and the appenders work at the same time.

use std::time::{Duration, Instant};

use crate::engine::commit::owner::Due;
use crate::engine::commit::policy::backoff::Backoff;

/// Caps a sample at this multiple of the typical flush latency. One stall of the disk or the
/// process does not predict the next flush.
const FLUSH_FACTOR_MAX: u32 = 2;

/// The inverse EWMA weight for flush latency.
const SMOOTHING: u32 = 4;

/// A delay may exceed one flush by `1 / MARGIN`, because it also saves a thread handoff.
const MARGIN: u32 = 4;

/// A delay ends after `ENOUGH_APPENDS` appends, or `1 / PARTS` of those that are expected if that
/// is more. By then the flush cost per append is negligible, and the appenders could run out of
/// work during a longer batch.
pub(super) const ENOUGH_APPENDS: u32 = 256;
const PARTS: u32 = 4;

/// The appends of one or more batches.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Load {
    pub(crate) appends: u32,
    /// Those among them whose thread blocks until the acknowledgement.
    pub(crate) threads: u32,
}

/// The open batch waits until it has `appends` appends, but not beyond `until`.
#[derive(Clone, Copy, Debug)]
struct Delay {
    appends: u32,
    until: Instant,
}

/// Pure: the caller passes the time.
#[derive(Debug)]
pub(crate) struct CommitDelay {
    max: Duration,
    /// A batch with this many appends does not wait for those in flight.
    enough: u32,
    typical_flush: Duration,
    current: Option<Delay>,
    backoff: Backoff,
}

/// A completed batch, and the numbers of other appends at that moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Completed {
    pub(super) appends: u32,
    pub(super) took: Duration,
    pub(super) queued: u32,
    pub(super) in_flight: u32,
    /// A delay would not hold up other appenders.
    pub(super) may_delay: bool,
}

impl CommitDelay {
    pub(super) fn new(max: Duration) -> CommitDelay {
        CommitDelay {
            max,
            enough: if max.is_zero() { 0 } else { ENOUGH_APPENDS },
            typical_flush: Duration::ZERO,
            current: None,
            backoff: Backoff::default(),
        }
    }

    /// When the open batch is due, while `in_flight` appends are being written.
    #[inline(always)]
    pub(crate) fn due(&self, appends: u32, in_flight: u32, now: Instant) -> Due {
        // A smaller batch next to those in flight would only fragment the group.
        if appends < in_flight.min(self.enough) {
            return Due::AfterCompletion;
        }
        match self.current {
            Some(delay) if appends < delay.appends && now < delay.until => Due::At(delay.until),
            _ => Due::Now,
        }
    }

    /// The end of the delay for a batch that is opened now.
    pub(crate) fn ends_at(&self, now: Instant) -> Option<Instant> {
        self.current.map(|delay| delay.until).filter(|until| now < *until)
    }

    /// Records that a batch was taken, and whether its delay gathered the expected appends.
    pub(crate) fn taken(&mut self, appends: u32, opened: Instant, now: Instant) {
        let Some(delay) = self.current.take() else { return };
        // A batch opened after the deadline says nothing about the delay: the log was idle.
        if opened >= delay.until {
            return;
        }
        match appends >= delay.appends && now < delay.until {
            true => self.backoff.succeeded(),
            false => self.backoff.failed(),
        }
    }

    /// Updates the latency estimate, and chooses the delay of the next batch.
    pub(super) fn completed(&mut self, batch: Completed, now: Instant) {
        if self.max.is_zero() {
            return;
        }
        self.typical_flush = match self.typical_flush.is_zero() {
            true => batch.took,
            false => {
                let flush = batch.took.min(self.typical_flush * FLUSH_FACTOR_MAX);
                (self.typical_flush * (SMOOTHING - 1) + flush) / SMOOTHING
            }
        };
        let group = batch.appends + batch.queued + batch.in_flight;
        self.enough = ENOUGH_APPENDS.max(group / PARTS);
        self.current = None;
        // A lone appender has no others to wait for, and must not affect the backoff.
        if batch.may_delay && batch.in_flight == 0 && group > 1 {
            self.expect_back(group, now);
        }
    }

    /// Lets the next batch wait for `appends` appenders that have just been woken.
    pub(crate) fn expect_back(&mut self, appends: u32, now: Instant) {
        if self.backoff.allows() {
            let time = (self.typical_flush + self.typical_flush / MARGIN).min(self.max);
            let appends = appends.min(self.enough);
            self.current = Some(Delay { appends, until: now + time });
        }
    }
}
