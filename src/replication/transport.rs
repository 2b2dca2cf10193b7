//! [`Transport`]: carries messages between a leader and a follower.

use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, SendTimeoutError, Sender};

use crate::error::{Error, ReplicationError, Result};
use crate::replication::protocol::check_size;

/// One end of a connection that carries whole messages.
///
/// The two ends alternate: after sending a message, an end receives one before it sends again.
/// A transport may lose, repeat or delay messages. A lost message ends the session with a timeout,
/// and the follower continues on a new connection. A transport is not used again after an error.
///
/// Time during which the process did not run should not count toward a timeout. The transports of
/// this crate count at most an eighth of the timeout for each such pause.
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

/// What is left of a timeout.
pub(super) struct Patience {
    pub(super) left: Duration,
    /// The longest wait, and the most that one wait counts for.
    slice: Duration,
    since: Instant,
}

impl Patience {
    pub(super) fn new(timeout: Duration) -> Patience {
        let slice = (timeout / 8).max(Duration::from_nanos(1));
        Patience { left: timeout, slice, since: Instant::now() }
    }

    /// Counts the time since the last call, and fails once none is left.
    pub(super) fn spend(&mut self) -> Result<()> {
        // The clock runs on while the process is stopped or its virtual machine is paused, and so
        // does the peer. Its reply is then already waiting, for a thread that was stopped as well.
        let waited = std::mem::replace(&mut self.since, Instant::now()).elapsed();
        self.left = self.left.saturating_sub(waited.min(self.slice));
        match self.left {
            Duration::ZERO => Err(ended("the peer did not respond within the timeout")),
            _ => Ok(()),
        }
    }
}

/// Waits for the next item of a channel that stands for a connection.
pub(super) fn next_of<T>(channel: &Receiver<T>, timeout: Duration) -> Result<T> {
    let mut patience = Patience::new(timeout);
    loop {
        match channel.recv_timeout(patience.slice.min(patience.left)) {
            Err(RecvTimeoutError::Timeout) => patience.spend()?,
            received => return received.map_err(|_| closed()),
        }
    }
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
    fn send(&mut self, mut message: Vec<u8>, timeout: Duration) -> Result<()> {
        let mut patience = Patience::new(timeout);
        loop {
            match self.outgoing.send_timeout(message, patience.slice.min(patience.left)) {
                Err(SendTimeoutError::Timeout(unsent)) => message = unsent,
                sent => return sent.map_err(|_| closed()),
            }
            patience.spend()?;
        }
    }

    fn receive(&mut self, bytes_max: usize, timeout: Duration) -> Result<Vec<u8>> {
        let message = next_of(&self.incoming, timeout)?;
        check_size(message.len(), bytes_max).map(|()| message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_of_any_length_costs_an_eighth_of_the_timeout() {
        let mut patience = Patience::new(Duration::from_millis(8));
        let mut pause = || {
            patience.since -= Duration::from_secs(1);
            patience.spend().is_ok()
        };
        assert_eq!((0..20).take_while(|_| pause()).count(), 7);
    }
}
