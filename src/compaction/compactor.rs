//! The background compaction thread, and the wrapper that every write of a compacted log runs in.
//!
//! A write waits for the compactor in two cases: before it starts, if the log exceeds its space
//! limit, and after it was refused for lack of disk space. In both it holds no lock and no place in
//! the engine's queue, so the compactor never waits for it.

use std::mem::DropGuard;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, TrySendError, bounded};

use crate::compaction::scheduler::{Compact, Failure, LogVersion, Scheduler};
use crate::compaction::throttle::{Claim, Throttle};
use crate::sync::plain::Mutex;
use crate::wakers::{block_on, may_block};
use crate::{COMPACTION_GAUGE, Error, FailureGauge, Log, Purpose, Result};

/// The most compactor rounds that one refused write waits for. Other writers can keep compaction
/// running indefinitely while this write is too large for the disk.
const DISK_FULL_ROUNDS_MAX: u32 = 16;

/// The longest time between two rounds.
const POLL: Duration = Duration::from_secs(1);

#[derive(Debug)]
enum Runner {
    Off,
    Thread {
        wake: Sender<()>,
        thread: Mutex<Option<JoinHandle<()>>>,
    },
    /// On the writer's thread, because a log on a simulated disk is single-threaded.
    Inline(Mutex<Scheduler>),
}

/// The handle of a log's compactor.
#[derive(Debug)]
pub(crate) struct Compactor {
    runner: Runner,
    failure: Failure,
}

/// The progress of a write that found the disk full.
struct Retry {
    purpose: Purpose,
    rounds: u32,
    /// The last round that the write requested, and the state of the log at that time.
    requested: Option<(u64, LogVersion)>,
}

pub(crate) fn is_disk_full<T>(written: &Result<T>) -> bool {
    matches!(written, Err(Error::NoSpace { .. }))
}

impl Compactor {
    pub(crate) fn start(store: &Arc<impl Compact>, is_on: bool) -> Result<Compactor> {
        let mut scheduler = Scheduler::default();
        let failure = Arc::clone(&scheduler.failure);
        let space = store.space();
        let log = &space.log;
        if log.take_hold_of_compaction() || !is_on {
            return Ok(Compactor { runner: Runner::Off, failure });
        }
        space.may_repeat_a_run.store(space.check_limit(store.live_bytes()), Ordering::Relaxed);
        let runner = if log.is_simulated() {
            scheduler.is_simulated = true;
            Runner::Inline(Mutex::new(scheduler))
        } else {
            scheduler.gauge =
                Some(FailureGauge::new(COMPACTION_GAUGE, log.dir(), log.options().shard));
            let (wake, woken) = bounded(1);
            let store = Arc::clone(store);
            let thread = std::thread::Builder::new()
                .name("ringwal-compact".to_owned())
                .spawn(move || run(&*store, &woken, &mut scheduler))
                .map_err(|error| Error::io("start the compactor", ".", error))?;
            Runner::Thread { wake, thread: Mutex::new(Some(thread)) }
        };
        Ok(Compactor { runner, failure })
    }

    /// Runs a blocking write of about `bytes`. `attempt` is repeated while compaction can free disk
    /// space for it. If `may_wait` fails, a throttled write returns that error, and a refused write
    /// starts a compaction without waiting for it.
    #[inline(always)]
    pub(crate) fn write<T>(
        &self,
        store: &impl Compact,
        purpose: Purpose,
        bytes: impl FnOnce() -> u64,
        may_wait: impl Fn() -> Result<()>,
        mut attempt: impl FnMut() -> Result<T>,
    ) -> Result<T> {
        let _claim = if self.is_throttled(store) {
            Some(block_on(self.wait_for_credit(store, bytes(), may_wait()))?)
        } else {
            None
        };
        let mut retry = Retry { purpose, rounds: 0, requested: None };
        loop {
            let written = attempt();
            if !(is_disk_full(&written)
                && block_on(self.wait_for_space(store, &mut retry, may_wait().is_ok())))
            {
                self.check(store);
                return written;
            }
        }
    }

    /// The async form of [`write`](Self::write).
    pub(crate) async fn write_async<T, F: Future<Output = Result<T>>>(
        &self,
        store: &impl Compact,
        purpose: Purpose,
        bytes: impl FnOnce() -> u64,
        mut attempt: impl FnMut() -> F,
    ) -> Result<T> {
        // The rare waits are boxed to keep this future small.
        let _claim = if self.is_throttled(store) {
            Some(Box::pin(self.wait_for_credit(store, bytes(), Ok(()))).await?)
        } else {
            None
        };
        let mut retry = Retry { purpose, rounds: 0, requested: None };
        loop {
            let written = attempt().await;
            if !(is_disk_full(&written)
                && Box::pin(self.wait_for_space(store, &mut retry, true)).await)
            {
                self.check(store);
                return written;
            }
        }
    }

    #[inline(always)]
    pub(crate) fn is_throttled(&self, store: &impl Compact) -> bool {
        self.check(store);
        store.space().throttle.is_engaged()
    }

    /// Checks the space limit and wakes the compactor, if usage has changed enough since the last
    /// check. Writers do this because the compactor may be in a round, or descheduled.
    #[inline(always)]
    pub(crate) fn check(&self, store: &impl Compact) {
        if store.space().take_check_request() {
            self.check_now(store);
        }
    }

    #[cold]
    fn check_now(&self, store: &impl Compact) {
        if self.is_running(store) {
            store.space().check_limit(store.live_bytes());
            self.wake(store);
        }
    }

    /// False in a forked child, where a lock may be held forever.
    fn is_running(&self, store: &impl Compact) -> bool {
        !matches!(self.runner, Runner::Off) && store.space().log.require_own_process().is_ok()
    }

    async fn wait_for_credit<'s>(
        &self,
        store: &'s impl Compact,
        bytes: u64,
        may_wait: Result<()>,
    ) -> Result<Claim<'s>> {
        let space = store.space();
        space.log.require_own_process()?;
        if let Some(claim) = space.throttle.try_admit(bytes) {
            return Ok(claim);
        }
        may_wait.inspect_err(|_| self.wake(store))?;
        let mut waiter = space.throttle.wait_for_credit(bytes, &space.log);
        loop {
            self.wake(store);
            if let Some(claim) = waiter.admission().await {
                return Ok(claim);
            }
            space.log.require_own_process()?;
            self.check(store);
        }
    }

    /// Handles a write that found the disk full. Returns whether to try it again. The write fails
    /// once it has been refused before and after a round that changed nothing.
    async fn wait_for_space(&self, store: &impl Compact, retry: &mut Retry, waits: bool) -> bool {
        let space = store.space();
        space.throttle.record_refusal(&space.log);
        if !self.is_running(store) {
            return false;
        }
        let event = space.throttle.next_event(&space.log);
        if retry.requested.is_none_or(|(round, _)| space.throttle.has_ended(round)) {
            let version = LogVersion::of(space);
            let is_unchanged = retry.requested.is_some_and(|(_, before)| before == version);
            if is_unchanged || retry.rounds == DISK_FULL_ROUNDS_MAX {
                return false;
            }
            let round = space.throttle.report_disk_full(retry.purpose);
            retry.rounds += 1;
            retry.requested = Some((round, version));
            self.wake(store);
            if !waits || space.throttle.has_ended(round) {
                return waits;
            }
        }
        event.await;
        true
    }

    /// Starts a compaction as if a delete had found the disk full.
    pub(crate) fn report_disk_full(&self, store: &impl Compact) {
        if self.is_running(store) {
            store.space().throttle.report_disk_full(Purpose::Delete);
            self.wake(store);
        }
    }

    fn wake(&self, store: &impl Compact) {
        if let (Runner::Inline(scheduler), Ok(())) = (&self.runner, may_block()) {
            scheduler.lock().round(store);
        }
        self.wake_thread();
    }

    fn wake_thread(&self) {
        if let Runner::Thread { wake, .. } = &self.runner {
            // If the channel is full, a wakeup is already pending.
            let _: Result<(), TrySendError<()>> = wake.try_send(());
        }
    }

    /// Waits for the thread to exit. The store must already be marked as closing.
    pub(crate) fn stop(&self) {
        self.wake_thread();
        let Runner::Thread { thread, .. } = &self.runner else { return };
        let thread = thread.lock().take();
        if let Some(thread) = thread {
            let _ = thread.join();
        }
    }

    /// [`stop`](Self::stop) for a handle that is being dropped, where blocking may be impossible.
    pub(crate) fn stop_on_drop(&mut self, log: &Log) {
        if log.require_own_process().is_err() {
            // A forked child has no thread to join.
            std::mem::forget(std::mem::replace(&mut self.runner, Runner::Off));
        } else if may_block().is_ok() {
            self.stop();
        } else {
            // In a waker. The thread exits on its own and drops its reference to the log.
            self.wake_thread();
        }
    }

    pub(crate) fn failure(&self) -> Option<Arc<Error>> {
        self.failure.lock().clone()
    }
}

fn run(store: &impl Compact, woken: &Receiver<()>, scheduler: &mut Scheduler) {
    // Releases waiting writers when the thread exits, even by a panic.
    let _stop = DropGuard::new(&*store.space().throttle, Throttle::stop);
    let mut deferred_until: Option<Instant> = None;
    loop {
        // Only writers wake this thread, but work also arises without them: garbage from before the
        // open, a seal or a delete that completes later, a consumer that commits in another
        // process. A round that finds nothing to do reads a few counters, so poll for all of these.
        let poll_at = Instant::now() + POLL;
        let waited = woken.recv_deadline(deferred_until.map_or(poll_at, |end| end.min(poll_at)));
        if waited == Err(RecvTimeoutError::Disconnected) || store.is_closing() {
            return;
        }
        if waited.is_err() {
            scheduler.detect_pause(store);
        }
        deferred_until = scheduler.round(store);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;
    use std::task::{Wake, Waker};

    use super::*;
    use crate::BackendKind;
    use crate::kv::{DataWal, WriteBatch};
    use crate::wakers::{Wakers, poll_once};

    /// Only a hang reaches this timeout.
    const TIMEOUT: Duration = Duration::from_secs(30);

    fn open(dir: &std::path::Path) -> DataWal {
        let builder = DataWal::builder(dir)
            .durability(crate::Durability::Written)
            .backend(BackendKind::Std)
            .segment_bytes(4096);
        builder.compact_above_percent(Some(10)).open().unwrap()
    }

    /// Writes until the throttle engages. The caller keeps the compactor from running.
    fn exceed_the_limit(wal: &DataWal) -> WriteBatch {
        let mut batch = WriteBatch::new();
        batch.put("k", [0; 1000]).unwrap();
        for _ in 0..8 {
            wal.write(&batch).unwrap();
            if wal.store().space.throttle.is_engaged() {
                return batch;
            }
        }
        panic!("the log has no limit");
    }

    #[test]
    fn writes_above_the_limit_wait_until_the_compactor_runs() {
        let dir = tempfile::tempdir().unwrap();
        let wal = open(dir.path());
        let compacting = wal.store().compacting.lock();
        let batch = exceed_the_limit(&wal);
        let last = wal.store().log.appended_seq();
        assert!(matches!(wal.try_submit(&batch), Err(Error::QueueFull)));
        assert!(poll_once(&mut Box::pin(wal.delete_async("k"))).is_pending());
        let mut task = Box::pin(wal.submit_async(&batch));
        assert!(poll_once(&mut task).is_pending());
        assert_eq!(wal.store().log.appended_seq(), last);
        drop(compacting);
        wal.write(&batch).unwrap();
        block_on(task).unwrap().wait().unwrap();
    }

    struct Drops(Mutex<Option<DataWal>>);

    impl Wake for Drops {
        fn wake(self: Arc<Self>) {
            drop(self.0.lock().take());
        }
    }

    #[test]
    fn a_store_that_is_dropped_in_a_waker_does_not_wait_for_its_compactor() {
        let dir = tempfile::tempdir().unwrap();
        let wal = open(dir.path());
        let store = Arc::clone(wal.shared());
        // The compactor cannot exit while this lock is held.
        let compacting = store.compacting.lock();
        exceed_the_limit(&wal);
        let (done, is_done) = channel();
        let dropper = std::thread::spawn(move || {
            let waker = Waker::from(Arc::new(Drops(Mutex::new(Some(wal)))));
            let mut wakers = Wakers::default();
            let _ = wakers.enter(&mut None, waker.clone());
            drop(waker);
            wakers.wake();
            done.send(()).unwrap();
        });
        let outcome = is_done.recv_timeout(TIMEOUT);
        drop(compacting);
        drop(store);
        dropper.join().unwrap();
        outcome.unwrap();
    }
}
