//! The ticket of an asynchronous append, for a new event or a duplicate.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

#[cfg(doc)]
use crate::Error;
use crate::wakers::budget::YieldPoint;
use crate::wakers::run_callback;
use crate::{Commit, Result};

/// The sequence number that stands for a duplicate.
pub(super) const DUPLICATE: u64 = 0;

/// The completion handle (ticket) of [`WalHandle::submit`](crate::wal::WalHandle::submit). Call
/// [`wait`](Self::wait), or `.await` it. Once the event is durable, it yields the sequence number,
/// or 0 for a duplicate. Dropping it does not cancel the append.
///
/// ```
/// use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
///
/// let dir = tempfile::tempdir()?;
/// let config = WalConfig { dir: dir.path().to_path_buf(), ..WalConfig::default() };
/// let (wal, _, _) = WalHandle::open(config)?;
/// let event = SignalEvent { entity_id: 1, signal_type: 0, weight: 1.0, timestamp_nanos: 5 };
/// let (first, second) = (wal.submit(event)?, wal.submit(event)?);
/// assert_eq!((first.seq(), second.seq()), (1, 0)); // known at once
/// assert_eq!((first.wait()?, second.wait()?), (1, 0));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
#[doc(alias = "ticket", alias = "completion")]
#[must_use = "the event is acknowledged only when the ticket is waited for"]
pub struct EventCommit {
    pub(super) seq: u64,
    /// The commit of the event, or for a duplicate one that covers all earlier events. `None` if
    /// those already have the requested durability.
    pub(super) commit: Option<Commit>,
    yield_point: YieldPoint,
}

impl EventCommit {
    pub(super) fn new(seq: u64, commit: Option<Commit>) -> EventCommit {
        EventCommit { seq, commit, yield_point: YieldPoint::default() }
    }

    /// The sequence number of the event, or 0 for a duplicate. It is final only once the ticket is
    /// done.
    ///
    /// Do not compare a duplicate's 0 with [`durable_seq`](crate::wal::WalHandle::durable_seq): the
    /// original may not be durable yet. Wait for the ticket, or pass the number to
    /// [`wait_durable`](crate::wal::WalHandle::wait_durable).
    pub fn seq(&self) -> u64 {
        self.seq
    }

    /// Blocks until the event is durable. Returns its sequence number, or 0 for a duplicate.
    ///
    /// # Errors
    ///
    /// [`Error::Poisoned`] with the root cause if a write or sync failed. A duplicate fails if an
    /// earlier event does.
    pub fn wait(&self) -> Result<u64> {
        self.commit.as_ref().map(Commit::wait).transpose().map(|_| self.seq)
    }

    /// Like [`wait`](Self::wait), but returns `None` if `timeout` expires.
    ///
    /// # Errors
    ///
    /// As [`wait`](Self::wait).
    pub fn wait_timeout(&self, timeout: Duration) -> Result<Option<u64>> {
        let Some(commit) = &self.commit else { return Ok(Some(self.seq)) };
        Ok(commit.wait_timeout(timeout)?.map(|_| self.seq))
    }

    /// Calls `callback` once with the result of [`wait`](Self::wait): on the acknowledging thread,
    /// or on this thread if the result is already known. A blocking call inside the callback fails
    /// with [`Error::InWaker`]; see [`Commit::on_done`].
    pub fn on_done(&self, callback: impl FnOnce(Result<u64>) + Send + 'static) {
        let seq = self.seq;
        match &self.commit {
            Some(commit) => commit.on_done(move |done| callback(done.map(|_| seq))),
            None => run_callback(|| callback(Ok(seq))),
        }
    }

    /// Whether the event, and every earlier one, is acknowledged. Stays false after a failure.
    pub fn is_done(&self) -> bool {
        self.commit.as_ref().is_none_or(Commit::is_done)
    }

    /// Whether the event is a duplicate.
    pub fn is_duplicate(&self) -> bool {
        self.seq == DUPLICATE
    }
}

impl Future for EventCommit {
    type Output = Result<u64>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<u64>> {
        let seq = self.seq;
        match &mut self.commit {
            Some(commit) => Pin::new(commit).poll(context).map_ok(|_| seq),
            None => self.yield_point.poll(context).map(|()| Ok(seq)),
        }
    }
}
