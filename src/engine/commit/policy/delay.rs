//! The commit delay: the rules G1 to G5 of the [policy](super).

use std::time::{Duration, Instant};

use crate::engine::commit::backoff::Backoff;

/// A flush counts for the usual one as so many times that at most: a disk or a process that stood
/// still for a while says nothing of the next flush.
const FLUSH_FACTOR_MAX: u32 = 8;

/// Appenders come back together if, while a batch of all of them was in flight, there came no more
/// than one record for so many of its own.
const TOGETHER: u64 = 4;

/// One part in so many of the last flush goes into the usual one.
const SMOOTHING: u32 = 4;

/// When a batch is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Due {
    Now,
    /// Then at the latest.
    At(Instant),
    /// When something in flight has completed, or more records are there.
    AfterLanding,
}

/// How long an open batch is held for appenders that are expected back.
#[derive(Debug)]
pub(super) struct CommitDelay {
    pub(super) enabled: bool,
    pub(super) hold_max: Duration,
    pub(super) batches_in_flight: u32,
    /// The appends in those.
    in_flight: u64,
    /// What had no acknowledgement at the last completion, with what it acknowledged.
    pub(super) outstanding: u64,
    hold_until: Option<Instant>,
    usual_flush: Duration,
    /// The batch in flight was held until all were there.
    filled: bool,
    /// Hardly anybody was in the queue when the hold began.
    pub(super) is_for_all: bool,
    pub(super) backoff: Backoff,
}

impl CommitDelay {
    /// Without `enabled`, every batch is due at once.
    pub(super) fn new(enabled: bool, hold_max: Duration) -> CommitDelay {
        CommitDelay {
            enabled,
            hold_max,
            batches_in_flight: 0,
            in_flight: 0,
            outstanding: 0,
            hold_until: None,
            usual_flush: Duration::ZERO,
            filled: false,
            is_for_all: false,
            backoff: Backoff::default(),
        }
    }

    pub(super) fn is_in_flight(&self) -> bool {
        self.batches_in_flight > 0
    }

    /// When an open batch of `appends` is due.
    pub(super) fn due(&self, appends: u64, is_large: bool, now: Instant) -> Due {
        if !self.enabled || is_large {
            return Due::Now;
        }
        if self.is_in_flight() {
            let as_many = appends >= self.in_flight;
            return if as_many { Due::Now } else { Due::AfterLanding };
        }
        match self.hold_until {
            Some(until) if appends < self.outstanding && now < until => Due::At(until),
            _ => Due::Now,
        }
    }

    /// Until when the next batch would be held if its first record came now.
    pub(super) fn holds_until(&self, now: Instant) -> Option<Instant> {
        match self.due(1, false, now) {
            Due::At(until) => Some(until),
            Due::Now | Due::AfterLanding => None,
        }
    }

    /// A batch of `appends`, of which the first came at `opened`, leaves for the disk.
    pub(super) fn taken(&mut self, appends: u64, opened: Instant) {
        if let Some(until) = self.hold_until.take() {
            if appends >= self.outstanding {
                self.filled = true;
            } else if opened < until {
                self.backoff.in_vain();
            }
        }
        self.batches_in_flight += 1;
        self.in_flight += appends;
    }

    /// The next batch is not held: a leader is called for it.
    pub(super) fn release(&mut self) {
        self.hold_until = None;
    }

    /// Ends a hold that has lasted too long by `now`, for a batch that was `opened` during it (G5).
    pub(super) fn expire(&mut self, opened: Instant, now: Instant) {
        if self.hold_until.take_if(|until| (opened..now).contains(until)).is_some() {
            self.backoff.in_vain();
        }
    }

    /// A batch of `appends` came back after `flush`, while so many others are `waiting` in the
    /// queue.
    pub(super) fn completed(&mut self, appends: u64, waiting: u64, now: Instant, flush: Duration) {
        self.batches_in_flight = self.batches_in_flight.saturating_sub(1);
        self.in_flight = self.in_flight.saturating_sub(appends);
        self.outstanding = appends + waiting + self.in_flight;
        self.usual_flush = match self.usual_flush.is_zero() {
            true => flush,
            false => {
                let flush = flush.min(self.usual_flush * FLUSH_FACTOR_MAX);
                (self.usual_flush * (SMOOTHING - 1) + flush) / SMOOTHING
            }
        };
        self.hold_until = None;
        let are_together = waiting * TOGETHER <= appends;
        if std::mem::take(&mut self.filled) {
            if !are_together {
                self.backoff.in_vain();
            } else if self.is_for_all {
                self.backoff.paid_off();
            }
        }
        self.is_for_all = are_together;
        if !self.is_in_flight() && self.backoff.allows() {
            self.hold_until = Some(now + self.usual_flush.min(self.hold_max));
        }
    }
}
