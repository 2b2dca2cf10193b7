//! [`WalShipper`]: serves a log to its followers, and reports their positions.
//!
//! Threading: each call of `serve` runs one session on the caller's thread.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use crate::engine::consumer::options::ConsumerOptions;
use crate::engine::consumer::registry::Consumers;
use crate::error::Result;
#[cfg(doc)]
use crate::error::{Error, ReplicationError};
use crate::replication::confirm::{Confirmations, POLL_INTERVAL, Wait};
use crate::replication::protocol::{REQUEST_BYTES_MAX, TIMEOUT_DEFAULT, WAIT_MAX};
use crate::replication::session::{Session, Step};
use crate::replication::transport::{Patience, Transport};
use crate::seq::Seq;
use crate::sync::{park_timeout, thread};
use crate::wakers::budget::cooperate;
use crate::wakers::{may_block, waker_of};

/// While batches flow, the cursor is synced at most this often.
const COMMIT_INTERVAL: Duration = Duration::from_millis(100);
/// The other consumers' cursors are sent at most this often, unless a retention point needs them.
const CURSORS_INTERVAL: Duration = Duration::from_millis(500);

/// Serves a log's durable batches to [`Follower`](crate::replication::Follower)s. Clones share
/// what the followers have acknowledged. The [module](crate::replication) has an example.
///
/// Each follower is a [named consumer](crate::manual::consumers), so the log keeps the records that
/// it still needs, up to the consumer's limits. Appends never wait for a follower. A peer that can
/// connect can read the whole log and create consumers.
#[derive(Clone, Debug)]
pub struct WalShipper {
    consumers: Consumers,
    options: ConsumerOptions,
    timeout: Duration,
    confirmations: Arc<Confirmations>,
}

impl WalShipper {
    /// A shipper for [`Log::consumers`](crate::Log::consumers), or for
    /// [`Builder::consumers`](crate::Builder::consumers) if another process writes the log.
    pub fn new(consumers: Consumers) -> WalShipper {
        let (options, timeout) = (ConsumerOptions::new(), TIMEOUT_DEFAULT);
        WalShipper { consumers, options, timeout, confirmations: Arc::default() }
    }

    /// The limits to store with each follower's consumer. The start is ignored.
    #[must_use]
    pub fn options(self, options: ConsumerOptions) -> WalShipper {
        WalShipper { options, ..self }
    }

    /// The longest time to send or receive one message; 30 seconds by default.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> WalShipper {
        WalShipper { timeout, ..self }
    }

    fn session(&self) -> Session {
        Session::new(self.consumers.clone(), self.options, Arc::clone(&self.confirmations))
    }

    /// Serves one follower until it ends the session. Call this on a thread for each connection.
    ///
    /// # Errors
    ///
    /// [`ReplicationError::Connection`] if the follower disappears or is silent for the timeout.
    /// [`ReplicationError::Protocol`], [`ReplicationError::Version`].
    /// [`ReplicationError::Refused`] for a new replica with the name of another
    /// consumer. [`Error::Closed`] once the log is closed and all its
    /// records were sent. Otherwise as [`Consumers::open`]. The follower receives the error.
    pub fn serve(&self, mut transport: impl Transport) -> Result<()> {
        may_block()?;
        let mut session = self.session();
        let served = self.run(&mut session, &mut transport);
        let released = session.release();
        served.and(released)
    }

    fn run(&self, session: &mut Session, transport: &mut dyn Transport) -> Result<()> {
        let [mut committed, mut cursors_read] = [Instant::now(); 2];
        let mut patience = Patience::new(self.timeout);
        loop {
            if cursors_read.elapsed() >= CURSORS_INTERVAL {
                (session.are_cursors_due, cursors_read) = (true, Instant::now());
            }
            match session.step(&transport.receive(REQUEST_BYTES_MAX, patience.left)?, WAIT_MAX) {
                Step::Ignore => patience.spend()?,
                Step::Reply { bytes, is_idle } => {
                    transport.send(bytes, self.timeout)?;
                    // After the reply, so that this sync overlaps the follower's.
                    if is_idle || committed.elapsed() >= COMMIT_INTERVAL {
                        session.commit()?;
                        committed = Instant::now();
                    }
                    patience = Patience::new(self.timeout);
                }
                Step::End(reply, result) => {
                    let sent = transport.send(reply, self.timeout);
                    return result.and(sent);
                }
            }
        }
    }

    /// The last record of the log that the follower `name` has acknowledged as durable; `None` if
    /// there is no such consumer. Records that were freed before a follower started count as
    /// acknowledged. Records that [`truncate_after`](crate::Log::truncate_after) replaced do not.
    ///
    /// The value is [`Seq::NONE`] while the replica is incomplete, after it has connected without
    /// the records that it once acknowledged, and for a consumer that is not a follower. If another
    /// shipper serves the follower, the value is about 100 ms old.
    ///
    /// # Errors
    ///
    /// [`ReplicationError::Superseded`] if the follower has refused this log. Otherwise as
    /// [`Consumers::list`], and [`ConsumerError::Damaged`](crate::ConsumerError::Damaged).
    pub fn position(&self, name: &str) -> Result<Option<Seq>> {
        let Some(it) = self.confirmations.of(&self.consumers, name)? else { return Ok(None) };
        Ok(Some(it.last_seq.min(self.consumers.uncut_since(it.at)?)))
    }

    /// Waits until the follower `name` durably has record `seq`, so that promoting its replica
    /// keeps the record. Returns false if `timeout` expires first. The follower need not exist yet.
    /// If the log is open in this process, the call makes it sync the record.
    ///
    /// [`Seq::NONE`] stands for every record appended so far. An event log returns it for a
    /// duplicate, so waiting for the result of `append` also covers the original of a retried
    /// event. For a store, wait for `Seq::NONE` after the write.
    ///
    /// # Errors
    ///
    /// [`Error::Truncated`] if `truncate_after` removes the record, or if a raw log or an event log
    /// freed it before the follower started. [`Error::Closed`] once the log is closed and the
    /// follower has disconnected. [`ConsumerError::InvalidName`](crate::ConsumerError::InvalidName)
    /// if no follower can have this name. Otherwise as [`position`](Self::position).
    pub fn wait_for(&self, name: &str, seq: Seq, timeout: Duration) -> Result<bool> {
        may_block()?;
        let (started, waker) = (Instant::now(), waker_of(thread::current()));
        let wait = Wait::begin(&self.confirmations, &self.consumers, name, seq, None)?;
        loop {
            if wait.outcome(&waker).is_pending() {
                wait.poll();
            }
            match (wait.outcome(&waker), timeout.saturating_sub(started.elapsed())) {
                (Poll::Ready(outcome), _) => return outcome.map(|()| true),
                (Poll::Pending, Duration::ZERO) => return Ok(false),
                (Poll::Pending, left) => park_timeout(left.min(POLL_INTERVAL)),
            }
        }
    }

    /// The async form of [`wait_for`](Self::wait_for), for any runtime and any number of tasks. It
    /// has no timeout: use the runtime's. Dropping the future cancels only the wait.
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
        self.wait_until(name, seq, None).await.map(drop)
    }

    /// Like [`wait_for_async`](Self::wait_for_async), but returns false after `timeout`.
    pub(crate) async fn wait_until(
        &self,
        name: &str,
        seq: Seq,
        timeout: Option<Duration>,
    ) -> Result<bool> {
        let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        let mut wait = Wait::begin(&self.confirmations, &self.consumers, name, seq, deadline)?;
        cooperate().await;
        poll_fn(|context| {
            let is_simulated = self.consumers.is_simulated();
            let is_late = deadline.is_some_and(|deadline| deadline <= Instant::now());
            if is_simulated || is_late {
                wait.poll();
            }
            match wait.outcome(context.waker()) {
                Poll::Ready(outcome) => Poll::Ready(outcome.map(|()| true)),
                Poll::Pending if is_late => Poll::Ready(Ok(false)),
                Poll::Pending if is_simulated => Poll::Pending,
                Poll::Pending => {
                    wait.watch()?;
                    Poll::Pending
                }
            }
        })
        .await
    }

    /// A session that the caller drives, for a simulation on one thread.
    #[cfg(feature = "sim")]
    pub fn session_sim(&self) -> SimSession {
        SimSession(Some(self.session()))
    }
}

/// The leader's side of a connection, without a transport or a clock. Dropping it commits nothing,
/// as if its process was killed.
#[cfg(feature = "sim")]
#[derive(Debug)]
pub struct SimSession(Option<Session>);

#[cfg(feature = "sim")]
impl SimSession {
    /// Handles one request without waiting. `None` if it is ignored, or the session has ended.
    pub fn reply(&mut self, request: &[u8]) -> Option<Vec<u8>> {
        match self.0.as_mut()?.step(request, Duration::ZERO) {
            Step::Ignore => None,
            Step::Reply { bytes, .. } => Some(bytes),
            Step::End(reply, _) => {
                self.0 = None;
                Some(reply)
            }
        }
    }

    /// Stores the last acknowledgement in the cursor, and lets the next update carry the other
    /// cursors, as [`WalShipper::serve`] does periodically.
    ///
    /// # Errors
    ///
    /// [`Error::Io`].
    pub fn commit(&mut self) -> Result<()> {
        self.0.iter_mut().for_each(|session| session.are_cursors_due = true);
        self.0.as_mut().map_or(Ok(()), Session::commit)
    }
}
