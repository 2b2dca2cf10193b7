//! Opens a consumer after the [`Bookmark`] of its sink, and makes bookmarks without a consumer.
//!
//! The stored cursor gives only its limits. It may be behind the sink, ahead of a sink that was
//! restored, or on another branch of the history.

use crate::engine::Log;
use crate::engine::consumer::bookmark::Bookmark;
use crate::engine::consumer::cursor_file::{cursor_at, position_of};
use crate::engine::consumer::handle::Consumer;
use crate::engine::consumer::options::ConsumerOptions;
use crate::engine::consumer::owner::Claimant;
use crate::engine::consumer::registry::Consumers;
use crate::engine::options::Builder;
use crate::engine::read::position::Position;
use crate::engine::read::tail::TailFrom;
use crate::error::{ConsumerError, Error, Result};
use crate::format::{Cursor, CursorRole};
use crate::wakers::may_block;

impl Consumers {
    /// Opens or creates a consumer right after the record of `bookmark`, and durably moves its
    /// cursor there, forwards or backwards. A cursor that is lost, has diverged or is damaged is
    /// replaced. See [Exactly-once delivery](crate::manual::consumers#exactly-once-delivery).
    ///
    /// The [`start`](ConsumerOptions::start) of `options` only allows a consumer of a replica to
    /// have the name of one of its leader's.
    ///
    /// If a salvage has renumbered the log since the bookmark was made, the call reads the salvaged
    /// records from the old number on, and looks for the one with the same time and checksum. It
    /// does not notice the loss of that record if exactly one identical one is left in its batch.
    ///
    /// # Errors
    ///
    /// These three change nothing:
    ///
    /// - [`Error::Diverged`] if the log has lost the record. Undo the effects of the records after
    ///   `last_common`, store the result of [`bookmark_past`](Self::bookmark_past) in the same
    ///   transaction, and call again.
    /// - [`ConsumerError::Lost`] if a record that the sink needs was freed. To skip it,
    ///   store the result of `bookmark_past`.
    /// - [`Error::Unmatched`] if the log cannot tell which of its records the sink has. Find that
    ///   out, and store the result of [`bookmark_before`](Self::bookmark_before).
    ///
    /// Otherwise as [`open`](Self::open).
    pub fn open_after(
        &self,
        name: &str,
        bookmark: impl Into<Bookmark>,
        options: ConsumerOptions,
    ) -> Result<Consumer> {
        may_block()?;
        let bookmark = bookmark.into();
        self.require_log()?;
        let mut file = self.lock_for(name, Claimant::Application)?;
        let stored = file.load_or_replace()?;
        if let Some(stored) = &stored {
            Claimant::Application.require_own(name, stored)?;
        }
        let is_new = stored.is_none() && !self.0.dir.names()?.iter().any(|it| it == name);
        let mut place = || {
            if is_new {
                self.start_of_new(name, options)?;
            }
            let view = self.0.view(TailFrom::First)?;
            let position = bookmark.find_in(name, &view)?;
            self.make_durable(position)?;
            let cuts = view.state.cuts.count();
            let trail = view.trail();
            let limits = options.applied_to(stored.map(|it| it.without_old_defaults()));
            let mut cursor = Cursor { cuts, trail, ..limits };
            if stored.is_none_or(|it| it.is_of_copy() || position_of(&it) != position) {
                // A move forwards is the commit that a crash has prevented. Any other is a reset,
                // which the log's copies must not take for a stale position.
                if stored.is_none_or(|it| it.is_of_copy() || it.seq >= position.seq.get()) {
                    cursor.resets = cursor.next_resets();
                    cursor.placed_seq = position.seq.next().get();
                }
                let moved = cursor_at(cursor, position, cuts, trail);
                cursor = Cursor { role: CursorRole::Consumer, copier: None, ..moved };
            }
            if Some(cursor) != stored {
                file.write(cursor)?;
                // A truncation in progress may have seen only the old cursor (C6).
                drop(self.pause_truncations());
            }
            // As a bookmark, so that no error advises a reset.
            let mut view = self.0.view(TailFrom::First)?;
            Bookmark::of(&cursor, view.marked_id()).find_in(name, &view)?;
            view.tail.seek(position.seq.next());
            Ok(view)
        };
        match place() {
            Ok(view) => Ok(Consumer::new(name, view, file)),
            Err(error) => {
                if is_new {
                    let _removed = file.remove();
                }
                Err(error)
            }
        }
    }

    /// The bookmark of a sink whose next record is `next`. A new sink stores
    /// `bookmark_before(TailFrom::First)`. This holds no records, and moves no consumer.
    ///
    /// # Errors
    ///
    /// [`Error::Truncated`] or [`Error::OutOfRange`] if `next` is before the first record, or more
    /// than one after the last. Otherwise as [`Log::tail`] and [`Builder::tail`].
    pub fn bookmark_before(&self, next: impl Into<TailFrom>) -> Result<Bookmark> {
        may_block()?;
        let view = self.0.view(next.into())?;
        let position = view.start()?;
        self.make_durable(position)?;
        Ok(view.bookmark(position))
    }

    /// The bookmark with which a sink resumes after [`open_after`](Self::open_after) has refused
    /// `bookmark` with `error`. After [`Error::Diverged`], it is that of the record `last_common`.
    /// After [`ConsumerError::Lost`], it is that of the last missed record.
    ///
    /// # Errors
    ///
    /// `error` itself if it is another one, or if the log has changed so that it no longer holds;
    /// call `open_after` again then. Otherwise as [`Log::tail`] and [`Builder::tail`].
    pub fn bookmark_past(&self, bookmark: impl Into<Bookmark>, error: &Error) -> Result<Bookmark> {
        may_block()?;
        let view = self.0.view(TailFrom::First)?;
        // The number alone would not do: after another cut or restore, it is another record's.
        let (seq, holds) = match *error {
            Error::Diverged { last_common, .. } => {
                (last_common, view.common(&bookmark.into().cursor_in(&view))? >= Some(last_common))
            }
            Error::Consumer(ConsumerError::Lost { last_seq, .. }) => {
                (last_seq, last_seq.get() < view.state.first_seq)
            }
            _ => return Err(error.clone()),
        };
        let position = view.position_at(seq)?;
        if !holds || !view.is_current(&view.current_state()?) {
            return Err(error.clone());
        }
        Ok(view.bookmark(position))
    }

    /// A power cut must not keep a cursor or a bookmark, and lose the record that it names.
    fn make_durable(&self, position: Position) -> Result<()> {
        match &self.0.log {
            Some(log) if position.seq > log.durable_seq() => log.flush().map(drop),
            _ => Ok(()),
        }
    }
}

impl Log {
    /// Opens or creates the [`Consumer`] with this name right after the last record that its sink
    /// has processed, so that the sink gets each record
    /// [exactly once](crate::manual::consumers#exactly-once-delivery).
    ///
    /// # Errors
    ///
    /// As [`Consumers::open_after`], which also takes limits.
    pub fn consumer_after(&self, name: &str, bookmark: impl Into<Bookmark>) -> Result<Consumer> {
        self.consumers().open_after(name, bookmark, ConsumerOptions::new())
    }
}

impl Builder {
    /// Like [`Log::consumer_after`], for a log that is closed or that another process writes. See
    /// [`consumer`](Self::consumer).
    ///
    /// # Errors
    ///
    /// As [`Consumers::open_after`].
    pub fn consumer_after(self, name: &str, bookmark: impl Into<Bookmark>) -> Result<Consumer> {
        self.consumers().open_after(name, bookmark, ConsumerOptions::new())
    }
}
