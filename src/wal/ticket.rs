//! `EventCommit`, the ticket of an asynchronous append: for the event itself or for a duplicate.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

#[cfg(doc)]
use crate::Error;
use crate::wakers::run_foreign;
use crate::{Commit, Result};

/// The sequence number that stands for a duplicate.
pub(super) const DUPLICATE: u64 = 0;

/// The ticket of [`WalHandle::submit`](crate::wal::WalHandle::submit): wait for it
/// with [`wait`](Self::wait) or `.await` it in any runtime. It yields the sequence number, or 0
/// for a duplicate, once the event is durable. Dropping it cancels nothing.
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
#[must_use = "the event is acknowledged only when the ticket is waited for"]
pub struct EventCommit {
    pub(super) seq: u64,
    /// Of the event's record, or of the equal event's before it. `None` if that is durable.
    pub(super) commit: Option<Commit>,
}

impl EventCommit {
    /// The sequence number of the event, or 0 for a duplicate. It counts only once the ticket is
    /// done.
    pub fn seq(&self) -> u64 {
        self.seq
    }

    /// Blocks until the event is durable. Returns its sequence number, or 0 for a duplicate.
    ///
    /// # Errors
    ///
    /// [`Error::Poisoned`] with the root cause when a write or sync failed.
    /// A duplicate fails with the error of the first event.
    pub fn wait(&self) -> Result<u64> {
        self.commit.as_ref().map(Commit::wait).transpose().map(|_| self.seq)
    }

    /// Like [`wait`](Self::wait), for at most `timeout`; `None` when it passed.
    ///
    /// # Errors
    ///
    /// As [`wait`](Self::wait).
    pub fn wait_timeout(&self, timeout: Duration) -> Result<Option<u64>> {
        let Some(commit) = &self.commit else { return Ok(Some(self.seq)) };
        Ok(commit.wait_timeout(timeout)?.map(|_| self.seq))
    }

    /// Calls `callback` once, with what [`wait`](Self::wait) would return, when that is known: on
    /// the thread that acknowledges, or on this one if it is known already. What would block in it
    /// is an error ([`Error::InWaker`]); see [`Commit::on_done`].
    ///
    /// ```
    /// use std::sync::mpsc::channel;
    /// use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
    ///
    /// let dir = tempfile::tempdir()?;
    /// let config = WalConfig { dir: dir.path().to_path_buf(), ..WalConfig::default() };
    /// let (wal, _, _) = WalHandle::open(config)?;
    /// let event = SignalEvent { entity_id: 1, signal_type: 0, weight: 1.0, timestamp_nanos: 5 };
    /// let (sender, acknowledged) = channel();
    /// wal.submit(event)?.on_done(move |outcome| sender.send(outcome).unwrap());
    /// assert_eq!(acknowledged.recv()??, 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn on_done(&self, callback: impl FnOnce(Result<u64>) + Send + 'static) {
        let seq = self.seq;
        match &self.commit {
            Some(commit) => commit.on_done(move |done| callback(done.map(|_| seq))),
            None => run_foreign(|| callback(Ok(seq))),
        }
    }

    /// Whether the event, or the first event of a duplicate, is acknowledged. Stays false after a
    /// failure.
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
            None => Poll::Ready(Ok(seq)),
        }
    }
}
