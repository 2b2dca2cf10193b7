//! Compares a cursor with the log, which is open in this process or read through its files.

use std::borrow::Cow;
use std::sync::Arc;

use crate::clock::nanos;
use crate::engine::Log;
use crate::engine::catalog::state_watch::{StateWatch, with_history};
use crate::engine::consumer::cursor_file::{CursorDir, cursor_at, position_of};
use crate::engine::consumer::options::UNLIMITED;
use crate::engine::manifest::history_file;
use crate::engine::manifest::log_clock::LogClock;
use crate::engine::read::position::Position;
use crate::engine::read::stored_log::StoredLog;
use crate::engine::read::tail::{Span, Tail, TailFrom};
use crate::engine::record::Record;
use crate::error::{ConsumerError, Error, Result};
use crate::format::last_common::{self, LogFacts, RecordAtCursor, may_undo_after};
use crate::format::{Comparison, Cursor, EpochLink, History, Lineage, State, Trail};
use crate::kind::Kind;
use crate::segment::end::Measure;
use crate::seq::Seq;
use crate::sync::Process;

/// A log and its cursor files.
#[derive(Clone, Debug)]
pub(super) struct ConsumedLog {
    pub(super) dir: CursorDir,
    /// The log, if it is open in this process.
    pub(super) log: Option<Log>,
    pub(super) process: Process,
}

impl ConsumedLog {
    pub(super) fn stored(&self) -> StoredLog {
        StoredLog { storage: Arc::clone(&self.dir.storage), shard: self.dir.shard }
    }

    /// This replica with its leader's cursors in place of its own.
    pub(super) fn of_leader(&self) -> ConsumedLog {
        ConsumedLog { dir: self.dir.of_leader(), ..self.clone() }
    }

    /// A view whose tail starts at `from`.
    pub(super) fn view(&self, from: TailFrom) -> Result<View> {
        let CursorDir { storage, shard, .. } = &self.dir;
        let watch = StateWatch::open(&**storage, *shard);
        // Read before the tail exists, so that every cut that this state lacks is a later one.
        let read = |watch: Arc<StateWatch>| {
            Ok((with_history(&*self.dir.storage, || Ok(watch.state()?.0))?, watch))
        };
        let state = watch.and_then(|it| it.map(read).transpose());
        // The tail has the better error for a directory that is not a log.
        let tail = match &self.log {
            Some(log) => log.tail(from)?,
            None => Tail::of_files(Arc::clone(storage), *shard, from)?,
        };
        let Some(((state, history), watch)) = state? else {
            let reason = "it has no valid `state` file; open the log to repair that".to_owned();
            return Err(Error::NotALog { path: storage.dir().to_path_buf(), reason });
        };
        let clock = self.log.as_ref().map(|log| Arc::clone(&log.inner.clock));
        let history_generation = state.generation;
        Ok(View { tail, watch, dir: self.dir.clone(), clock, state, history, history_generation })
    }
}

/// A tail, with the log's `state` and history. It does not keep the log open.
pub(super) struct View {
    pub(super) tail: Tail,
    watch: Arc<StateWatch>,
    pub(super) dir: CursorDir,
    /// The writer's clock, if the log is open in this process.
    clock: Option<Arc<LogClock>>,
    /// The state and the history when the view was created.
    pub(super) state: State,
    pub(super) history: History,
    /// The generation of `state` at which the history was last read.
    history_generation: u64,
}

/// The last record up to the cursor's that the log's cuts since its commit have kept; see
/// [`last_common::kept_seq`].
pub(super) fn kept_seq(cursor: &Cursor, state: &State) -> Seq {
    last_common::kept_seq(Seq::new(cursor.seq), cursor.cuts, &state.cuts, state.first_seq)
}

/// The bytes of the log after record `seq`. Inside a segment, this assumes records of equal size.
pub(crate) fn bytes_after(seq: Seq, spans: &[Span]) -> u64 {
    let part = |span: &Span| {
        let records = span.last_seq.next().get().saturating_sub(span.first_seq.get());
        let after = span.last_seq.get().saturating_sub(seq.get()).min(records);
        (u128::from(span.bytes) * u128::from(after) / u128::from(records.max(1))) as u64
    };
    spans.iter().map(part).sum()
}

fn share(used: u64, limit: u64) -> f64 {
    match limit {
        UNLIMITED => 0.0,
        0 => 2.0 * used as f64,
        _ => used as f64 / limit as f64,
    }
}

/// The share of the disk that a lag takes, not counting other files.
pub(super) fn disk_share(lag_bytes: u64, free_bytes: u64) -> f64 {
    lag_bytes as f64 / lag_bytes.saturating_add(free_bytes).max(1) as f64
}

impl View {
    pub(super) fn current_state(&self) -> Result<State> {
        self.watch.state().map(|(state, _)| state)
    }

    /// Whether the log has the record at `position`.
    pub(super) fn contains(&self, position: Position) -> Result<bool> {
        let found = self.tail.record_at(position.seq)?;
        Ok(found.is_some_and(|it| it.position() == position))
    }

    /// Whether the log's record at the cursor is known to be the one that was committed.
    pub(super) fn has_record_of(&self, cursor: &Cursor) -> bool {
        match self.contains(position_of(cursor)) {
            // Damage hides the record for good, so the histories must prove it.
            Err(Error::Corrupt(_)) => self.common(cursor).ok() == Some(Some(Seq::new(cursor.seq))),
            found => found.unwrap_or(false),
        }
    }

    /// Whether the log has had no cut, no new epoch and no new layout since the view was created.
    pub(super) fn is_current(&self, state: &State) -> bool {
        let mark = |state: &State| (state.cuts.count(), state.epoch(), state.is_dense());
        mark(state) == mark(&self.state)
    }

    /// Takes the steps of the wall clock that the writer has recorded up to the current `state`.
    pub(super) fn follow_clock(&mut self, state: &State) -> Result<()> {
        if state.generation != self.history_generation {
            let history = history_file::load(&*self.dir.storage, state)?;
            if history.id() == self.history.id() && history.revision() > self.history.revision() {
                self.history = history;
            }
            self.history_generation = state.generation;
        }
        Ok(())
    }

    /// The log's id, if that has the mark of a salvage.
    pub(super) fn marked_id(&self) -> Option<[u8; 16]> {
        Lineage::new(self.state.log_id, self.history.origin()).marked_id()
    }

    pub(super) fn trail(&self) -> Trail {
        Trail::of(&self.history.links())
    }

    /// `cursor` moved to `position`, which the log has contained since the view was created.
    pub(super) fn cursor_at(&self, cursor: Cursor, position: Position) -> Cursor {
        cursor_at(cursor, position, self.state.cuts.count(), self.trail())
    }

    /// The trail for `record`, which the tail has just returned; `None` if it was removed since.
    pub(super) fn trail_of(&self, record: &Record) -> Result<Option<Trail>> {
        let (state, history) = with_history(&*self.dir.storage, || self.current_state())?;
        // The record was read before the history, and is still there after it.
        let is_contained = self.is_current(&state) || self.contains(record.position())?;
        Ok(is_contained.then(|| Trail::of(&history.links())))
    }

    /// Compares a copy that ends at `position` with the log. `links` are the copy's newest epochs.
    /// `cuts` is the log's cut count at a time when it is known to have contained that record.
    pub(super) fn compare(
        &self,
        position: Position,
        links: &[EpochLink],
        cuts: Option<u64>,
    ) -> Result<Comparison> {
        let compare = |log: LogFacts<'_>, record| log.compare(position.seq, links, cuts, record);
        self.decide(position, compare, Comparison::Unknown)
    }

    /// The last record that `cursor` has in common with the log; `None` if it is unknown.
    pub(super) fn common(&self, cursor: &Cursor) -> Result<Option<Seq>> {
        self.decide(position_of(cursor), |log, record| log.last_common(cursor, record), None)
    }

    /// Reads what `compare` needs to know about `position`. `unknown` is its answer if it cannot
    /// tell.
    fn decide<T: PartialEq>(
        &self,
        position: Position,
        compare: impl Fn(LogFacts<'_>, RecordAtCursor) -> T,
        unknown: T,
    ) -> Result<T> {
        let seq = position.seq;
        let last_seq = self.tail.written_seq();
        let found = if position.is_identified() { self.tail.record_at(seq) } else { Ok(None) };
        // Read after the record, so that the history explains a cut that has just removed it.
        let mut state = self.current_state()?;
        let mut history = Cow::Borrowed(&self.history);
        if !self.is_current(&state) {
            let current = with_history(&*self.dir.storage, || self.current_state())?;
            (state, history) = (current.0, Cow::Owned(current.1));
        }
        let record = match &found {
            Ok(Some(record)) if record.position() == position => RecordAtCursor::Same,
            Ok(Some(_)) => RecordAtCursor::Other,
            Ok(None) if seq.get() < state.first_seq || !position.is_identified() => {
                RecordAtCursor::Gone
            }
            _ => RecordAtCursor::Unread,
        };
        let first_seq = state.first_seq;
        let answer =
            compare(LogFacts { history: &history, cuts: &state.cuts, first_seq, last_seq }, record);
        match found {
            // Damage to the copy's last record costs nothing if the histories decide.
            Err(Error::Corrupt(_)) if answer != unknown => Ok(answer),
            found => found.map(|_| answer),
        }
    }

    /// The last record that `cursor` is known to have in common with the log; an estimate if the
    /// log cannot be read there.
    pub(super) fn last_common(&self, cursor: &Cursor) -> Seq {
        match self.common(cursor) {
            Ok(common) => common.unwrap_or(Seq::NONE),
            Err(_) => kept_seq(cursor, &self.state),
        }
    }

    /// [`last_common`](Self::last_common) for a truncation, which asks again for each segment.
    pub(super) fn last_released(&self, cursor: &Cursor) -> Seq {
        // Every open, cut, restore and promotion begins an epoch, so no number was reused since
        // such a commit. Reading its record would take the disk's bandwidth from the appends.
        let epoch = cursor.trail.links().last().map(|link| link.id);
        let is_unchanged =
            epoch == Some(self.state.epoch()) && cursor.cuts == self.state.cuts.count();
        let seq = Seq::new(cursor.seq);
        if is_unchanged && seq <= self.tail.written_seq() { seq } else { self.last_common(cursor) }
    }

    /// The larger of the shares of its two limits that `cursor` uses. It needs the records after
    /// `kept`.
    pub(super) fn limit_used(&self, cursor: &Cursor, kept: Seq, spans: &[Span]) -> f64 {
        let kept = cursor.counted_after(kept);
        self.idle_used(cursor, kept, spans, share(bytes_after(kept, spans), cursor.lag_bytes_max))
    }

    /// Whether `cursor`, which needs the records after `kept`, is over a limit. In a store or in
    /// streams, only the bytes up to the record `counted` count.
    pub(super) fn is_over_limit(&self, cursor: &Cursor, kept: Seq, counted: Seq) -> Result<bool> {
        let kept = cursor.counted_after(kept);
        // One compaction can copy more than any limit, so it would lose even a consumer that was
        // caught up. The copies stay with or without that consumer, so they do not count.
        let compacts = matches!(self.state.kind, Some(Kind::Kv | Kind::Streams));
        let exceeds = |spans: &[Span]| {
            let exempt = if compacts { bytes_after(kept.max(counted), spans) } else { 0 };
            bytes_after(kept, spans) - exempt > cursor.lag_bytes_max
        };
        // Appends may be waiting for this truncation, and a replica asks at every heartbeat, so
        // the lengths of the files decide if they can. They can only keep a consumer: they count
        // padding, with which a command or a fast open would give up one that the writer keeps.
        let lengths = self.tail.spans_after(kept, Measure::Length)?;
        if exceeds(&lengths) && exceeds(&self.tail.spans_after(kept, Measure::Batches)?) {
            return Ok(true);
        }
        Ok(self.idle_used(cursor, kept, &lengths, 1.0) > 1.0)
    }

    /// The share of its idle limit that `cursor` uses, or `floor` if that is larger.
    fn idle_used(&self, cursor: &Cursor, kept: Seq, spans: &[Span], floor: f64) -> f64 {
        if cursor.idle_nanos_max == UNLIMITED || kept >= self.tail.written_seq() {
            return floor;
        }
        let read = |seq| self.tail.record_at(seq).ok().flatten();
        let clock = self.clock.clone().unwrap_or_else(|| {
            let last_seq = self.tail.written_seq();
            let last_nanos = read(last_seq).map(|it| it.time_nanos());
            Arc::new(LogClock::start(&self.history, last_seq, last_nanos, None))
        });
        let since_commit = clock.since(cursor.committed_nanos);
        if share(since_commit, cursor.idle_nanos_max) <= floor {
            return floor;
        }
        // A record that cannot be read is at least as old as a later one.
        let later = spans.iter().map(|span| span.first_seq).filter(|&first| first > kept.next());
        let next = std::iter::once(kept.next()).chain(later).find_map(read);
        let waited = next.map_or(0, |it| nanos(clock.age(it.seq(), it.time_nanos())));
        share(waited.min(since_commit), cursor.idle_nanos_max).max(floor)
    }

    /// The position before the tail's next record.
    pub(super) fn start(&self) -> Result<Position> {
        let seq = self.tail.next_seq();
        let max = self.tail.written_seq().next();
        if seq > max {
            let min = Seq::new(self.state.first_seq);
            return Err(Error::OutOfRange { op: "start", seq, min, max });
        }
        self.position_at(seq.prev())
    }

    /// The position of the record `seq`. It is only a number if that record is freed or damaged.
    pub(super) fn position_at(&self, seq: Seq) -> Result<Position> {
        let unidentified = Position::unidentified(seq);
        match self.tail.record_at(seq) {
            // A consumer may be reset in order to skip damage.
            Err(Error::Corrupt(_)) => Ok(unidentified),
            found => Ok(found?.map_or(unidentified, |record| record.position())),
        }
    }

    /// Checks that reading can continue after `cursor` (C5). Without a consumer's `name`, missed
    /// records are an [`Error::Truncated`].
    pub(super) fn check(&self, name: Option<&str>, cursor: &Cursor) -> Result<()> {
        let seq = Seq::new(cursor.seq);
        let common = self.common(cursor)?;
        // Read after the record, which a truncation may have freed meanwhile.
        let first_seq = Seq::new(self.current_state()?.first_seq);
        if common != Some(seq) || seq.next() < first_seq {
            return Err(self.cannot_resume(name, cursor, common, first_seq)?);
        }
        Ok(())
    }

    /// Continues a tail that has reported a cut, if the history shows that the cut kept all
    /// returned records. `state` forgets cuts below the first record, so a tail alone must assume
    /// the worst.
    pub(super) fn resume(&mut self, trail: Trail) -> bool {
        let last = Position::unidentified(self.tail.next_seq().prev());
        let comparison = self.compare(last, trail.links(), None);
        matches!(comparison, Ok(Comparison::Prefix)) && self.tail.resume()
    }

    /// Why the tail could not continue after `cursor`, the last record that it returned.
    pub(super) fn explain(&self, name: &str, cursor: &Cursor) -> Result<Error> {
        let seq = Seq::new(cursor.seq);
        let state = self.current_state()?;
        let common = match self.compare(Position::unidentified(seq), cursor.trail.links(), None)? {
            Comparison::Cut(common) | Comparison::Diverged(common) => Some(common),
            // A tail does not outlive a restore, so the count of cuts is reliable here.
            Comparison::Prefix | Comparison::Unknown => match kept_seq(cursor, &state) {
                // `state` may have forgotten a cut among the freed records.
                Seq::NONE if state.first_seq > 1 => None,
                kept => Some(kept),
            },
        };
        self.cannot_resume(Some(name), cursor, common, Seq::new(state.first_seq))
    }

    /// The error for a reader that is at `cursor`, and agrees with the log up to `last_common`.
    fn cannot_resume(
        &self,
        name: Option<&str>,
        cursor: &Cursor,
        last_common: Option<Seq>,
        first_seq: Seq,
    ) -> Result<Error> {
        let seq = Seq::new(cursor.seq);
        let consumer = name.map(str::to_owned);
        // An undo cannot be taken back, so it is advised only from a known record, and only if the
        // log can deliver all that follow it.
        let first_missed = match last_common {
            Some(last_common) if last_common.next() >= first_seq => {
                let (_, history) = with_history(&*self.dir.storage, || self.current_state())?;
                if may_undo_after(last_common, cursor, &history, first_seq.get()) {
                    return Ok(Error::Diverged { consumer, seq, last_common });
                }
                return Ok(Error::Unmatched { consumer, seq });
            }
            Some(last_common) => last_common.next(),
            None if seq.next() >= first_seq => return Ok(Error::Unmatched { consumer, seq }),
            None => Seq::FIRST,
        };
        let last_seq = first_seq.prev();
        Ok(match consumer {
            Some(name) => ConsumerError::Lost { name, first_seq: first_missed, last_seq }.into(),
            None => Error::Truncated { seq: last_common.unwrap_or(seq).next(), first_seq },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lag_of_three_times_the_free_space_uses_three_quarters_of_the_disk() {
        let shares = [(0, 0), (0, 9), (1, 3), (3, 1), (9, 0)].map(|it| disk_share(it.0, it.1));
        assert_eq!(shares, [0.0, 0.0, 0.25, 0.75, 1.0]);
    }
}
