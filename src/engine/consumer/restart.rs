//! What `ringwal tail` must know before it moves the consumer of a sink. None of these calls is
//! stable, takes a lock or changes anything.

use crate::engine::consumer::bookmark::Bookmark;
use crate::engine::consumer::options::after_damage;
use crate::engine::consumer::registry::Consumers;
use crate::engine::read::position::Position;
use crate::engine::read::tail::TailFrom;
use crate::error::{ConsumerError, Error, Result};
use crate::format::last_common::may_undo_after;
use crate::format::{Cursor, Standing};
use crate::seq::Seq;

impl Consumers {
    /// The position after which [`open_after`](Self::open_after) would continue, or its error.
    #[doc(hidden)]
    pub fn find(&self, name: &str, bookmark: &Bookmark) -> Result<Position> {
        bookmark.find_in(name, &self.0.view(TailFrom::First)?)
    }

    /// Whether the sink of `bookmark` is known to have the records after `seq` under the numbers
    /// that they have in this log, which a salvage may have changed.
    #[doc(hidden)]
    pub fn may_undo_after(&self, bookmark: &Bookmark, seq: Seq) -> Result<bool> {
        let view = self.0.view(TailFrom::First)?;
        Ok(may_undo_after(seq, &bookmark.cursor_in(&view)?, &view.history, view.state.first_seq))
    }

    /// Whether the consumer would exceed a limit at `position`. Its whole lag counts, as on a full
    /// disk.
    #[doc(hidden)]
    pub fn exceeds_limit_at(&self, name: &str, position: Position) -> Result<bool> {
        let Some(mut cursor) = self.cursor_of_sink(name)? else { return Ok(false) };
        if self.0.is_unlimited()? {
            return Ok(false);
        }
        let view = self.0.view(TailFrom::First)?;
        // Only a move restarts its idle time.
        if cursor.seq != position.seq.get() {
            cursor = view.cursor_at(cursor, position);
        }
        view.is_over_limit(&cursor.without_default_limits(), position.seq, Seq::new(u64::MAX))
    }

    /// Whether the consumer exists, and may have committed a record.
    #[doc(hidden)]
    pub fn has_committed(&self, name: &str) -> Result<bool> {
        Ok(self.cursor_of_sink(name)?.is_some_and(|cursor| !cursor.was_never_used()))
    }

    /// The consumer's next record, if it was created or reset there, and has not moved since.
    #[doc(hidden)]
    pub fn placed_at(&self, name: &str) -> Result<Option<Seq>> {
        let is_placed = |cursor: &Cursor| {
            // A reset of a damaged cursor cannot record an owner.
            let is_repaired = cursor.standing() == Standing::Unknown && cursor.resets > 0;
            (cursor.is_unused() || is_repaired) && *cursor != after_damage()
        };
        Ok(self.cursor_of_sink(name)?.filter(is_placed).map(|cursor| Seq::new(cursor.seq).next()))
    }

    /// The cursor that `open_after` would move.
    fn cursor_of_sink(&self, name: &str) -> Result<Option<Cursor>> {
        match self.0.dir.cursor(name) {
            Ok(Some(cursor)) => Ok((!cursor.is_of_copy()).then_some(cursor)),
            Ok(None) => Ok(self.0.dir.has(name)?.then(after_damage)),
            Err(Error::Consumer(ConsumerError::Damaged { .. })) => Ok(Some(after_damage())),
            Err(error) => Err(error),
        }
    }
}
