//! The log as a consumer sees it, whether it is open in this process or read through its files.

use std::sync::Arc;

use crate::engine::Log;
use crate::engine::catalog::state_watch::{StateWatch, with_history};
use crate::engine::consumer::cursor_file::CursorDir;
use crate::engine::consumer::moves::cursor_at;
use crate::engine::manifest::history_file;
use crate::engine::manifest::log_clock::LogClock;
use crate::engine::read::position::Position;
use crate::engine::read::stored_log::StoredLog;
use crate::engine::read::tail::{Tail, TailFrom};
use crate::engine::record::Record;
use crate::error::{Error, Result};
use crate::format::{Cursor, History, KnownCuts, Lineage, State, Trail};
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
    pub(super) clock: Option<Arc<LogClock>>,
    /// The state and the history when the view was created.
    pub(super) state: State,
    pub(super) history: History,
    /// The generation of `state` at which the history was last read.
    history_generation: u64,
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

    pub(super) fn cuts(&self) -> KnownCuts {
        KnownCuts::of(&self.state.cuts)
    }

    pub(super) fn trail(&self) -> Trail {
        Trail::of(&self.history.links())
    }

    /// `cursor` moved to `position`, which the log has contained since the view was created.
    pub(super) fn cursor_at(&self, cursor: Cursor, position: Position) -> Cursor {
        cursor_at(cursor, position, self.cuts(), self.trail())
    }

    /// The trail for `record`, which the tail has just returned; `None` if it was removed since.
    pub(super) fn trail_of(&self, record: &Record) -> Result<Option<Trail>> {
        let (state, history) = with_history(&*self.dir.storage, || self.current_state())?;
        // The record was read before the history, and is still there after it.
        let is_contained = self.is_current(&state) || self.contains(record.position())?;
        Ok(is_contained.then(|| Trail::of(&history.links())))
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
}
