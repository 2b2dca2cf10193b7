//! Compares a cursor with the log, which is open in this process or read through its files.

use std::sync::Arc;

use crate::engine::Log;
use crate::engine::catalog::state_watch::StateWatch;
use crate::engine::consumer::cursor_file::{CursorDir, position_of};
use crate::engine::position::Position;
use crate::engine::read::tail::{Span, Tail, TailFrom};
use crate::error::{ConsumerError, Error, Result};
use crate::format::{Cursor, State};
use crate::mutation::mutated;
use crate::seq::Seq;

/// A log and its cursor files.
#[derive(Clone, Debug)]
pub(super) struct Origin {
    pub(super) dir: CursorDir,
    /// The log, if it is open in this process.
    pub(super) log: Option<Log>,
}

impl Origin {
    /// The log's current `state`.
    pub(super) fn state(&self) -> Result<State> {
        match StateWatch::open(&*self.dir.storage, self.dir.shard) {
            Ok(Some(watch)) => Ok(watch.state()?.0),
            // A view has the better error.
            _ => Ok(self.view(TailFrom::First)?.state),
        }
    }

    /// A view whose tail starts at `from`.
    pub(super) fn view(&self, from: TailFrom) -> Result<View> {
        let CursorDir { storage, shard } = &self.dir;
        let watch = StateWatch::open(&**storage, *shard);
        // Read before the tail exists, so that every cut that this count lacks is a later one.
        let state = watch.and_then(|it| it.map(|it| Ok((it.state()?.0, it))).transpose());
        // The tail has the better error for a directory that is not a log.
        let tail = match &self.log {
            Some(log) => log.tail(from)?,
            None => Tail::of_files(Arc::clone(storage), *shard, from)?,
        };
        let Some((state, watch)) = state? else {
            let reason = "it has no valid `state` file; open the log to repair that".to_owned();
            return Err(Error::NotALog { path: storage.dir().to_path_buf(), reason });
        };
        Ok(View { tail, watch, state })
    }
}

/// A tail, with the log's `state`. It does not keep the log open.
pub(super) struct View {
    pub(super) tail: Tail,
    watch: Arc<StateWatch>,
    /// The state when the view was created.
    pub(super) state: State,
}

/// The last record that `cursor` has in common with the log, as far as the log's cuts tell. It is
/// [`Seq::NONE`] if `state` may have forgotten a cut.
pub(super) fn kept_seq(cursor: &Cursor, state: &State) -> Seq {
    // A truncation that stopped directly after the position has compared its record (C5), so the
    // cuts that it made `state` forget were not lower.
    let is_at_start = cursor.seq.saturating_add(1) == state.first_seq;
    let cut = state.cuts.lowest_since(cursor.cuts, state.first_seq - u64::from(is_at_start));
    let cut = cut.filter(|_| !mutated("consumer_not_lowered_by_a_cut"));
    Seq::new(cut.map_or(cursor.seq, |cut| cut.min(cursor.seq)))
}

/// The bytes of the log after record `seq`. Inside a segment, this assumes records of equal size.
pub(super) fn bytes_after(seq: Seq, spans: &[Span]) -> u64 {
    let part = |span: &Span| {
        let records = span.last_seq.next().get().saturating_sub(span.first_seq.get());
        let after = span.last_seq.get().saturating_sub(seq.get()).min(records);
        (u128::from(span.bytes) * u128::from(after) / u128::from(records.max(1))) as u64
    };
    spans.iter().map(part).sum()
}

impl View {
    pub(super) fn current_state(&self) -> Result<State> {
        self.watch.state().map(|(state, _)| state)
    }

    /// Whether the log has the record at `position`.
    pub(super) fn contains(&self, position: Position) -> Result<bool> {
        let found = self.tail.record_at(position.seq)?;
        Ok(found
            .is_some_and(|it| it.position() == position || mutated("consumer_compares_numbers")))
    }

    /// The last record that `cursor` has in common with the log. Unlike [`kept_seq`], this also
    /// notices a log that was restored from a backup, if the records can be read.
    pub(super) fn last_common(&self, cursor: &Cursor) -> Seq {
        let (kept, position) = (kept_seq(cursor, &self.state), position_of(cursor));
        let first_seq = Seq::new(self.state.first_seq);
        let is_comparable = kept == position.seq && position.is_identified() && kept >= first_seq;
        match is_comparable && matches!(self.contains(position), Ok(false)) {
            true => self.last_common_by_time(position, first_seq).unwrap_or(kept),
            false => kept,
        }
    }

    /// The position before the tail's next record.
    pub(super) fn start(&self) -> Result<Position> {
        let (seq, max) = (self.tail.next_seq(), self.tail.written_seq().next());
        if seq > max {
            let min = Seq::new(self.state.first_seq);
            return Err(Error::OutOfRange { op: "start", seq, min, max });
        }
        let unidentified = Position::unidentified(seq.prev());
        match self.tail.record_at(seq.prev()) {
            // A consumer may be reset in order to skip damage.
            Err(Error::Corrupt(_)) => Ok(unidentified),
            found => Ok(found?.map_or(unidentified, |record| record.position())),
        }
    }

    /// Checks that reading can continue after `cursor` (C5). Without a consumer's `name`, missed
    /// records are an [`Error::Truncated`].
    pub(super) fn check(&self, name: Option<&str>, cursor: &Cursor) -> Result<()> {
        let position = position_of(cursor);
        if position.is_identified() && self.contains(position)? {
            return Ok(());
        }
        // Read after the record, which a truncation may have freed meanwhile.
        let state = self.current_state()?;
        let is_comparable = position.is_identified() && cursor.seq >= state.first_seq;
        let is_valid = !is_comparable
            && kept_seq(cursor, &state) == position.seq
            && position.seq <= self.tail.written_seq()
            && (position.seq.next().get() >= state.first_seq || mutated("consumer_skips_a_gap"));
        if is_valid { Ok(()) } else { Err(self.explain(name, cursor)?) }
    }

    /// Why reading cannot continue after `cursor`.
    pub(super) fn explain(&self, name: Option<&str>, cursor: &Cursor) -> Result<Error> {
        let state = self.current_state()?;
        let (seq, first_seq) = (Seq::new(cursor.seq), Seq::new(state.first_seq));
        let kept = kept_seq(cursor, &state);
        if seq.next() < first_seq {
            let Some(name) = name.map(str::to_owned) else {
                return Ok(Error::Truncated { seq: seq.next(), first_seq });
            };
            let (first_seq, last_seq) = (kept.next(), first_seq.prev());
            return Ok(ConsumerError::Lost { name, first_seq, last_seq }.into());
        }
        let by_time = self.last_common_by_time(position_of(cursor), first_seq)?;
        // A cut at 0 also stands for one that `state` no longer remembers.
        let last_common = if kept == Seq::NONE { by_time } else { kept.min(by_time) };
        Ok(Error::Diverged { consumer: name.map(str::to_owned), seq, last_common })
    }

    /// The last record before `position` that is not newer than it. Records that were appended
    /// after a rewind or a restore are newer.
    fn last_common_by_time(&self, position: Position, first_seq: Seq) -> Result<Seq> {
        let mut high = position.seq.prev().min(self.tail.written_seq()).get();
        let mut low = first_seq.prev().get().min(high);
        while low < high {
            let middle = high - (high - low) / 2;
            match self.tail.record_at(Seq::new(middle))? {
                Some(record) if record.time_nanos() <= position.time_nanos => low = middle,
                _ => high = middle - 1,
            }
        }
        Ok(Seq::new(low))
    }
}
