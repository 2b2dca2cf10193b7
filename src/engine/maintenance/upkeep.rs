//! The upkeep thread: applies retention, and exports the lag of consumers. A log has one if it has
//! a retention limit, or if the `metrics` feature is on.
//!
//! 1. Under a byte limit, the spare that uses up the credit closes the supply's gate and wakes
//!    this thread, which frees space and opens the gate. So the limit holds even if this thread is
//!    slow. The gate also opens if a checkpoint, a consumer or an error prevents freeing.
//!    A log that refuses appends when it is full then refuses the spare.
//! 2. The thread has its own [`Log`], which neither keeps the user's log open nor closes it.
//! 3. The thread has ended before the log's lock is released.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::engine::Log;
#[cfg(feature = "metrics")]
use crate::engine::consumer::gauges::ConsumerGauges;
use crate::engine::housekeeping::StopFirst;
use crate::engine::maintenance::retention::{Findings, Retained};
use crate::engine::metrics::trace::trace_retention_obstacle;
use crate::engine::supply::Supply;
use crate::engine::supply::gate::Gate;
use crate::error::{Error, Result};
use crate::sync::{park_timeout, thread};
use crate::wakers::run_callback;

/// The time between two rounds.
const INTERVAL: Duration = Duration::from_secs(1);
/// The same while the gate stays closed until a segment is sealed.
const SEAL_POLL: Duration = Duration::from_millis(1);

impl Log {
    /// Applies retention to a log that was just opened, and starts its upkeep thread.
    pub(crate) fn with_upkeep(self) -> Result<Log> {
        let retention = self.options().retention;
        if !retention.has_limit() && !cfg!(feature = "metrics") || cfg!(ringwal_model) {
            return Ok(self);
        }
        let mut upkeep = Upkeep::new(&self);
        let pause = upkeep.round();
        self.check().map_err(|error| error.root_cause().clone())?;
        let is_stopped = Arc::new(AtomicBool::new(false));
        let theirs = Arc::clone(&is_stopped);
        let thread = thread::Builder::new().name("ringwal-upkeep".to_owned());
        let thread = thread.spawn(move || upkeep.run(pause, &theirs));
        let thread = thread.map_err(|error| Error::io("start a thread for", self.dir(), error))?;
        if retention.bytes.is_some() {
            self.shared().queue().supply.gate.set_keeper(thread.thread().clone());
        }
        StopFirst::wrap(&mut self.inner.running.lock().lock, thread, is_stopped);
        Ok(self)
    }
}

struct Upkeep {
    log: Log,
    found: Findings,
    #[cfg(feature = "metrics")]
    gauges: ConsumerGauges,
    report_at: Instant,
    /// The last error that was traced.
    obstacle: Option<String>,
}

impl Upkeep {
    fn new(log: &Log) -> Upkeep {
        Upkeep {
            log: log.second_handle(),
            found: Findings::default(),
            #[cfg(feature = "metrics")]
            gauges: ConsumerGauges::new(log),
            report_at: Instant::now(),
            obstacle: None,
        }
    }

    fn run(&mut self, mut pause: Duration, is_stopped: &AtomicBool) {
        loop {
            // A wait inside the round may have consumed the wake-up, so check both reasons first.
            if !is_stopped.load(Ordering::Acquire) && (pause == SEAL_POLL || !self.is_awaited()) {
                park_timeout(pause);
            }
            if is_stopped.load(Ordering::Acquire) || self.log.check().is_err() {
                break;
            }
            pause = self.round();
        }
        // The end of this thread clears the gauges, which a failed log keeps until it is closed.
        while cfg!(feature = "metrics") && !is_stopped.load(Ordering::Acquire) {
            thread::park();
        }
    }

    fn is_awaited(&self) -> bool {
        self.log.options().retention.bytes.is_some() && self.log.shortfall().is_closed
    }

    /// Returns the time until the next round.
    fn round(&mut self) -> Duration {
        let is_due = Instant::now() >= self.report_at;
        if is_due {
            self.report_at = Instant::now() + INTERVAL;
            self.found.budget = None;
        }
        let waits_for_seal = self.log.options().retention.has_limit() && self.retain(is_due);
        #[cfg(feature = "metrics")]
        if is_due {
            self.gauges.report(&self.log);
        }
        if waits_for_seal { SEAL_POLL } else { INTERVAL }
    }

    /// Applies retention and opens the gate. Returns true if the gate must wait for a seal.
    fn retain(&mut self, is_due: bool) -> bool {
        let shared = self.log.shared();
        // Read first: the round accounts only for the spares that exist when it begins.
        let (is_closed, is_working) = {
            let committer = shared.committer();
            let queue = shared.queue();
            (queue.supply.gate.shortfall().is_closed, committer.is_working() || !queue.is_empty())
        };
        // Appends wait for a closed gate, and the open waits for the first round.
        self.found.is_routine &= !is_closed;
        // An error has poisoned the log, or has changed nothing. The next round tries again.
        let retained = self.log.retain(&mut self.found);
        self.found.is_routine = true;
        let needs_seal = retained.as_ref().is_ok_and(|it| it.needs_seal);
        if is_closed && !(needs_seal && is_working) {
            let mut committer = shared.committer();
            if let Err(error) = &retained {
                shared.queue().supply.gate.round_failed(error);
            }
            committer.run_supply(shared, Supply::open_gate);
            drop(committer);
            shared.wake_ring();
        }
        if is_due && cfg!(feature = "tracing") && self.log.check().is_ok() {
            self.trace_obstacle(retained);
        }
        is_closed && needs_seal && is_working
    }

    /// Nobody sees the result of a round, so this reports once why the limits may not hold.
    fn trace_obstacle(&mut self, retained: Result<Retained>) {
        let cause = match retained {
            Ok(it) if it.freed.held_segments > 0 => {
                self.log.consumers().recent().first_unreadable()
            }
            retained => retained.err(),
        };
        let before = std::mem::replace(&mut self.obstacle, cause.map(|it| it.to_string()));
        if let Some(cause) = self.obstacle.as_ref().filter(|_| self.obstacle != before) {
            run_callback(|| trace_retention_obstacle(self.log.dir(), cause));
        }
    }
}

impl Drop for Upkeep {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // Without this thread the gate would never open again.
            self.log.shared().queue().supply.gate = Gate::default();
            self.log.shared().panicked("the upkeep thread");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BackendKind, Retention};

    #[test]
    #[cfg(unix)]
    fn idle_shards_and_their_tails_share_one_listing_a_second() {
        use crate::io::LISTED;

        let dir = tempfile::tempdir().unwrap();
        let spool = Retention::new().bytes(Retention::BYTES_MIN).beyond_checkpoint(true);
        let builder = |shard| Log::builder(dir.path()).shard(crate::shard::ShardId(shard));
        let logs = [0, 1, 2].map(|shard| {
            let builder = builder(shard).backend(BackendKind::Std);
            builder.retention(spool.refuse_when_full(true)).open().unwrap()
        });
        drop(logs[1].consumer("billing").unwrap());
        let mut tails = [0, 1, 2].map(|shard| builder(shard).tail(crate::TailFrom::END).unwrap());
        let mut upkeeps = logs.each_ref().map(Upkeep::new);
        let mut round = || {
            for (upkeep, tail) in upkeeps.iter_mut().zip(&mut tails) {
                upkeep.report_at = Instant::now();
                upkeep.round();
                upkeep.log.consumers().recent().cursors_for("standby").unwrap();
                assert!(tail.next_timeout(Duration::ZERO).unwrap().is_none());
            }
        };
        round();
        LISTED.set(0);
        let started = Instant::now();
        (0..200).for_each(|_| round());
        // The first spares may still close the gates, which causes a few exact listings.
        assert!(LISTED.get() <= 30 + started.elapsed().as_secs(), "{}", LISTED.get());
    }

    #[test]
    fn appends_wait_while_retention_cannot_run() {
        let dir = tempfile::tempdir().unwrap();
        let retention = Retention::new().bytes(Retention::BYTES_MIN).beyond_checkpoint(true);
        let log = Log::builder(dir.path()).backend(BackendKind::Std).retention(retention);
        let log = log.open().unwrap();
        let state = log.inner.state();
        std::thread::scope(|scope| {
            let writer = scope.spawn(|| (0..30).map(|_| log.append([7; 50_000]).unwrap()).max());
            let is_held_back = || {
                let committer = log.shared().committer();
                let queue = log.shared().queue();
                queue.supply.gate.shortfall().is_closed
                    && !committer.is_working()
                    && !queue.wait_list.is_empty()
            };
            spin_until!(is_held_back() || writer.is_finished());
            let appended = log.appended_seq().get();
            drop(state);
            assert!(appended * 50_000 < Retention::BYTES_MIN, "{appended} records");
            assert_eq!(writer.join().unwrap().map(|seq| seq.get()), Some(30));
        });
    }
}
