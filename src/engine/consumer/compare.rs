//! Compares a cursor with the log, and chooses the error if it cannot resume (C5).

use std::borrow::Cow;

use crate::engine::catalog::state_watch::with_history;
use crate::engine::consumer::moves::position_of;
use crate::engine::consumer::view::View;
use crate::engine::read::position::Position;
use crate::error::{ConsumerError, Error, Result};
use crate::format::last_common::{self, LogFacts, RecordAtCursor, may_undo_after};
use crate::format::{Comparison, Cursor, EpochLink, KnownCuts, State, Trail};
use crate::seq::Seq;

/// The last record up to the cursor's that the log's cuts since its commit have kept; see
/// [`last_common::kept_seq`].
pub(super) fn kept_seq(cursor: &Cursor, state: &State) -> Seq {
    last_common::kept_seq(Seq::new(cursor.seq), cursor.cuts, &state.cuts, state.first_seq)
}

impl View {
    /// Whether the log's record at the cursor is known to be the one that was committed.
    pub(super) fn has_record_of(&self, cursor: &Cursor) -> bool {
        match self.contains(position_of(cursor)) {
            // Damage hides the record for good, so the histories must prove it.
            Err(Error::Corrupt(_)) => self.common(cursor).ok() == Some(Some(Seq::new(cursor.seq))),
            found => found.unwrap_or(false),
        }
    }

    /// Compares a copy that ends at `position` with the log. `links` are the copy's newest epochs.
    pub(super) fn compare(
        &self,
        position: Position,
        links: &[EpochLink],
        cuts: Option<KnownCuts>,
    ) -> Result<Comparison> {
        let compare = |log: LogFacts<'_>, record| log.compare(position.seq, links, cuts, record);
        self.decide(position, compare, Comparison::Unknown)
    }

    /// The last record that `cursor` has in common with the log; `None` if it is unknown.
    pub(super) fn common(&self, cursor: &Cursor) -> Result<Option<Seq>> {
        self.decide(position_of(cursor), |log, record| log.last_common(cursor, record), None)
    }

    /// Whether the histories alone show that the log has had the record at `cursor`.
    pub(super) fn continues(&self, cursor: &Cursor) -> Result<bool> {
        let seq = Seq::new(cursor.seq);
        let common = |log: LogFacts<'_>, record| log.last_common(cursor, record);
        Ok(self.decide(Position::unidentified(seq), common, None)? == Some(seq))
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
        let is_unchanged = cursor.is_current_in(&self.state);
        let seq = Seq::new(cursor.seq);
        if is_unchanged && seq <= self.tail.written_seq() { seq } else { self.last_common(cursor) }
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
