//! The state that all threads of a log share: the queue, the segments, the metrics and the
//! watermarks.
//!
//! Lock order: the queue before the segments, the metrics or the recent batches, which are leaves.
//! The queue is locked for about the length of one copy, and nothing across a wake. A thread that
//! has one of these locks cannot take the committer's, which comes first: a [`SharedState`] does
//! not lead to it.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Waker;

use crate::engine::commit::batch_cache::BatchCache;
use crate::engine::commit::queue::batch::Ended;
use crate::engine::commit::queue::{Next, WriteQueue};
use crate::engine::commit::ring_thread::control::Control;
use crate::engine::commit::sparse_index::SparseIndex;
use crate::engine::commit::truncations::Truncations;
use crate::engine::commit::watermarks::Watermarks;
use crate::engine::metrics::Metrics;
#[cfg(feature = "metrics")]
use crate::engine::metrics::export::{Exporter, Numbers, Reading};
use crate::engine::metrics::trace::tell_failed;
use crate::engine::recovery::SegmentInfo;
use crate::error::{Error, Result};
use crate::io::Wake;
use crate::mutation::mutated;
use crate::replication::ShardId;
use crate::sync::channel::Sender;
use crate::sync::plain::RwLock;
use crate::sync::{CachePadded, Rank, Ranked, RankedGuard, thread};
use crate::sys;
use crate::wakers::{run_foreign, waker_of};

pub(crate) struct SharedState {
    pub(crate) dir: PathBuf,
    queue: CachePadded<Ranked<WriteQueue>>,
    pub(crate) watermarks: Watermarks,
    /// What was cut off the end.
    pub(crate) truncations: Truncations,
    /// Where some batches lie.
    pub(crate) sparse_index: SparseIndex,
    /// The newest batches, in a log that keeps them.
    pub(crate) batch_cache: OnceLock<CachePadded<RwLock<BatchCache>>>,
    segments: Ranked<Vec<SegmentInfo>>,
    metrics: Ranked<Metrics>,
    /// Retired files that may become spares.
    recycled: Ranked<Vec<String>>,
    controls: Sender<Control>,
    wake: Arc<dyn Wake>,
    /// The ring thread spins on it while appenders write to the queue.
    wakes: CachePadded<AtomicU32>,
    /// Set by the first failure, even if a concurrent close ended the queue before it.
    has_failed: AtomicBool,
    #[cfg(feature = "metrics")]
    exporter: Exporter,
    /// How often this process was forked from another one when the log was opened.
    forks: u32,
}

impl SharedState {
    pub(crate) fn new(
        dir: PathBuf,
        shard: ShardId,
        queue: WriteQueue,
        segments: Vec<SegmentInfo>,
        sparse_index: SparseIndex,
        controls: Sender<Control>,
        wake: Arc<dyn Wake>,
    ) -> SharedState {
        let durable_seq = queue.appended_seq();
        #[cfg(not(feature = "metrics"))]
        let _not_reported = shard;
        SharedState {
            #[cfg(feature = "metrics")]
            exporter: Exporter::new(&dir, shard),
            dir,
            queue: CachePadded(Ranked::new(Rank::Queue, queue)),
            watermarks: Watermarks::new(durable_seq),
            truncations: Truncations::default(),
            sparse_index,
            batch_cache: OnceLock::new(),
            segments: Ranked::new(Rank::Leaf, segments),
            metrics: Ranked::new(Rank::Leaf, Metrics::default()),
            recycled: Ranked::new(Rank::Leaf, Vec::new()),
            controls,
            wake,
            wakes: CachePadded::default(),
            has_failed: AtomicBool::new(false),
            forks: sys::watch_forks(),
        }
    }

    #[inline]
    pub(crate) fn queue(&self) -> RankedGuard<'_, WriteQueue> {
        self.queue.lock()
    }

    /// Releases the queue after a `take`. In a log that keeps recent batches, this one goes there.
    pub(crate) fn release(&self, queue: RankedGuard<'_, WriteQueue>, taken: &Next) {
        let (Next::Batch(batch), Some(batch_cache)) = (taken, self.batch_cache.get()) else {
            return;
        };
        let mut batch_cache = batch_cache.write();
        drop(queue);
        batch_cache.keep(batch, self.watermarks.written());
    }

    /// The live segments, oldest first; the active one has no last sequence number.
    pub(crate) fn segments(&self) -> RankedGuard<'_, Vec<SegmentInfo>> {
        self.segments.lock()
    }

    pub(crate) fn metrics(&self) -> RankedGuard<'_, Metrics> {
        self.metrics.lock()
    }

    pub(crate) fn recycled(&self) -> RankedGuard<'_, Vec<String>> {
        self.recycled.lock()
    }

    pub(crate) fn wake_ring(&self) {
        self.wake.wake();
        self.wakes.fetch_add(1, Ordering::Relaxed);
    }

    /// How often the ring thread was woken, wrapping around. It is a hint that ends a spin.
    pub(crate) fn ring_wakes(&self) -> u32 {
        self.wakes.load(Ordering::Relaxed)
    }

    /// Sends the ring thread a message. One that has ended answers by dropping it.
    pub(crate) fn control(&self, control: Control) {
        let _ = self.controls.send(control);
        self.wake_ring();
    }

    /// Waits until it may be the turn of the thread with this ticket in the line.
    pub(crate) fn wait_for_room<'a>(
        &'a self,
        queue: RankedGuard<'a, WriteQueue>,
        ticket: u64,
    ) -> RankedGuard<'a, WriteQueue> {
        drop(self.sleep_in_wait_list(queue, ticket, waker_of(thread::current())));
        thread::park();
        self.queue()
    }

    /// Releases the queue; `waker` is called when it may be the turn of the one with this ticket.
    /// The waker that it replaces is returned, to be dropped without a lock.
    pub(crate) fn sleep_in_wait_list(
        &self,
        mut queue: RankedGuard<'_, WriteQueue>,
        ticket: u64,
        waker: Waker,
    ) -> Option<Waker> {
        let before = queue.wait_list.sleep(ticket, waker);
        let asks = queue.wait_list.asks_for_watch();
        drop(queue);
        if asks {
            self.wake_ring();
        }
        before
    }

    /// Releases the queue and wakes the first of those who wait for room in it.
    pub(crate) fn announce_room(&self, mut queue: RankedGuard<'_, WriteQueue>) {
        let (first, asks) = (queue.wait_list.first(), queue.wait_list.asks_for_watch());
        drop(queue);
        wake(first);
        if asks {
            self.wake_ring();
        }
    }

    /// Releases the queue and wakes the next in the line: one who was before them has left it, as a
    /// rule with room.
    pub(crate) fn announce_left(&self, mut queue: RankedGuard<'_, WriteQueue>) {
        let has_ample_room = queue.has_ample_room();
        let (next, asks) =
            (queue.wait_list.followers(has_ample_room), queue.wait_list.asks_for_watch());
        drop(queue);
        if !mutated("leave_the_line_in_silence") {
            wake(next);
        }
        if asks {
            self.wake_ring();
        }
    }

    /// Releases the queue and wakes everyone who waits for room: there will be none.
    pub(crate) fn announce_end(&self, mut queue: RankedGuard<'_, WriteQueue>) {
        let all: Vec<Waker> = std::iter::from_fn(|| queue.wait_list.next()).collect();
        drop(queue);
        wake(all);
    }

    /// Reports to the recorder of the crate `metrics`. No lock may be held.
    #[cfg(feature = "metrics")]
    pub(crate) fn report(&self) {
        let read = || {
            let queue = self.queue();
            let (appended, queued_bytes) = (queue.appended_seq(), queue.queued_bytes() as u64);
            let in_flight = queue.policy.in_flight() as u64;
            let spares = queue.spares_ready() as u64;
            let failed = self.has_failed.load(Ordering::SeqCst);
            drop(queue);
            let (written, durable) = (self.watermarks.written(), self.watermarks.durable());
            let metrics = &*self.metrics();
            Numbers::of(&Reading {
                metrics,
                appended,
                written,
                durable,
                queued_bytes,
                in_flight,
                spares,
                failed,
            })
        };
        let mut is_left = false;
        run_foreign(|| is_left = self.exporter.report(read));
        if is_left {
            // Its next round reports.
            self.wake_ring();
        }
    }

    /// Ends the log at its first failure: whoever waits or comes later gets `cause`.
    pub(crate) fn poison(&self, cause: &Arc<Error>) {
        let is_first = !self.has_failed.swap(true, Ordering::SeqCst);
        let mut queue = self.queue();
        let latches = queue.end(Ended::Poisoned(Arc::clone(cause)));
        self.announce_end(queue);
        for latch in latches {
            latch.fail(cause);
        }
        self.watermarks.fail(cause);
        if is_first {
            run_foreign(|| tell_failed(&self.dir, cause));
            // An idle log has no further round that would report the failure.
            #[cfg(feature = "metrics")]
            self.report();
        }
    }

    /// Whether this process was forked from the one that opened the log. Then there is no ring
    /// thread here, any lock may be held for ever by a thread that does not exist here, and what
    /// would be written goes to files of the parent: nothing may be touched but what is only read.
    pub(crate) fn is_forked(&self) -> bool {
        sys::forks() != self.forks && !mutated("write_after_fork")
    }

    /// An error in a child of the process that opened the log.
    #[inline]
    pub(crate) fn require_own_process(&self) -> Result<()> {
        if self.is_forked() {
            return Err(Error::Forked { path: self.dir.clone() });
        }
        Ok(())
    }

    /// An error if the log is poisoned or closed, or belongs to another process.
    pub(crate) fn check(&self) -> Result<()> {
        self.require_own_process()?;
        match self.queue().ended() {
            Some(ended) => Err(ended.into()),
            None => Ok(()),
        }
    }

    /// Does `work` on the disk; a failure of it ends the log, as every failed write does. That
    /// holds for a lack of room as well: once `state` names a truncation, appends must not go on
    /// before it is finished, and only recovery can finish what failed.
    pub(crate) fn or_poison<T>(&self, work: Result<T>) -> Result<T> {
        work.map_err(|error| {
            let cause = Arc::new(error);
            self.poison(&cause);
            Error::Poisoned(cause)
        })
    }
}

/// No lock may be held.
fn wake(wakers: impl IntoIterator<Item = Waker>) {
    for waker in wakers {
        run_foreign(|| waker.wake());
    }
}
