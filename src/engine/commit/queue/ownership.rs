//! The queue's side of the [`owner`](crate::engine::commit::owner)'s four events.

use std::sync::Arc;
use std::time::Instant;

use crate::engine::commit::latch::Latch;
use crate::engine::commit::owner::{Due, Owner, Role, Taker};
use crate::engine::commit::policy::joins::OpenWrite;
use crate::engine::commit::policy::{Load, Observed};
use crate::engine::commit::queue::batch::{Finished, QueuedBatch};
use crate::engine::commit::queue::{Next, WriteQueue};
use crate::format::RECORD_HEAD_SIZE;
use crate::segment::sample::Sample;

impl WriteQueue {
    pub(crate) fn oldest(&self) -> Option<&QueuedBatch> {
        self.batches.front()
    }

    /// The role of an appender that has just pushed. `waits` says that its thread will block.
    #[inline(always)]
    pub(super) fn role(&mut self, waits: bool, now: impl FnOnce() -> Instant) -> Role {
        let can_lead =
            waits && self.batches.len() == 1 && self.batches_in_flight == 0 && self.wants_leader();
        let mut owner = self.owner;
        let role = owner.append(can_lead, || {
            let oldest = self.oldest().expect("a record was just queued");
            // Reading the clock costs more than copying a small record. If only time makes the
            // batch due, its timer will. An append that has opened the batch has just read it.
            let is_new = oldest.load.appends == 1;
            self.due(oldest, if can_lead && !is_new { now() } else { oldest.opened })
        });
        self.owner = owner;
        self.assert_live();
        role
    }

    /// Whether an appender should write the oldest batch. Only the ring thread can join batches or
    /// overlap their flushes.
    #[inline(always)]
    fn wants_leader(&self) -> bool {
        let could_join = self.batches.len() > 1 && self.is_joinable(&self.batches[0]);
        self.limits.leads && !could_join && !self.policy.overlap.needs_ring()
    }

    #[inline(always)]
    fn is_joinable(&self, batch: &QueuedBatch) -> bool {
        self.limits.joins && batch.sync
    }

    /// Looks at the oldest batch, and takes it for writing if it is due.
    pub(crate) fn take(&mut self, now: Instant, by: Taker) -> Next {
        // A flush or a freeze needs the ring thread to see the batch complete, so it takes over.
        let is_urgent = self.oldest().is_some_and(|oldest| self.is_urgent(oldest));
        if by == Taker::Ring && self.owner == Owner::Appointed && !is_urgent {
            return Next::Nothing;
        }
        let due = match self.oldest() {
            Some(oldest) => Some(self.due(oldest, now)),
            // A timer for the next batch saves its first append from waking the ring thread.
            None => self.policy.delay.ends_at(now).map(Due::At),
        };
        self.owner.look(by, due);
        let next = match due {
            Some(Due::Now) => {
                self.policy.delay.taken();
                self.policy.overlap.started(now);
                Next::Batch(self.pop(1))
            }
            Some(Due::At(time)) => Next::NotBefore(time),
            Some(Due::AfterCompletion) | None => Next::Nothing,
        };
        self.assert_live();
        next
    }

    /// Like [`take`](Self::take) by the ring thread, but first lets the oldest batch join the
    /// `open` write. Afterwards, `open` is the write that the next batch may join. Without a free
    /// slot in the pipeline, a batch can only join.
    pub(crate) fn take_or_join(
        &mut self,
        open: &mut Option<OpenWrite>,
        has_slot: bool,
        now: Instant,
    ) -> Next {
        let taken = if let Some(write) = open
            && let Some(next) = self.oldest()
            && (next.is_closed || self.limits.batch_delay.is_zero())
            && write.add(next)
        {
            self.owner.look(Taker::Ring, Some(Due::Now));
            Next::Batch(self.pop(0))
        } else {
            let taken = if has_slot { self.take(now, Taker::Ring) } else { Next::Nothing };
            *open = match &taken {
                Next::Batch(first) if self.is_joinable(first) => {
                    Some(OpenWrite::new(first, self.limits.queue_bytes))
                }
                _ => None,
            };
            taken
        };
        // Each record that arrives from now on would join as a padded batch of its own.
        if self.is_empty() {
            *open = None;
        }
        taken
    }

    /// Removes the oldest batch, which starts this number of `flushes`.
    fn pop(&mut self, flushes: u32) -> QueuedBatch {
        if self.batches.len() == 1 {
            self.close_open();
        }
        let mut batch = self.batches.pop_front().expect("a batch is due");
        batch.load.flushes = flushes;
        self.batches_in_flight += 1;
        let QueuedBatch { segment, offset, first_seq, .. } = batch;
        self.last_taken = Some(Sample { segment, offset, first_seq });
        self.in_flight.appends += batch.load.appends;
        self.in_flight.threads += batch.load.threads;
        self.in_flight.flushes += flushes;
        batch
    }

    /// Takes back a batch whose write has ended. Returns the latch on which its leader must offer
    /// the lead. Without one, a leader must wake the ring thread unless the queue is empty.
    pub(crate) fn finish(&mut self, batch: Finished, now: Instant) -> Option<Arc<Latch>> {
        let Finished { load, took, is_cached, is_disk_slow, is_long_run, buf, mut heads } = batch;
        self.bursts += u64::from(is_long_run);
        self.batches_in_flight = self.batches_in_flight.strict_sub(1);
        self.in_flight.appends -= load.appends;
        self.in_flight.threads -= load.threads;
        self.in_flight.flushes -= load.flushes;
        let queued = Load {
            appends: self.batches.iter().map(|batch| batch.load.appends).sum(),
            threads: self.batches.iter().map(|batch| batch.load.threads).sum(),
            flushes: 0,
        };
        let seen = Observed {
            batch: load,
            took,
            is_cached,
            is_disk_slow,
            in_flight: self.in_flight,
            queued,
            appends: self.appends,
            has_backpressure: !self.wait_list.is_empty(),
        };
        self.policy.completed(&seen, now);
        if let Some(buf) = buf {
            self.pool.give_back(buf);
        }
        // Drop the vector of an oversized batch.
        if heads.len() <= self.limits.batch_records as usize * RECORD_HEAD_SIZE {
            heads.clear();
            self.heads.push(heads);
        }
        let next = self.batches.front();
        let wants_leader = self.wants_leader();
        self.owner.finish(next.map(|next| if wants_leader { next.load.threads } else { 0 }));
        self.assert_live();
        if self.owner != Owner::Appointed {
            return None;
        }
        let latch = &next?.latch;
        // A second offer would not change the word, so an appender could sleep through it.
        assert!(latch.is_pending(), "L4: a second offer to lead");
        Some(Arc::clone(latch))
    }

    /// Leaves the oldest batch to the ring thread, which the caller must wake.
    pub(crate) fn decline(&mut self) {
        self.owner.decline();
        self.assert_live();
    }

    /// Like [`decline`](Self::decline), for an appender that will not block after all.
    pub(crate) fn withdraw(&mut self) {
        // It may be the only thread of its batch, and then nobody would take an offer to lead.
        for batch in &mut self.batches {
            batch.load.threads = 0;
        }
        self.decline();
    }

    /// Lets the next batch wait for `appends` appenders that a follower has just confirmed.
    pub(crate) fn expect_back(&mut self, appends: u32, now: Instant) {
        self.policy.confirmed();
        if self.is_idle() {
            self.policy.expect_back(appends, self.appends, now);
        }
    }

    /// Whether a flush or a freeze is waiting for the batch.
    #[inline(always)]
    fn is_urgent(&self, batch: &QueuedBatch) -> bool {
        batch.first_seq <= self.urgent_seq || self.freezes > 0
    }

    #[inline(always)]
    fn due(&self, oldest: &QueuedBatch, now: Instant) -> Due {
        let is_full = oldest.is_closed || oldest.records >= self.limits.batch_records;
        if is_full && !self.is_joinable(oldest) {
            // Waiting would bring no more records into its flush.
            return Due::Now;
        }
        let may_delay = !is_full && !self.is_urgent(oldest);
        let due = if !is_full && oldest.load.appends >= self.policy.part_appends {
            Due::Now
        } else if self.in_flight.flushes > 0 {
            self.policy.overlap.due(self.in_flight.flushes, now)
        } else if may_delay {
            self.policy.delay.due(self.appends, now)
        } else {
            Due::Now
        };
        if !may_delay || self.limits.batch_delay.is_zero() {
            return due;
        }
        let delayed = oldest.opened + self.limits.batch_delay;
        match due {
            Due::Now if now < delayed => Due::At(delayed),
            Due::At(time) => Due::At(time.max(delayed)),
            due => due,
        }
    }

    #[inline(always)]
    fn assert_live(&self) {
        self.owner.assert_live(self.batches.len(), self.batches_in_flight);
    }
}
