//! [`WalShipper`]: serves a log to its followers, and reports their positions.
//!
//! Threading: each call of `serve` runs one session on the caller's thread.

mod serve;
mod wait;

use std::sync::Arc;
use std::time::Duration;

use crate::engine::consumer::options::ConsumerOptions;
use crate::engine::consumer::registry::Consumers;
use crate::error::Result;
#[cfg(doc)]
use crate::error::{Error, ReplicationError};
use crate::replication::confirm::Confirmations;
use crate::replication::protocol::TIMEOUT_DEFAULT;
use crate::replication::session::Session;
#[cfg(feature = "sim")]
use crate::replication::session::Step;
use crate::replication::transport::Transport;
use crate::wakers::may_block;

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
        let options = ConsumerOptions::new();
        let timeout = TIMEOUT_DEFAULT;
        let confirmations = Arc::default();
        WalShipper { consumers, options, timeout, confirmations }
    }

    /// The limits to store with each follower's consumer; 1 GiB and seven days for a new one by
    /// default. The start is ignored.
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
    /// [`ReplicationError::Connection`] if the follower disappears or is silent for the timeout,
    /// or if a message is damaged after the greeting.
    /// [`ReplicationError::Protocol`], [`ReplicationError::Version`].
    /// [`ReplicationError::Refused`] for a new replica with the name of another
    /// consumer. [`Error::Closed`] once the log is closed and all its
    /// records were sent. Otherwise as [`Consumers::open`]. The follower receives the error.
    pub fn serve(&self, mut transport: impl Transport) -> Result<()> {
        self.consumers.require_own_process()?;
        may_block()?;
        let mut session = self.session();
        let served = serve::run(&mut session, &mut transport, self.timeout);
        // The last acknowledgement is stored even after an error, which is then the one to report.
        let released = session.release();
        served.and(released)
    }

    /// A session that the caller drives, for a simulation on one thread. Unstable.
    #[cfg(feature = "sim")]
    #[doc(hidden)]
    pub fn stepped_session(&self) -> SimSession {
        SimSession(Some(self.session()))
    }
}

/// The leader's side of a connection, without a transport or a clock. Dropping it commits nothing,
/// as if its process was killed.
#[cfg(feature = "sim")]
#[doc(hidden)]
#[derive(Debug)]
pub struct SimSession(Option<Session>);

#[cfg(feature = "sim")]
impl SimSession {
    /// Handles one request without waiting. `None` if it is ignored, or the session has ended.
    pub fn reply(&mut self, request: &[u8]) -> Option<Vec<u8>> {
        match self.0.as_mut()?.step(request, Duration::ZERO) {
            Step::Ignore => None,
            Step::Stream => unreachable!("a session without a transport is not duplex"),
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
        let Some(session) = &mut self.0 else { return Ok(()) };
        session.are_cursors_due = true;
        session.commit()
    }
}
