//! The commit delay: how long the open batch waits for more appends. See [policy](super).

use std::time::{Duration, Instant};

use crate::engine::commit::backoff::Backoff;

/// The minimum size of a large batch. The model checker uses only small records.
pub(crate) const LARGE_BYTES_MIN: usize = if cfg!(ringwal_shuttle) { 1 << 10 } else { 64 << 10 };

/// The assumed disk bandwidth, 256 MB/s. On a slower disk only a full batch counts as large, and a
/// delay is cheap compared with its long writes.
const BYTES_PER_MICRO: usize = if cfg!(ringwal_shuttle) { 0 } else { 256 };

/// Caps a sample at this multiple of the typical flush latency. One stall of the disk or the
/// process does not predict the next flush.
const FLUSH_FACTOR_MAX: u32 = 2;

/// The inverse EWMA weight for flush latency.
const SMOOTHING: u32 = 4;

/// A batch counts as the whole group if it has at least this many appends for each one that queued
/// up while it was in flight. The next batch then waits for the whole group.
const WHOLE_GROUP_RATIO: u64 = 4;

/// A delay for the whole group may exceed one flush by `1 / MARGIN`, because it also saves a thread
/// handoff. A delay for part of the group is that much shorter than a flush.
const MARGIN: u32 = 4;

/// The longest delay for a backlog. Ticket holders and other executors pay it too.
const BACKLOG_DELAY_MAX: Duration = Duration::from_millis(1);

/// A smaller backlog is noise.
const BACKLOG_MIN: u64 = if cfg!(ringwal_shuttle) { 1 } else { 8 };

/// A delay for a backlog ends after `BACKLOG_APPENDS` appends, or `1 / BACKLOG_PARTS` of the
/// backlog if that is more. By then the flush cost per append is negligible, and the executor could
/// run out of work during a longer batch.
pub(super) const BACKLOG_APPENDS: u64 = 384;
const BACKLOG_PARTS: u64 = 4;

/// When a batch is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Due {
    Now,
    /// At this time, or earlier if enough records arrive.
    At(Instant),
    /// When a batch in flight completes, or enough records arrive.
    AfterCompletion,
}

/// The open batch waits until it has `appends` appends, but not beyond `until`.
#[derive(Clone, Copy, Debug)]
struct Delay {
    appends: u64,
    until: Instant,
    awaited: Awaited,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Awaited {
    /// The last batch's appenders, which were the whole group.
    All,
    /// The last batch's appenders, while others are already queued. Success does not show that the
    /// whole group would return in time.
    Part,
    /// Woken tasks that have not been polled yet.
    Backlog,
}

/// The adaptive commit delay. Pure: the caller passes the time.
#[derive(Debug)]
pub(super) struct CommitDelay {
    pub(super) enabled: bool,
    hold_max: Duration,
    pub(super) batches_in_flight: u32,
    /// The appends in those batches.
    in_flight: u64,
    /// The unacknowledged appends just before the last completion: an estimate of the number of
    /// appenders.
    pub(super) outstanding: u64,
    completed_at: Option<Instant>,
    typical_flush: Duration,
    large_bytes: usize,
    current: Option<Delay>,
    backoff: Backoff,
}

/// A completed batch, and the state of the queue at that moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Completed {
    pub(crate) appends: u64,
    pub(crate) took: Duration,
    /// The appends still queued.
    pub(crate) waiting: u64,
    /// The tasks of earlier batches that have not been polled yet.
    pub(crate) backlog: u64,
    /// A delay would not hold up other appenders.
    pub(crate) may_delay: bool,
}

impl CommitDelay {
    /// If not `enabled`, every batch is due at once.
    pub(super) fn new(enabled: bool, hold_max: Duration) -> CommitDelay {
        CommitDelay {
            enabled,
            hold_max,
            batches_in_flight: 0,
            in_flight: 0,
            outstanding: 0,
            completed_at: None,
            typical_flush: Duration::ZERO,
            large_bytes: LARGE_BYTES_MIN,
            current: None,
            backoff: Backoff::default(),
        }
    }

    pub(super) fn is_in_flight(&self) -> bool {
        self.batches_in_flight > 0
    }

    /// Whether transferring `bytes` may take as long as a typical flush. A delay then loses more
    /// disk time than it saves.
    pub(super) fn is_large(&self, bytes: usize) -> bool {
        bytes >= self.large_bytes
    }

    /// When an open batch with `appends` appends and `bytes` bytes is due.
    pub(super) fn due(&self, appends: u64, bytes: usize, now: Instant) -> Due {
        match self.current {
            // With a backlog the executor is the bottleneck, so even a large batch may wait.
            _ if self.is_large(bytes) && !self.awaits_backlog() => Due::Now,
            // A smaller batch next to those in flight would only fragment the group.
            _ if self.enabled && appends < self.in_flight => Due::AfterCompletion,
            Some(delay) if appends < delay.appends && now < delay.until => Due::At(delay.until),
            _ => Due::Now,
        }
    }

    /// The end of the delay for a batch that is opened now.
    pub(super) fn delayed_until(&self, now: Instant) -> Option<Instant> {
        match self.due(1, 0, now) {
            Due::At(until) => Some(until),
            Due::Now | Due::AfterCompletion => None,
        }
    }

    pub(super) fn awaits_backlog(&self) -> bool {
        self.current.is_some_and(|delay| delay.awaited == Awaited::Backlog)
    }

    /// Cancels a delay for the backlog. Returns whether there was one.
    pub(super) fn forget_backlog(&mut self) -> bool {
        self.current.take_if(|delay| delay.awaited == Awaited::Backlog).is_some()
    }

    /// Records that a batch was taken, and whether its delay gathered the expected appends.
    pub(super) fn taken(&mut self, appends: u64, opened: Instant, now: Instant) {
        // A batch opened after the deadline says nothing about the delay: the log was idle.
        if let Some(delay) = self.current.take().filter(|delay| opened < delay.until) {
            match (delay.awaited, appends >= delay.appends && now < delay.until) {
                (Awaited::All, true) => self.backoff.succeeded(),
                (Awaited::All | Awaited::Part, false) => self.backoff.failed(),
                (Awaited::Part | Awaited::Backlog, _) => {}
            }
        }
        self.batches_in_flight += 1;
        self.in_flight += appends;
    }

    /// Updates the latency estimate, and chooses the delay of the next batch.
    pub(super) fn completed(&mut self, batch: Completed, now: Instant) {
        self.batches_in_flight = self.batches_in_flight.saturating_sub(1);
        self.in_flight = self.in_flight.saturating_sub(batch.appends);
        self.outstanding = batch.appends + batch.waiting + self.in_flight;
        self.typical_flush = match self.typical_flush.is_zero() {
            true => batch.took,
            false => {
                let flush = batch.took.min(self.typical_flush * FLUSH_FACTOR_MAX);
                (self.typical_flush * (SMOOTHING - 1) + flush) / SMOOTHING
            }
        };
        if !self.enabled {
            return;
        }
        let micros = self.typical_flush.min(self.hold_max).as_micros() as usize;
        self.large_bytes = micros.saturating_mul(BYTES_PER_MICRO).max(LARGE_BYTES_MIN);
        self.current = self.next_delay(batch, now);
        self.completed_at = Some(now);
    }

    /// Lets the next batch wait for `appends` appenders that something else has just woken.
    pub(super) fn expect_back(&mut self, appends: u64, now: Instant) {
        if self.enabled && !self.is_in_flight() && !self.awaits_backlog() && self.backoff.allows() {
            let time = (self.typical_flush + self.typical_flush / MARGIN).min(self.hold_max);
            self.current = Some(Delay { appends, until: now + time, awaited: Awaited::All });
        }
    }

    fn next_delay(&mut self, batch: Completed, now: Instant) -> Option<Delay> {
        // A lone appender has no others to wait for, and must not affect the backoff.
        if !batch.may_delay || self.is_in_flight() || self.outstanding <= 1 {
            return None;
        }
        let margin = self.typical_flush / MARGIN;
        let has_backlog = batch.backlog >= BACKLOG_MIN;
        let (awaited, appends, time) = match self.completed_at.filter(|_| has_backlog) {
            Some(woken_at) => {
                let appends = BACKLOG_APPENDS.max(batch.backlog / BACKLOG_PARTS);
                // The executor lags by at least the time since the previous wake-ups.
                (Awaited::Backlog, appends, (now - woken_at).min(BACKLOG_DELAY_MAX))
            }
            None if !self.backoff.allows() => return None,
            None if batch.waiting * WHOLE_GROUP_RATIO <= batch.appends => {
                (Awaited::All, self.outstanding, self.typical_flush + margin)
            }
            None => (Awaited::Part, self.outstanding, self.typical_flush - margin),
        };
        Some(Delay { appends, until: now + time.min(self.hold_max), awaited })
    }
}
