//! [`Follower`]: fetches a leader's batches, and writes them to a [`Replica`].
//!
//! 1. It acknowledges only the replica's durable position.
//! 2. It removes records only when the histories, or its cursor, prove a `truncate_after`.
//! 3. Nothing on disk changes before a whole, valid update has arrived.
//! 4. It confirms an update within about a second, and at once if it has caught up; see [`phase`].
//!
//! A follower stops unless a truncation is proved. A needless stop costs one command. A wrong
//! rewind may delete the only copy of acknowledged records.
//!
//! Threading: one owner.

mod cursors;
mod link;
mod own_consumers;
mod phase;
mod reconcile;
mod replacing;
mod retention;
#[cfg(test)]
mod tests;

use std::ops::ControlFlow;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::engine::Log;
use crate::engine::consumer::feed::Update;
use crate::engine::copy::replica::Replica;
use crate::engine::manifest::summary::LogIdentity;
use crate::engine::read::position::Position;
#[cfg(doc)]
use crate::error::ConsumerError;
use crate::error::{Error, ReplicationError, Result};
use crate::format::{History, Lineage};
use crate::replication::follower::link::Link;
use crate::replication::follower::own_consumers::Telling;
use crate::replication::follower::phase::{Event, Next, Phase};
use crate::replication::follower::retention::Retention;
use crate::replication::patience::ended;
use crate::replication::protocol::{
    News, Reply, Request, TIMEOUT_DEFAULT, WAIT_AFTER_BATCHES, WAIT_MAX, check_name, violation,
};
use crate::replication::transport::Transport;
use crate::seq::Seq;
use crate::wakers::may_block;

/// A lagging follower syncs after this many bytes.
const UNSYNCED_BYTES_MAX: usize = 64 << 20;
/// It also syncs after this time, which leaves half a second for the sync and the way back.
const UNSYNCED_TIME_MAX: Duration = Duration::from_millis(500);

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
    /// The replica has no position while a lack of descriptors keeps it from opening again.
    last_position: Option<Position>,
    /// Set if the replica is to replace another one.
    replaces: Option<Predecessor>,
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
        self.leader_written_seq.get().saturating_sub(self.durable_seq.get())
    }
}

/// The replica that a new one is to replace.
#[derive(Clone, Copy, Debug)]
struct Predecessor {
    has_used_name: bool,
    /// Whether it has consumers that the new replica will keep.
    has_consumers: bool,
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
        Ok(Follower {
            replica,
            name: name.to_owned(),
            timeout: TIMEOUT_DEFAULT,
            last_position: None,
            replaces: None,
        })
    }

    /// The longest time to send or receive one message; 30 seconds by default. An idle leader gets
    /// one more second.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Follower {
        Follower { timeout, ..self }
    }

    /// The position of the replica's last durable record; `None` until the replica is created.
    pub fn position(&self) -> Option<Position> {
        self.replica.position().or(self.last_position)
    }

    /// The replica.
    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    /// Returns the replica, for example to [`rewind`](Replica::rewind) it after a divergence.
    pub fn into_replica(mut self) -> Replica {
        // If this fails, the replica's next call reports why.
        let _reopened = self.replica.reopen_after_shortage();
        self.replica
    }

    /// Makes the replica an ordinary log, and returns its last record; see [`Replica::promote`].
    /// Stop the leader first: nothing prevents both from accepting appends.
    ///
    /// # Errors
    ///
    /// As [`Replica::promote`].
    pub fn promote(mut self, max_loss: u64) -> Result<Seq> {
        self.replica.reopen_after_shortage()?;
        self.replica.promote(max_loss)
    }

    /// Follows the leader until `on_progress` returns `Break`. It is called after each update, or
    /// after several that arrive together, and about once a second while the leader is idle.
    ///
    /// An update is confirmed within about a second after all of it has arrived, also while the
    /// replica catches up. If the transport carries only one update at a time, the confirmation
    /// travels with the next request, and so may wait for one more update.
    ///
    /// # Errors
    ///
    /// After [`ReplicationError::Connection`], call this again with a new transport. That error
    /// also stands for a damaged message after the greeting, for a lack of descriptors, and for a
    /// leader that frees a new replica's first record before it has sent it. After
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
        match self.run_session(transport, on_progress) {
            Err(error) if error.lacks_descriptors() => Err(ended(error.root_cause().to_string())),
            result => result,
        }
    }

    fn run_session(
        &mut self,
        transport: &mut dyn Transport,
        on_progress: Option<OnProgress<'_>>,
    ) -> Result<Progress> {
        self.last_position = self.position();
        self.replica.reopen_after_shortage()?;
        self.last_position = None;
        // The first request confirms all that the replica has, so the sync comes before it.
        let written = if self.position().is_some() { Some(self.replica.sync()?) } else { None };
        let mut link = Link::new(transport, self.timeout);
        let is_known = written.is_some() && self.replica.is_named(&self.name)?;
        let is_inherited = self.replaces.is_some_and(|old| old.has_used_name);
        let hello = Request::Hello { name: self.name.clone(), is_known: is_known || is_inherited };
        let welcome = link.call(&hello)?;
        let Reply::Welcome { identity: leader, is_private, origin } = welcome else {
            return Err(unexpected());
        };
        link.offer_stream();
        let replica = &mut self.replica;
        replica.expect_history();
        let theirs = Lineage::new(leader.id, origin);
        // A new replica takes the leader's id.
        let own = if written.is_some() { replica.consumers().lineage()? } else { theirs };
        let is_foreign = !own.is_related_to(theirs);
        let is_other_log = leader.shard != replica.shard()
            || own.excludes(theirs)
            || is_foreign && !written.is_some_and(|it| it.is_identified());
        let new_name = if is_known { None } else { Some(self.name.as_str()) };
        let mut session = Session {
            link,
            replica,
            leader,
            new_name,
            is_foreign,
            is_private,
            is_adopted: false,
            is_in_place: self.replaces.is_none(),
            unstored: None,
            written,
            unsynced_bytes: 0,
            deadline: None,
            latest: Latest::default(),
            goal: Seq::new(u64::MAX),
            retention: Retention::default(),
            telling: Telling::new(self.replaces.is_some_and(|old| old.has_consumers)),
        };
        let result = if is_other_log {
            Err(ReplicationError::OtherLog.into())
        } else {
            session.run(on_progress)
        };
        if let Err(error) = &result {
            session.take_leave(error);
        }
        // Also after an error, so that the next session continues after what has arrived.
        let finished = session.retention.finish(session.replica);
        let published = if self.position().is_some() { self.replica.publish() } else { Ok(()) };
        // Until the next session, nothing would notice that the replica is idle or its disk full.
        self.replica.release_files();
        // A fault of the replica outranks a lost connection, because connecting again may not help.
        match (result, finished.and(published)) {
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
    is_private: bool,
    is_adopted: bool,
    /// Whether a promotion would find this replica, and not the one that it is to replace.
    is_in_place: bool,
    /// The leader's history, while the replica's disk refuses it.
    unstored: Option<History>,
    /// The last record that was received; `None` until the replica is created.
    written: Option<Position>,
    unsynced_bytes: usize,
    /// When the unsynced updates must be synced, if there are any.
    deadline: Option<Instant>,
    latest: Latest,
    /// The record at which `catch_up` ends: the lowest end that the leader has reported.
    goal: Seq,
    retention: Retention,
    telling: Telling,
}

/// What the last update said about the leader.
#[derive(Default)]
struct Latest {
    end_seq: Seq,
    written_seq: Seq,
    is_idle: bool,
}

impl Session<'_> {
    /// Takes the step of each [`Phase`]. Without `on_progress`, it ends once it has caught up.
    fn run(&mut self, mut on_progress: Option<OnProgress<'_>>) -> Result<Progress> {
        self.link.has_consumers = self.telling.at_start(self.replica)?;
        self.resume()?;
        let mut phase = Phase::Confirmed;
        loop {
            let event = match phase {
                Phase::Confirmed => {
                    assert_eq!(self.unsynced_bytes, 0, "a follower rests with unconfirmed records");
                    self.receive(phase)?
                }
                Phase::Lagging => match self.deadline {
                    Some(deadline) if self.link.is_silent_until(deadline) => Event::Deadline,
                    _ => self.receive(phase)?,
                },
                Phase::Gathering | Phase::Draining => self.receive(phase)?,
                Phase::Written => {
                    let event = self.report(&mut on_progress);
                    if event == Event::Continue {
                        self.link.open_window(self.durable(), self.may_confirm())?;
                    }
                    event
                }
                Phase::Prefetched => self.report(&mut on_progress),
                Phase::Due => {
                    self.sync()?;
                    // The caller's answer decides which message carries the confirmation.
                    let event = self.report(&mut on_progress);
                    if event == Event::Continue {
                        self.confirm()?;
                    }
                    event
                }
                Phase::Closing => return self.close(),
            };
            phase = phase.after(event);
        }
    }

    /// Waits for the leader's next message, and applies it.
    fn receive(&mut self, phase: Phase) -> Result<Event> {
        let waiting_since = Instant::now();
        let reply = self.link.receive()?;
        let Reply::Update { start, update, news, .. } = reply else {
            // A waiting retention point refers to the records as they are before a rewind.
            self.retention.finish(self.replica)?;
            self.reconcile(reply)?;
            self.sync()?;
            self.resume()?;
            return Ok(Event::Rewound);
        };
        self.require_unconfirmed_stream()?;
        let last = self.accept(start, &update)?;
        let Update { end_seq, written_seq, .. } = update;
        self.latest = Latest { end_seq, written_seq, is_idle: update.batches.is_none() };
        self.goal = self.goal.min(end_seq);
        self.link.has_consumers = self.telling.after(self.link.has_consumers, self.replica);
        let event = self.classify(&update, last, waiting_since);
        // The request goes first, so that the leader reads while the replica writes. The update is
        // written even if the request fails, so that each connection makes progress.
        let mut requested = Ok(());
        if phase.after(event) == Phase::Prefetched {
            requested = self.fetch(Duration::ZERO);
        }
        self.write(&update, news, start.prev())?;
        requested?;
        Ok(event)
    }

    /// Counts an update that ends at `last` as unsynced, and decides whether its sync can wait.
    fn classify(&mut self, update: &Update, last: Seq, waiting_since: Instant) -> Event {
        let next = self.link.next();
        let Some(batches) = &update.batches else { return Event::Urgent(next) };
        self.unsynced_bytes += batches.as_bytes().len();
        if last >= update.end_seq || self.unsynced_bytes >= UNSYNCED_BYTES_MAX {
            return Event::Urgent(next);
        }
        let now = Instant::now();
        let since = match next {
            Next::Arrived | Next::Streamed => now,
            // The next transfer will take about as long, and nothing can be sent during it (F4).
            Next::OnRequest if self.replica.has_clock() => waiting_since,
            Next::OnRequest => return Event::Backlog(next),
        };
        let deadline = *self.deadline.get_or_insert(since + UNSYNCED_TIME_MAX);
        if now < deadline { Event::Backlog(next) } else { Event::Urgent(next) }
    }

    /// Reports the progress, and returns whether to continue.
    fn report(&self, on_progress: &mut Option<OnProgress<'_>>) -> Event {
        let is_done = match on_progress {
            Some(on_progress) => on_progress(self.progress()).is_break(),
            None => {
                let has_goal = self.written.is_some_and(|written| written.seq >= self.goal);
                self.latest.is_idle || has_goal && self.replica.is_complete()
            }
        };
        if is_done { Event::Stop } else { Event::Continue }
    }

    fn sync(&mut self) -> Result<()> {
        self.replica.sync()?;
        self.unsynced_bytes = 0;
        self.deadline = None;
        Ok(())
    }

    /// Sends the durable position. Without a stream, the request for the next update carries it.
    fn confirm(&mut self) -> Result<()> {
        assert!(self.deadline.is_none(), "F2: a confirmation follows the sync of every update");
        if self.link.next() == Next::OnRequest {
            self.fetch(if self.latest.is_idle { WAIT_MAX } else { WAIT_AFTER_BATCHES })
        } else {
            self.link.acknowledge(self.durable(), self.may_confirm())
        }
    }

    fn close(&mut self) -> Result<Progress> {
        // Everything is stored first, so that the leader sees a clean end only after a success.
        self.sync()?;
        self.retention.finish(self.replica)?;
        match self.link.close(self.durable(), self.may_confirm())? {
            Reply::Closed => Ok(self.progress()),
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
        if !is_broken {
            self.leave();
        }
    }

    /// Ends the session on a connection that still works.
    fn leave(&mut self) {
        // The two ends alternate, so an open request needs its reply first.
        if self.link.is_waiting() && self.link.receive().is_err() {
            return;
        }
        let _closed = self.link.call(&Request::Abort);
    }

    fn durable(&self) -> Position {
        self.replica.position().unwrap_or(Position::unidentified(Seq::NONE))
    }

    fn progress(&self) -> Progress {
        Progress {
            durable_seq: self.durable().seq,
            leader_seq: self.latest.end_seq,
            leader_written_seq: self.latest.written_seq,
            is_complete: self.replica.is_complete(),
        }
    }

    fn fetch(&mut self, wait: Duration) -> Result<()> {
        assert!(!self.link.is_waiting(), "F4: a follower has at most one open request");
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
        let last = match &update.batches {
            Some(batches) => batches.last(),
            None => self.written.unwrap_or(self.durable()),
        };
        self.written = Some(last);
        Ok(last.seq)
    }

    /// Applies an update to a replica that ends at `last`, without a sync of its batches.
    fn write(&mut self, update: &Update, news: News, last: Seq) -> Result<()> {
        let News { history, cursors } = news;
        // The history goes before the batches, because it must contain every record of the replica.
        if let Some(history) = history.or(self.unstored.take()) {
            self.replica.adopt_history(&history, last)?;
            if !self.replica.has_stored(&history) {
                self.unstored = Some(history);
            }
        }
        self.note_leader_end(update, last);
        self.replica.expect_cursors();
        // Retention goes before the name and the batches, because it may free the space for them.
        let point = self.retention.defer(self.replica, cursors, update.point.as_ref(), last)?;
        if let Some(name) = self.new_name.take() {
            self.replica.set_name(name)?;
        }
        if let Some(batches) = &update.batches {
            self.replica.append(batches)?;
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
