//! The methods of [`WalShipper`] that report and wait for what a follower has confirmed.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use crate::engine::consumer::confirmed::{Confirmed, Moment};
#[cfg(doc)]
use crate::engine::consumer::registry::Consumers;
use crate::error::Result;
#[cfg(doc)]
use crate::error::{Error, ReplicationError};
use crate::replication::confirm::{PAUSE_MAX, Wait};
use crate::replication::shipper::WalShipper;
use crate::seq::Seq;
use crate::sync::{now, park_timeout, thread};
use crate::wakers::budget::cooperate;
use crate::wakers::{may_block, waker_of};

impl WalShipper {
    /// The last record of the log that the follower `name` has acknowledged as durable; `None` if
    /// there is no such consumer. Records that were freed before a follower started count as
    /// acknowledged. Records that [`truncate_after`](crate::Log::truncate_after) replaced do not.
    ///
    /// The value is [`Seq::NONE`] while the replica is incomplete, after it has connected without
    /// the records that it once acknowledged, and for a consumer that is not a follower. If another
    /// shipper serves the follower, the value may be up to about 100 ms old.
    ///
    /// # Errors
    ///
    /// [`ReplicationError::Superseded`] if the follower has refused this log. Otherwise as
    /// [`Consumers::list`], and [`ConsumerError::Damaged`](crate::ConsumerError::Damaged).
    pub fn position(&self, name: &str) -> Result<Option<Seq>> {
        self.consumers.require_own_process()?;
        let confirmed = self.confirmations.of(&self.consumers, name, Seq::NONE)?;
        let Some(it) = confirmed else { return Ok(None) };
        Ok(Some(it.last_seq.min(self.consumers.uncut_since(it.at)?)))
    }

    /// Reports the progress of a copy that the program writes itself from a
    /// [`Feed`](crate::replication::Feed), such as an archive. From then on, this shipper answers
    /// [`wait_for`](Self::wait_for) and [`position`](Self::position) from these reports, and not
    /// from the cursor `name`. No follower may have that name.
    ///
    /// The copy durably has the records up to `last_seq`, and never had one before `start_seq`.
    /// `cuts` is [`Feed::cuts`](crate::replication::Feed::cuts) at a time when the feed had
    /// returned them. Returns the lowest record that a caller is still waiting for.
    ///
    /// Once the log has failed or is closed, a wait for a record that is not reported fails. If the
    /// copy stores its last records after that, report them and wait again.
    ///
    /// ```
    /// use std::time::Duration;
    /// use ringwal::replication::WalShipper;
    /// use ringwal::{ConsumerOptions, Log, Seq};
    ///
    /// let dir = tempfile::tempdir()?;
    /// let log = Log::open(dir.path())?;
    /// let shipper = WalShipper::new(log.consumers());
    /// let mut feed = log.consumers().feed("copy", ConsumerOptions::new(), None)?;
    /// let seq = log.append("one")?;
    /// let _update = feed.next(Duration::ZERO)?; // and store it
    /// shipper.acknowledge("copy", Seq::FIRST, feed.position().seq(), feed.cuts());
    /// assert!(shipper.wait_for("copy", seq, Duration::ZERO)?);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn acknowledge(&self, name: &str, start_seq: Seq, last_seq: Seq, cuts: u64) -> Option<Seq> {
        self.consumers.require_own_process().ok()?;
        let confirmed =
            Confirmed { start_seq, last_seq, at: Moment::Stored(cuts), is_shown: false };
        self.confirmations.report(&self.consumers, name, confirmed);
        self.confirmations.first_awaited(name)
    }

    /// Waits until the follower `name` durably has record `seq`, so that promoting its replica
    /// keeps the record. Returns false if `timeout` expires first. The follower need not exist yet.
    /// `name` may also be the consumer of an archiver.
    ///
    /// If the shipper is for [`Log::consumers`](crate::Log::consumers), the call makes the log sync
    /// the record, and prove that at once to a shipper or an archiver in another process.
    ///
    /// [`Seq::NONE`] stands for every record appended so far. An event log returns it for a
    /// duplicate, so waiting for the result of `append` also covers the original of a retried
    /// event. For a store, wait for `Seq::NONE` after the write.
    ///
    /// # Errors
    ///
    /// [`Error::Truncated`] if `truncate_after` removes the record, or if a raw log or an event log
    /// freed it before the follower started. [`Error::Closed`] or [`Error::Poisoned`] once the log
    /// has ended and the follower has disconnected.
    /// [`ConsumerError::InvalidName`](crate::ConsumerError::InvalidName)
    /// if no follower can have this name. Otherwise as [`position`](Self::position).
    pub fn wait_for(&self, name: &str, seq: Seq, timeout: Duration) -> Result<bool> {
        self.wait_unless(name, seq, timeout, &|| false)
    }

    /// Like [`wait_for`](Self::wait_for), but also returns false once `is_cancelled`. Whoever makes
    /// that true must call `wake_waits` afterwards.
    pub(crate) fn wait_unless(
        &self,
        name: &str,
        seq: Seq,
        timeout: Duration,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<bool> {
        may_block()?;
        let started = now();
        let waker = waker_of(thread::current());
        let mut wait = Wait::begin(&self.confirmations, &self.consumers, name, seq, None)?;
        // `None` until this thread has to sleep.
        let mut is_watched: Option<bool> = None;
        loop {
            let left = timeout.saturating_sub(now().duration_since(started));
            // The first poll is this thread's, because the copy may have the record now. That is
            // unlikely behind another wait, and each appender of a batch would read the same files.
            let polls = match is_watched {
                None => !wait.is_behind_another,
                Some(is_watched) => !is_watched,
            };
            if (polls || left.is_zero()) && wait.outcome(&waker).is_pending() {
                wait.poll();
            }
            if let Poll::Ready(outcome) = wait.outcome(&waker) {
                return outcome.map(|()| true);
            }
            // The waker is in place before this test, so a later cancellation finds it.
            if left.is_zero() || is_cancelled() {
                return Ok(false);
            }
            if is_watched.is_none() {
                is_watched = Some(!self.consumers.stored().is_simulated() && wait.watch().is_ok());
            }
            // Without a polling thread, this one keeps polling for itself.
            park_timeout(if is_watched == Some(true) { left } else { left.min(PAUSE_MAX) });
        }
    }

    /// The async form of [`wait_for`](Self::wait_for), for any number of tasks. It has no timeout:
    /// use the runtime's. Dropping the future cancels only the wait.
    ///
    /// ```
    /// use ringwal::replication::WalShipper;
    /// use ringwal::{Log, Result, Seq};
    ///
    /// async fn confirmed(log: &Log, shipper: &WalShipper, record: &[u8]) -> Result<Seq> {
    ///     let seq = log.append_async(record).await?;
    ///     shipper.wait_for_async("standby", seq).await?;
    ///     Ok(seq)
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// As [`wait_for`](Self::wait_for).
    pub async fn wait_for_async(&self, name: &str, seq: Seq) -> Result<()> {
        self.wait_unless_async(name, seq, Duration::MAX, || false).await.map(drop)
    }

    /// The async form of [`wait_unless`](Self::wait_unless).
    pub(crate) async fn wait_unless_async(
        &self,
        name: &str,
        seq: Seq,
        timeout: Duration,
        is_cancelled: impl Fn() -> bool,
    ) -> Result<bool> {
        let deadline = now().checked_add(timeout);
        let mut wait = Wait::begin(&self.confirmations, &self.consumers, name, seq, deadline)?;
        cooperate().await;
        poll_fn(|context| {
            self.consumers.require_own_process()?;
            let is_simulated = self.consumers.stored().is_simulated();
            let is_late = deadline.is_some_and(|deadline| deadline <= now());
            if is_simulated || is_late {
                wait.poll();
            }
            if let Poll::Ready(outcome) = wait.outcome(context.waker()) {
                return Poll::Ready(outcome.map(|()| true));
            }
            // The waker is in place before this test, so a later cancellation finds it.
            if is_late || is_cancelled() {
                return Poll::Ready(Ok(false));
            }
            if !is_simulated {
                wait.watch()?;
            } else if deadline.is_some() {
                // No timer would wake the task.
                context.waker().wake_by_ref();
            }
            self.consumers.stored().stepper().pending(context.waker(), None)
        })
        .await
    }

    /// Has each wait for `name` test whether it is cancelled.
    #[cfg(feature = "machine")]
    pub(crate) fn wake_waits(&self, name: &str) {
        self.confirmations.wake_all(name);
    }
}
