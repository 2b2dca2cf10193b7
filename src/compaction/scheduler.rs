//! Decides whether the compactor compacts when it is woken, and backs off after a futile attempt.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::compaction::space::Space;
use crate::compaction::throttle::Pressure;
use crate::sync::plain::Mutex;
use crate::{Error, FailureGauge, Result, Seq};

/// The backoff after the first attempt that fails or compacts nothing.
const BACKOFF: Duration = Duration::from_secs(1);
/// The backoff doubles this many times, to about four minutes.
const BACKOFF_DOUBLINGS_MAX: u32 = 8;

/// A log that is compacted automatically.
pub(crate) trait Compact: Send + Sync + 'static {
    fn space(&self) -> &Space;

    fn is_closing(&self) -> bool;

    /// The bytes of live records, or a lower bound. Writers call this, so it visits no record.
    fn live_bytes(&self) -> u64;

    /// Whether there is enough garbage to compact.
    fn is_due(&self, pressure: Pressure) -> bool;

    fn compact_under(&self, pressure: Pressure) -> Result<()>;

    /// Called once when writes have paused, for work that they would otherwise cause.
    fn on_pause(&self) {}
}

/// The error of the last attempt, if it failed.
pub(super) type Failure = Arc<Mutex<Option<Arc<Error>>>>;

/// Changes whenever something happens that could help a compaction on a full disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LogVersion {
    first_seq: Seq,
    appended_seq: Seq,
    can_free: bool,
}

impl LogVersion {
    pub(super) fn of(space: &Space) -> LogVersion {
        let first_seq = space.log.first_seq();
        let appended_seq = space.log.appended_seq();
        LogVersion { first_seq, appended_seq, can_free: space.retired.can_free() }
    }
}

/// The last attempt, if it failed or compacted nothing. Even such an attempt may visit every live
/// record, so it must not be repeated after each write.
#[derive(Clone, Copy, Debug)]
struct Futile {
    ended: Instant,
    version: LogVersion,
    pressure: Pressure,
    doublings: u32,
}

#[derive(Debug, Default)]
pub(super) struct Scheduler {
    pub(super) failure: Failure,
    /// Only the background thread has one, so that it ends when the log is closed.
    pub(super) gauge: Option<FailureGauge>,
    /// Compacts only if writers are throttled or space is short, and ignores the clock.
    pub(super) is_simulated: bool,
    futile: Option<Futile>,
    /// The pressure from the writes that were refused since the last attempt.
    refusals: Pressure,
    /// The last attempt to preallocate a segment failed.
    is_space_low: bool,
    /// The counts of prepared and of refused spare segments at the last round.
    spares: (u64, u64),
    /// The end of the log at the last poll, and at the last pause.
    polled_seq: Seq,
    paused_seq: Seq,
}

impl Scheduler {
    /// Handles one wakeup. Returns when to call again, if a backoff defers work.
    pub(super) fn round(&mut self, store: &impl Compact) -> Option<Instant> {
        let space = store.space();
        self.refusals = self.refusals.max(space.throttle.begin_round());
        if matches!(space.log.health(), Err(Error::NoSpace { .. })) {
            // An unhealthy service gets no write whose refusal would ask for a compaction.
            space.throttle.record_refusal(&space.log);
            self.refusals = self.refusals.max(Pressure::DiskFull);
        }
        space.update_held();
        let is_over_limit = space.check_limit(store.live_bytes());
        let deferred_until = self.backoff_end(space, is_over_limit);
        if space.retired.can_free() {
            // A consumer has moved on, or a pin is gone. The attempt below reports a failure.
            let _: Result<_> = space.retired.restoring_emergency_segments(|| space.retired.free());
        }
        if deferred_until.is_none() {
            let pressure = self.take_pressure(space);
            let is_lazy = self.is_simulated && pressure == Pressure::Normal;
            let is_needed = |is_over_limit: bool| {
                is_over_limit || space.retired.can_free() || !is_lazy && store.is_due(pressure)
            };
            // The consumers are read only now, because that is too slow for every round.
            if is_needed(is_over_limit)
                && (!space.find_held() || is_needed(space.check_limit(store.live_bytes())))
            {
                self.attempt(store, pressure);
            } else {
                // After the owner has removed the cause and compacted, no attempt may follow.
                self.show_failing(false);
                if space.has_held() && !store.is_due(pressure) {
                    // Compaction waits for a consumer, so the writers are not outpacing it.
                    space.excuse_garbage(store.live_bytes());
                }
                space.unblock_writes();
            }
        }
        space.throttle.end_round();
        deferred_until
    }

    /// Called after a while without a wakeup. Tells the store if writes have paused.
    pub(super) fn detect_pause(&mut self, store: &impl Compact) {
        let appended_seq = store.space().log.appended_seq();
        if std::mem::replace(&mut self.polled_seq, appended_seq) == appended_seq
            && std::mem::replace(&mut self.paused_seq, appended_seq) != appended_seq
        {
            store.on_pause();
        }
    }

    /// The end of the backoff, if it applies to this round.
    fn backoff_end(&mut self, space: &Space, is_over_limit: bool) -> Option<Instant> {
        let futile = self.futile.as_mut()?;
        let is_disk_full = self.refusals >= Pressure::DiskFull;
        if is_over_limit || is_disk_full {
            futile.doublings = 0;
        }
        // Throttled writers wait for this round, and a delete may have unblocked a full disk.
        let is_urgent = space.throttle.is_engaged()
            || is_disk_full
                && (futile.version != LogVersion::of(space) || futile.pressure < self.refusals);
        let end = futile.ended + BACKOFF * (1 << futile.doublings);
        (!is_urgent && !self.is_simulated && Instant::now() < end).then_some(end)
    }

    fn take_pressure(&mut self, space: &Space) -> Pressure {
        let metrics = space.log.metrics();
        let spares = (metrics.spares_prepared, metrics.spares_refused);
        if spares != self.spares {
            self.is_space_low = spares.1 > self.spares.1;
            self.spares = spares;
        }
        let of_spares = if self.is_space_low { Pressure::LowSpace } else { Pressure::Normal };
        std::mem::take(&mut self.refusals).max(of_spares)
    }

    fn attempt(&mut self, store: &impl Compact, pressure: Pressure) {
        let space = store.space();
        let position = || (space.retired.before(), space.log.first_seq());
        let start = position();
        let mut outcome = store.compact_under(pressure);
        if outcome.is_ok() && position() == start && space.check_limit(store.live_bytes()) {
            // The excess is in segments that are still queued or unsealed.
            outcome = space.log.rotate().and_then(|()| {
                space.find_held();
                store.compact_under(pressure)
            });
        }
        let is_futile = outcome.is_err() || position() == start;
        let doublings =
            self.futile.map_or(0, |last| (last.doublings + 1).min(BACKOFF_DOUBLINGS_MAX));
        self.futile = is_futile.then(|| Futile {
            ended: Instant::now(),
            version: LogVersion::of(space),
            pressure,
            doublings,
        });
        let failure = outcome.err().filter(|error| !matches!(error, Error::Closed));
        self.show_failing(failure.is_some());
        *self.failure.lock() = failure.map(Arc::new);
        if space.check_limit(store.live_bytes()) && is_futile {
            space.throttle.set_stalled(true);
        }
    }

    fn show_failing(&self, is_failing: bool) {
        if let Some(gauge) = &self.gauge {
            gauge.set(is_failing);
        }
    }
}

#[cfg(test)]
#[cfg(feature = "sim")]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;
    use crate::compaction::retired::Retired;
    use crate::{Log, SimDisk};

    /// A log that is always due, and whose compactions fail.
    struct Failing {
        space: Space,
        attempts: AtomicU64,
    }

    impl Compact for Failing {
        fn space(&self) -> &Space {
            &self.space
        }

        fn is_closing(&self) -> bool {
            false
        }

        fn live_bytes(&self) -> u64 {
            0
        }

        fn is_due(&self, _: Pressure) -> bool {
            true
        }

        fn compact_under(&self, _: Pressure) -> Result<()> {
            self.attempts.fetch_add(1, Ordering::Relaxed);
            Err(Error::ReadOnly)
        }
    }

    fn failing() -> Failing {
        let log = Log::builder("sim").segment_bytes(4096).disk(&SimDisk::new(7)).open().unwrap();
        Failing { space: Space::new(&log, &Retired::new(log.clone()), 50), attempts: 0.into() }
    }

    /// Runs a round during the backoff, however slow the test is. Returns the backoff's length.
    fn round_during_backoff(scheduler: &mut Scheduler, store: &Failing) -> Option<Duration> {
        let ended = Instant::now() + Duration::from_secs(3600);
        scheduler.futile.as_mut().unwrap().ended = ended;
        scheduler.round(store).map(|end| end - ended)
    }

    #[test]
    fn the_backoff_doubles_until_the_disk_is_full_and_ends_when_the_log_changes() {
        let (store, mut scheduler) = (failing(), Scheduler::default());
        for n in 0..12 {
            scheduler.attempt(&store, Pressure::DiskFull);
            let expected = BACKOFF * (1 << n.min(BACKOFF_DOUBLINGS_MAX));
            assert_eq!(round_during_backoff(&mut scheduler, &store), Some(expected));
        }
        assert!(scheduler.failure.lock().is_some());
        store.space.throttle.report_disk_full(crate::Purpose::Keep);
        assert_eq!(round_during_backoff(&mut scheduler, &store), Some(BACKOFF));
        assert_eq!(store.attempts.load(Ordering::Relaxed), 12);
        store.space.log.append("a delete").unwrap();
        assert_eq!(round_during_backoff(&mut scheduler, &store), None);
        assert_eq!(store.attempts.load(Ordering::Relaxed), 13);
    }

    #[test]
    fn throttled_writers_end_the_backoff_and_are_released_if_compaction_fails() {
        let (store, mut scheduler) = (failing(), Scheduler::default());
        scheduler.round(&store);
        for _ in 0..4 {
            store.space.log.append([7; 4000]).unwrap();
        }
        assert!(store.space.check_limit(0) && store.space.throttle.try_admit(1).is_none());
        assert_eq!(round_during_backoff(&mut scheduler, &store), None);
        assert!(store.space.throttle.try_admit(1).is_some());
        assert_eq!(round_during_backoff(&mut scheduler, &store), Some(BACKOFF));
    }
}
