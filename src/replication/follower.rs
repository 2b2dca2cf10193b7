//! [`Follower`]: fetches a leader's batches, and writes them to a [`Replica`].
//!
//! 1. It acknowledges only the replica's durable position.
//! 2. It removes records only when the histories prove a `truncate_after`. A leader from before
//!    histories cannot prove one.
//! 3. Nothing on disk changes before a whole, valid update has arrived.
//! 4. While it lags, it asks for the next update before it writes this one, and syncs rarely.
//!    Once it has caught up, it syncs each update, and its next request acknowledges that.
//!
//! Threading: one owner.

mod reconcile;

use std::ops::ControlFlow;
use std::path::Path;
use std::time::Duration;

use crate::engine::Log;
use crate::engine::consumer::feed::Update;
use crate::engine::copy::replica::Replica;
use crate::engine::manifest::summary::{LogIdentity, RetentionPoint};
use crate::engine::read::position::Position;
#[cfg(doc)]
use crate::error::ConsumerError;
use crate::error::{Error, ReplicationError, Result};
use crate::format::History;
use crate::replication::protocol::{
    EXTENDED_ID, News, REPLY_BYTES_MAX, Reply, Request, TIMEOUT_DEFAULT, WAIT_MAX, check_name,
    violation,
};
use crate::replication::transport::{Patience, Transport, ended};
use crate::seq::Seq;
use crate::wakers::may_block;

/// A lagging follower syncs after this many bytes.
const UNSYNCED_BYTES_MAX: usize = 64 << 20;
/// After this long without a batch, the replica's readers are shown its last one.
const WAIT_AFTER_BATCHES: Duration = Duration::from_millis(20);

/// Keeps a replica of a log that a [`WalShipper`](crate::replication::WalShipper) serves. The
/// [module](crate::replication) has an example.
///
/// The replica has the leader's sequence numbers, times, batches and checkpoint, and frees what the
/// leader frees. A new replica starts at the leader's first retained record.
#[derive(Debug)]
pub struct Follower {
    replica: Replica,
    name: String,
    timeout: Duration,
}

/// How far a [`Follower`] has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Progress {
    /// The last record that is durable in the replica.
    pub durable_seq: Seq,
    /// The last record that was durable on the leader when it last replied.
    pub leader_seq: Seq,
    /// The last record that was written on the leader then. Only durable records are shipped.
    pub leader_written_seq: Seq,
    /// Whether the replica [is complete](Replica::is_complete).
    pub is_complete: bool,
}

impl Progress {
    /// The number of the leader's written records that are not yet durable in the replica.
    pub fn lag_records(&self) -> u64 {
        self.leader_seq.max(self.leader_written_seq).get().saturating_sub(self.durable_seq.get())
    }
}

type OnProgress<'a> = &'a mut dyn FnMut(Progress) -> ControlFlow<()>;

impl Follower {
    /// Opens and locks the replica in `dir`. A new replica is created when the leader first
    /// answers. `name` is the follower's consumer on the leader; each follower needs its own.
    ///
    /// # Errors
    ///
    /// As [`new`](Self::new) and [`Builder::replica`](crate::Builder::replica).
    pub fn open(dir: impl AsRef<Path>, name: &str) -> Result<Follower> {
        Follower::new(Log::builder(dir.as_ref()).replica()?, name)
    }

    /// Like [`open`](Self::open), for a replica with options, such as a shard.
    ///
    /// # Errors
    ///
    /// [`ConsumerError::InvalidName`].
    pub fn new(replica: Replica, name: &str) -> Result<Follower> {
        check_name(name)?;
        Ok(Follower { replica, name: name.to_owned(), timeout: TIMEOUT_DEFAULT })
    }

    /// The longest time to send or receive one message; 30 seconds by default. An idle leader gets
    /// one more second.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Follower {
        Follower { timeout, ..self }
    }

    /// The position of the replica's last durable record; `None` until the replica is created.
    pub fn position(&self) -> Option<Position> {
        self.replica.position()
    }

    /// The replica.
    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    /// Returns the replica, for example to [`rewind`](Replica::rewind) it after a divergence.
    pub fn into_replica(self) -> Replica {
        self.replica
    }

    /// Makes the replica an ordinary log, and returns its last record; see [`Replica::promote`].
    /// Stop the leader first: nothing prevents both from accepting appends.
    ///
    /// # Errors
    ///
    /// As [`Replica::promote`].
    pub fn promote(self) -> Result<Seq> {
        self.replica.promote()
    }

    /// Follows the leader until `on_progress` returns `Break`. It is called after each update, and
    /// about once a second while the leader is idle.
    ///
    /// # Errors
    ///
    /// After [`ReplicationError::Connection`], call this again with a new transport. After
    /// [`Error::NoSpace`], open the follower again first. The other errors need an operator:
    /// [`ReplicationError::Diverged`], [`ReplicationError::Gap`], [`ReplicationError::Superseded`],
    /// [`ReplicationError::LateStart`], [`ReplicationError::OtherLog`],
    /// [`ReplicationError::Refused`], [`ReplicationError::Version`],
    /// [`ReplicationError::Protocol`], and those of [`Replica::append`] and [`Replica::rewind`].
    pub fn follow(
        &mut self,
        mut transport: impl Transport,
        mut on_progress: impl FnMut(Progress) -> ControlFlow<()>,
    ) -> Result<Progress> {
        self.run(&mut transport, Some(&mut on_progress))
    }

    /// Copies at least the records that the leader knows to be durable now, and returns.
    ///
    /// # Errors
    ///
    /// As [`follow`](Self::follow).
    pub fn catch_up(&mut self, mut transport: impl Transport) -> Result<Progress> {
        self.run(&mut transport, None)
    }

    fn run(
        &mut self,
        transport: &mut dyn Transport,
        on_progress: Option<OnProgress<'_>>,
    ) -> Result<Progress> {
        may_block()?;
        let written = self.position().map(|_| self.replica.sync()).transpose()?;
        let mut link =
            Link { transport, timeout: self.timeout, id: EXTENDED_ID - 1, is_waiting: false };
        let is_known = written.is_some() && self.replica.is_named(&self.name)?;
        let hello = Request::Hello { name: self.name.clone(), is_known };
        let welcome = link.call(&hello)?;
        let Reply::Welcome { identity: leader, is_extended, is_private, origin } = welcome else {
            return Err(unexpected());
        };
        let replica = &mut self.replica;
        replica.expect_history();
        let is_foreign = reconcile::is_foreign(replica, leader, origin)?;
        let is_other_log = leader.shard != replica.shard()
            || is_foreign && !written.is_some_and(|it| it.is_identified());
        let new_name = (!is_known).then_some(self.name.as_str());
        let mut session = Session {
            link,
            replica,
            leader,
            new_name,
            is_foreign,
            is_extended,
            is_private,
            is_adopted: false,
            unstored: None,
            written,
            unsynced: 0,
        };
        let result = match is_other_log {
            true => Err(ReplicationError::OtherLog.into()),
            false => session.run(on_progress),
        };
        let result = result.inspect_err(|error| session.take_leave(error));
        // Also after an error, so that the next session continues after what has arrived.
        let published = self.position().map_or(Ok(()), |_| self.replica.publish());
        match (result, published) {
            (Ok(_) | Err(Error::Replication(ReplicationError::Connection { .. })), Err(error)) => {
                Err(error)
            }
            (result, _) => result,
        }
    }
}

fn unexpected() -> Error {
    violation("a reply does not fit its request")
}

/// Matches replies with requests.
struct Link<'a> {
    transport: &'a mut dyn Transport,
    timeout: Duration,
    id: u64,
    /// Whether a request has yet to be answered.
    is_waiting: bool,
}

impl Link<'_> {
    fn send(&mut self, request: &Request) -> Result<()> {
        (self.id, self.is_waiting) = (self.id + 1, true);
        self.transport.send(request.encode(self.id), self.timeout)
    }

    /// The reply to the last request. A refusal is an error.
    fn receive(&mut self) -> Result<Reply> {
        let mut patience = Patience::new(self.timeout.saturating_add(WAIT_MAX));
        loop {
            return match Reply::decode(self.transport.receive(REPLY_BYTES_MAX, patience.left)?)? {
                // A refusal ends the session, and has a guessed id if the request was unreadable.
                (_, Reply::Refused { is_retryable: true, text }) => {
                    Err(ended(format!("the leader is not ready: {text}")))
                }
                (_, Reply::Refused { text: reason, .. }) => {
                    Err(ReplicationError::Refused { reason }.into())
                }
                (id, _) if id != self.id => {
                    patience.spend()?;
                    continue;
                }
                (_, reply) => {
                    self.is_waiting = false;
                    Ok(reply)
                }
            };
        }
    }

    fn call(&mut self, request: &Request) -> Result<Reply> {
        self.send(request).and_then(|()| self.receive())
    }
}

/// The follower's side of one connection, after the greeting.
struct Session<'a> {
    link: Link<'a>,
    replica: &'a mut Replica,
    leader: LogIdentity,
    /// The consumer's name, until the replica has stored it.
    new_name: Option<&'a str>,
    /// Whether only a common record can show that the replica is a copy of this leader.
    is_foreign: bool,
    /// Whether the leader knows histories.
    is_extended: bool,
    is_private: bool,
    is_adopted: bool,
    /// The leader's history, while the replica's disk refuses it.
    unstored: Option<History>,
    /// The last record that was received; `None` until the replica is created.
    written: Option<Position>,
    unsynced: usize,
}

impl Session<'_> {
    /// Without `on_progress`, this ends once the replica has caught up.
    fn run(&mut self, mut on_progress: Option<OnProgress<'_>>) -> Result<Progress> {
        let (mut goal, mut is_stopping) = (Seq::new(u64::MAX), false);
        self.resume()?;
        let update = loop {
            let (start, update, news) = match self.link.receive()? {
                Reply::Update { start, update, news } => (start, update, news),
                reply => {
                    self.reconcile(reply)?;
                    self.resume()?;
                    continue;
                }
            };
            let last = self.accept(start, &update)?;
            let is_idle = update.batches.is_none();
            let is_fetching = !is_idle && last < update.end_seq && !is_stopping;
            let sent = if is_fetching { self.fetch(Duration::ZERO) } else { Ok(()) };
            self.prepare(news, update.point.as_ref(), start.prev())?;
            self.write(&update, is_fetching).and(sent)?;
            goal = goal.min(update.end_seq);
            is_stopping = is_stopping
                || match &mut on_progress {
                    Some(on_progress) => on_progress(self.progress(&update)).is_break(),
                    None => is_idle || last >= goal && self.replica.is_complete(),
                };
            match (is_fetching, is_stopping) {
                (true, _) => {}
                (false, true) => break update,
                (false, false) => {
                    self.fetch(if is_idle { WAIT_MAX } else { WAIT_AFTER_BATCHES })?
                }
            }
        };
        match self.link.call(&Request::Close { durable: self.durable() })? {
            Reply::Closed => Ok(self.progress(&update)),
            _ => Err(unexpected()),
        }
    }

    /// Ends the session after `error`, so that the leader does not report a lost connection when
    /// the fault is here. A failure to do so changes nothing.
    fn take_leave(&mut self, error: &Error) {
        use ReplicationError::{Connection, Protocol, Refused, Version};
        let is_broken = matches!(
            error,
            Error::Replication(
                Connection { .. } | Protocol { .. } | Refused { .. } | Version { .. }
            )
        );
        if !is_broken && (!self.link.is_waiting || self.link.receive().is_ok()) {
            let close = Request::Close { durable: self.durable() };
            let _closed = self.link.call(if self.is_extended { &Request::Abort } else { &close });
        }
    }

    fn durable(&self) -> Position {
        self.replica.position().unwrap_or(Position::unidentified(Seq::NONE))
    }

    fn progress(&self, update: &Update) -> Progress {
        Progress {
            durable_seq: self.durable().seq,
            leader_seq: update.end_seq,
            leader_written_seq: update.written_seq,
            is_complete: self.replica.is_complete(),
        }
    }

    fn fetch(&mut self, wait: Duration) -> Result<()> {
        let (after, durable) = (self.written, self.durable());
        self.link.send(&Request::Fetch { after, durable, wait, replica: None })
    }

    /// Stores what must be durable before an update's batches. The replica ends at `last`.
    fn prepare(
        &mut self,
        news: Option<News>,
        point: Option<&RetentionPoint>,
        last: Seq,
    ) -> Result<()> {
        let News { history, cursors } = news.unwrap_or_default();
        if let Some(history) = history.or(self.unstored.take()) {
            self.replica.adopt_history(&history, last)?;
            self.unstored = Some(history).filter(|it| !self.replica.has_stored(it));
        }
        let stored =
            cursors.map_or(Ok(()), |it| self.replica.consumers().store_leader_cursors(&it));
        // On a full disk, only a retention point makes room, so it must not wait for anything that
        // needs room: the batches, the name, or the cursor of a new consumer.
        if let Some(point) = point.filter(|it| it.valid_from <= last && self.replica.is_complete())
            && matches!(stored, Ok(()) | Err(Error::NoSpace { .. }))
        {
            self.replica.retain(point)?;
        }
        stored.map_err(|error| error.or_no_space(self.replica.dir().to_path_buf(), 0))?;
        self.new_name.take().map_or(Ok(()), |name| self.replica.set_name(name))
    }

    /// Checks that an update continues the replica, or creates the replica for it. Returns the
    /// last record that has now been received.
    fn accept(&mut self, start: Seq, update: &Update) -> Result<Seq> {
        match self.written {
            Some(written) if written.seq.next() != start => {
                let next = written.seq.next();
                return Err(violation(format!("it sent record {start} in place of {next}")));
            }
            Some(_) if !self.is_adopted => self.replica.adopt(self.leader)?,
            Some(_) => {}
            None => self.replica.create_as(self.leader, start, self.is_private)?,
        }
        self.is_adopted = true;
        let before = self.written.unwrap_or(self.durable());
        Ok(self.written.insert(update.batches.as_ref().map_or(before, |it| it.last())).seq)
    }

    fn write(&mut self, update: &Update, is_behind: bool) -> Result<()> {
        if let Some(batches) = &update.batches {
            self.replica.append(batches)?;
            self.unsynced += batches.as_bytes().len();
        }
        match &update.point {
            Some(point) => {
                self.replica.retain(point)?;
                // The replica has ignored the point, and would wait for a later one in silence.
                if !self.replica.is_complete() {
                    let start_seq = Seq::new(self.replica.consumers().state()?.first_seq);
                    let first_seq = point.first_seq;
                    return Err(ReplicationError::LateStart { start_seq, first_seq }.into());
                }
            }
            None if update.batches.is_none() => self.replica.publish()?,
            None => {}
        }
        if !is_behind || self.unsynced >= UNSYNCED_BYTES_MAX {
            self.replica.sync()?;
            self.unsynced = 0;
        }
        Ok(())
    }
}
