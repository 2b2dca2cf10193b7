//! The commit policy: the heuristics, which answer only "when?".
//!
//! | file | question |
//! |---|---|
//! | [`delay`] | when is the open batch due? |
//! | [`joins`] | when does a batch share the write and sync of the one before? |
//! | [`yielding`] | when does a blocked appender go to sleep? |
//! | [`spin`] | when does the ring thread go to sleep? |
//! | [`backoff`] | when is one of these tried again after it has not paid off? |
//!
//! A wrong answer costs time, and nothing else: the [`owner`](super::owner) gets every batch
//! written, and the [`pipeline`](super::pipeline) decides what is durable.

mod backoff;
mod delay;
pub(super) mod joins;
pub(super) mod spin;
#[cfg(test)]
mod tests;
pub(super) mod yielding;

use std::sync::Arc;
use std::time::{Duration, Instant};

pub(crate) use crate::engine::commit::policy::delay::Load;
use crate::engine::commit::policy::delay::{CommitDelay, Completed};
use crate::engine::commit::policy::yielding::{YieldPolicy, YieldTuner};

#[derive(Debug)]
pub(super) struct CommitPolicy {
    pub(super) delay: CommitDelay,
    tuner: YieldTuner,
    pub(super) yielding: Arc<YieldPolicy>,
}

/// A batch whose write has ended, and the queue at that moment.
pub(super) struct Observed {
    pub(super) batch: Load,
    pub(super) took: Duration,
    pub(super) in_flight: Load,
    pub(super) queued: Load,
    /// Appenders wait for queue capacity.
    pub(super) has_backpressure: bool,
}

impl CommitPolicy {
    /// `delay_max` limits the commit delay; zero disables it.
    pub(super) fn new(delay_max: Duration) -> CommitPolicy {
        let delay = CommitDelay::new(delay_max);
        CommitPolicy { delay, tuner: YieldTuner::default(), yielding: Arc::default() }
    }

    /// Learns from a batch, and chooses the delay of the next one.
    pub(super) fn completed(&mut self, seen: &Observed, now: Instant) {
        let Observed { batch, took, in_flight, queued, has_backpressure } = *seen;
        let threads = batch.threads + in_flight.threads + queued.threads;
        let latency = took + self.yielding.take_stall();
        let yields = self.tuner.completed(batch.threads.into(), threads.into(), now, latency);
        self.yielding.set(yields);
        let completed = Completed {
            appends: batch.appends,
            took,
            queued: queued.appends,
            in_flight: in_flight.appends,
            // A delay would outlast the yields of contending appenders, and would keep memory from
            // those that wait for it.
            may_delay: !yields && !has_backpressure,
        };
        self.delay.completed(completed, now);
    }
}
