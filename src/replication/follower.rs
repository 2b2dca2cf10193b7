//! [`Follower`]: fetches a leader's batches, and writes them to a [`Replica`].
//!
//! 1. It acknowledges only the replica's durable position.
//! 2. It removes records only when the histories prove a `truncate_after`. A leader from before
//!    histories cannot prove one.
//! 3. Nothing on disk changes before a whole, valid update has arrived.
//! 4. While it lags, it syncs rarely. Once it has caught up, it syncs and acknowledges each update,
//!    or all that have arrived during its last sync.
//! 5. Without a stream, a follower that lags asks for the next update before it writes this one.
//!
//! Threading: one owner.

mod link;
mod reconcile;
mod retention;

use std::ops::ControlFlow;
use std::path::Path;
use std::time::Duration;

use crate::engine::Log;
use crate::engine::consumer::feed::Update;
use crate::engine::copy::replica::Replica;
use crate::engine::manifest::summary::LogIdentity;
use crate::engine::read::position::Position;
#[cfg(doc)]
use crate::error::ConsumerError;
use crate::error::{Error, ReplicationError, Result};
use crate::format::History;
use crate::replication::follower::link::Link;
use crate::replication::follower::retention::Retention;
use crate::replication::protocol::{
    News, Reply, Request, TIMEOUT_DEFAULT, WAIT_AFTER_BATCHES, WAIT_MAX, check_name, violation,
};
use crate::replication::transport::Transport;
use crate::seq::Seq;
use crate::wakers::may_block;

/// A lagging follower syncs after this many bytes.
const UNSYNCED_BYTES_MAX: usize = 64 << 20;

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

    /// Follows the leader until `on_progress` returns `Break`. It is called after each update, or
    /// after several that arrive together, and about once a second while the leader is idle.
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
        self.replica.require_own_process()?;
        may_block()?;
        let written = self.position().map(|_| self.replica.sync()).transpose()?;
        let mut link = Link::new(transport, self.timeout);
        let is_known = written.is_some() && self.replica.is_named(&self.name)?;
        let hello = Request::Hello { name: self.name.clone(), is_known };
        let welcome = link.call(&hello)?;
        let Reply::Welcome { identity: leader, is_extended, is_private, origin } = welcome else {
            return Err(unexpected());
        };
        if is_extended {
            link.offer_stream();
        }
        let replica = &mut self.replica;
        replica.expect_history();
        let is_foreign = Session::is_foreign(replica, leader, origin)?;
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
            retention: Retention::default(),
        };
        let result = match is_other_log {
            true => Err(ReplicationError::OtherLog.into()),
            false => session.run(on_progress),
        };
        let result = result.inspect_err(|error| session.take_leave(error));
        // Also after an error, so that the next session continues after what has arrived.
        let finished = session.retention.finish(session.replica);
        let published = finished.and(self.position().map_or(Ok(()), |_| self.replica.publish()));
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
    retention: Retention,
}

impl Session<'_> {
    /// Without `on_progress`, this ends once the replica has caught up.
    fn run(&mut self, mut on_progress: Option<OnProgress<'_>>) -> Result<Progress> {
        let mut goal = Seq::new(u64::MAX);
        let mut is_stopping = false;
        let mut has_caught_up = false;
        self.resume()?;
        let update = loop {
            let (start, update, news) = match self.link.receive()? {
                Reply::Update { start, update, news, .. } => (start, update, news),
                reply => {
                    self.retention.finish(self.replica)?;
                    self.reconcile(reply)?;
                    self.resume()?;
                    continue;
                }
            };
            let last = self.accept(start, &update)?;
            let is_idle = update.batches.is_none();
            let is_behind = !is_idle && last < update.end_seq && !is_stopping;
            let is_fetching = is_behind && !self.link.is_streaming;
            let sent = if is_fetching { self.fetch(Duration::ZERO) } else { Ok(()) };
            self.write(&update, news, start.prev()).and(sent)?;
            goal = goal.min(update.end_seq);
            has_caught_up |= !is_behind;
            if self.link.has_more_in_group() {
                continue;
            }
            if std::mem::take(&mut has_caught_up) || self.unsynced >= UNSYNCED_BYTES_MAX {
                self.sync()?;
            }
            is_stopping = is_stopping
                || match &mut on_progress {
                    Some(on_progress) => on_progress(self.progress(&update)).is_break(),
                    None => is_idle || last >= goal && self.replica.is_complete(),
                };
            match (is_fetching, is_stopping) {
                (true, _) => {}
                (false, true) => break update,
                (false, false) if self.link.is_streaming => {
                    self.link.acknowledge(self.durable(), self.replica.is_complete())?
                }
                (false, false) => {
                    self.fetch(if is_idle { WAIT_MAX } else { WAIT_AFTER_BATCHES })?
                }
            }
        };
        self.sync()?;
        self.retention.finish(self.replica)?;
        match self.link.close(self.durable(), self.replica.is_complete())? {
            Reply::Closed => Ok(self.progress(&update)),
            _ => Err(unexpected()),
        }
    }

    fn sync(&mut self) -> Result<()> {
        self.unsynced = 0;
        self.replica.sync().map(drop)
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
        let after = self.written;
        let durable = self.durable();
        self.link.send(&Request::Fetch { after, durable, wait, replica: None })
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

    /// Applies an update to a replica that ends at `last`, without a sync of its batches.
    fn write(&mut self, update: &Update, news: Option<News>, last: Seq) -> Result<()> {
        let News { history, cursors } = news.unwrap_or_default();
        if let Some(history) = history.or(self.unstored.take()) {
            self.replica.adopt_history(&history, last)?;
            self.unstored = Some(history).filter(|it| !self.replica.has_stored(it));
        }
        self.replica.expect_cursors();
        let point = self.retention.defer(self.replica, cursors, update.point.as_ref(), last)?;
        self.new_name.take().map_or(Ok(()), |name| self.replica.set_name(name))?;
        if let Some(batches) = &update.batches {
            self.replica.append(batches)?;
            self.unsynced += batches.as_bytes().len();
        }
        match point {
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
        Ok(())
    }
}
