//! [`Consumers`]: opens, lists, resets and removes the consumers of a log.

use std::sync::Arc;
use std::time::Duration;

use crate::engine::Log;
use crate::engine::consumer::cursor_file::{
    CursorDir, CursorFile, begun_in, cursor_at, position_of,
};
use crate::engine::consumer::handle::Consumer;
use crate::engine::consumer::hold::{self, Intent, Released};
use crate::engine::consumer::options::{ConsumerOptions, UNLIMITED, after_damage};
use crate::engine::consumer::owner::Claimant;
use crate::engine::consumer::place::{Place, place};
use crate::engine::consumer::view::{ConsumedLog, View, bytes_after, disk_share};
use crate::engine::options::Builder;
use crate::engine::read::position::Position;
use crate::engine::read::stored_log::StoredLog;
use crate::engine::read::tail::{Span, Tail, TailFrom};
use crate::error::{ConsumerError, Error, Result};
use crate::format::{Confirmation, Cursor, Trail};
use crate::io::{StdStorage, Storage};
use crate::segment::end::Measure;
use crate::segment::name::ConsumerFile;
use crate::seq::Seq;
use crate::shard::ShardId;
use crate::sync::Process;
use crate::sys::available_bytes;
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

/// The state of a consumer, as [`Consumers::list`] reports it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ConsumerInfo {
    /// The consumer's name.
    pub name: String,
    /// The committed position; `None` if the cursor file cannot be read. The lag is then that of
    /// the whole log, and there are no limits.
    pub committed: Option<Position>,
    /// When the consumer was last committed, created or reset, in nanoseconds since the Unix epoch.
    pub committed_nanos: Option<u64>,
    /// The number of records written after the position, including those that were freed.
    pub lag_records: u64,
    /// The bytes of the log after the position. The part in the position's segment is an estimate.
    ///
    /// The padding after the last batch of a segment does not count. Another process, or a writer
    /// after a fast open, may count up to one block less for each segment of over 16 blocks.
    /// They assume the block size of this disk, so they count more in segments that come from a
    /// disk with larger blocks, or that a crash or a hard link has left untrimmed.
    pub lag_bytes: u64,
    /// See [`ConsumerOptions::lag_bytes_max`]. Both limits are `None` while
    /// [`Retention::refuse_when_full`](crate::Retention::refuse_when_full) suspends them.
    pub lag_bytes_max: Option<u64>,
    /// See [`ConsumerOptions::idle_max`].
    pub idle_max: Option<Duration>,
    /// How much of the nearer of these two limits the consumer has used. Above 1, the log no longer
    /// keeps its records, and the next truncation may free them. For a consumer that has yet to
    /// pass a state machine's snapshot, the lag limit includes a low estimate of the allowance. In
    /// a store or in streams, this counts more bytes than the limit does, so it warns early.
    ///
    /// In a log that refuses appends when it is full, this is the lag as a share of the log's byte
    /// limit, and at most 1. Refusals begin at about 0.9.
    ///
    /// Without a lag limit, the disk is a limit too: its share is the lag divided by the sum of the
    /// lag and the free space, so it is 0.75 when the lag is three times the free space. The free
    /// space is known on Linux and macOS, and a quota may allow less.
    pub limit_used: f64,
    /// Whether [`limit_used`](Self::limit_used) is the share of the disk.
    pub is_limited_by_disk: bool,
    /// Why the consumer cannot resume: it is lost or has diverged, its cursor cannot be read, or it
    /// is a follower that was [refused](ConsumerError::Refused).
    pub error: Option<Error>,
}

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
        let cuts = view.state.cuts.count();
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
            // too, because an earlier release leaves the leader's cursors behind when it promotes.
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

    /// All consumers, open or not, sorted by name. Takes no lock and changes nothing.
    ///
    /// # Errors
    ///
    /// As [`Log::tail`] and [`Builder::tail`].
    pub fn list(&self) -> Result<Vec<ConsumerInfo>> {
        self.list_checking(View::check)
    }

    /// Like [`list`](Self::list), but also reads each consumer's next batch, and reports damage to
    /// it as that consumer's error. For `ringwal consumers`; not stable.
    #[doc(hidden)]
    pub fn list_verified(&self) -> Result<Vec<ConsumerInfo>> {
        self.list_checking(|view, name, cursor| {
            view.check(name, cursor)?;
            view.tail.record_at(Seq::new(cursor.seq).next()).map(drop)
        })
    }

    /// Like [`list`](Self::list), for the cursors that a replica has received from its leader, or
    /// had before it was demoted. They are compared with the replica's records, so one that is
    /// ahead of the replica has [`Error::Diverged`].
    ///
    /// ```
    /// use ringwal::Log;
    ///
    /// let dir = tempfile::tempdir()?;
    /// drop(Log::open(dir.path())?.consumer("billing")?);
    /// let consumers = Log::builder(dir.path()).demote()?.consumers();
    /// assert!(consumers.list()?.is_empty());
    /// assert_eq!(consumers.list_of_leader()?[0].name, "billing");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// As [`list`](Self::list).
    pub fn list_of_leader(&self) -> Result<Vec<ConsumerInfo>> {
        Consumers(self.0.of_leader()).list()
    }

    /// Like [`list`](Self::list), with the caller's check of each cursor.
    pub(super) fn list_checking(
        &self,
        mut check: impl FnMut(&View, Option<&str>, &Cursor) -> Result<()>,
    ) -> Result<Vec<ConsumerInfo>> {
        self.require_log()?;
        // Before the view, so that no cursor is ahead of it.
        let cursors = self.0.dir.read_all()?;
        if cursors.is_empty() {
            return Ok(Vec::new());
        }
        let view = self.0.view(TailFrom::First)?;
        let is_unlimited = self.0.is_unlimited()?;
        let spool_bytes = if is_unlimited { self.0.spool_bytes() } else { None };
        let free_bytes = self.0.dir.storage.dir_file().and_then(available_bytes);
        let earliest = cursors.iter().filter_map(|(_, read)| Some(read.as_ref().ok()?.seq)).min();
        let snapshot = match earliest.map(Seq::new) {
            Some(seq) => {
                hold::known_allowance(&view, seq, &view.tail.spans_after(seq, Measure::Batches)?)
            }
            None => None,
        };
        let info = |(name, read): (String, Result<Cursor>)| {
            let read = read.map(|cursor| match self.0.dir.kind {
                // This is what a promotion would make of it.
                ConsumerFile::Leader if cursor.is_carried_over => {
                    begun_in(&cursor, &view.state, view.tail.written_seq())
                }
                _ => cursor,
            });
            let stored = read.as_ref().ok().copied();
            let mut error = read.and_then(|cursor| check(&view, Some(&name), &cursor)).err();
            if error.is_none()
                && stored.and_then(|it| it.owner.copy()).is_some_and(|it| it.is_refused)
            {
                error = Some(ConsumerError::Refused { name: name.clone() }.into());
            }
            let whole_log = Seq::new(view.state.first_seq).prev();
            let kept = match (&error, stored) {
                (_, None) => whole_log,
                (None, Some(cursor)) => Seq::new(cursor.seq),
                (Some(_), Some(cursor)) => view.last_common(&cursor),
            };
            let options = match is_unlimited {
                true => ConsumerOptions::new().lag_bytes_max(None).idle_max(None),
                false => ConsumerOptions::new(),
            };
            let limits = options.applied_to(stored);
            let allowance = snapshot.filter(|(seq, _)| *seq > kept);
            let lag_bytes_max = limits.lag_bytes_max.saturating_add(allowance.map_or(0, |it| it.1));
            let applied = Cursor { lag_bytes_max, ..limits };
            let finite = |limit: u64| Some(limit).filter(|&limit| limit != UNLIMITED);
            let spans = view.tail.spans_after(kept, Measure::Batches)?;
            let lag_bytes = bytes_after(kept, &spans);
            let limit_used = match spool_bytes {
                // More than 1 would mean that its records may be freed.
                Some(limit) => (lag_bytes as f64 / limit as f64).min(1.0),
                None => view.limit_used(&applied, kept, &spans),
            };
            let disk_used = match free_bytes {
                Some(free) if limits.lag_bytes_max == UNLIMITED => disk_share(lag_bytes, free),
                _ => 0.0,
            };
            Ok(ConsumerInfo {
                name,
                committed: stored.as_ref().map(position_of),
                committed_nanos: stored.map(|cursor| cursor.committed_nanos),
                lag_records: view.tail.written_seq().get().saturating_sub(kept.get()),
                lag_bytes,
                lag_bytes_max: finite(limits.lag_bytes_max),
                idle_max: finite(limits.idle_nanos_max).map(Duration::from_nanos),
                limit_used: limit_used.max(disk_used),
                is_limited_by_disk: disk_used > limit_used,
                error,
            })
        };
        let mut listed = cursors.into_iter().map(info).collect::<Result<Vec<_>>>()?;
        if listed.iter().any(|info| info.error.is_some()) {
            // A consumer that has moved on since its cursor was read only looks lost.
            let again = self.0.dir.read_all()?;
            for (info, (name, cursor)) in listed.iter_mut().zip(again) {
                if info.name == name
                    && cursor.is_ok_and(|it| Some(position_of(&it)) != info.committed)
                {
                    info.error = None;
                }
            }
        }
        Ok(listed)
    }

    /// Whether a process has the consumer open. The call takes the consumer's lock for a moment.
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
        // No cut has a higher count, so a record that was freed counts as equal.
        Ok(self.resume(None, &cursor_at(Cursor::default(), position, u64::MAX, trail))?.tail)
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
        Consumers::of_files(Arc::new(StdStorage::new(&self.options.dir)), self.options.shard)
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
