//! [`Replica`]: a log that takes another log's batches, with their sequence numbers and times.
//!
//! A replica has the files of an ordinary log, and one file that marks it:
//!
//! | file | meaning |
//! |---|---|
//! | `replica` | only a `Replica` may write the log; `promote` renames the file |
//! | `replica.incomplete` | no valid retention point has arrived, so the log cannot be opened |
//! | `replica.promoted` | the former marker of a promoted log, which `demote` restores |
//!
//! The module `marker` describes the file's content.
//!
//! 1. The marker is durable before `state` exists. Otherwise a crash could leave an ordinary log,
//!    to which a program could append records that the leader never had.
//! 2. Records are durable before `state` refers to them. Otherwise recovery would report an
//!    unsynced record that a power cut has lost as corruption.
//! 3. The segment of the last record is never freed. The leader compares that record with its own
//!    to see whether the replica has diverged.
//! 4. After a failed write or sync, the replica accepts nothing until it is reopened. A second sync
//!    could succeed although the kernel has dropped the data.
//!
//! Threading: one owner.

mod following;
mod full_disk;
mod marker;
mod recycled;
mod retention;
mod role;
mod writer;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use crate::engine::consumer::hold::Intent;
use crate::engine::consumer::registry::Consumers;
use crate::engine::copy::replica::writer::SegmentWriter;
use crate::engine::dir::log_dir::make_dir;
use crate::engine::dir::look::{exists, is_directory};
#[cfg(unix)]
use crate::engine::dir::private;
use crate::engine::housekeeping::watermark_writer::STORE_INTERVAL;
use crate::engine::manifest::identity::{Identity, Mode};
use crate::engine::manifest::state_file::{StateFile, unless_replacing};
use crate::engine::manifest::summary::LogIdentity;
use crate::engine::metrics::trace::trace_mount;
use crate::engine::options::{Builder, LogOptions};
use crate::engine::read::batches::Batches;
use crate::engine::read::position::Position;
use crate::engine::read::tail::Span;
use crate::engine::recovery::{self, SegmentInfo, Skip};
use crate::error::{Error, ReplicationError, Result};
use crate::format::{History, STATE_BYTES, State};
use crate::io::{Access, LockGuard, StdStorage, Storage, ballast};
use crate::kind::{Kind, NO_LABEL};
use crate::segment::name::{
    EVENTS_DIR, has_log, incomplete_name, lock_name, replica_name, state_name,
};
use crate::seq::Seq;
use crate::shard::ShardId;
use crate::sync::Process;

pub(crate) use marker::has_followed_as;

/// The writer of a replica. A [`Follower`](crate::replication::Follower) drives it from a leader;
/// use it directly to apply a [`Feed`](crate::replication::Feed) that arrives some other way.
///
/// Every reader and tool reads a replica as an ordinary log. Opening it for writing fails until
/// [`promote`](Self::promote).
///
/// ```
/// use std::time::Duration;
/// use ringwal::{ConsumerOptions, Log};
///
/// let dir = tempfile::tempdir()?;
/// let log = Log::open(dir.path().join("log"))?;
/// log.append("one")?;
/// let mut feed = log.consumers().feed("copy", ConsumerOptions::new(), None)?;
/// let mut replica = Log::builder(dir.path().join("copy")).replica()?;
/// replica.create(log.consumers().identity()?, feed.position().seq().next())?;
/// let update = feed.next(Duration::ZERO)?;
/// replica.adopt_history(feed.history(), replica.position().expect("created").seq())?;
/// update.batches.iter().try_for_each(|batches| replica.append(batches))?;
/// update.point.iter().try_for_each(|point| replica.retain(point))?;
/// feed.commit(replica.sync()?)?;
/// replica.promote(0)?;
/// assert_eq!(Log::open(dir.path().join("copy"))?.append("two")?.get(), 2);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct Replica {
    options: LogOptions,
    storage: Arc<dyn Storage>,
    is_on_disk: bool,
    /// `None` until the replica is created.
    open: Option<Open>,
    failure: Option<Arc<Error>>,
    lock: Option<Box<dyn LockGuard>>,
    process: Process,
    /// The end that the leader last reported, and the one last written to the marker.
    reported_end: Option<LeaderEnd>,
    stored_end: Option<LeaderEnd>,
    /// The first record of the leader from which the replica was last found to have diverged.
    pub(crate) leader_first_seq: Seq,
}

/// The last record that a leader had, and the replica's newest epoch when it learned that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LeaderEnd {
    seq: Seq,
    epoch: u64,
}

#[derive(Debug)]
struct Open {
    state: StateFile,
    writer: SegmentWriter,
    is_complete: bool,
    /// The leader's first record, and the record from which the replica may begin there. Earlier
    /// segments are freed once nothing holds them.
    retained_from: Seq,
    valid_from: Seq,
    /// Whether the caller has passed the history of the batches that it appends.
    has_history: bool,
    /// Whether the leader's cursors arrive with the retention points, as they do for a follower.
    gets_cursors: bool,
    /// When `state` last had the durable watermark; `None` on a simulated disk, which has no clock.
    stored_at: Option<Instant>,
}

impl Open {
    /// Stores the durable watermark once a second, as a leader does. A replica that is never idle
    /// could otherwise lose its last segments without a report.
    fn store_watermark_if_due(&mut self) -> Result<()> {
        let last_seq = self.writer.durable.seq.get();
        let is_due = self.stored_at.is_some_and(|at| at.elapsed() >= STORE_INTERVAL);
        if !is_due || last_seq <= self.state.current().last_seq {
            return Ok(());
        }
        self.stored_at = Some(Instant::now());
        match self.state.write(State { last_seq, clean: false, ..self.state.current().clone() }) {
            Err(Error::NoSpace { .. }) => Ok(()),
            written => written,
        }
    }
}

impl Builder {
    /// Opens and locks the replica in the directory. If there is none, nothing is written until
    /// [`Replica::create`]. Only the options `shard`, `recovery` and `fast_open` apply, except
    /// that any `segment_bytes` or `recycle_segments` keeps the replica from reusing files.
    ///
    /// The replica of an event log is in the subdirectory `wal`, as the event log is.
    ///
    /// When it is opened or created, a replica emits a log's
    /// [warnings about its mount](crate::manual::file_systems#mounts-that-ignore-syncs) as tracing
    /// events.
    ///
    /// # Errors
    ///
    /// [`ReplicationError::NotReplica`] if the directory holds another log. Otherwise as
    /// [`open`](Self::open).
    pub fn replica(self) -> Result<Replica> {
        let builder = self.for_replica()?;
        let mut replica = Replica::new(builder);
        if replica.is_on_disk {
            if !exists(replica.dir())? {
                return Ok(replica);
            }
            // This only checks for foreign files.
            make_dir(&replica.options)?;
        }
        if replica.exists()? {
            replica.guarded(|it| it.lock().and_then(|()| it.load(it.options.skip)))?;
            replica.warn_of_mount();
        }
        Ok(replica)
    }

    /// Descends into the subdirectory of an event log, if there is one.
    fn for_replica(mut self) -> Result<Builder> {
        let inner = self.options.dir.join(EVENTS_DIR);
        let state = self.options.dir.join(state_name(self.options.shard));
        if !self.options.is_simulated() && is_directory(&inner)? && !exists(&state)? {
            self.options.dir = inner;
        }
        Ok(self)
    }
}

impl Replica {
    fn new(builder: Builder) -> Replica {
        let options = builder.skipping(Skip::Everything).options;
        Replica {
            storage: options.storage(),
            is_on_disk: !options.is_simulated(),
            options,
            open: None,
            failure: None,
            lock: None,
            process: Process::current(),
            reported_end: None,
            stored_end: None,
            leader_first_seq: Seq::NONE,
        }
    }

    fn warn_of_mount(&self) {
        if self.is_on_disk {
            trace_mount(self.dir());
        }
    }

    /// Whether the directory holds a replica. Any other log is an error.
    fn exists(&self) -> Result<bool> {
        let names = self.storage.list()?;
        recovery::refuse_orphaned_marker(self.dir(), self.options.shard, &names)?;
        match has_log(self.options.shard, &names) {
            true if !self.is_marked(&names) => {
                Err(unless_replacing(&*self.storage, self.options.shard, self.not_replica()))
            }
            exists => Ok(exists),
        }
    }

    fn is_marked(&self, names: &[String]) -> bool {
        [replica_name, incomplete_name].iter().any(|name| names.contains(&name(self.options.shard)))
    }

    fn not_replica(&self) -> Error {
        ReplicationError::NotReplica { path: self.dir().to_path_buf() }.into()
    }

    fn lock(&mut self) -> Result<()> {
        if self.lock.is_none() {
            self.lock = Some(self.storage.lock(&lock_name(self.options.shard))?);
        }
        Ok(())
    }

    fn load(&mut self, skip: Skip) -> Result<()> {
        self.open = None;
        // The replica may have been promoted before the lock was taken.
        self.exists()?;
        self.recover(skip)
    }

    /// Recovers the log. Recovery also finishes a truncation that `state` names.
    fn recover(&mut self, skip: Skip) -> Result<()> {
        assert!(self.lock.is_some(), "a repair requires the log's lock");
        assert!(self.open.is_none(), "no writer has the files open during a repair");
        let storage = &*self.storage;
        let shard = self.options.shard;
        let identity = Identity { is_replica: true, ..Identity::default() };
        let mode = Mode::Repair;
        let policy = self.options.policy;
        let on_state = &mut |_: &State| Ok(());
        let how = recovery::RecoveryOptions { shard, policy, identity: &identity, mode, skip };
        let found = recovery::recover_showing(storage, how, on_state, &mut |_| Ok(()))?;
        let state = found.state.ok_or_else(|| self.not_replica())?;
        storage.must_keep(&state_name(shard))?;
        found.segments.iter().try_for_each(|segment| storage.keep_sealed(&segment.name))?;
        self.lock.iter().try_for_each(|lock| lock.sign())?;
        ballast::refill(storage);
        let last_seq = found.next_seq.prev();
        let last = self.consumers().position(last_seq)?.unwrap_or(Position::unidentified(last_seq));
        let span =
            |&SegmentInfo { first_seq, last_seq, bytes, .. }| Span { first_seq, last_seq, bytes };
        let segments = found.segments.iter().map(span).collect();
        let writer = SegmentWriter::new(Arc::clone(&self.storage), &self.options, segments, last);
        let is_complete = !storage.list()?.contains(&incomplete_name(shard));
        let retained_from = Seq::NONE;
        let valid_from = Seq::NONE;
        let has_history = false;
        self.open = Some(Open {
            state,
            writer,
            is_complete,
            retained_from,
            valid_from,
            has_history,
            gets_cursors: false,
            stored_at: if self.is_on_disk { Some(Instant::now()) } else { None },
        });
        Ok(())
    }

    /// Durably creates an empty replica of the log `identity`, whose first record will be
    /// `first_seq`. If that is not 1, the replica is incomplete until [`retain`](Self::retain).
    ///
    /// # Errors
    ///
    /// [`ReplicationError::OtherLog`] for another shard than the builder's, [`Error::NotEmpty`] if
    /// the replica exists, [`Error::OutOfRange`], [`Error::NoSpace`], [`Error::Io`].
    pub fn create(&mut self, identity: LogIdentity, first_seq: Seq) -> Result<()> {
        self.create_as(identity, first_seq, false)
    }

    /// Like [`create`](Self::create), for a log that not everybody may read. On Unix, a new
    /// directory gets mode 0700. If an existing one admits every user, it is closed to them, or
    /// else each file is.
    ///
    /// # Errors
    ///
    /// As [`create`](Self::create).
    pub fn create_private(&mut self, identity: LogIdentity, first_seq: Seq) -> Result<()> {
        self.create_as(identity, first_seq, true)
    }

    /// Like [`create`](Self::create). With `is_private`, other users cannot read the replica.
    pub(crate) fn create_as(
        &mut self,
        identity: LogIdentity,
        first_seq: Seq,
        is_private: bool,
    ) -> Result<()> {
        self.require_own_process()?;
        let shard = self.options.shard;
        let min = Seq::FIRST;
        let max = Seq::new(u64::MAX - 1);
        if first_seq < min || first_seq > max {
            return Err(Error::OutOfRange { op: "create", seq: first_seq, min, max });
        } else if identity.shard != shard {
            return Err(ReplicationError::OtherLog.into());
        }
        #[cfg(unix)]
        let given = self.options.dir.clone();
        if self.is_on_disk && self.lock.is_none() {
            self.make_dirs(identity.kind, is_private)?;
        }
        self.guarded(|replica| {
            replica.lock()?;
            if replica.exists()? {
                let path = replica.dir().to_path_buf();
                return Err(Error::NotEmpty { path, found: state_name(shard) });
            }
            let storage = &*replica.storage;
            let markers = [replica_name(shard), incomplete_name(shard)];
            for leftover in storage.list()?.iter().filter(|name| markers.contains(name)) {
                storage.remove(leftover)?;
            }
            let marker = &markers[usize::from(first_seq > min)];
            storage.open(marker, Access::Create)?.sync()?;
            // `state` gets the rights of the marker, and every later file gets those of `state`.
            #[cfg(unix)]
            if is_private && replica.is_on_disk {
                for name in [marker, &lock_name(shard)] {
                    private::close_file(&given, &storage.real_path(name))?;
                }
            }
            crate::changes::note_change();
            storage.sync_dir()?;
            let state = State::new(identity.id, shard.get(), first_seq.get());
            let kind = identity.kind;
            let label = identity.label;
            drop(StateFile::create_with(storage, State { generation: 1, kind, label, ..state })?);
            replica.load(Skip::Nothing)
        })?;
        self.warn_of_mount();
        Ok(())
    }

    #[cfg_attr(not(unix), allow(unused_variables, reason = "only Unix has owners and modes"))]
    fn make_dirs(&mut self, kind: Option<Kind>, is_private: bool) -> Result<()> {
        let given = self.options.dir.clone();
        let mut options = self.options.clone();
        #[cfg(unix)]
        if is_private && !is_directory(&given)? {
            private::create_closed(&given)?;
        }
        if kind == Some(Kind::Events) && !given.ends_with(EVENTS_DIR) {
            options.dir.push(EVENTS_DIR);
        }
        make_dir(&options)?;
        #[cfg(unix)]
        {
            if is_private {
                private::close(&given)?;
            }
            if kind == Some(Kind::Events) {
                private::adopt_dir(&options.dir)?;
            }
        }
        self.storage = Arc::new(StdStorage::new(&options.dir));
        self.options = options;
        Ok(())
    }

    /// The directory of the replica's files.
    pub fn dir(&self) -> &Path {
        self.storage.dir()
    }

    pub(crate) fn shard(&self) -> ShardId {
        self.options.shard
    }

    /// The identity of the log that this replica copies; `None` until it is created.
    pub fn identity(&self) -> Option<LogIdentity> {
        self.open.as_ref().map(|open| LogIdentity::of(open.state.current()))
    }

    /// The position of the last durable record; `None` until the replica is created.
    pub fn position(&self) -> Option<Position> {
        self.open.as_ref().map(|open| open.writer.durable)
    }

    /// Whether the replica may be read and promoted.
    pub fn is_complete(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.is_complete)
    }

    /// The replica's own consumers. They hold its segments, as they do in any log.
    pub fn consumers(&self) -> Consumers {
        Consumers::of_files(Arc::clone(&self.storage), self.options.shard)
    }

    /// Fails in a forked child.
    pub(crate) fn require_own_process(&self) -> Result<()> {
        self.process.require_own(self.dir())
    }

    fn opened(&self) -> Result<&Open> {
        self.require_own_process()?;
        match &self.failure {
            Some(failure) => Err(Error::Poisoned(Arc::clone(failure))),
            None => self.open.as_ref().ok_or_else(|| self.not_replica()),
        }
    }

    /// Runs a change of the files. If it fails, the replica refuses all later ones (invariant 4).
    fn guarded<T>(&mut self, change: impl FnOnce(&mut Replica) -> Result<T>) -> Result<T> {
        let path: PathBuf = self.dir().to_path_buf();
        let changed = change(self).map_err(|error| error.or_no_space(path, STATE_BYTES as u64));
        let changed = changed.map_err(|error| self.explain_full_disk(error));
        changed.inspect_err(|error| self.failure = Some(Arc::new(error.clone())))
    }

    fn change<T>(
        &mut self,
        change: impl FnOnce(&mut Open, &dyn Storage) -> Result<T>,
    ) -> Result<T> {
        self.opened()?;
        self.guarded(|replica| {
            change(replica.open.as_mut().ok_or(Error::Closed)?, &*replica.storage)
        })
    }

    /// Writes the next batches. They are durable after [`sync`](Self::sync).
    ///
    /// # Errors
    ///
    /// [`Error::OutOfRange`] if they do not continue the replica; this changes nothing. After
    /// [`Error::NoSpace`] or [`Error::Io`] from any method, drop the replica and open it again.
    pub fn append(&mut self, batches: &Batches) -> Result<()> {
        let seq = batches.first_seq();
        let next = self.opened()?.writer.written.seq.next();
        if seq != next {
            return Err(Error::OutOfRange { op: "append", seq, min: next, max: next });
        }
        if !self.opened()?.has_history {
            self.adopt_history(&History::default(), next.prev())?;
        }
        let path = self.dir().to_path_buf();
        let bytes = batches.as_bytes().len() as u64;
        self.change(|open, _| {
            if batches.is_dense() {
                open.state.set_dense(true)?;
            }
            let appended = open.writer.append(batches, open.state.current());
            appended.map_err(|error| error.or_no_space(path, bytes))?;
            crate::changes::note_change();
            // The end of a segment makes records durable too.
            open.store_watermark_if_due()
        })
    }

    /// Makes all appended batches durable, and returns the position of the last record.
    ///
    /// # Errors
    ///
    /// As [`append`](Self::append).
    pub fn sync(&mut self) -> Result<Position> {
        self.change(|open, _| {
            open.writer.sync()?;
            open.store_watermark_if_due()?;
            Ok(open.writer.durable)
        })
    }

    /// Declares that the caller stores the leader's cursors before each retention point.
    pub(crate) fn expect_cursors(&mut self) {
        self.open.iter_mut().for_each(|open| open.gets_cursors = true);
    }

    /// Whether `history` is the replica's. A disk that refuses it is not an error.
    pub(crate) fn has_stored(&self, history: &History) -> bool {
        self.open.as_ref().is_some_and(|open| open.state.current().epoch() == history.id())
    }

    /// Takes a kind or a label that the leader has adopted since the replica was created.
    pub(crate) fn adopt(&mut self, leader: LogIdentity) -> Result<()> {
        let mut state = self.opened()?.state.current().clone();
        // If `history` is lost, `state` must stop naming it. Otherwise `has_stored` would be true
        // for the leader's history, and the follower would not store it again.
        state.set_epoch(self.consumers().history()?.id());
        let label = if state.label == NO_LABEL { leader.label } else { state.label };
        self.store(State { kind: state.kind.or(leader.kind), label, ..state }, Intent::Free)
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        // Nothing that was reported as durable depends on this.
        let _published = self.publish();
        // A failed write has lost received records, so a promotion must warn of those too.
        if let Some(position) = self.position() {
            self.store_leader_end(position.seq);
        }
        // If this fails, the next open finds the disk as full as it is now.
        let _freed = self.unblock();
    }
}
