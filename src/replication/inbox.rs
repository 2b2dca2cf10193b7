//! [`Inbox`]: the messages that have arrived at one end of a connection, within a bound on memory.
//!
//! Threading: one thread receives, and any thread may deliver. The lock is a leaf.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use crate::error::Result;
use crate::replication::patience::{Patience, closed};
use crate::sync::plain::{Condvar, Mutex, MutexGuard};
use crate::sync::{Process, park_timeout, thread};
use crate::wakers::waker_of;

/// A delivery waits while the inbox holds this much, so it never holds more than that and one
/// message.
const BYTES_MAX: usize = 8 << 20;
/// What a message counts for besides its bytes. This also limits the number of small messages.
const MESSAGE_BYTES: usize = 4096;

/// The receiving end. Dropping it fails all later deliveries.
#[derive(Debug, Default)]
pub(super) struct Inbox(Arc<Shared>);

/// The delivering end. Dropping it closes the connection after the messages that have arrived.
#[derive(Debug)]
pub(super) struct Inlet(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    queue: Mutex<Queue>,
    not_full: Condvar,
    process: Process,
}

#[derive(Debug, Default)]
struct Queue {
    messages: VecDeque<Result<Vec<u8>>>,
    bytes: usize,
    is_closed: bool,
    receiver: Option<Waker>,
}

fn weight(message: &Result<Vec<u8>>) -> usize {
    MESSAGE_BYTES + message.as_ref().map_or(0, Vec::len)
}

impl Shared {
    fn close(&self) {
        // In a forked child, the lock may be held forever.
        if self.process.is_forked() {
            return;
        }
        let mut queue = self.queue.lock();
        queue.is_closed = true;
        self.not_full.notify_all();
        wake_receiver(queue);
    }
}

fn wake_receiver(mut queue: MutexGuard<'_, Queue>) {
    let receiver = queue.receiver.take();
    // The lock is released first, because the receiver takes it as soon as it wakes.
    drop(queue);
    if let Some(receiver) = receiver {
        receiver.wake();
    }
}

impl Inbox {
    pub(super) fn inlet(&self) -> Inlet {
        Inlet(Arc::clone(&self.0))
    }

    /// Fails in a forked child.
    pub(super) fn require_own_process(&self) -> Result<()> {
        self.0.process.require_own(Path::new(""))
    }

    /// The number of calls of [`take`](Self::take) that would not wait. If it is 0, the next
    /// message unparks this thread.
    pub(super) fn arrived(&self) -> usize {
        let mut queue = self.0.queue.lock();
        let count = queue.messages.len() + usize::from(queue.is_closed);
        if count == 0 {
            queue.receiver = Some(waker_of(thread::current()));
        }
        count
    }

    /// Waits for the next message.
    pub(super) fn take(&self, timeout: Duration) -> Result<Vec<u8>> {
        let mut patience = Patience::new(timeout);
        while self.arrived() == 0 {
            patience.spend()?;
            park_timeout(patience.next_wait());
        }
        let mut queue = self.0.queue.lock();
        let message = queue.messages.pop_front().ok_or_else(closed)?;
        if queue.bytes >= BYTES_MAX {
            self.0.not_full.notify_all();
        }
        queue.bytes -= weight(&message);
        message
    }
}

impl Inlet {
    /// Adds a message, or the error that ends the connection. Waits while the inbox is full.
    pub(super) fn deliver(&self, message: Result<Vec<u8>>, timeout: Duration) -> Result<()> {
        let mut queue = self.0.queue.lock();
        let mut patience = Patience::new(timeout);
        while queue.bytes >= BYTES_MAX && !queue.is_closed {
            patience.spend()?;
            queue = self.0.not_full.wait_timeout(queue, patience.next_wait());
        }
        if queue.is_closed {
            return Err(closed());
        }
        queue.bytes += weight(&message);
        queue.messages.push_back(message);
        wake_receiver(queue);
        Ok(())
    }
}

impl Drop for Inbox {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl Drop for Inlet {
    fn drop(&mut self) {
        self.0.close();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_inbox_holds_a_limited_number_of_bytes_and_of_messages() {
        for (bytes, expected) in [(0, 2048), (3 << 20, 3), (20 << 20, 1)] {
            let inbox = Inbox::default();
            let inlet = inbox.inlet();
            let deliver = || inlet.deliver(Ok(vec![0; bytes]), Duration::ZERO).is_ok();
            assert_eq!((0..10_000).take_while(|_| deliver()).count(), expected);
            assert_eq!(inbox.take(Duration::ZERO).unwrap().len(), bytes);
            assert!(deliver());
        }
    }

    #[test]
    fn messages_that_have_arrived_outlive_the_sender() {
        let inbox = Inbox::default();
        inbox.inlet().deliver(Ok(b"last".to_vec()), Duration::ZERO).unwrap();
        assert_eq!(inbox.take(Duration::MAX).unwrap(), b"last");
        assert!(inbox.take(Duration::MAX).unwrap_err().to_string().contains("closed"));
    }
}
