//! [`Link`]: the follower's end of a connection. It matches replies with requests.

use std::time::Duration;

use crate::engine::read::position::Position;
use crate::error::{ReplicationError, Result};
use crate::replication::patience::{Patience, ended};
use crate::replication::protocol::{
    EXTENDED_ID, REPLY_BYTES_MAX, Reply, Request, STREAM_ID, WAIT_MAX, violation,
};
use crate::replication::transport::{Transport, send_after};

pub(super) struct Link<'a> {
    transport: &'a mut dyn Transport,
    timeout: Duration,
    /// The id of the last request, and of the last one that the leader is known to have read.
    id: u64,
    read_id: u64,
    /// Whether a request has yet to be answered.
    pub(super) is_waiting: bool,
    /// Whether the last reply was a streamed update.
    pub(super) is_streaming: bool,
    streamed_bytes: u64,
    /// The messages that had arrived with the first update of the group, and are still unread.
    left_in_group: usize,
}

impl<'a> Link<'a> {
    pub(super) fn new(transport: &'a mut dyn Transport, timeout: Duration) -> Link<'a> {
        Link {
            transport,
            timeout,
            id: EXTENDED_ID - 1,
            read_id: 0,
            is_waiting: false,
            is_streaming: false,
            streamed_bytes: 0,
            left_in_group: 0,
        }
    }

    /// Makes every later fetch ask for a stream, if the transport can carry one.
    pub(super) fn offer_stream(&mut self) {
        if self.transport.duplex().is_some() {
            self.id = STREAM_ID;
        }
    }

    pub(super) fn send(&mut self, request: &Request) -> Result<()> {
        self.id += 1;
        self.is_waiting = true;
        self.transport.send(request.encode(self.id), self.timeout)
    }

    /// The reply to the last request, or the next update of a stream. A refusal is an error.
    pub(super) fn receive(&mut self) -> Result<Reply> {
        let timeout = self.timeout.saturating_add(WAIT_MAX);
        let mut patience = Patience::new(timeout);
        loop {
            let message = self.transport.receive(REPLY_BYTES_MAX, patience.left)?;
            let bytes = message.len() as u64;
            match Reply::decode(message)? {
                // A refusal ends the session, and has a guessed id if the request was unreadable.
                (_, Reply::Refused { is_retryable: true, text }) => {
                    return Err(ended(format!("the leader is not ready: {text}")));
                }
                (_, Reply::Refused { text: reason, .. }) => {
                    return Err(ReplicationError::Refused { reason }.into());
                }
                // These were on their way when the follower ended the stream.
                (_, Reply::Update { update, .. }) if self.is_streaming && self.is_waiting => {
                    match update.batches {
                        Some(_) => patience = Patience::new(timeout),
                        None => patience.spend()?,
                    }
                }
                (id, reply @ Reply::Update { is_streamed: true, .. }) => {
                    return self.count_streamed(id, bytes).map(|()| reply);
                }
                (id, _) if id != self.id => patience.spend()?,
                (_, reply) => {
                    self.is_waiting = false;
                    self.is_streaming = false;
                    self.left_in_group = 0;
                    return Ok(reply);
                }
            }
        }
    }

    fn count_streamed(&mut self, id: u64, bytes: u64) -> Result<()> {
        let is_offered = (STREAM_ID..=self.id).contains(&id);
        let duplex = self.transport.duplex().filter(|_| is_offered);
        let duplex = duplex.ok_or_else(|| violation("it began a stream that nobody asked for"))?;
        // Later arrivals form the next group, so that a busy leader cannot put off the sync.
        self.left_in_group = self.left_in_group.checked_sub(1).unwrap_or_else(|| duplex.arrived());
        self.read_id = id;
        self.is_waiting = false;
        self.is_streaming = true;
        self.streamed_bytes += bytes;
        Ok(())
    }

    pub(super) fn call(&mut self, request: &Request) -> Result<Reply> {
        self.send(request).and_then(|()| self.receive())
    }

    /// Whether the next update can share the sync of the last one.
    pub(super) fn has_more_in_group(&self) -> bool {
        self.left_in_group > 0
    }

    /// Acknowledges all streamed updates so far.
    pub(super) fn acknowledge(&mut self, durable: Position, is_complete: bool) -> Result<()> {
        let bytes = self.streamed_bytes;
        let request = Request::Acknowledge { durable, is_complete, bytes, is_last: false };
        let request = request.encode(self.id + 1);
        let unread = (self.id - self.read_id) * request.len() as u64;
        self.id += 1;
        send_after(self.transport, unread, request, self.timeout)
    }

    /// Ends the session with a last acknowledgement.
    pub(super) fn close(&mut self, durable: Position, is_complete: bool) -> Result<Reply> {
        let bytes = self.streamed_bytes;
        self.call(&match self.is_streaming {
            true => Request::Acknowledge { durable, is_complete, bytes, is_last: true },
            false => Request::Close { durable },
        })
    }
}
