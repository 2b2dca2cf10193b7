//! The leader's side of one connection: answers requests from a [`Feed`].
//!
//! 1. Nothing on disk changes before the log has accepted the follower's position.
//! 2. An acknowledgement counts at once, in memory. The cursor follows later, but always before
//!    the leader requests a rewind: if that reply is lost, the cursor proves the truncation.
//! 3. A session holds no lock that an append needs.

use std::collections::HashMap;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::engine::consumer::feed::Feed;
use crate::engine::consumer::options::ConsumerOptions;
use crate::engine::consumer::registry::Consumers;
use crate::engine::position::Position;
use crate::error::{ConsumerError, Error, ReplicationError, Result};
use crate::replication::protocol::{Reply, Request, violation};
use crate::seq::Seq;

/// A follower's durable position, and the log's cut count when it had that record.
pub(super) type Ack = (Position, u64);

/// The last acknowledgement of each connected follower.
#[derive(Debug, Default)]
pub(super) struct Acks {
    by_name: Mutex<HashMap<String, Ack>>,
    pub(super) changed: Condvar,
}

impl Acks {
    pub(super) fn lock(&self) -> MutexGuard<'_, HashMap<String, Ack>> {
        self.by_name.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What a session does after a request.
#[derive(Debug)]
pub(super) enum Step {
    /// The request was repeated or overtaken.
    Ignore,
    /// Send this, and continue. The flag says that the log had no new batch.
    Reply(Vec<u8>, bool),
    /// Send this, and end with this result.
    End(Vec<u8>, Result<()>),
}

#[derive(Debug)]
pub(super) struct Session {
    consumers: Consumers,
    options: ConsumerOptions,
    acks: Arc<Acks>,
    name: Option<String>,
    is_name_known: bool,
    last_id: u64,
    /// The feed, and the last acknowledged position.
    open: Option<(Feed, Position)>,
}

impl Session {
    pub(super) fn new(consumers: Consumers, options: ConsumerOptions, acks: Arc<Acks>) -> Session {
        Session {
            consumers,
            options,
            acks,
            name: None,
            is_name_known: false,
            last_id: 0,
            open: None,
        }
    }

    /// Handles one message, and waits at most `wait_max` for a batch.
    pub(super) fn step(&mut self, message: &[u8], wait_max: Duration) -> Step {
        let reply = match Request::decode(message) {
            Ok((id, _)) if id <= self.last_id => return Step::Ignore,
            Ok((id, request)) => {
                self.last_id = id;
                self.answer(request, wait_max)
            }
            Err(error) => {
                // The most likely id, so that the follower does not ignore the refusal.
                self.last_id = self.last_id.saturating_add(1);
                Err(error)
            }
        };
        match reply {
            Ok(Reply::Closed) => Step::End(Reply::Closed.encode(self.last_id), Ok(())),
            Ok(reply) => {
                let is_idle =
                    matches!(&reply, Reply::Update { update, .. } if update.batches.is_none());
                Step::Reply(reply.encode(self.last_id), is_idle)
            }
            Err(error) => {
                // The first error is the one to report.
                let _released = self.release();
                Step::End(refusal(&error).encode(self.last_id), Err(error))
            }
        }
    }

    fn answer(&mut self, request: Request, wait_max: Duration) -> Result<Reply> {
        match (request, self.name.clone()) {
            (Request::Hello { name, is_known }, None) => {
                (self.name, self.is_name_known) = (Some(name), is_known);
                self.consumers.identity().map(Reply::Welcome)
            }
            (Request::Hello { .. }, Some(_)) | (_, None) => {
                Err(violation("a session must begin with exactly one greeting"))
            }
            (Request::Fetch { after, durable, wait }, Some(name)) => {
                let fetched = self.fetch(&name, after, durable, wait.min(wait_max));
                fetched.or_else(|error| self.explain(error))
            }
            (Request::Probe { seq }, _) => self.consumers.position(seq).map(Reply::Probed),
            (Request::Close { durable }, Some(name)) => {
                self.acknowledge(&name, durable)?;
                self.release().map(|()| Reply::Closed)
            }
        }
    }

    fn fetch(
        &mut self,
        name: &str,
        after: Option<Position>,
        durable: Position,
        wait: Duration,
    ) -> Result<Reply> {
        if self.open.is_none() {
            if after.is_some_and(|after| after != durable) {
                return Err(violation("it starts from a position that is not durable"));
            } else if after.is_none() || !self.is_name_known {
                self.require_unused(name, after)?;
            }
            let feed = self.consumers.feed(name, self.options, after)?;
            let start = feed.position();
            // A rewind opens the feed again in the same session.
            (self.open, self.is_name_known) = (Some((feed, start)), true);
        }
        if after.is_some() {
            self.acknowledge(name, durable)?;
        }
        let (feed, _) = self.open.as_mut().ok_or(Error::Closed)?;
        let last = feed.position().seq;
        if after.is_some_and(|after| after.seq != last) {
            return Err(violation("it asked for records out of order"));
        }
        Ok(Reply::Update { start: last.next(), update: feed.next(wait)? })
    }

    /// Fails if the replica, which ends at `after`, would move a consumer that may be another's.
    fn require_unused(&self, name: &str, after: Option<Position>) -> Result<()> {
        match self.consumers.cursor(name)? {
            Some(cursor) if after.is_some_and(|after| after.seq.get() == cursor.seq) => Ok(()),
            Some(cursor) if cursor.seq >= self.consumers.state()?.first_seq => {
                let reason = format!(
                    "this replica has not used the name {name}, and that consumer is already at \
                     record {}; remove the consumer, or choose another name",
                    cursor.seq
                );
                Err(ReplicationError::Refused { reason }.into())
            }
            _ => Ok(()),
        }
    }

    fn acknowledge(&mut self, name: &str, durable: Position) -> Result<()> {
        let Some((feed, acked)) = &mut self.open else { return Ok(()) };
        if durable.seq < acked.seq || durable.seq > feed.position().seq {
            return Err(violation(format!("it acknowledged record {} out of order", durable.seq)));
        }
        *acked = durable;
        self.acks.lock().insert(name.to_owned(), (durable, feed.cuts()));
        self.acks.changed.notify_all();
        Ok(())
    }

    /// The reply for an error of the feed that the follower can act on.
    fn explain(&mut self, error: Error) -> Result<Reply> {
        let reply = match error {
            Error::Replication(ReplicationError::Rewound { seq }) => Reply::Rewound { seq },
            Error::Replication(ReplicationError::Gap { first_seq, .. }) => Reply::Gap { first_seq },
            Error::Replication(ReplicationError::Diverged { .. }) => {
                Reply::Diverged { first_seq: Seq::new(self.consumers.state()?.first_seq) }
            }
            error => return Err(error),
        };
        self.release().map(|()| reply)
    }

    /// Stores the last acknowledgement in the cursor.
    pub(super) fn commit(&mut self) -> Result<()> {
        self.open.as_mut().map_or(Ok(()), |(feed, acked)| feed.commit(*acked))
    }

    /// Commits, and closes the feed.
    pub(super) fn release(&mut self) -> Result<()> {
        let committed = self.commit();
        self.close_feed();
        committed
    }

    fn close_feed(&mut self) {
        // The entry goes first: the feed's lock keeps another session from making one.
        if let (Some(_feed), Some(name)) = (self.open.take(), &self.name) {
            self.acks.lock().remove(name);
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.close_feed();
    }
}

fn refusal(error: &Error) -> Reply {
    let is_retryable = matches!(
        error,
        Error::Consumer(ConsumerError::InUse { .. })
            | Error::Replication(ReplicationError::Incomplete { .. })
            | Error::Closed
            | Error::Poisoned(_)
            | Error::NoSpace { .. }
    );
    let text = match error {
        Error::Replication(ReplicationError::Refused { reason }) => reason.clone(),
        error => error.to_string(),
    };
    Reply::Refused { is_retryable: is_retryable || error.is_shortage(), text }
}
