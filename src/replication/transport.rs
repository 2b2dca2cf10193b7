//! [`Transport`]: carries messages between a leader and a follower.

use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError, SendTimeoutError, Sender};

use crate::error::{Error, ReplicationError, Result};
use crate::replication::protocol::check_size;

/// One end of a connection that carries whole messages.
///
/// The two ends alternate: after sending a message, an end receives one before it sends again.
/// A transport may lose, repeat or delay messages. A lost message ends the session with a timeout,
/// and the follower continues on a new connection. A transport is not used again after an error.
///
/// The protocol has checksums, but no authentication or encryption. Those belong here.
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
}

impl<T: Transport + ?Sized> Transport for &mut T {
    fn send(&mut self, message: Vec<u8>, timeout: Duration) -> Result<()> {
        (**self).send(message, timeout)
    }

    fn receive(&mut self, bytes_max: usize, timeout: Duration) -> Result<Vec<u8>> {
        (**self).receive(bytes_max, timeout)
    }
}

pub(super) fn ended(reason: impl Into<String>) -> Error {
    ReplicationError::Connection { reason: reason.into() }.into()
}

pub(super) fn closed() -> Error {
    ended("the peer closed it")
}

pub(super) fn timed_out() -> Error {
    ended("the peer did not respond within the timeout")
}

/// Waits for the next item of a channel that stands for a connection.
pub(super) fn next_of<T>(channel: &Receiver<T>, timeout: Duration) -> Result<T> {
    channel.recv_timeout(timeout).map_err(|error| match error {
        RecvTimeoutError::Timeout => timed_out(),
        RecvTimeoutError::Disconnected => closed(),
    })
}

/// A [`Transport`] between two threads. Dropping one end closes the connection. The
/// [module](crate::replication) has an example.
#[derive(Debug)]
pub struct InProcessTransport {
    outgoing: Sender<Vec<u8>>,
    incoming: Receiver<Vec<u8>>,
}

impl InProcessTransport {
    /// The two ends of a new connection.
    pub fn pair() -> (InProcessTransport, InProcessTransport) {
        let (there, back) = (crossbeam_channel::bounded(1), crossbeam_channel::bounded(1));
        let near = InProcessTransport { outgoing: there.0, incoming: back.1 };
        (near, InProcessTransport { outgoing: back.0, incoming: there.1 })
    }
}

impl Transport for InProcessTransport {
    fn send(&mut self, message: Vec<u8>, timeout: Duration) -> Result<()> {
        self.outgoing.send_timeout(message, timeout).map_err(|error| match error {
            SendTimeoutError::Timeout(_) => timed_out(),
            SendTimeoutError::Disconnected(_) => closed(),
        })
    }

    fn receive(&mut self, bytes_max: usize, timeout: Duration) -> Result<Vec<u8>> {
        let message = next_of(&self.incoming, timeout)?;
        check_size(message.len(), bytes_max).map(|()| message)
    }
}
