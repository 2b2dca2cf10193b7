//! The tail: follows the end of a log, and returns its records as they become durable.
//!
//! ```text
//! this process     watermarks ──────────► end ─► Reader ─► records
//! another process  files ─► [proof] ────► end ─► Reader ─► records
//! ```
//!
//! A tail is a [`Reader`] whose end moves. Invariants:
//!
//! 1. It shows no record before the log knows that it is durable. In this process the durable
//!    watermark says so; in another one, what the log wrote afterwards ([`proof`]). So no loss of
//!    power takes back what was shown.
//! 2. If the end of the log is cut off, the tail goes on as long as the record before its next one
//!    is still there. Otherwise, and if its next record was truncated, it ends with
//!    [`Error::Truncated`].
//! 3. It asks the log for nothing: it neither hurries a batch nor causes a sync.
//! 4. While nothing happens in this process it sleeps without a timer; beside another one it looks
//!    every second ([`wakeup`]). It keeps no log open.
//!
//! Threading: one owner; any thread may stop it.

mod anchor;
mod proof;
mod source;
mod wakeup;

use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use crate::engine::Log;
use crate::engine::catalog::segments::Segments;
use crate::engine::options::Builder;
use crate::engine::read::reader::Reader;
use crate::engine::record::Record;
use crate::error::{Error, Result};
use crate::io::{StdStorage, Storage};
use crate::kind::Kind;
use crate::mutation::mutated;
use crate::replication::ShardId;
use crate::segment::name::state_name;
use crate::seq::Seq;
use crate::sync::{now, park_timeout, thread};
use crate::wakers::{may_block, waker_of};

use proof::Proof;
use source::{Look, Source, left_here};
use wakeup::{DirWatcher, Sleeper};

/// Where a [`Tail`] begins.
///
/// ```
/// use ringwal::{Log, Seq, TailFrom};
///
/// let dir = tempfile::tempdir()?;
/// let log = Log::open(dir.path().join("log"))?;
/// for word in ["a", "b", "c"] {
///     log.append(word)?;
/// }
/// log.checkpoint(Seq::new(1), "")?;
/// let begins = |from: TailFrom| log.tail(from).map(|tail| tail.next_seq().get());
/// assert_eq!((begins(TailFrom::First)?, begins(TailFrom::Checkpoint)?), (1, 2));
/// assert_eq!((begins(TailFrom::END)?, begins(TailFrom::Last(2))?), (4, 2));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TailFrom {
    /// At the first record that is not truncated.
    First,
    /// Behind the last checkpoint; without one, at the first record.
    Checkpoint,
    /// At the last so many durable records.
    Last(
        /// How many.
        u64,
    ),
    /// At this record, which may be still to come.
    Seq(
        /// Its sequence number.
        Seq,
    ),
}

impl TailFrom {
    /// Behind the last durable record: only what is still to come.
    pub const END: TailFrom = TailFrom::Last(0);
}

impl From<Seq> for TailFrom {
    fn from(seq: Seq) -> TailFrom {
        TailFrom::Seq(seq)
    }
}

/// Follows a log: an iterator over its records, in order, each as soon as it is durable.
///
/// `next` blocks until there is another record; [`next_timeout`](Self::next_timeout) waits for a
/// while only. With the feature `stream` a tail is a `futures_core::Stream`. It ends when it is
/// stopped ([`stopper`](Self::stopper)), or when the log is closed and all records were returned.
/// After an error it returns nothing more.
///
/// [`Log::tail`] follows a log that is open in this process, [`Builder::tail`] one that another
/// process writes.
///
/// ```
/// use ringwal::{Log, Seq, TailFrom};
///
/// let dir = tempfile::tempdir()?;
/// let log = Log::open(dir.path().join("log"))?;
/// let tail = log.tail(TailFrom::First)?;
/// let follower = std::thread::spawn(move || {
///     tail.map(|record| Ok(record?.seq())).collect::<ringwal::Result<Vec<Seq>>>()
/// });
/// for word in ["a", "b", "c"] {
///     log.append(word)?;
/// }
/// log.close()?; // which ends the tail
/// assert_eq!(follower.join().unwrap()?, [1, 2, 3].map(Seq::new));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Tail {
    reader: Reader,
    source: Source,
    kind: Option<Kind>,
    sleeper: Arc<Sleeper>,
    /// The sleeper's, the same one every time.
    waker: Waker,
    /// The segment of the last record that was returned.
    segment: Seq,
    is_over: bool,
}

impl Tail {
    fn new(source: Source, next: Seq, kind: Option<Kind>) -> Result<Tail> {
        let sleeper = Arc::new(Sleeper::default());
        let waker = Waker::from(Arc::clone(&sleeper));
        let reader = source.reader(next);
        Ok(Tail { reader, source, kind, sleeper, waker, segment: Seq::NONE, is_over: false })
    }

    /// Follows a log on any storage, without its lock.
    pub(crate) fn of_files(
        storage: Arc<dyn Storage>,
        shard: ShardId,
        from: TailFrom,
    ) -> Result<Tail> {
        // Registered before `state` is opened, so that no replacement goes unnoticed. If the file
        // is missing, `Proof::new` has the better error, unless the log was created in between.
        let name = state_name(shard);
        let registered = storage.must_keep(&name);
        let proof = Box::new(Proof::new(Arc::clone(&storage), shard)?);
        registered.or_else(|_| storage.must_keep(&name))?;
        let state = proof.state();
        let first = Seq::new(state.first_seq);
        let checkpoint = state.checkpoint.as_ref().map(|last| Seq::new(last.seq));
        let (next, kind) = (begin(from, first, checkpoint, proof.durable())?, state.kind);
        Tail::new(Source::Elsewhere { proof, storage, shard, watcher: None }, next, kind)
    }

    /// The sequence number of the next record.
    pub fn next_seq(&self) -> Seq {
        self.reader.next_seq()
    }

    /// The last record known to be written, durable or not.
    ///
    /// If the tail has no record to return and this is at least [`next_seq`](Self::next_seq), the
    /// tail is waiting for those records to become durable. A writer at
    /// [`Durability::Written`](crate::Durability::Written) syncs only when it flushes, rotates or
    /// closes the log. For a log in another process, the value is from the tail's last poll.
    pub fn written_seq(&self) -> Seq {
        self.source.written()
    }

    /// The kind of the log, if it is known.
    pub fn kind(&self) -> Option<Kind> {
        self.kind
    }

    /// Stops the tail, from any thread.
    pub fn stopper(&self) -> TailStopper {
        TailStopper(Arc::clone(&self.sleeper))
    }

    /// Whether the tail has ended: no record follows.
    pub fn is_over(&self) -> bool {
        self.is_over || self.sleeper.is_stopped()
    }

    /// The next record; `None` when `timeout` passed without one, or when the tail is over
    /// ([`is_over`](Self::is_over)). With a timeout of zero it only looks.
    ///
    /// # Errors
    ///
    /// [`Error::Truncated`] if the next record was truncated, or the end of the log was cut off
    /// before it. [`Error::Corrupt`] for damage, [`Error::Poisoned`] if the log has failed,
    /// [`Error::Io`], [`Error::InWaker`] in a waker, [`Error::Forked`] in a child of the process
    /// that opened the log.
    pub fn next_timeout(&mut self, timeout: Duration) -> Result<Option<Record>> {
        self.next_until(now().checked_add(timeout))
    }

    fn next_until(&mut self, deadline: Option<Instant>) -> Result<Option<Record>> {
        let mut waker = None;
        loop {
            if let Some(record) = self.read()? {
                return Ok(Some(record));
            }
            let left = deadline.map(|deadline| deadline.saturating_duration_since(now()));
            if self.is_over() || left.is_some_and(|left| left.is_zero()) {
                return Ok(None);
            }
            may_block()?;
            let waker = waker.get_or_insert_with(|| waker_of(thread::current()));
            if self.sleep(waker)? {
                continue;
            }
            match left {
                Some(left) => park_timeout(left),
                None => thread::park(),
            }
        }
    }

    /// The next record, if there is one now. An error ends the tail.
    fn read(&mut self) -> Result<Option<Record>> {
        if self.is_over() {
            return Ok(None);
        }
        // A replaced log can cause any kind of error, so report the replacement instead.
        let found = self.try_read().or_else(|error| self.source.check().and(Err(error)));
        self.is_over |= found.is_err();
        found
    }

    fn try_read(&mut self) -> Result<Option<Record>> {
        let mut failed_at = None;
        self.sleeper.looks();
        loop {
            let next = self.next_seq();
            if next <= self.reader.end_seq() {
                match self.reader.next() {
                    Some(Ok(record)) => return self.accept(record).map(Some),
                    // Perhaps the end was cut off, but behind what was shown.
                    Some(Err(Error::Truncated { .. })) if failed_at != Some(next) => {
                        failed_at = Some(next);
                        self.begin_again(next)?;
                        continue;
                    }
                    // Perhaps a segment got its name while the directory was listed, and only the
                    // one after it was seen.
                    Some(Err(damage @ Error::Corrupt(_))) if failed_at != Some(next) => {
                        failed_at = Some(next);
                        self.begin_again(next)?;
                        if self.reader.end_seq() < next {
                            // The record was proven. Now the damage hides the proof.
                            return Err(damage);
                        }
                        continue;
                    }
                    Some(Err(error)) => return Err(error),
                    None => {}
                }
            }
            if self.source.left(&self.reader)? < Seq::new(u64::MAX) {
                self.begin_again(next)?;
            }
            match self.source.look(&self.reader)? {
                Look::UpTo(end) => self.reader.extend(self.source.segments(), end),
                Look::Nothing => return Ok(None),
                Look::Over => {
                    self.is_over = true;
                    return Ok(None);
                }
            }
        }
    }

    /// Checks that a record belongs to the log that the tail has followed so far. All batches of a
    /// segment have the same salt, so one check per segment is enough.
    fn accept(&mut self, record: Record) -> Result<Record> {
        let segment = record.record_ref().segment();
        if std::mem::replace(&mut self.segment, segment) != segment {
            self.source.check().inspect_err(|_| self.reader.seek(record.seq()))?;
        }
        Ok(record)
    }

    /// Goes on after a cut, if what was shown is still there: invariant 2.
    fn begin_again(&mut self, next: Seq) -> Result<()> {
        let (reader, left) = self.source.begin_again(&self.reader, next)?;
        let first_seq = self.source.first_seq();
        if (next.prev() > left || next < first_seq) && !mutated("follow_over_a_cut") {
            return Err(Error::Truncated { seq: next, first_seq });
        }
        self.reader = reader;
        Ok(())
    }

    /// Has `waker` called when there may be something new. Returns whether to look again at once.
    fn sleep(&mut self, waker: &Waker) -> Result<bool> {
        self.sleeper.sleep(waker);
        if self.sleeper.is_stopped() || self.sleeper.was_called() {
            return Ok(true);
        }
        let next = self.next_seq();
        match &mut self.source {
            Source::Here { shared, .. } => {
                shared.watermarks.follow(next.get(), self.waker.clone());
                let is_there = shared.watermarks.durable() >= next.get();
                let is_cut = left_here(shared, &self.reader) < next.prev();
                Ok(is_there || is_cut || shared.check().is_err())
            }
            Source::Elsewhere { storage, shard, watcher, .. } => {
                let is_new = watcher.is_none();
                if is_new {
                    let sleeper = Arc::clone(&self.sleeper);
                    *watcher = Some(DirWatcher::start(&**storage, *shard, sleeper)?);
                }
                // What happened since the last look is kept for the watcher, once there is one.
                if let Some(watcher) = watcher.as_ref().filter(|_| !is_new) {
                    watcher.expect();
                }
                Ok(is_new)
            }
        }
    }

    /// For tasks: the next record, or `None` at the end.
    #[cfg_attr(not(feature = "stream"), allow(dead_code, reason = "the stream's"))]
    fn poll(&mut self, context: &Context<'_>) -> Poll<Option<Result<Record>>> {
        loop {
            match self.read() {
                Ok(Some(record)) => return Poll::Ready(Some(Ok(record))),
                Ok(None) if self.is_over() => return Poll::Ready(None),
                Ok(None) => {}
                Err(error) => return Poll::Ready(Some(Err(error))),
            }
            match self.sleep(context.waker()) {
                Ok(true) => {}
                Ok(false) => return Poll::Pending,
                Err(error) => {
                    self.is_over = true;
                    return Poll::Ready(Some(Err(error)));
                }
            }
        }
    }
}

/// The first record of a tail.
fn begin(from: TailFrom, first: Seq, checkpoint: Option<Seq>, durable: Seq) -> Result<Seq> {
    match from {
        TailFrom::First => Ok(first),
        TailFrom::Checkpoint => Ok(checkpoint.map_or(first, Seq::next).max(first)),
        TailFrom::Last(count) => {
            Ok(Seq::new(durable.next().get().saturating_sub(count)).max(first))
        }
        TailFrom::Seq(seq) if seq < first => Err(Error::Truncated { seq, first_seq: first }),
        TailFrom::Seq(seq) => Ok(seq),
    }
}

impl Log {
    /// Follows the log from a record on: `next` returns each record once it is durable, and blocks
    /// until there is one. See [`Tail`].
    ///
    /// # Errors
    ///
    /// [`Error::Truncated`] if that record was truncated, [`Error::Closed`], [`Error::Poisoned`],
    /// [`Error::Forked`].
    pub fn tail(&self, from: impl Into<TailFrom>) -> Result<Tail> {
        self.shared().check()?;
        let checkpoint = self.last_checkpoint().map(|last| last.seq);
        let from = from.into();
        loop {
            let mark = self.shared().truncations.mark();
            let left = Segments::Live(Arc::clone(&self.inner.shared)).left_since(mark);
            let durable = self.durable_seq().min(left);
            let next = begin(from, self.first_seq(), checkpoint, durable)?;
            let (shared, files) = (Arc::clone(&self.inner.shared), Arc::clone(&self.inner.files));
            let source = Source::Here { shared, files, shard: self.options().shard };
            let tail = Tail::new(source, next, self.recovery().kind)?;
            // Else records that came behind a cut may have the numbers before `next`.
            if self.shared().truncations.mark() == mark {
                return Ok(tail);
            }
        }
    }
}

impl Builder {
    /// Follows a log that another process may be writing, without its lock, and also while it is
    /// closed and opened again. Changes nothing.
    ///
    /// A record is shown once the log's files prove it to be durable: with the next batch, or after
    /// a pause of the writer ([`note_after`](Self::note_after), one second by default). After the
    /// writer was killed, the last records are proven when the log is opened again.
    ///
    /// On Linux a tail that waits is woken by the system (inotify), and looks every second besides.
    /// Elsewhere, on a file system that other machines write to, and where a process may watch
    /// nothing more, it looks ten times a second. The other options of the builder do not matter,
    /// except for the shard.
    ///
    /// ```
    /// use ringwal::{Log, TailFrom};
    ///
    /// let dir = tempfile::tempdir()?;
    /// let dir = dir.path().join("log");
    /// let log = Log::open(&dir)?; // as a rule, in another process
    /// log.append("one")?;
    /// let mut tail = Log::builder(&dir).tail(TailFrom::First)?;
    /// log.append("two")?; // proves that the one before it is durable
    /// assert_eq!(tail.next().expect("a record")?.data(), b"one");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::NotALog`], [`Error::Truncated`], [`Error::Io`].
    pub fn tail(self, from: impl Into<TailFrom>) -> Result<Tail> {
        let storage = Arc::new(StdStorage::new(&self.options.dir));
        Tail::of_files(storage, self.options.shard, from.into())
    }
}

impl Iterator for Tail {
    type Item = Result<Record>;

    /// Blocks until there is another record. `None` when the tail is over.
    fn next(&mut self) -> Option<Result<Record>> {
        self.next_until(None).transpose()
    }
}

impl std::iter::FusedIterator for Tail {}

#[cfg(feature = "stream")]
impl futures_core::Stream for Tail {
    type Item = Result<Record>;

    fn poll_next(
        self: std::pin::Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Record>>> {
        self.get_mut().poll(context)
    }
}

#[cfg(test)]
mod tests;

impl Drop for Tail {
    fn drop(&mut self) {
        if let Source::Here { shared, .. } = &self.source
            && !shared.is_forked()
        {
            shared.watermarks.leave(&self.waker);
        }
    }
}

impl fmt::Debug for Tail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tail")
            .field("dir", &self.reader.dir())
            .field("next_seq", &self.next_seq())
            .field("is_over", &self.is_over())
            .finish_non_exhaustive()
    }
}

/// Stops a [`Tail`] from another thread. A clone stops the same one.
///
/// ```
/// use ringwal::{Log, TailFrom};
///
/// let dir = tempfile::tempdir()?;
/// let log = Log::open(dir.path().join("log"))?;
/// let tail = log.tail(TailFrom::END)?;
/// let stopper = tail.stopper();
/// let follower = std::thread::spawn(move || tail.count());
/// stopper.stop(); // also while it waits
/// assert_eq!(follower.join().unwrap(), 0);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct TailStopper(Arc<Sleeper>);

impl TailStopper {
    /// The tail returns nothing more. Whoever waits for it is woken.
    pub fn stop(&self) {
        self.0.stop();
    }
}
