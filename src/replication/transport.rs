//! [`Transport`]: carries messages between a leader and a follower.

use std::time::Duration;

#[cfg(doc)]
use crate::error::ReplicationError;
use crate::error::Result;
use crate::replication::inbox::{Inbox, Inlet};
use crate::replication::protocol::check_size;

/// One end of a connection that carries whole messages.
///
/// The two ends alternate: after sending a message, an end receives one before it sends again.
/// A transport may lose, repeat or delay messages. A lost message ends the session with a timeout,
/// and the follower continues on a new connection. A transport is not used again after an error.
///
/// Only [`InProcessTransport`] and [`StreamTransport::from_halves`] carry several updates at once.
/// On any other transport, each update costs a round trip.
///
/// Time during which the process did not run should not count toward a timeout. The transports of
/// this crate count at most an eighth of the timeout for each such pause.
///
/// The protocol has checksums, but no authentication or encryption. Those belong here.
///
/// [`StreamTransport::from_halves`]: crate::replication::StreamTransport::from_halves
pub trait Transport {
    /// Sends a message.
    ///
    /// # Errors
    ///
    /// [`ReplicationError::Connection`] if the connection has ended or `timeout` expires.
    fn send(&mut self, message: Vec<u8>, timeout: Duration) -> Result<()>;

    /// Waits for the next message. All calls on one end pass the same `bytes_max`.
    ///
    /// # Errors
    ///
    /// As [`send`](Self::send), and [`ReplicationError::Protocol`] if the peer sends more than
    /// `bytes_max` bytes, or something that is not a message.
    fn receive(&mut self, bytes_max: usize, timeout: Duration) -> Result<Vec<u8>>;

    #[doc(hidden)]
    fn duplex(&mut self) -> Option<&mut dyn Duplex> {
        None
    }
}

impl<T: Transport + ?Sized> Transport for &mut T {
    fn send(&mut self, message: Vec<u8>, timeout: Duration) -> Result<()> {
        (**self).send(message, timeout)
    }

    fn receive(&mut self, bytes_max: usize, timeout: Duration) -> Result<Vec<u8>> {
        (**self).receive(bytes_max, timeout)
    }

    fn duplex(&mut self) -> Option<&mut dyn Duplex> {
        (**self).duplex()
    }
}

/// A connection that carries messages in both directions at once, in order, and loses none.
///
/// The trait is not exported, so only the transports of this crate are duplex.
pub trait Duplex {
    /// The number of calls of `receive` that would not wait. If it is 0, the next message unparks
    /// this thread.
    fn arrived(&self) -> usize;

    /// Sends a message on this thread, and so without a timeout. With it, the peer must have at
    /// most [`BUFFERED_BYTES`] left to read.
    fn send_buffered(&mut self, message: Vec<u8>) -> Result<()>;

    /// Begins to send a message. Until [`wait_sent`](Self::wait_sent) returns true, the caller may
    /// receive, but not send.
    fn begin_send(&mut self, message: Vec<u8>, timeout: Duration) -> Result<()>;

    /// Waits up to `wait` for that message to be sent, and returns whether it is.
    fn wait_sent(&mut self, wait: Duration) -> Result<bool>;
}

/// Every pipe and socket accepts this many bytes, and their framing, while nobody reads them.
const BUFFERED_BYTES: u64 = 3 << 10;

/// Whether a message can be sent without blocking, if the peer may not have read `unread` bytes.
pub(super) fn fits_buffer(unread: u64, message: &[u8]) -> bool {
    unread + message.len() as u64 <= BUFFERED_BYTES
}

/// Sends a message on a duplex connection, of which the peer may not have read `unread` bytes.
pub(super) fn send_after(
    transport: &mut dyn Transport,
    unread: u64,
    message: Vec<u8>,
    timeout: Duration,
) -> Result<()> {
    // A write that cannot block needs no timeout. That saves waking the thread that writes, which
    // takes a third as long as the sync of a fast disk.
    match transport.duplex() {
        Some(duplex) if fits_buffer(unread, &message) => duplex.send_buffered(message),
        _ => transport.send(message, timeout),
    }
}

/// A [`Transport`] between two threads. Dropping one end closes the connection. The
/// [module](crate::replication) has an example.
#[derive(Debug)]
pub struct InProcessTransport {
    outgoing: Inlet,
    incoming: Inbox,
}

impl InProcessTransport {
    /// The two ends of a new connection.
    pub fn pair() -> (InProcessTransport, InProcessTransport) {
        let near = Inbox::default();
        let far = Inbox::default();
        let to_near = near.inlet();
        let to_far = far.inlet();
        let near = InProcessTransport { outgoing: to_far, incoming: near };
        (near, InProcessTransport { outgoing: to_near, incoming: far })
    }
}

impl Transport for InProcessTransport {
    fn send(&mut self, message: Vec<u8>, timeout: Duration) -> Result<()> {
        self.incoming.require_own_process()?;
        self.outgoing.deliver(Ok(message), timeout)
    }

    fn receive(&mut self, bytes_max: usize, timeout: Duration) -> Result<Vec<u8>> {
        self.incoming.require_own_process()?;
        let message = self.incoming.take(timeout)?;
        check_size(message.len(), bytes_max)?;
        Ok(message)
    }

    fn duplex(&mut self) -> Option<&mut dyn Duplex> {
        self.incoming.require_own_process().ok()?;
        Some(self)
    }
}

impl Duplex for InProcessTransport {
    fn arrived(&self) -> usize {
        self.incoming.arrived()
    }

    fn send_buffered(&mut self, message: Vec<u8>) -> Result<()> {
        self.send(message, Duration::ZERO)
    }

    fn begin_send(&mut self, message: Vec<u8>, timeout: Duration) -> Result<()> {
        // This waits only for the peer to take a message, which it does after each that it sends.
        self.send(message, timeout)
    }

    fn wait_sent(&mut self, _: Duration) -> Result<bool> {
        Ok(true)
    }
}
