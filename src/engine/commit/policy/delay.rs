//! The commit delay: whom the open batch waits for, and for how long ([policy](super)).

use std::time::{Duration, Instant};

use crate::engine::commit::backoff::Backoff;

/// No shorter batch is large. The checker of schedules has short records only.
pub(crate) const BYTES: usize = if cfg!(ringwal_shuttle) { 1 << 10 } else { 64 << 10 };

/// What a disk is taken to transfer: 256 MB/s. On a slower one only a full batch is large, and a
/// hold costs little beside its long writes.
const BYTES_PER_MICRO: usize = if cfg!(ringwal_shuttle) { 0 } else { 256 };

/// A flush counts for the usual one as so many times that at most: a disk or a process that stood
/// still for a while says nothing of the next flush.
const FLUSH_FACTOR_MAX: u32 = 2;

/// One part in so many of the last flush goes into the usual one.
const SMOOTHING: u32 = 4;

/// A batch had all appenders but for stragglers if it had so many for each that came meanwhile.
const TOGETHER: u64 = 4;

/// A hold for all may take one part in so many longer than a flush: it also saves a hand-over. A
/// hold for a part of them ends that much sooner.
const MARGIN: u32 = 4;

/// The longest hold for an executor that is behind. Tickets and other executors pay it too.
const BACKLOG_HOLD_MAX: Duration = Duration::from_millis(1);

/// A smaller backlog says nothing of the executor.
const BACKLOG_MIN: u64 = if cfg!(ringwal_shuttle) { 1 } else { 8 };

/// So many appends end that hold, or one part in so many of the backlog if that is more. A flush
/// costs each of them next to nothing, and the executor might run dry while a longer batch is on
/// the disk.
pub(super) const BACKLOG_APPENDS: u64 = 384;
const BACKLOG_PARTS: u64 = 4;

/// When a batch is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Due {
    Now,
    /// Then at the latest.
    At(Instant),
    /// When something in flight has completed, or more records are there.
    AfterLanding,
}

/// The open batch waits for so many `appends`, but not beyond `until`.
#[derive(Clone, Copy, Debug)]
struct Hold {
    appends: u64,
    until: Instant,
    awaited: Awaited,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Awaited {
    /// The appenders of the last batch, which were all.
    All,
    /// The same, but others wait already. That a half is back in time says nothing of all.
    Part,
    /// Tasks that were woken and have not run yet.
    Backlog,
}

/// How long an open batch is held. It knows no clock: it is told the time.
#[derive(Debug)]
pub(super) struct CommitDelay {
    pub(super) enabled: bool,
    hold_max: Duration,
    pub(super) batches_in_flight: u32,
    /// The appends in those.
    in_flight: u64,
    /// What had no acknowledgement at the last completion, with what it acknowledged.
    pub(super) outstanding: u64,
    completed_at: Option<Instant>,
    usual_flush: Duration,
    large_bytes: usize,
    hold: Option<Hold>,
    backoff: Backoff,
}

/// A batch that came back.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Completed {
    pub(crate) appends: u64,
    pub(crate) took: Duration,
    /// The appends in the queue.
    pub(crate) waiting: u64,
    /// The tasks of earlier batches that have not run yet.
    pub(crate) backlog: u64,
    /// A hold would not keep others from coming.
    pub(crate) may_hold: bool,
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
            completed_at: None,
            usual_flush: Duration::ZERO,
            large_bytes: BYTES,
            hold: None,
            backoff: Backoff::default(),
        }
    }

    pub(super) fn is_in_flight(&self) -> bool {
        self.batches_in_flight > 0
    }

    /// Whether to transfer so many bytes may take as long as a usual flush. Then the disk has more
    /// to lose by a wait than to gain.
    pub(super) fn is_large(&self, bytes: usize) -> bool {
        bytes >= self.large_bytes
    }

    /// When an open batch of so many `appends` and `bytes` is due.
    pub(super) fn due(&self, appends: u64, bytes: usize, now: Instant) -> Due {
        match self.hold {
            // Behind a busy executor the disk has time to spare.
            _ if self.is_large(bytes) && !self.awaits_backlog() => Due::Now,
            _ if self.enabled && appends < self.in_flight => Due::AfterLanding,
            Some(hold) if appends < hold.appends && now < hold.until => Due::At(hold.until),
            _ => Due::Now,
        }
    }

    /// Until when the next batch would be held if its first record came now.
    pub(super) fn holds_until(&self, now: Instant) -> Option<Instant> {
        match self.due(1, 0, now) {
            Due::At(until) => Some(until),
            Due::Now | Due::AfterLanding => None,
        }
    }

    pub(super) fn awaits_backlog(&self) -> bool {
        self.hold.is_some_and(|hold| hold.awaited == Awaited::Backlog)
    }

    /// Ends a hold for an executor that is behind. Returns whether there was one.
    pub(super) fn forget_backlog(&mut self) -> bool {
        self.hold.take_if(|hold| hold.awaited == Awaited::Backlog).is_some()
    }

    /// A batch of `appends`, of which the first came at `opened`, leaves for the disk.
    pub(super) fn taken(&mut self, appends: u64, opened: Instant, now: Instant) {
        if let Some(hold) = self.hold.take().filter(|hold| opened < hold.until) {
            match (hold.awaited, appends >= hold.appends && now < hold.until) {
                (Awaited::All, true) => self.backoff.paid_off(),
                (Awaited::All | Awaited::Part, false) => self.backoff.in_vain(),
                (Awaited::Part | Awaited::Backlog, _) => {}
            }
        }
        self.batches_in_flight += 1;
        self.in_flight += appends;
    }

    /// A batch came back `now`.
    pub(super) fn completed(&mut self, batch: Completed, now: Instant) {
        self.batches_in_flight = self.batches_in_flight.saturating_sub(1);
        self.in_flight = self.in_flight.saturating_sub(batch.appends);
        self.outstanding = batch.appends + batch.waiting + self.in_flight;
        self.usual_flush = match self.usual_flush.is_zero() {
            true => batch.took,
            false => {
                let flush = batch.took.min(self.usual_flush * FLUSH_FACTOR_MAX);
                (self.usual_flush * (SMOOTHING - 1) + flush) / SMOOTHING
            }
        };
        if !self.enabled {
            return;
        }
        let micros = self.usual_flush.min(self.hold_max).as_micros() as usize;
        self.large_bytes = micros.saturating_mul(BYTES_PER_MICRO).max(BYTES);
        self.hold = self.next_hold(batch, now);
        self.completed_at = Some(now);
    }

    fn next_hold(&mut self, batch: Completed, now: Instant) -> Option<Hold> {
        // A lone appender is not held, so it says nothing of whether holds pay.
        if !batch.may_hold || self.is_in_flight() || self.outstanding <= 1 {
            return None;
        }
        let margin = self.usual_flush / MARGIN;
        let has_backlog = batch.backlog >= BACKLOG_MIN;
        let (awaited, appends, time) = match self.completed_at.filter(|_| has_backlog) {
            Some(woken_at) => {
                let appends = BACKLOG_APPENDS.max(batch.backlog / BACKLOG_PARTS);
                // The executor is at least that far behind.
                (Awaited::Backlog, appends, (now - woken_at).min(BACKLOG_HOLD_MAX))
            }
            None if !self.backoff.allows() => return None,
            None if batch.waiting * TOGETHER <= batch.appends => {
                (Awaited::All, self.outstanding, self.usual_flush + margin)
            }
            None => (Awaited::Part, self.outstanding, self.usual_flush - margin),
        };
        Some(Hold { appends, until: now + time.min(self.hold_max), awaited })
    }
}
