//! [`WalShipper`]: serves a log to its followers, and reports their positions.
//!
//! Threading: each call of `serve` runs one session on the caller's thread.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::engine::consumer::options::ConsumerOptions;
use crate::engine::consumer::registry::Consumers;
#[cfg(doc)]
use crate::error::ReplicationError;
use crate::error::Result;
use crate::replication::protocol::{REQUEST_BYTES_MAX, TIMEOUT_DEFAULT, WAIT_MAX};
use crate::replication::session::{Ack, Acks, Session, Step};
use crate::replication::transport::{Transport, timed_out};
use crate::seq::Seq;
use crate::wakers::may_block;

/// While batches flow, the cursor is synced at most this often.
const COMMIT_INTERVAL: Duration = Duration::from_millis(100);
/// How often `wait_for` reads the cursor of a follower that another process serves.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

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
    acks: Arc<Acks>,
}

impl WalShipper {
    /// A shipper for [`Log::consumers`](crate::Log::consumers), or for
    /// [`Builder::consumers`](crate::Builder::consumers) if another process writes the log.
    pub fn new(consumers: Consumers) -> WalShipper {
        let (options, timeout) = (ConsumerOptions::new(), TIMEOUT_DEFAULT);
        WalShipper { consumers, options, timeout, acks: Arc::default() }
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
        Session::new(self.consumers.clone(), self.options, Arc::clone(&self.acks))
    }

    /// Serves one follower until it ends the session. Call this on a thread for each connection.
    ///
    /// # Errors
    ///
    /// [`ReplicationError::Connection`] if the follower disappears or is silent for the timeout.
    /// [`ReplicationError::Protocol`], [`ReplicationError::Version`].
    /// [`ReplicationError::Refused`] for a new replica with the name of a consumer that has already
    /// read records. [`Error::Closed`](crate::Error::Closed) once the log is closed and all its
    /// records were sent. Otherwise as [`Consumers::open`]. The follower receives the error.
    pub fn serve(&self, mut transport: impl Transport) -> Result<()> {
        may_block()?;
        let mut session = self.session();
        let served = self.run(&mut session, &mut transport);
        let released = session.release();
        served.and(released)
    }

    fn run(&self, session: &mut Session, transport: &mut dyn Transport) -> Result<()> {
        let (mut committed, mut replied) = (Instant::now(), Instant::now());
        loop {
            let left = self.timeout.checked_sub(replied.elapsed()).ok_or_else(timed_out)?;
            match session.step(&transport.receive(REQUEST_BYTES_MAX, left)?, WAIT_MAX) {
                Step::Ignore => {}
                Step::Reply(reply, is_idle) => {
                    transport.send(reply, self.timeout)?;
                    // After the reply, so that this sync overlaps the follower's.
                    if is_idle || committed.elapsed() >= COMMIT_INTERVAL {
                        session.commit()?;
                        committed = Instant::now();
                    }
                    replied = Instant::now();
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
    /// If another shipper serves the follower, the value is about 100 ms old.
    ///
    /// # Errors
    ///
    /// As [`Consumers::list`], and [`ConsumerError::Damaged`](crate::ConsumerError::Damaged).
    pub fn position(&self, name: &str) -> Result<Option<Seq>> {
        let ack = self.acks.lock().get(name).copied();
        self.position_by(name, ack)
    }

    fn position_by(&self, name: &str, ack: Option<Ack>) -> Result<Option<Seq>> {
        match ack {
            Some((position, cuts)) => self.consumers.kept_of(position, cuts).map(Some),
            None => {
                self.consumers.cursor(name)?.map(|it| self.consumers.last_common(&it)).transpose()
            }
        }
    }

    /// Waits until the [`position`](Self::position) of `name` is at least `seq`. Returns false if
    /// `timeout` expires first. The follower need not exist yet.
    ///
    /// # Errors
    ///
    /// As [`position`](Self::position).
    pub fn wait_for(&self, name: &str, seq: Seq, timeout: Duration) -> Result<bool> {
        may_block()?;
        let started = Instant::now();
        loop {
            let ack = self.acks.lock().get(name).copied();
            let may_suffice = ack.is_none_or(|(position, _)| position.seq >= seq);
            if may_suffice && self.position_by(name, ack)?.is_some_and(|it| it >= seq) {
                return Ok(true);
            }
            let Some(left) = timeout.checked_sub(started.elapsed()).filter(|it| !it.is_zero())
            else {
                return Ok(false);
            };
            let acks = self.acks.lock();
            if acks.get(name).copied() == ack {
                drop(self.acks.changed.wait_timeout(acks, left.min(POLL_INTERVAL)));
            }
        }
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
            Step::Reply(reply, _) => Some(reply),
            Step::End(reply, _) => {
                self.0 = None;
                Some(reply)
            }
        }
    }

    /// Stores the last acknowledgement in the cursor, as [`WalShipper::serve`] does periodically.
    ///
    /// # Errors
    ///
    /// [`Error::Io`](crate::Error::Io).
    pub fn commit(&mut self) -> Result<()> {
        self.0.as_mut().map_or(Ok(()), Session::commit)
    }
}
