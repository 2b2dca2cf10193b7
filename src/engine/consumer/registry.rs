//! [`Consumers`]: opens, resets and removes the consumers of a log.

use std::sync::Arc;

use crate::engine::Log;
use crate::engine::consumer::cursor_file::{CursorDir, CursorFile};
use crate::engine::consumer::handle::Consumer;
use crate::engine::consumer::hold::{self, Intent, Released};
use crate::engine::consumer::moves::cursor_at;
use crate::engine::consumer::options::{ConsumerOptions, after_damage};
use crate::engine::consumer::owner::Claimant;
use crate::engine::consumer::place::{Place, place};
use crate::engine::consumer::view::{ConsumedLog, View};
use crate::engine::options::Builder;
use crate::engine::read::position::Position;
use crate::engine::read::stored_log::StoredLog;
use crate::engine::read::tail::{Span, Tail, TailFrom};
use crate::error::{ConsumerError, Error, Result};
use crate::format::{Confirmation, Cursor, KnownCuts, Trail};
use crate::io::Storage;
use crate::seq::Seq;
use crate::shard::ShardId;
use crate::sync::Process;
use crate::wakers::may_block;

/// The named consumers of one log; see the [manual](crate::manual::consumers).
///
/// [`Log::consumers`] returns them for an open log, and keeps that log open. Those of a state
/// machine do not. [`Builder::consumers`] returns them for a log that is closed, or open in another
/// process. All methods block.
///
/// ```
/// use ringwal::{Log, TailFrom};
///
/// let dir = tempfile::tempdir()?;
/// let log = Log::open(dir.path().join("log"))?;
/// let consumers = log.consumers();
/// drop(consumers.open("billing")?);
/// log.append("one")?;
/// assert_eq!(consumers.list()?[0].lag_records, 1);
/// consumers.reset("billing", TailFrom::END)?;
/// assert_eq!(consumers.list()?[0].lag_records, 0);
/// consumers.remove("billing")?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct Consumers(pub(super) ConsumedLog);

impl Consumers {
    /// The consumers of a log that is read through its files.
    pub(crate) fn of_files(storage: Arc<dyn Storage>, shard: ShardId) -> Consumers {
        let dir = CursorDir::new(storage, shard);
        Consumers(ConsumedLog { dir, log: None, process: Process::current() })
    }

    /// The log's files, for what does not depend on whether it is open.
    pub(crate) fn stored(&self) -> StoredLog {
        self.0.stored()
    }

    /// Opens a consumer after its committed position, or durably creates it at the first retained
    /// record. A name has 1 to 64 of the characters `a-z`, `0-9`, `-`, `_` and `.`, and starts with
    /// a letter or a digit. A log can have 256 consumers.
    ///
    /// # Errors
    ///
    /// [`Error::Consumer`] if the name is invalid or is a follower's or an archiver's, if the
    /// consumer is in use or lost, or if its cursor file is damaged or has vanished. Also if the
    /// log is a replica, and only its leader has a consumer of this name.
    /// [`Error::Diverged`] if the log was rewound or restored to before the committed position.
    /// [`Error::UnsupportedVersion`] for the cursor file of a newer version. [`Error::NoSpace`],
    /// and the errors of [`Log::tail`] and [`Builder::tail`].
    pub fn open(&self, name: &str) -> Result<Consumer> {
        self.open_with(name, ConsumerOptions::new())
    }

    /// Like [`open`](Self::open), with a start for a new consumer, and limits.
    ///
    /// # Errors
    ///
    /// As [`open`](Self::open). [`Error::Truncated`] or [`Error::OutOfRange`] if a new consumer
    /// would start before the first record, or more than one after the last.
    /// [`ConsumerError::NotDurable`] if it would start after a record that the writer, which is
    /// another process, does not prove durable within three seconds.
    pub fn open_with(&self, name: &str, options: ConsumerOptions) -> Result<Consumer> {
        may_block()?;
        // First, so that no lock file is created in a directory that is not a log.
        self.require_log()?;
        let mut file = Claimant::Application.claim(&self.0.dir, name, CursorFile::load)?;
        let stored = file.stored().map(Cursor::without_default_limits);
        let view = self.resume_or_create(name, &mut file, options, stored)?;
        Ok(Consumer::new(name, view, file))
    }

    /// Stores the limits of a consumer that is not open, or creates it as
    /// [`open_with`](Self::open_with) does. It may also be a follower's or an archiver's.
    ///
    /// # Errors
    ///
    /// As [`open_with`](Self::open_with).
    pub fn set(&self, name: &str, options: ConsumerOptions) -> Result<()> {
        may_block()?;
        self.require_log()?;
        let mut file = self.0.dir.lock(name, true)?;
        let stored = file.load()?;
        self.resume_or_create(name, &mut file, options, stored).map(drop)
    }

    /// Checks that `stored` can resume, and stores it with the limits in `options`.
    fn resume_or_create(
        &self,
        name: &str,
        file: &mut CursorFile,
        options: ConsumerOptions,
        stored: Option<Cursor>,
    ) -> Result<View> {
        let Some(stored) = stored else {
            let start = Place::Before(options.start.unwrap_or(TailFrom::First));
            return self.create(name, file, options, start);
        };
        let view = self.resume(Some(name), &stored)?;
        let cuts = view.cuts();
        let trail = view.trail();
        let cursor = Cursor { cuts, trail, ..options.applied_to(Some(stored)) };
        if cursor != file.current() {
            file.write(cursor)?;
        }
        Ok(view)
    }

    /// Creates an application's consumer, or leaves no file of it. The caller has locked the name,
    /// so no promotion or demotion moves its cursor meanwhile.
    pub(super) fn create(
        &self,
        name: &str,
        file: &mut CursorFile,
        options: ConsumerOptions,
        at: Place<'_>,
    ) -> Result<View> {
        let mut create = || {
            // A job that runs once more on a demoted log must not repeat all its work. Nor may it
            // continue here, because the new leader delivers the same records. The role is checked
            // too, because a promoted log may still have its leader's cursors.
            if options.start.is_none() && self.is_replica()? && self.0.dir.of_leader().has(name)? {
                return Err(ConsumerError::OnLeader { name: name.to_owned() }.into());
            }
            place(&self.0, file, options.applied_to(None), at)
        };
        create().inspect_err(|_| drop(file.remove()))
    }

    /// Durably moves a consumer that is not open, forwards or backwards, so that it continues at
    /// `to`. This repairs one that is lost, diverged or damaged. A damaged one gets no limits.
    /// Returns the sequence number of its next record.
    ///
    /// # Errors
    ///
    /// [`ConsumerError::NotFound`]; otherwise as [`open_with`](Self::open_with).
    pub fn reset(&self, name: &str, to: impl Into<TailFrom>) -> Result<Seq> {
        self.reset_unless(name, to.into(), |_| Ok(false))
    }

    /// Like [`reset`](Self::reset), but a consumer that can resume before `to` keeps its place. For
    /// `ringwal consumers`; not stable.
    #[doc(hidden)]
    pub fn rewind(&self, name: &str, to: Seq) -> Result<Seq> {
        self.reset_unless(name, to.into(), |cursor| {
            if Seq::new(cursor.seq).next() >= to {
                return Ok(false);
            }
            match self.resume(Some(name), cursor) {
                Err(Error::Diverged { .. } | Error::Unmatched { .. })
                | Err(Error::Consumer(ConsumerError::Lost { .. })) => Ok(false),
                resumed => resumed.map(|_| true),
            }
        })
    }

    fn reset_unless(
        &self,
        name: &str,
        to: TailFrom,
        stays: impl FnOnce(&Cursor) -> Result<bool>,
    ) -> Result<Seq> {
        may_block()?;
        self.require_log()?;
        let mut file = self.0.dir.lock(name, false)?;
        let stored = file.load_or_replace()?;
        if stored.as_ref().map(stays).transpose()? != Some(true) {
            // No copy has acknowledged the new position.
            let cursor = stored.unwrap_or_else(after_damage);
            let cursor = cursor.with_copy(|copy| copy.confirmation = Confirmation::Unconfirmed);
            place(&self.0, &mut file, cursor, Place::Before(to))?;
        }
        Ok(Seq::new(file.current().seq).next())
    }

    /// Durably removes a consumer that is not open. The next truncation may free its records.
    ///
    /// If a replica has no consumer of this name, the call removes the cursor that it has from its
    /// leader. That returns if the leader still has the consumer, so remove it there too.
    ///
    /// # Errors
    ///
    /// [`ConsumerError::NotFound`], [`ConsumerError::InUse`], [`Error::Io`].
    pub fn remove(&self, name: &str) -> Result<()> {
        may_block()?;
        self.require_log()?;
        let of_leader = self.0.dir.of_leader();
        match self.0.dir.lock(name, false) {
            Err(Error::Consumer(ConsumerError::NotFound { .. })) if of_leader.has(name)? => {
                of_leader.unlocked(name)?.remove()
            }
            locked => locked?.remove(),
        }
    }

    /// Whether a process has the consumer open. The call takes the consumer's lock for a moment, so
    /// an open at that moment fails with [`ConsumerError::InUse`].
    ///
    /// # Errors
    ///
    /// [`ConsumerError::NotFound`], [`Error::Io`].
    pub fn is_open(&self, name: &str) -> Result<bool> {
        self.require_own_process()?;
        match self.0.dir.lock(name, false) {
            Err(Error::Consumer(ConsumerError::InUse { .. })) => Ok(true),
            locked => locked.map(|_| false),
        }
    }

    /// The consumer's stored cursor, if it has one.
    pub(crate) fn cursor(&self, name: &str) -> Result<Option<Cursor>> {
        self.0.dir.cursor(name)
    }

    /// Whether the log has a consumer.
    pub(crate) fn exist(&self) -> Result<bool> {
        Ok(self.0.last_holder().is_some() || !self.0.dir.names()?.is_empty())
    }

    /// See [`ConsumedLog::last_holder`].
    pub(crate) fn last_holder(&self) -> Option<(String, Cursor)> {
        self.0.last_holder()
    }

    /// Why a cursor file cannot be read, if there is such a file.
    pub(crate) fn first_unreadable(&self) -> Option<Error> {
        self.0.dir.read_all().ok()?.into_iter().find_map(|(_, cursor)| cursor.err())
    }

    /// Fails in a forked child.
    pub(crate) fn require_own_process(&self) -> Result<()> {
        match &self.0.log {
            Some(log) => log.require_own_process(),
            None => self.0.process.require_own(self.0.dir.storage.dir()),
        }
    }

    pub(super) fn require_log(&self) -> Result<()> {
        match &self.0.log {
            Some(log) => log.check(),
            None => Tail::require_state(&*self.0.dir.storage, self.0.dir.shard).map(drop),
        }
    }

    /// A view whose tail continues after `cursor`.
    fn resume(&self, name: Option<&str>, cursor: &Cursor) -> Result<View> {
        let mut view = self.0.view(TailFrom::First)?;
        view.check(name, cursor)?;
        view.tail.seek(Seq::new(cursor.seq).next());
        Ok(view)
    }

    fn tail_after(&self, position: Position) -> Result<Tail> {
        let trail = Trail::of(&self.history()?.links_of_record(position.seq, position.time_nanos));
        Ok(self.resume(None, &cursor_at(Cursor::default(), position, KnownCuts::All, trail))?.tail)
    }

    /// Which of `oldest`, the first segments of the log, no consumer needs.
    pub(crate) fn released(&self, oldest: &[Span], intent: Intent) -> Result<Released> {
        hold::released(&self.0, oldest, intent)
    }

    /// The consumers that hold records up to `last`, each with the last record that it releases.
    /// On a replica, those of its leader count too.
    pub(crate) fn holders(&self, last: Seq) -> Result<Vec<(String, Seq)>> {
        let mut holders = hold::holders(&self.0, last)?;
        if self.is_replica()? {
            holders.extend(hold::holders(&self.0.of_leader(), last)?);
        }
        Ok(holders)
    }

    /// Fails if a consumer needs a record before `seq`.
    pub(crate) fn require_released(&self, seq: Seq, intent: Intent) -> Result<()> {
        let all = Span { first_seq: Seq::FIRST, last_seq: seq.prev(), bytes: 0 };
        let held_by = self.released(&[all], intent)?.held_by;
        held_by.map_or(Ok(()), |name| Err(ConsumerError::Behind { name }.into()))
    }
}

impl Log {
    /// Opens the [`Consumer`] with this name, or creates it at the first retained record.
    ///
    /// # Errors
    ///
    /// As [`Consumers::open`].
    pub fn consumer(&self, name: &str) -> Result<Consumer> {
        self.consumers().open(name)
    }

    /// The log's named consumers.
    pub fn consumers(&self) -> Consumers {
        let storage = Arc::clone(&self.inner.storage);
        let shard = self.options().shard;
        let dir = CursorDir::new(storage, shard);
        Consumers(ConsumedLog { dir, log: Some(self.clone()), process: Process::current() })
    }

    /// Like [`tail`](Self::tail), starting after a [`Position`] that the caller has stored. Unlike
    /// a consumer, the tail keeps no record from being freed. If the record at `position` was
    /// freed and the next one was not, the two histories cannot be compared, and the call succeeds.
    ///
    /// # Errors
    ///
    /// If the log has another record at that position, or ends before it: [`Error::Diverged`] if
    /// its history shows where the two part, as after a cut, and [`Error::Unmatched`] if not, as
    /// after a restore or a failover. Otherwise as [`tail`](Self::tail).
    pub fn tail_after(&self, position: Position) -> Result<Tail> {
        self.require_own_process()?;
        self.consumers().tail_after(position)
    }
}

impl Builder {
    /// Like [`Log::consumer`], for a log that is closed or that another process writes. The
    /// consumer sees records when a [`tail`](Self::tail) would. It needs write access to the
    /// directory. Of the builder's options, only the shard applies.
    ///
    /// # Errors
    ///
    /// As [`Consumers::open`].
    pub fn consumer(self, name: &str) -> Result<Consumer> {
        self.consumers().open(name)
    }

    /// The named consumers of a log that is closed or that another process writes.
    pub fn consumers(self) -> Consumers {
        Consumers::of_files(self.options.storage(), self.options.shard)
    }

    /// Like [`Log::tail_after`], for a log that is closed or that another process writes.
    ///
    /// # Errors
    ///
    /// As [`Log::tail_after`] and [`tail`](Self::tail).
    pub fn tail_after(self, position: Position) -> Result<Tail> {
        self.consumers().tail_after(position)
    }
}
