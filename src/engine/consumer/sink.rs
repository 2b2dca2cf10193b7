//! Opens a consumer after the [`Bookmark`] of its sink, and makes bookmarks without a consumer.
//!
//! The stored cursor gives only its limits. It may be behind the sink, ahead of a sink that was
//! restored, or on another branch of the history.

use crate::engine::Log;
use crate::engine::consumer::bookmark::Bookmark;
use crate::engine::consumer::cursor_file::CursorFile;
use crate::engine::consumer::handle::Consumer;
use crate::engine::consumer::options::{ConsumerOptions, after_damage};
use crate::engine::consumer::owner::Claimant;
use crate::engine::consumer::place::{Place, locate, place};
use crate::engine::consumer::registry::Consumers;
use crate::engine::options::Builder;
use crate::engine::read::tail::TailFrom;
use crate::error::{ConsumerError, Error, Result};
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
    ///   store the result of `bookmark_past`. Empty a mirror of a store or streams first.
    /// - [`Error::Unmatched`] if the log cannot tell which of its records the sink has. Find that
    ///   out, and store the result of [`bookmark_before`](Self::bookmark_before). If the
    ///   bookmark is another log's, keep the sink's effects, which may be their only copy.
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
        let mut file =
            Claimant::Application.claim(&self.0.dir, name, CursorFile::load_or_replace)?;
        let to = Place::AfterBookmark { name, bookmark: &bookmark };
        let view = if file.stored().is_some() || self.0.dir.has(name)? {
            let stored = file.stored().unwrap_or_else(after_damage);
            let cursor = options.applied_to(Some(stored.without_default_limits()));
            place(&self.0, &mut file, cursor, to)?
        } else {
            self.create(name, &mut file, options, to)?
        };
        Ok(Consumer::new(name, view, file))
    }

    /// The bookmark of a sink whose next record is `next`. A new sink stores
    /// `bookmark_before(TailFrom::First)`. This holds no records, and moves no consumer.
    ///
    /// # Errors
    ///
    /// [`Error::Truncated`] or [`Error::OutOfRange`] if `next` is before the first record, or more
    /// than one after the last. [`ConsumerError::NotDurable`] as in [`open_with`](Self::open_with).
    /// Otherwise as [`Log::tail`] and [`Builder::tail`].
    pub fn bookmark_before(&self, next: impl Into<TailFrom>) -> Result<Bookmark> {
        may_block()?;
        let (view, position) = locate(&self.0, Place::Before(next.into()), None)?;
        Ok(Bookmark::at(position, &view))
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
                (last_common, view.common(&bookmark.into().cursor_in(&view)?)? >= Some(last_common))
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
        Ok(Bookmark::at(position, &view))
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
