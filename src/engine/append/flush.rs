//! Waiting for a watermark: as a thread, as a task, or with a ticket.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use crate::engine::Log;
use crate::engine::append::ticket::Commit;
use crate::engine::commit::latch::{Latch, Stage};
use crate::engine::commit::ring_thread::control::Control;
use crate::engine::options::Durability;
use crate::error::Result;
use crate::seq::Seq;
use crate::wakers::budget::YieldPoint;
use crate::wakers::{Key, may_block};

/// The record that a caller waits for.
#[derive(Clone, Copy)]
pub(crate) enum Target {
    /// A record that has been appended. The wait also ends if the record is truncated.
    Appended(Seq),
    /// A record that may not have been appended yet.
    Any(Seq),
}

impl Target {
    fn seq(self) -> Seq {
        let (Target::Appended(seq) | Target::Any(seq)) = self;
        seq
    }
}

impl Log {
    /// Blocks until every record appended so far is durable, whichever thread appended it and with
    /// whichever [`Durability`]. Returns the last sequence number.
    ///
    /// # Errors
    ///
    /// [`Error::Closed`](crate::Error::Closed) or [`Error::Poisoned`](crate::Error::Poisoned).
    pub fn flush(&self) -> Result<Seq> {
        self.shared().require_own_process()?;
        let seq = self.appended_seq();
        self.block_until_durable(Target::Appended(seq))?;
        Ok(seq)
    }

    /// Blocks until the durable watermark reaches `seq`. If `seq` has not been appended yet, this
    /// waits for other threads to append it.
    ///
    /// # Errors
    ///
    /// [`Error::Closed`](crate::Error::Closed) or [`Error::Poisoned`](crate::Error::Poisoned).
    pub fn wait_durable(&self, seq: Seq) -> Result<()> {
        self.block_until_durable(Target::Any(seq))
    }

    /// The async form of [`flush`](Log::flush). It covers every record appended before the first
    /// poll. Dropping the future cancels only the wait.
    ///
    /// ```
    /// use ringwal::{Durability, Log};
    ///
    /// let dir = tempfile::tempdir()?;
    /// let log = Log::open(dir.path().join("log"))?;
    /// tokio::runtime::Runtime::new()?.block_on(async {
    ///     for word in ["a", "b", "c"] {
    ///         log.at(Durability::Queued).append_async(word).await?;
    ///     }
    ///     log.flush_async().await
    /// })?;
    /// assert_eq!(log.durable_seq().get(), 3);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// As [`flush`](Log::flush).
    pub async fn flush_async(&self) -> Result<Seq> {
        self.shared().require_own_process()?;
        let seq = self.appended_seq();
        Durable::new(self, Target::Appended(seq)).await?;
        Ok(seq)
    }

    /// The async form of [`wait_durable`](Log::wait_durable). It is cancel-safe. To watch the
    /// watermark, wait for the next sequence number and read [`durable_seq`](Log::durable_seq) in a
    /// loop.
    ///
    /// ```
    /// use ringwal::{Log, Seq};
    ///
    /// let dir = tempfile::tempdir()?;
    /// let log = Log::open(dir.path().join("log"))?;
    /// let (shipper, runtime) = (log.clone(), tokio::runtime::Runtime::new()?);
    /// let shipped = std::thread::spawn(move || -> ringwal::Result<Seq> {
    ///     let mut seen = Seq::NONE;
    ///     while seen < Seq::new(3) {
    ///         runtime.block_on(shipper.wait_durable_async(seen.next()))?;
    ///         seen = shipper.durable_seq(); // send the new records to a replica
    ///     }
    ///     Ok(seen)
    /// });
    /// for word in ["a", "b", "c"] {
    ///     log.append(word)?;
    /// }
    /// assert_eq!(shipped.join().unwrap()?, Seq::new(3));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// As [`wait_durable`](Log::wait_durable).
    pub async fn wait_durable_async(&self, seq: Seq) -> Result<()> {
        Durable::new(self, Target::Any(seq)).await
    }

    pub(crate) fn block_until_durable(&self, target: Target) -> Result<()> {
        self.block_until(target, Stage::Synced)
    }

    /// Blocks until the appended record `seq` has `durability`, and requests the write or the sync
    /// that it lacks. If it lacks nothing, this takes no lock.
    #[inline]
    pub(crate) fn wait_until_at(&self, seq: Seq, durability: Durability) -> Result<()> {
        match self.stage_lacking(seq, durability) {
            Some(stage) => self.block_until(Target::Appended(seq), stage),
            None => Ok(()),
        }
    }

    /// Whether the appended record `seq` has `durability`. Takes no lock.
    pub(crate) fn is_at(&self, seq: Seq, durability: Durability) -> bool {
        self.stage_lacking(seq, durability).is_none()
    }

    #[inline]
    fn stage_lacking(&self, seq: Seq, durability: Durability) -> Option<Stage> {
        durability.stage().filter(|&stage| self.shared().watermarks.of(stage) < seq.get())
    }

    fn block_until(&self, target: Target, stage: Stage) -> Result<()> {
        // Inside a waker, fail only if the call would really block.
        if self.shared().watermarks.of(stage) < target.seq().get() {
            may_block()?;
        }
        let Some(latch) = self.request(target, stage)? else { return Ok(()) };
        latch.wait(stage, None).map(drop)
    }

    /// Requests a sync through `seq`, for a log whose end is never truncated. Returns a ticket for
    /// the sync, or `None` if `seq` is already durable.
    pub(crate) fn sync_through(&self, seq: Seq) -> Result<Option<Commit>> {
        let latch = self.request_durable(Target::Any(seq))?;
        Ok(latch.map(|latch| Commit::of_watermark(seq, latch)))
    }

    /// Registers a waiter on the durable watermark and asks the ring thread for the sync. Returns
    /// the latch to wait on, or `None` if there is nothing to wait for.
    pub(crate) fn request_durable(&self, target: Target) -> Result<Option<Arc<Latch>>> {
        self.request(target, Stage::Synced)
    }

    /// [`request_durable`](Self::request_durable) for either watermark.
    fn request(&self, target: Target, stage: Stage) -> Result<Option<Arc<Latch>>> {
        let shared = self.shared();
        let seq = target.seq();
        if shared.watermarks.of(stage) >= seq.get() {
            return Ok(None);
        }
        shared.require_own_process()?;
        let latch = shared.watermarks.latch_for(seq.get(), stage, shared.stepper.clone());
        // Check after registering: if the log ends from here on, it fails this latch.
        let usable = shared.check();
        let is_truncated = matches!(target, Target::Appended(_)) && self.appended_seq() < seq;
        if usable.is_err() || is_truncated {
            shared.watermarks.forget(&latch);
            return usable.map(|()| None);
        }
        shared.control(match stage {
            Stage::Written => Control::WantWritten(seq.get()),
            Stage::Synced => Control::WantDurable(seq.get()),
        });
        Ok(Some(latch))
    }
}

/// A future that completes when the durable watermark reaches its target.
struct Durable<'a> {
    log: &'a Log,
    target: Target,
    latch: Option<Arc<Latch>>,
    key: Option<Key>,
    yield_point: YieldPoint,
}

impl Durable<'_> {
    fn new(log: &Log, target: Target) -> Durable<'_> {
        Durable { log, target, latch: None, key: None, yield_point: YieldPoint::default() }
    }

    /// The latch to wait on, or `None` if there is nothing to wait for.
    fn register(&mut self) -> Result<Option<Arc<Latch>>> {
        if self.latch.is_none() {
            self.latch = self.log.request_durable(self.target)?;
        }
        Ok(self.latch.clone())
    }
}

impl Future for Durable<'_> {
    type Output = Result<()>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<()>> {
        let wait = &mut *self;
        match wait.register() {
            Ok(Some(latch)) => latch.poll(Stage::Synced, context.waker(), &mut wait.key),
            Ok(None) => wait.yield_point.poll(context).map(Ok),
            Err(error) => Poll::Ready(Err(error)),
        }
    }
}

impl Drop for Durable<'_> {
    fn drop(&mut self) {
        let Some(latch) = self.latch.take() else { return };
        if self.log.shared().is_forked() {
            return;
        }
        if let Some(key) = self.key {
            latch.leave(Stage::Synced, key);
        }
        self.log.shared().watermarks.forget(&latch);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::time::{Duration, Instant};

    use super::*;
    use crate::error::Error;
    use crate::io::BackendKind;
    use crate::wakers::{block_on, poll_once};

    fn open(dir: &tempfile::TempDir) -> Log {
        Log::builder(dir.path()).backend(BackendKind::Std).segment_bytes(65_536).open().unwrap()
    }

    #[test]
    fn a_task_waits_for_the_watermark_and_a_dropped_one_leaves_nothing_behind() {
        let dir = tempfile::tempdir().unwrap();
        let log = open(&dir);
        for _ in 0..100 {
            let mut dropped = Box::pin(log.wait_durable_async(Seq::new(2)));
            assert!(poll_once(&mut dropped).is_pending());
        }
        assert_eq!(log.shared().watermarks.waiting(), 0);
        let mut waits = pin!(log.wait_durable_async(Seq::new(2)));
        assert!(poll_once(&mut waits).is_pending());
        log.append("one").unwrap();
        assert!(poll_once(&mut waits).is_pending());
        assert_eq!(log.shared().watermarks.waiting(), 1);
        log.append("two").unwrap();
        block_on(waits).unwrap();
        assert_eq!(log.shared().watermarks.waiting(), 0);
    }

    #[test]
    fn a_wait_for_a_future_record_survives_a_truncation() {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::builder(dir.path()).sync_after(None).open().unwrap();
        log.append("one").unwrap();
        log.append("two").unwrap();
        let mut waits = pin!(log.wait_durable_async(Seq::new(3)));
        assert!(poll_once(&mut waits).is_pending());
        log.truncate_after(Seq::FIRST).unwrap();
        for _ in 0..2 {
            log.at(Durability::Written).append("again").unwrap();
        }
        let patience = Instant::now() + Duration::from_secs(30);
        while poll_once(&mut waits).is_pending() {
            assert!(Instant::now() < patience, "nobody syncs the record");
            std::thread::yield_now();
        }
    }

    #[test]
    fn a_wait_for_a_future_record_syncs_only_that_one_and_a_cancelled_wait_none() {
        let dir = tempfile::tempdir().unwrap();
        let builder = Log::builder(dir.path()).durability(Durability::Written).sync_after(None);
        let log = builder.open().unwrap();
        let shipper = crate::replication::WalShipper::new(log.consumers());
        assert!(poll_once(&mut Box::pin(log.wait_durable_async(Seq::new(1000)))).is_pending());
        assert!(!shipper.wait_for("standby", Seq::new(1000), Duration::ZERO).unwrap());
        let mut waits = pin!(log.wait_durable_async(Seq::new(20)));
        assert!(poll_once(&mut waits).is_pending());
        (1..20).for_each(|_| _ = log.append("written").unwrap());
        assert_eq!(log.durable_seq(), Seq::NONE);
        log.append("awaited").unwrap();
        block_on(waits).unwrap();
        assert_eq!((log.metrics().separate_syncs, log.shared().watermarks.waiting()), (1, 0));
    }

    #[test]
    fn a_flush_without_a_thread_makes_all_durable() {
        let dir = tempfile::tempdir().unwrap();
        let log = open(&dir);
        assert_eq!(block_on(log.flush_async()).unwrap(), Seq::NONE);
        for n in 0..10_u8 {
            log.at(Durability::Queued).append([n]).unwrap();
        }
        assert_eq!(block_on(log.flush_async()).unwrap(), Seq::new(10));
        assert_eq!(log.durable_seq(), Seq::new(10));
    }

    #[test]
    fn closing_the_log_fails_a_wait_for_a_future_record() {
        let dir = tempfile::tempdir().unwrap();
        let log = open(&dir);
        let mut waits = pin!(log.wait_durable_async(Seq::new(1)));
        assert!(poll_once(&mut waits).is_pending());
        log.close().unwrap();
        assert!(matches!(block_on(waits), Err(Error::Closed)));
        assert!(matches!(block_on(log.wait_durable_async(Seq::new(1))), Err(Error::Closed)));
        assert!(matches!(log.wait_durable(Seq::new(1)), Err(Error::Closed)));
        assert_eq!(log.shared().watermarks.waiting(), 0, "a failed wait stays registered");
    }
}
