//! The commit policy: the heuristics, which answer only "when?".
//!
//! By default the log has one flush at a time, and starts the next as soon as that one ends. A
//! batch starts later or earlier than that where this is likely to pay. The delay and the overlap
//! estimate the appenders' waiting time as the log runs, because it depends on the load and on the
//! disk. Parts are judged by the rate of appends, and some rules are fixed. An estimate can be
//! wrong, and a trial costs time until it has failed.
//!
//! | file | question |
//! |---|---|
//! | [`delay`] | when does a batch start later, to gather more appends? |
//! | [`overlap`] | when does a batch start earlier, during another flush? |
//! | [`parts`] | when is a group of appenders written in parts, instead of being waited for? |
//! | [`joins`] | when does a batch share the write and sync of the one before? |
//! | [`long_runs`] | when does a batch write more zeros ahead than usual? |
//! | [`sync_delay`] | when does a dense log start the sync of batches that it has written? |
//! | [`yielding`] | when does a blocked appender go to sleep? |
//! | [`spin`] | when does the ring thread go to sleep? |
//! | [`backoff`] | when is one of these tried again after it has not paid off? |
//!
//! A wrong answer costs time, and nothing else: the [`owner`](super::owner) gets every batch
//! written, and the [`pipeline`](super::pipeline) decides what is durable. `tests/model` runs the
//! policy against models of disks and loads.

mod average;
mod backoff;
mod delay;
pub(crate) mod joins;
pub(crate) mod long_runs;
mod overlap;
mod parts;
pub(super) mod spin;
pub(super) mod sync_delay;
#[cfg(test)]
mod tests;
pub(super) mod yielding;

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::engine::commit::policy::average::smoothed;
use crate::engine::commit::policy::delay::{CommitDelay, Expected};
use crate::engine::commit::policy::overlap::Overlap;
pub(crate) use crate::engine::commit::policy::overlap::{Depth, SHORT_FLUSH};
use crate::engine::commit::policy::parts::{Group, Split, Splitter};
use crate::engine::commit::policy::yielding::{YieldPolicy, YieldTuner};

/// Appenders count as waiting for a follower until this many flushes after its last confirmation.
const CONFIRMED_MEMORY: u32 = 8;

/// The appends of one or more batches.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Load {
    pub(crate) appends: u32,
    /// Those among them whose thread blocks until the acknowledgement.
    pub(crate) threads: u32,
    /// The flushes that the batches have started. A queued or joined batch has none.
    pub(crate) flushes: u32,
}

/// Pure: the caller passes the time.
#[derive(Debug)]
pub(super) struct CommitPolicy {
    typical_flush: Duration,
    /// An open batch with this many appends waits for nothing.
    pub(super) part_appends: u32,
    splitter: Splitter,
    flushes_since_confirmed: u32,
    pub(super) delay: CommitDelay,
    pub(super) overlap: Overlap,
    tuner: YieldTuner,
    pub(super) yielding: Arc<YieldPolicy>,
}

/// A batch whose write has ended, and the queue at that moment.
pub(super) struct Observed {
    pub(super) batch: Load,
    pub(super) took: Duration,
    /// It was written through the page cache.
    pub(super) is_cached: bool,
    pub(super) is_disk_slow: bool,
    pub(super) in_flight: Load,
    pub(super) queued: Load,
    /// The number of appends since the log was opened.
    pub(super) appends: u64,
    /// Appenders wait for queue capacity.
    pub(super) has_backpressure: bool,
}

impl CommitPolicy {
    /// `delay_max` limits the commit delay; zero disables it.
    pub(super) fn new(delay_max: Duration, depth: Depth) -> CommitPolicy {
        CommitPolicy {
            typical_flush: Duration::ZERO,
            part_appends: u32::MAX,
            splitter: Splitter::default(),
            flushes_since_confirmed: CONFIRMED_MEMORY,
            delay: CommitDelay::new(delay_max),
            overlap: Overlap::new(depth),
            tuner: YieldTuner::default(),
            yielding: Arc::default(),
        }
    }

    /// Learns from a batch, and decides when the next one starts.
    pub(super) fn completed(&mut self, seen: &Observed, now: Instant) {
        let Observed { batch, took, in_flight, queued, appends, has_backpressure, .. } = *seen;
        let threads = batch.threads + in_flight.threads + queued.threads;
        let latency = took + self.yielding.take_stall();
        let yields = self.tuner.completed(batch.threads.into(), threads.into(), now, latency);
        self.yielding.set(yields);
        if batch.flushes == 0 {
            // The batch that this one has joined reports their flush.
            return;
        }
        self.typical_flush = smoothed(self.typical_flush, took);

        let had_company = queued.appends + in_flight.flushes > 0;
        self.overlap.completed(took, self.typical_flush, had_company, seen.is_cached, now);
        self.flushes_since_confirmed = self.flushes_since_confirmed.saturating_add(1);
        let is_confirmed = self.flushes_since_confirmed < CONFIRMED_MEMORY;
        // No flush can overlap that of a thread that leads, and a follower needs whole groups.
        // Recent flushes do not show a fast disk: a whole group makes each of them long.
        let split = if !seen.is_disk_slow && threads == 0 && !is_confirmed {
            let appends = batch.appends + queued.appends + in_flight.appends;
            let group = Group { appends, returning: batch.appends, pace: self.delay.pace() };
            self.splitter.split(group, took, self.typical_flush, now)
        } else {
            Split::Whole
        };
        self.part_appends = if let Split::Parts(appends) = split { appends } else { u32::MAX };

        let expected = Expected {
            appends,
            returning: batch.appends,
            queued: queued.appends,
            interval: self.overlap.interval(),
            could_overlap: self.overlap.pays(),
            is_confirmed,
            // A delay would outlast the yields of contending appenders, and would keep memory from
            // those that wait for it.
            may_delay: !yields && !has_backpressure && split == Split::Whole,
        };
        self.delay.plan(expected, now);
        // An overlapping flush would split the group that the delay gathers.
        self.overlap.set_suspended(self.delay.ends_at(now).is_some());
    }

    /// Notes that a follower has confirmed the records of waiting appenders.
    pub(super) fn confirmed(&mut self) {
        self.flushes_since_confirmed = 0;
    }

    /// Lets the next batch of an idle log wait for `returning` confirmed appenders.
    pub(super) fn expect_back(&mut self, returning: u32, appends: u64, now: Instant) {
        let expected = Expected {
            appends,
            returning,
            queued: 0,
            interval: self.overlap.interval(),
            could_overlap: self.overlap.pays(),
            is_confirmed: true,
            may_delay: true,
        };
        self.delay.plan(expected, now);
    }
}
