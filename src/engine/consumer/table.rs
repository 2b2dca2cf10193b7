//! Reads the consumers of a log for a copy of it, and writes them into the copy.
//!
//! | cursor | in the copy |
//! |---|---|
//! | a consumer's | keeps its position and its limits, or its error |
//! | an archiver's | is at the first record, and holds all records until an archiver connects |
//! | a follower's, if its replica has consumers | the same; they would miss the freed records |
//! | any other follower's | is left out: its replica can be copied again, and may never connect |
//! | a copy's, of unknown kind | is at the first record, and holds records within limits |
//!
//! The records that the copy has count against no limit. Otherwise an old backup's consumer would
//! be idle for too long at the first open, and one that was moved back could be too far behind.
//!
//! A copy gets no `.leader` files, because those hold nothing in a log that can be written.

use crate::engine::consumer::cursor_file::Cursors;
use crate::engine::consumer::handover::{Handover, may_be_follower};
use crate::engine::consumer::moves::{begun_in, position_of};
use crate::engine::consumer::owner::is_sink;
use crate::engine::consumer::registry::Consumers;
use crate::engine::consumer::unlimited;
use crate::engine::read::position::Position;
use crate::engine::read::tail::TailFrom;
use crate::error::{ConsumerError, Error, Result};
use crate::format::consumer_table::{ConsumerTable, TABLE_CONSUMERS_MAX};
use crate::format::{CURSOR_BYTES, Cursor, History, Standing, State};
use crate::io::{Access, Storage};
use crate::segment::name::ConsumerFile;
use crate::seq::Seq;
use crate::shard::ShardId;

impl Consumers {
    /// The consumers that a copy of the log should have. Those of a replica include its leader's.
    /// Takes no lock and changes nothing.
    ///
    /// Read the table after the copy's first record is decided. Otherwise a consumer may move on
    /// and release records, and then be lost in the copy.
    ///
    /// # Errors
    ///
    /// [`Error::Io`] if the directory cannot be listed. A consumer whose cursor cannot be read is
    /// [damaged](ConsumerError::Damaged) in the copy.
    pub fn table(&self) -> Result<ConsumerTable> {
        self.require_own_process()?;
        self.table_of(Handover::of(self).passed_on()?)
    }

    /// The cursors for the follower `name`.
    pub(crate) fn cursors_for(&self, name: &str) -> Result<Cursors> {
        let mut all = Handover::of(self).passed_on()?;
        all.retain(|other, cursor| other != name || !may_be_follower(cursor.as_ref()));
        Ok(all)
    }

    pub(super) fn table_of(&self, mut cursors: Cursors) -> Result<ConsumerTable> {
        cursors.retain(|_, cursor| cursor.as_ref().is_none_or(is_sink));
        if cursors.len() > TABLE_CONSUMERS_MAX {
            return Err(ConsumerError::TooMany { limit: TABLE_CONSUMERS_MAX }.into());
        }
        let mut view = None;
        for cursor in cursors.values_mut().flatten() {
            *cursor = cursor.for_copy();
            // Without a trail, only the count of cuts relates a cursor to the log, and a copy may
            // count anew.
            if !cursor.is_of_copy()
                && cursor.trail.links().is_empty()
                && let Ok(view) = view.get_or_insert_with(|| self.0.view(TailFrom::First))
                && view.check(None, cursor).is_ok()
            {
                cursor.trail = view.trail();
            }
        }
        let spool_bytes = self.0.is_unlimited()?.then(|| self.0.spool_bytes().unwrap_or(0));
        Ok(ConsumerTable { cursors, spool_bytes })
    }
}

impl ConsumerTable {
    /// Moves each consumer that is ahead of `end` back to it, for a copy of a running log that ends
    /// there. `history` is the copy's. A consumer that has processed records which the log has
    /// since lost or cut stays where it is, so that it gets [`Error::Diverged`].
    pub fn clamp(&mut self, end: Position, history: &History) {
        for cursor in self.cursors.values_mut().flatten() {
            let seq = Seq::new(cursor.seq);
            if seq > end.seq
                && !matches!(cursor.standing(), Standing::Parted { .. })
                && history.leads_to(end.seq, cursor.trail.links(), seq)
            {
                let Position { seq, time_nanos, crc } = end;
                *cursor = Cursor { seq: seq.get(), time_nanos, crc, ..*cursor };
            }
        }
    }

    /// Whether this table differs from `earlier` at most in that consumers have moved forwards. It
    /// is false if one was created, removed, reset or given other limits. A copy that has `earlier`
    /// then repeats records, and is otherwise right.
    pub fn only_advances(&self, earlier: &ConsumerTable) -> bool {
        let settings = |it: &Cursor| (it.owner, it.lag_bytes_max, it.idle_nanos_max, it.resets);
        let advances = |(new, old): (&Option<Cursor>, &Option<Cursor>)| match (new, old) {
            (Some(new), Some(old)) => {
                let is_forwards = new.seq > old.seq || position_of(new) == position_of(old);
                is_forwards && settings(new) == settings(old)
            }
            _ => new == old,
        };
        self.spool_bytes == earlier.spool_bytes
            && self.names().eq(earlier.names())
            && self.cursors.values().zip(earlier.cursors.values()).all(advances)
    }

    /// Writes the consumers into an unfinished copy that has `state` and none of these names. The
    /// caller syncs the files.
    pub(crate) fn write_into(&self, copy: &dyn Storage, state: &State) -> Result<()> {
        let shard = ShardId(state.shard);
        let no_space =
            |error: Error| error.or_no_space(copy.dir().to_path_buf(), CURSOR_BYTES as u64);
        for (name, cursor) in &self.cursors {
            let name = ConsumerFile::Cursor.name(shard, name);
            let file = copy.open(&name, Access::Create).map_err(no_space)?;
            // An empty file counts as damaged.
            if let Some(cursor) = cursor {
                let cursor = begun_in(cursor, state, Seq::new(state.last_seq));
                file.write_at(&cursor.encode_file(), 0).map_err(no_space)?;
            }
        }
        match self.spool_bytes {
            Some(limit) => unlimited::create(copy, shard, limit).map_err(no_space),
            None => Ok(()),
        }
    }
}
