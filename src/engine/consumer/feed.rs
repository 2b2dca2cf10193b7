//! [`Feed`]: a consumer for a copy of the log, such as a replica or an archive.
//!
//! The copy knows its own position. The feed's cursor only holds records for it.
//!
//! 1. A feed continues only a copy whose last record is in the log, or was when the log freed it.
//! 2. An update has whole batches of one history. What was read while the log was cut is discarded.
//! 3. A retention point is returned only once it is valid. The feed keeps the oldest waiting point,
//!    because a copy that is always behind would never reach the newest.
//! 4. A feed reports [`ReplicationError::Rewound`] only if the log provably had the copy's last
//!    record when `truncate_after` removed it. A restore or tolerated damage is a divergence.
//!
//! Threading: one owner.

use std::fmt;
use std::time::Duration;

use crate::engine::batches::Batches;
use crate::engine::consumer::cursor_file::{CursorFile, moved, position_of};
use crate::engine::consumer::options::ConsumerOptions;
use crate::engine::consumer::registry::Consumers;
use crate::engine::consumer::view::{Origin, View, kept_seq};
use crate::engine::manifest::summary::{LogIdentity, RetentionPoint};
use crate::engine::position::Position;
use crate::engine::read::tail::TailFrom;
use crate::engine::record::Record;
use crate::error::{ConsumerError, Error, ReplicationError, Result};
use crate::format::{Cursor, State};
use crate::mutation::mutated;
use crate::segment::name::{LostName, incomplete_name};
use crate::seq::Seq;
use crate::wakers::may_block;

/// An update takes no further batch once it has this size.
const UPDATE_BYTES: usize = 2 << 20;

/// What a [`Feed`] has read. The copy appends the batches, and then applies the point.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Update {
    /// The next durable batches: about 2 MiB at most, plus one batch.
    pub batches: Option<Batches>,
    /// The retention point, if it has changed or is the feed's first.
    pub point: Option<RetentionPoint>,
    /// The log's last record that is known to be durable.
    pub end_seq: Seq,
}

/// Reads a log's durable batches, checkpoints and truncations for a copy of the log. See
/// [`Consumers::feed`].
pub struct Feed {
    origin: Origin,
    view: View,
    file: CursorFile,
    last: Position,
    /// The log's cut count at the last time that it was known to contain `last`.
    cuts: u64,
    /// The first batch of the next segment, if it has been read.
    held: Option<Vec<Record>>,
    point: Option<RetentionPoint>,
    waiting_point: Option<RetentionPoint>,
}

impl Consumers {
    /// Opens the consumer `name` as a [`Feed`] for a copy that durably ends at `after`, and moves
    /// the consumer there. Without a position, the feed starts at the first retained record. The
    /// start in `options` is ignored.
    ///
    /// # Errors
    ///
    /// [`ReplicationError::Rewound`], [`ReplicationError::Diverged`] or [`ReplicationError::Gap`]
    /// if the log cannot continue the copy; these change nothing. Otherwise as
    /// [`open`](Self::open).
    pub fn feed(
        &self,
        name: &str,
        options: ConsumerOptions,
        after: Option<Position>,
    ) -> Result<Feed> {
        may_block()?;
        self.require_log()?;
        let (origin, dir) = (self.0.clone(), &self.0.dir);
        if dir.storage.list()?.contains(&incomplete_name(dir.shard)) {
            let path = dir.storage.dir().to_path_buf();
            return Err(ReplicationError::Incomplete { path }.into());
        }
        if let Some(after) = after.filter(|_| matches!(dir.cursor(name), Ok(None))) {
            // Before the lock, which creates a file.
            resume(&origin, after, None)?;
        }
        let mut file = dir.lock(name, true)?;
        let stored = match file.load() {
            // The copy's position replaces it.
            Err(Error::Consumer(ConsumerError::Damaged { .. })) => None,
            loaded => loaded?,
        };
        let cursor = options.applied_to(stored);
        match after {
            Some(after) => {
                let cuts = resume(&origin, after, stored)?.state.cuts.count();
                file.write(moved(cursor, after, cuts))?;
                self.wait_for_truncation();
            }
            None => self.place(&mut file, cursor, TailFrom::First)?,
        }
        let last = position_of(&file.current());
        let view = resume(&origin, last, Some(file.current()))?;
        let cuts = view.state.cuts.count();
        Ok(Feed { origin, view, file, last, cuts, held: None, point: None, waiting_point: None })
    }

    /// The log's `state` file: its identity, first record, checkpoint and tail truncations.
    ///
    /// # Errors
    ///
    /// [`Error::NotALog`], [`Error::Io`].
    pub fn state(&self) -> Result<State> {
        self.0.state()
    }

    /// The log's identity.
    ///
    /// # Errors
    ///
    /// As [`state`](Self::state).
    pub fn identity(&self) -> Result<LogIdentity> {
        Ok(LogIdentity::of(&self.state()?))
    }

    /// The position of record `seq`; `None` if the log does not have it.
    ///
    /// # Errors
    ///
    /// As [`list`](Self::list), and [`Error::Corrupt`].
    pub fn position(&self, seq: Seq) -> Result<Option<Position>> {
        let record = self.0.view(TailFrom::First)?.tail.record_at(seq)?;
        Ok(record.map(|record| record.position()))
    }

    /// Whether a process has the consumer open. The call takes the consumer's lock for a moment.
    ///
    /// # Errors
    ///
    /// [`ConsumerError::NotFound`], [`Error::Io`].
    pub fn is_open(&self, name: &str) -> Result<bool> {
        match self.0.dir.lock(name, false) {
            Err(Error::Consumer(ConsumerError::InUse { .. })) => Ok(true),
            locked => locked.map(|_| false),
        }
    }

    /// The consumer's stored cursor, if it has one.
    pub(crate) fn cursor(&self, name: &str) -> Result<Option<Cursor>> {
        self.0.dir.cursor(name)
    }

    /// The last record up to `position` that the log's cuts after the first `cuts` have left.
    pub(crate) fn kept_of(&self, position: Position, cuts: u64) -> Result<Seq> {
        Ok(kept_seq(&moved(Cursor::default(), position, cuts), &self.state()?))
    }

    /// The last record that `cursor` has in common with the log.
    pub(crate) fn last_common(&self, cursor: &Cursor) -> Result<Seq> {
        Ok(self.0.view(TailFrom::First)?.last_common(cursor))
    }
}

/// A view whose tail continues after `after` (invariants 1 and 4). `known` is a position of the
/// same copy that the log once contained.
fn resume(origin: &Origin, after: Position, known: Option<Cursor>) -> Result<View> {
    if let Some(log) = &origin.log {
        // Wait for a cut in progress.
        drop(log.inner.state());
    }
    let mut view = origin.view(TailFrom::First)?;
    view.tail.seek(after.seq.next());
    if after.is_identified() && view.contains(after)? {
        return Ok(view);
    }
    let state = view.current_state()?;
    let first_seq = Seq::new(state.first_seq);
    let is_known = known.is_some_and(|known| position_of(&known) == after);
    let kept = known.map(|known| kept_seq(&known, &state));
    let cut = kept.filter(|&kept| known.is_some_and(|known| kept.get() < known.seq));
    let cut = cut.filter(|cut| state.cuts.iter().any(|it| it.seq == cut.get()));
    let was_last_freed = is_known && kept == Some(after.seq) || cut == Some(after.seq);
    if after.seq.next() == first_seq && (was_last_freed || !after.is_identified()) {
        return Ok(view);
    }
    let error = match cut.filter(|_| is_known || mutated("replica_follows_any_cut")) {
        _ if after.seq < first_seq => {
            ReplicationError::Gap { next_seq: after.seq.next(), first_seq }
        }
        Some(seq) if seq < after.seq && !is_loss(origin, seq)? => ReplicationError::Rewound { seq },
        _ => ReplicationError::Diverged { seq: after.seq, last_common: None },
    };
    Err(error.into())
}

/// Whether recovery has tolerated the loss of records that follow `seq`.
fn is_loss(origin: &Origin, seq: Seq) -> Result<bool> {
    let names = origin.dir.storage.list()?;
    let mut losses = names.iter().filter_map(|name| LostName::parse(origin.dir.shard, name));
    Ok(losses.any(|lost| lost.first_seq > seq.get()) && !mutated("replica_follows_a_loss"))
}

impl Feed {
    /// The position of the last record that was returned, or the position before the feed's start.
    pub fn position(&self) -> Position {
        self.last
    }

    /// The number of tail truncations that the log had when it last contained
    /// [`position`](Self::position).
    pub fn cuts(&self) -> u64 {
        self.cuts
    }

    /// Returns what is new, and waits up to `timeout` for the first batch. A change of the
    /// retention point alone does not end the wait.
    ///
    /// # Errors
    ///
    /// As [`Consumers::feed`] if the log can no longer continue the copy. [`Error::Closed`] once a
    /// log of this process is closed and all its records were returned. Otherwise as
    /// [`Tail::next_timeout`](crate::Tail::next_timeout). After an error, only
    /// [`commit`](Self::commit) may be called.
    pub fn next(&mut self, timeout: Duration) -> Result<Update> {
        loop {
            let read = self.read(timeout);
            let state = self.view.current_state()?;
            if state.cuts.count() != self.cuts || matches!(read, Err(Error::Truncated { .. })) {
                let known = moved(Cursor::default(), self.last, self.cuts);
                self.view = resume(&self.origin, self.last, Some(known))?;
                (self.cuts, self.held) = (self.view.state.cuts.count(), None);
                continue;
            }
            let (batches, end_seq) = read?;
            self.last = batches.as_ref().map_or(self.last, Batches::last);
            let point = self.next_point(&state);
            if batches.is_none() && point.is_none() && self.view.tail.is_over() {
                return Err(Error::Closed);
            }
            return Ok(Update { batches, point, end_seq: end_seq.max(self.last.seq) });
        }
    }

    /// Reads the next batches of one segment, and the log's durable watermark.
    fn read(&mut self, mut timeout: Duration) -> Result<(Option<Batches>, Seq)> {
        let (tail, mut batches) = (&mut self.view.tail, None::<Batches>);
        while batches.as_ref().is_none_or(|it| it.as_bytes().len() < UPDATE_BYTES) {
            let batch = match self.held.take() {
                Some(batch) => batch,
                None => match tail.next_timeout(timeout)? {
                    Some(first) => tail.batch_from(first),
                    None => return Ok((batches, Seq::NONE)),
                },
            };
            if batches.is_some() && batch[0].record_ref().segment() == batch[0].seq() {
                self.held = Some(batch);
                break;
            }
            batches.get_or_insert_with(|| Batches::starting_with(&batch[0])).push(&batch);
            timeout = Duration::ZERO;
        }
        Ok((batches, tail.durable_seq()?))
    }

    /// The newest retention point that has become valid: invariant 3.
    fn next_point(&mut self, state: &State) -> Option<RetentionPoint> {
        let is_valid = |point: &mut RetentionPoint| {
            point.valid_from <= self.last.seq || mutated("replica_point_too_early")
        };
        let mut current = RetentionPoint::of(state);
        let mut valid = self.waiting_point.take_if(is_valid);
        if valid.as_ref().or(self.point.as_ref()).is_some_and(|it| it.is_same_as(&current)) {
            self.waiting_point = None;
        } else if is_valid(&mut current) {
            (valid, self.waiting_point) = (Some(current), None);
        } else {
            self.waiting_point.get_or_insert(current);
        }
        valid.inspect(|point| self.point = Some(point.clone()))
    }

    /// Durably records that the copy has every record up to `position`, which allows the log to
    /// free them. A commit costs one sync, unless it changes nothing.
    ///
    /// # Errors
    ///
    /// [`Error::OutOfRange`] if the position is before the last commit or was not returned yet;
    /// [`Error::Io`].
    pub fn commit(&mut self, position: Position) -> Result<()> {
        may_block()?;
        let stored = self.file.current();
        let (seq, min, max) = (position.seq, Seq::new(stored.seq), self.last.seq);
        if seq < min || seq > max {
            return Err(Error::OutOfRange { op: "commit", seq, min, max });
        }
        if seq == min && stored.cuts == self.cuts {
            return Ok(());
        }
        self.file.write(moved(stored, position, self.cuts))
    }
}

impl fmt::Debug for Feed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Feed").field("position", &self.last).finish_non_exhaustive()
    }
}
