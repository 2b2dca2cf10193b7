//! The committer: the state machine that makes batches durable.
//!
//! ```text
//!                      ┌─> ring thread: submit ──> io ──> complete ─┐
//!  queue.take ─> begin ┤                                            ├─> conclude ─> notify
//!                      └─> appender: two blocking calls ────────────┘   publishes   wakes
//! ```
//!
//! The [ring thread](crate::engine::commit::ring_thread) normally runs it. But waking that thread
//! and being woken by it are two context switches, and on an idle machine each costs a good part of
//! a flush. So if no I/O is in flight, an appender that would block anyway commits the due batch
//! itself ([`commit_inline`](Shared::commit_inline)). The ring thread keeps:
//!
//! - large batches, unless there is only one appender;
//! - batches that become due while other I/O is in flight;
//! - the first batch of a segment, which is written concurrently with the install;
//! - the preparation of spares.
//!
//! Either thread holds the committer's lock from taking a batch until it has submitted or completed
//! it. So the batch order, the watermarks and the first failure do not depend on which thread runs.
//!
//! Invariants:
//! - D1 The watermarks are published before any waiter is woken, and no lock is held during a
//!   wake-up.
//! - D2 The first failed operation poisons the log. Nothing is submitted afterwards, and operations
//!   in flight are awaited so that their buffers return.
//! - D3 Lack of disk space for a spare does not poison the log. The appends that need the spare are
//!   rejected before they get a sequence number.
//!
//! Lock order: the committer, then the queue.

mod dispatch;
mod emergency;
mod failure;
mod in_flight;
mod memory;
pub(crate) mod outcome;
mod periodic_sync;
mod replacement;
mod segments;
mod shutdown;
mod slow;
mod spares;
mod zeros;

use std::collections::HashMap;
use std::ops::Deref;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use slab::Slab;

use crate::engine::commit::committer::in_flight::{
    BatchStats, BatchWrite, Cost, FileCounts, InFlightOp, Replacement, SegmentFile, WriteEnd,
    WriteRequest,
};
use crate::engine::commit::committer::memory::MemoryTimers;
use crate::engine::commit::committer::outcome::{InlineCommit, Round};
use crate::engine::commit::latch::Stage;
use crate::engine::commit::notifications::Notifications;
use crate::engine::commit::pipeline::{Pipeline, Submission};
use crate::engine::commit::policy::Taker;
use crate::engine::commit::queue::Next;
use crate::engine::commit::queue::batch::{Finished, QueuedBatch};
use crate::engine::commit::shared_state::SharedState;
use crate::engine::commit::spare_gate::SpareGate;
use crate::engine::for_readers::sparse_index::{Sampler, SparseEntry};
use crate::engine::manifest::log_clock::LogClock;
use crate::engine::metrics::slow::TypicalLatency;
use crate::error::Error;
use crate::format::{self, BatchHeader, HEADER_SIZE, Place, RECORD_HEAD_SIZE};
use crate::io::{Blocks, FileId, Op, Strategy};
use crate::seq::Seq;
use crate::shard::ShardId;
use crate::sync::{Rank, Ranked, RankedGuard, now};
use crate::wakers::run_callback;

/// The ring thread counts as late this long after its timer.
const RING_LATE: Duration = Duration::from_millis(20);

#[derive(Clone, Debug)]
pub(crate) struct Config {
    pub(crate) shard: ShardId,
    pub(crate) log_tag: u64,
    /// The number of tail truncations so far. Each new segment records it in its salt.
    pub(crate) cuts: u64,
    pub(crate) strategy: Strategy,
    pub(crate) unit: u64,
    pub(crate) segment_bytes: u64,
    /// How spares are allocated.
    pub(crate) blocks: Blocks,
    /// The file system is copy-on-write, so writing zeros would use up the records' disk space.
    pub(crate) copies_on_write: bool,
    pub(crate) depth: usize,
    /// Under a backlog, several batches may share one linked write and sync.
    pub(crate) joins: bool,
    /// At most one sync per file may be in flight (P7).
    pub(crate) one_sync: bool,
    pub(crate) durable_seq: u64,
    /// Appenders may lead.
    pub(crate) inline: bool,
    /// See [`periodic_sync`].
    pub(crate) sync_after: Option<Duration>,
}

/// The state that the handles of a log share with its ring thread.
pub(crate) struct Shared {
    state: SharedState,
    committer: Ranked<Committer>,
}

impl Shared {
    pub(crate) fn new(state: SharedState, committer: Committer) -> Shared {
        Shared { state, committer: Ranked::new(Rank::Committer, committer) }
    }

    pub(crate) fn committer(&self) -> RankedGuard<'_, Committer> {
        self.committer.lock()
    }

    /// Commits the due batch on the calling thread, or wakes the ring thread for it. If the oldest
    /// batch is not due yet, returns the time at which the caller must call again.
    pub(crate) fn commit_inline(&self) -> Option<Instant> {
        catch_unwind(AssertUnwindSafe(|| self.try_commit_inline())).unwrap_or_else(|_| {
            self.panicked("an appending thread");
            None
        })
    }

    fn try_commit_inline(&self) -> Option<Instant> {
        // Do not wait for the lock: its holder may be blocked in a flush.
        let attempt = match self.committer.try_lock() {
            Some(mut committer) => committer.commit_one(self),
            // This thread's delay expired, but another leader has already taken the batch.
            None if self.queue().policy.is_led() => InlineCommit::Taken,
            None => InlineCommit::NeedsRing,
        };
        match attempt {
            InlineCommit::Done(round) => {
                if round.needs_ring {
                    self.wake_ring();
                }
                self.notify(round.notifications);
            }
            InlineCommit::Taken => {}
            InlineCommit::NotBefore(time) => return Some(time),
            InlineCommit::NeedsRing => {
                self.queue().policy.give_up_lead();
                self.wake_ring();
            }
        }
        None
    }

    /// Poisons the log because a thread panicked inside the committer, which is a bug.
    pub(crate) fn panicked(&self, thread: &str) {
        let source = std::io::Error::other(format!("{thread} panicked; this is a bug in ringwal"));
        self.give_up(Error::io("commit to", &self.dir, source));
    }

    /// Poisons the log after an error from which no operation in flight will complete.
    pub(crate) fn give_up(&self, error: Error) {
        let mut committer = self.committer();
        committer.give_up(error);
        self.queue().write_off_in_flight();
        let notifications = committer.take_notifications();
        drop(committer);
        self.notify(notifications);
    }

    /// Delivers notifications. The caller must hold no lock.
    ///
    /// The lead of the next batch is offered together with the last acknowledgement, before that
    /// batch's appenders are woken. Otherwise the disk would idle while they run.
    pub(crate) fn notify(&self, mut notifications: Notifications) {
        let last = notifications.acknowledged.pop();
        for (latch, stage) in notifications.acknowledged {
            latch.reach(stage);
        }
        match (last, notifications.next) {
            (Some((latch, stage)), Some(next)) => latch.reach_and_offer_lead(stage, &next),
            (Some((latch, stage)), None) => latch.reach(stage),
            (None, Some(next)) => next.offer_lead(),
            (None, None) => {}
        }
        if let Some(completed_at) = notifications.completed_at {
            self.watermarks.wake_reached();
            self.metrics().wake_micros.record_micros(completed_at.elapsed());
        }
        if notifications.wake_waiters {
            self.notify_capacity(self.queue());
        }
        notifications.stalled.into_iter().for_each(|waker| run_callback(|| waker.wake()));
        if let Some((cause, latches)) = notifications.failure {
            self.poison(&cause);
            for latch in latches {
                latch.fail(&cause);
            }
        }
        for event in notifications.events {
            run_callback(|| event.emit(&self.dir));
        }
        drop(notifications.evicted);
        #[cfg(feature = "metrics")]
        self.report();
    }
}

impl Deref for Shared {
    type Target = SharedState;

    fn deref(&self) -> &SharedState {
        &self.state
    }
}

#[derive(Debug)]
pub(crate) struct Committer {
    config: Config,
    pipeline: Pipeline,
    ops: Slab<InFlightOp>,
    /// Batches that completed in this round, to be returned to the queue.
    finished: Vec<Finished>,
    /// Written batches whose segment is not installed yet; see [`replacement`].
    retained: Vec<WriteRequest>,
    replacement: Option<Replacement>,
    files: HashMap<FileId, SegmentFile>,
    next_file: FileId,
    /// Operations not yet passed to the I/O queue, in order.
    outbox: Vec<(u64, Op)>,
    failure: Option<Arc<Error>>,
    stopping: bool,
    /// The source of batch timestamps; monotonic while the log is open.
    clock: Arc<LogClock>,
    typical_latency: TypicalLatency,
    pub(crate) memory: MemoryTimers,
    /// The last spare failed for lack of disk space.
    is_full: bool,
    files_made: FileCounts,
    /// The next inline commit must wake the ring thread: the watermark in `state` is current, so
    /// that thread has no timer to write it, or a caller waits for proof of a later record.
    pub(crate) wake_for_watermark: bool,
    /// The durable watermark in the header of the newest batch.
    pub(crate) stated_seq: u64,
    /// When the written watermark last advanced.
    pub(crate) written_at: Instant,
    /// See [`periodic_sync`].
    sync_due_at: Option<Instant>,
    /// When the ring thread next checks the log's files.
    pub(crate) check_due_at: Option<Instant>,
    notifications: Notifications,
    /// Selects batches for the sparse index.
    sampler: Sampler,
    pub(crate) spare_gate: SpareGate,
    /// The stall detector's time on a simulated disk.
    pub(crate) simulated_time: Option<Instant>,
}

impl Committer {
    pub(crate) fn new(config: Config, clock: Arc<LogClock>) -> Committer {
        let pipeline = Pipeline::new(config.depth, config.durable_seq).one_sync(config.one_sync);
        Committer {
            config,
            pipeline,
            ops: Slab::new(),
            finished: Vec::new(),
            retained: Vec::new(),
            replacement: None,
            files: HashMap::new(),
            next_file: 0,
            outbox: Vec::new(),
            failure: None,
            stopping: false,
            clock,
            typical_latency: TypicalLatency::default(),
            memory: MemoryTimers::default(),
            is_full: false,
            files_made: FileCounts::default(),
            wake_for_watermark: false,
            stated_seq: 0,
            written_at: now(),
            sync_due_at: None,
            check_due_at: None,
            notifications: Notifications::default(),
            sampler: Sampler::default(),
            simulated_time: None,
            spare_gate: SpareGate::default(),
        }
    }

    /// Commits the due batch with blocking calls, on an appender's thread.
    pub(crate) fn commit_one(&mut self, shared: &SharedState) -> InlineCommit {
        // The ring thread stores a step of the wall clock before it acknowledges the next batch.
        if self.failure.is_some() || self.stopping || self.clock.has_stepped() {
            return InlineCommit::NeedsRing;
        }
        // The committer's lock is not fair, so a leader that commits without a pause could keep the
        // ring thread from its timer. It leaves one batch to a ring thread that is late.
        let started = now();
        if self.check_due_at.is_some_and(|due_at| due_at + RING_LATE <= started) {
            return InlineCommit::NeedsRing;
        }
        let mut queue = shared.queue();
        debug_assert_eq!(queue.policy.idle_file, self.idle_file());
        // The oldest batch may have changed since this thread was appointed.
        if queue.front_file().is_some_and(|file| queue.policy.idle_file != Some(file)) {
            return InlineCommit::NeedsRing;
        }
        let taken = queue.take(started, Taker::Leader);
        shared.release(queue, &taken);
        let batch = match taken {
            Next::Batch(batch) => batch,
            Next::Nothing => return InlineCommit::Taken,
            Next::NotBefore(time) => return InlineCommit::NotBefore(time),
        };
        let (pending, write) = self.begin(shared, *batch, Taker::Leader, false);
        let Some(commits) = self.files.get(&write.file).and_then(|file| file.commits.as_ref())
        else {
            self.submit(InFlightOp::Write(pending), write);
            return InlineCommit::NeedsRing;
        };
        let (result, synced_in) =
            match commits.commit(&write.buf[..write.len], write.offset, write.sync) {
                Ok(synced_in) => (Ok(()), synced_in),
                Err(error) => (Err(error), None),
            };
        let buf = Some(write.buf);
        let at = now();
        self.write_completed(
            shared,
            pending,
            WriteEnd { result, buf, synced_in, at, by: Taker::Leader },
        );
        let mut round = self.conclude(shared, at, true);
        round.needs_ring |= std::mem::take(&mut self.wake_for_watermark);
        InlineCommit::Done(round)
    }

    /// The file that a leader may write to now.
    fn idle_file(&self) -> Option<FileId> {
        if self.failure.is_some() || self.stopping || !self.config.inline {
            return None;
        }
        let file = self.pipeline.idle_file()?;
        self.files.get(&file)?.commits.as_ref()?;
        Some(file)
    }

    /// The strategy of a batch. A leader has no ring, so it makes the two calls of a linked pair.
    fn strategy(&self, by: Taker) -> Strategy {
        match (self.config.strategy, by) {
            (Strategy::LinkedFsync, Taker::Leader) => Strategy::WriteThenSync,
            (strategy, _) => strategy,
        }
    }

    /// Seals a batch and registers it with the pipeline.
    fn begin(
        &mut self,
        shared: &SharedState,
        mut batch: QueuedBatch,
        by: Taker,
        joins: bool,
    ) -> (BatchWrite, WriteRequest) {
        let now = now();
        if by != Taker::Leader {
            self.clock.record_step(Seq::new(batch.first_seq).prev());
        }
        let file = self.files.get_mut(&batch.file).expect("a file is sealed after its last batch");
        let header = BatchHeader {
            unit_log2: self.config.unit.trailing_zeros() as u8,
            shard: self.config.shard.get(),
            first_seq: batch.first_seq,
            time_nanos: self.clock.clock.nanos_at(now),
            salt: file.salt,
            durable_seq: self.pipeline.durable_seq(),
            records: batch.records,
            payload_bytes: (batch.end - HEADER_SIZE) as u32,
        };
        self.stated_seq = header.durable_seq;
        let place = Place { log: Some(self.config.log_tag), segment: batch.segment };
        let first_seq = batch.first_seq;
        let segment = batch.segment;
        let offset = batch.offset;
        let entry = SparseEntry { first_seq, segment, offset, salt: header.salt };
        self.sampler.offer(&shared.sparse_index, entry);
        let len = header.frame_bytes() as usize;
        file.payload_bytes += u64::from(header.payload_bytes);
        let write_bytes = zeros::write_bytes(&mut file.never_written, offset, len, batch.buf.len());
        let strategy = batch.sync.then(|| self.strategy(by));
        let id = self.pipeline.submitted(Submission {
            first_seq,
            last_seq: batch.last_seq(),
            file: batch.file,
            segment,
            end: offset + header.end_bytes(),
            strategy,
            is_exclusive: write_bytes > len,
            joins,
            latch: Arc::clone(&batch.latch),
        });
        // Seal only now: if this panics, the pipeline already has the latch to fail.
        format::seal(&mut batch.buf, Some(&place), &header, &batch.heads);
        shared.last_frames.offer(segment, offset, &batch.buf[..batch.end]);
        batch.buf[len..write_bytes].fill(0);
        let head_bytes = u64::from(batch.records) * RECORD_HEAD_SIZE as u64;
        let stats = BatchStats {
            first_seq,
            time_nanos: header.time_nanos,
            queued: now - batch.opened,
            files_before: self.files_made,
            records: u64::from(batch.records),
            appends: batch.appends,
            waiters: batch.waiters,
            submitted: now,
            record_bytes: u64::from(header.payload_bytes) - head_bytes,
            written_bytes: header.frame_bytes(),
            padding_bytes: header.frame_bytes() - header.end_bytes(),
            zero_bytes: (write_bytes - len) as u64,
        };
        let write = WriteRequest {
            file: batch.file,
            offset,
            buf: batch.buf,
            len: write_bytes,
            sync: strategy,
        };
        let file = batch.file;
        let heads = batch.heads;
        (BatchWrite { id, file, offset, strategy, joins, stats, heads }, write)
    }

    /// Records the result of a batch's write.
    fn write_completed(&mut self, shared: &SharedState, write: BatchWrite, end: WriteEnd) {
        let BatchWrite { id, strategy, stats, .. } = write;
        let took = end.at.saturating_duration_since(stats.submitted);
        let appends = stats.appends;
        let waiters = stats.waiters;
        let buf = end.buf.and_then(|buf| self.retain_until_installed(shared, &write, buf));
        self.finished.push(Finished { appends, waiters, took, buf, heads: write.heads });
        if let Err(error) = end.result {
            return self.fail(error);
        }
        self.pipeline.write_done(id);
        self.count(shared, &stats, strategy, &Cost { took, synced_in: end.synced_in, by: end.by });
    }

    /// Ends a round of completions: advances the pipeline, publishes the watermarks, returns
    /// buffers to the queue and, if `may_pass`, appoints the next leader. The caller delivers the
    /// returned notifications after it releases the lock (D1).
    pub(crate) fn conclude(&mut self, shared: &SharedState, at: Instant, may_pass: bool) -> Round {
        let released = self.take_released();
        let mut reached = None;
        // After a failure nothing more is acknowledged, not even a write that succeeded (D2).
        if self.failure.is_none() {
            let (written, durable) = self.pipeline.advance(&mut self.notifications.acknowledged);
            reached = Some((written, durable));
            // A wait for a future record requests its sync only now. Requested earlier, it would
            // sync every batch on the way, even after the wait was cancelled.
            if written > durable
                && let Some(seq) = shared.watermarks.awaited_up_to(written)
            {
                self.pipeline.want_durable(seq);
            }
            self.start_actions();
        }
        let idle_file = self.idle_file();
        if let Some((written, durable)) = reached {
            self.publish(shared, written, durable, at);
        }
        let starts_sync_timer = self.start_sync_timer(at);
        // Only the ring thread submits the outbox, and a leader would keep it from the lock for a
        // whole flush.
        let may_pass = may_pass && self.outbox.is_empty();
        // A synced batch without blocked threads had only tasks and tickets. Their next appends
        // cannot lead, so the ring thread expects them.
        let wakes_tasks =
            matches!(self.notifications.acknowledged.last(), Some((_, Stage::Synced)))
                && self.finished.last().is_some_and(|batch| batch.waiters == 0);
        // One critical section: an appender sees the batch in flight and follows, or sees it
        // finished along with the new idle file and the appointed leader.
        let mut queue = shared.queue();
        queue.policy.idle_file = idle_file;
        let frees_capacity = !self.finished.is_empty() || !released.is_empty();
        self.notifications.wake_waiters |= frees_capacity && !queue.wait_list.is_empty();
        for batch in self.finished.drain(..) {
            queue.finish(batch, at);
        }
        released.into_iter().for_each(|write| queue.pool.give_back(write.buf));
        self.notifications.evicted.append(&mut queue.pool.evicted);
        let next = may_pass.then(|| queue.pass_lead()).flatten();
        // The ring thread is responsible for whatever no leader was appointed for.
        let needs_ring = next.is_none() && !queue.is_empty();
        let next_is_full = needs_ring && queue.front_is_full();
        let needs_timer = self.memory.observe(shared, queue.bursts) || starts_sync_timer;
        let needs_ring =
            needs_ring || needs_timer || !self.outbox.is_empty() || self.wants_spare(&queue);
        drop(queue);
        let notifications = Notifications { next, ..self.take_notifications() };
        Round { notifications, needs_ring, next_is_full, wakes_tasks }
    }

    /// Publishes the watermarks if they have advanced (D1).
    fn publish(&mut self, shared: &SharedState, written: u64, durable: u64, completed_at: Instant) {
        let watermarks = &shared.watermarks;
        if (written, durable) == (watermarks.written(), watermarks.durable()) {
            return;
        }
        if written != watermarks.written() {
            self.written_at = completed_at;
        }
        watermarks.publish(written, durable);
        self.notifications.completed_at = Some(completed_at);
    }

    /// Takes the pending notifications, outside a round of completions.
    pub(crate) fn take_notifications(&mut self) -> Notifications {
        std::mem::take(&mut self.notifications)
    }
}
