//! [`Link`]: the follower's end of a connection. It matches replies with requests.

use std::time::{Duration, Instant};

use crate::engine::read::position::Position;
use crate::error::{ReplicationError, Result};
use crate::replication::follower::phase::Next;
use crate::replication::patience::{Patience, ended};
use crate::replication::protocol::{
    HELLO_ID, REPLY_BYTES_MAX, Reply, Request, STREAM_ID, Stage, WAIT_MAX, violation,
};
use crate::replication::transport::{Transport, send_after};
use crate::sync::park_timeout;

/// What the leader sends next.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Expected {
    Nothing,
    Reply,
    Stream,
    /// The updates that are on their way, and then the reply to the request that ends the stream.
    EndOfStream,
}

pub(super) struct Link<'a> {
    transport: &'a mut dyn Transport,
    timeout: Duration,
    /// The id of the last request, and of the last one that the leader is known to have read.
    id: u64,
    read_id: u64,
    stage: Stage,
    expected: Expected,
    streamed_bytes: u64,
    /// The messages that had arrived with the first update of the group, and are still unread.
    left_in_group: usize,
    /// Whether each request says that the replica has consumers.
    pub(super) has_consumers: bool,
}

impl<'a> Link<'a> {
    pub(super) fn new(transport: &'a mut dyn Transport, timeout: Duration) -> Link<'a> {
        Link {
            transport,
            timeout,
            id: HELLO_ID - 1,
            read_id: 0,
            stage: Stage::Greeting,
            expected: Expected::Nothing,
            streamed_bytes: 0,
            left_in_group: 0,
            has_consumers: false,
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
        self.expected = match self.expected {
            Expected::Nothing | Expected::Reply => Expected::Reply,
            Expected::Stream | Expected::EndOfStream => Expected::EndOfStream,
        };
        self.transport.send(request.encode(self.id, self.has_consumers), self.timeout)
    }

    /// The reply to the last request, or the next update of a stream. A refusal is an error.
    pub(super) fn receive(&mut self) -> Result<Reply> {
        let timeout = self.timeout.saturating_add(WAIT_MAX);
        let mut patience = Patience::new(timeout);
        loop {
            let message = self.transport.receive(REPLY_BYTES_MAX, patience.left);
            let message = message.map_err(|error| self.stage.unreadable(error))?;
            let bytes = message.len() as u64;
            match Reply::decode(message, self.stage)? {
                // A refusal ends the session, and has a guessed id if the request was unreadable.
                (_, Reply::Refused { is_retryable: true, text }) => {
                    return Err(ended(format!("the leader is not ready: {text}")));
                }
                (_, Reply::Refused { text: reason, .. }) => {
                    return Err(ReplicationError::Refused { reason }.into());
                }
                // These were on their way when the follower ended the stream.
                (_, Reply::Update { update, .. }) if self.expected == Expected::EndOfStream => {
                    match update.batches {
                        Some(_) => patience = Patience::new(timeout),
                        None => patience.spend()?,
                    }
                }
                (id, reply @ Reply::Update { is_streamed: true, .. }) => {
                    self.count_streamed(id, bytes)?;
                    return Ok(reply);
                }
                (id, _) if id != self.id => patience.spend()?,
                (_, reply) => {
                    self.stage = Stage::Greeted;
                    self.expected = Expected::Nothing;
                    self.left_in_group = 0;
                    return Ok(reply);
                }
            }
        }
    }

    fn count_streamed(&mut self, id: u64, bytes: u64) -> Result<()> {
        let is_offered = (STREAM_ID..=self.id).contains(&id);
        let duplex = match self.transport.duplex() {
            Some(duplex) if is_offered => duplex,
            _ => return Err(violation("it began a stream that nobody asked for")),
        };
        // Later arrivals form the next group, so that a steady stream cannot put off the sync.
        if self.left_in_group == 0 {
            self.left_in_group = duplex.arrived();
        } else {
            self.left_in_group -= 1;
        }
        self.read_id = id;
        self.expected = Expected::Stream;
        self.streamed_bytes += bytes;
        Ok(())
    }

    pub(super) fn call(&mut self, request: &Request) -> Result<Reply> {
        self.send(request)?;
        self.receive()
    }

    /// Whether a request has yet to be answered.
    pub(super) fn is_waiting(&self) -> bool {
        matches!(self.expected, Expected::Reply | Expected::EndOfStream)
    }

    /// How the follower gets the update after the one that it has just received.
    pub(super) fn next(&self) -> Next {
        match self.expected {
            Expected::Stream if self.left_in_group > 0 => Next::Arrived,
            Expected::Stream => Next::Streamed,
            _ => Next::OnRequest,
        }
    }

    /// Waits for the next message of a stream, and returns true if none has come by `deadline`.
    /// Without a stream, it returns false at once.
    pub(super) fn is_silent_until(&mut self, deadline: Instant) -> bool {
        if self.expected != Expected::Stream {
            return false;
        }
        while self.transport.duplex().is_some_and(|duplex| duplex.arrived() == 0) {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return true;
            }
            park_timeout(left);
        }
        false
    }

    /// Lets the leader send more, although some updates are not durable yet.
    pub(super) fn open_window(&mut self, durable: Position, is_complete: bool) -> Result<()> {
        // Each acknowledgement must cover more bytes than the last. One is held back, so that the
        // follower can confirm these updates even if no other arrives.
        self.acknowledge_bytes(self.streamed_bytes - 1, durable, is_complete)
    }

    /// Acknowledges all streamed updates so far.
    pub(super) fn acknowledge(&mut self, durable: Position, is_complete: bool) -> Result<()> {
        self.acknowledge_bytes(self.streamed_bytes, durable, is_complete)
    }

    fn acknowledge_bytes(
        &mut self,
        bytes: u64,
        durable: Position,
        is_complete: bool,
    ) -> Result<()> {
        let request = Request::Acknowledge { durable, is_complete, bytes, is_last: false };
        let request = request.encode(self.id + 1, self.has_consumers);
        let unread = (self.id - self.read_id) * request.len() as u64;
        self.id += 1;
        send_after(self.transport, unread, request, self.timeout)
    }

    /// Ends the session with a last acknowledgement.
    pub(super) fn close(&mut self, durable: Position, is_complete: bool) -> Result<Reply> {
        let bytes = self.streamed_bytes;
        if self.expected == Expected::Stream {
            self.call(&Request::Acknowledge { durable, is_complete, bytes, is_last: true })
        } else {
            self.call(&Request::Close { durable })
        }
    }
}
