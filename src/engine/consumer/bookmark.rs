//! [`Bookmark`]: a cursor that a sink stores, and where its record is in a log.
//!
//! A bookmark gets the check of a cursor. But a salvage moves the log's cursors to the new numbers,
//! and cannot reach a sink's. So a bookmark from before a salvage is first searched for by the time
//! and the checksum of its record, which a salvage keeps.

use std::fmt;

use crate::engine::consumer::moves::{cursor_at, position_of};
use crate::engine::consumer::view::View;
use crate::engine::read::position::Position;
use crate::error::{ConsumerError, Error, Result};
use crate::format::bookmark::StoredBookmark;
use crate::format::last_common::bridged;
use crate::format::{Cursor, KnownCuts, Trail};
use crate::seq::Seq;

/// The last record that a sink has processed: its [`Position`], and the log's newest 24
/// [epochs](crate::replication::History), which show where two histories part.
///
/// Get one from [`Consumer::bookmark`](crate::Consumer::bookmark), store it in the transaction of
/// the records' effects, and resume with [`Log::consumer_after`](crate::Log::consumer_after). The
/// [manual](crate::manual::consumers#exactly-once-delivery) has a whole program.
///
/// A `Position` converts into a bookmark without epochs. That resumes as well, but after a restore
/// or a failover that has lost its record, it gets [`Error::Unmatched`].
///
/// ```
/// use ringwal::{Bookmark, Log};
///
/// let dir = tempfile::tempdir()?;
/// let log = Log::open(dir.path().join("log"))?;
/// log.append("one")?;
/// log.append("two")?;
/// let mut billing = log.consumer("billing")?;
/// let record = billing.next().expect("a record")?;
/// let stored = billing.bookmark(record.position()).to_bytes();
/// drop(billing);
///
/// let mut billing = log.consumer_after("billing", Bookmark::from_bytes(&stored)?)?;
/// assert_eq!(billing.next().expect("a record")?.data(), b"two");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, PartialEq, Eq)]
#[doc(alias("offset", "resume token"))]
pub struct Bookmark(StoredBookmark);

impl Bookmark {
    /// No encoded bookmark is longer, in this version or a later one. `ringwal tail` prints a
    /// bookmark in base64, which takes up to 684 characters.
    pub const BYTES_MAX: usize = 512;

    /// The bookmark of `cursor` in a log that has this id, if that has the mark of a salvage.
    pub(super) fn of(cursor: &Cursor, marked_id: Option<[u8; 16]>) -> Bookmark {
        Bookmark(StoredBookmark::of(cursor, marked_id))
    }

    /// The bookmark of `position`, which the log has contained since `view` was created.
    pub(super) fn at(position: Position, view: &View) -> Bookmark {
        Bookmark::of(&view.cursor_at(Cursor::default(), position), view.marked_id())
    }

    /// The position of the record.
    pub fn position(&self) -> Position {
        position_of(&self.0.cursor)
    }

    /// Encodes the bookmark, with a version and a checksum. Later releases decode it.
    pub fn to_bytes(&self) -> Vec<u8> {
        self.0.encode()
    }

    /// Decodes the result of [`to_bytes`](Self::to_bytes), or that of [`Position::to_bytes`].
    ///
    /// # Errors
    ///
    /// [`ConsumerError::InvalidBookmark`] for other bytes, and for those of a newer version.
    pub fn from_bytes(bytes: &[u8]) -> Result<Bookmark> {
        // A column that was made for positions may have cut a bookmark to their length.
        if let Ok(position) = bytes.try_into()
            && !StoredBookmark::has_header(bytes)
        {
            return Ok(Position::from_bytes(position).into());
        }
        let stored = StoredBookmark::decode(bytes);
        Ok(Bookmark(stored.map_err(|reason| ConsumerError::InvalidBookmark { reason })?))
    }

    /// The cursor that the log of `view` compares with its history.
    pub(super) fn cursor_in(&self, view: &View) -> Result<Cursor> {
        let mut cursor = self.0.cursor;
        if cursor.trail.links().is_empty() {
            let links = view.history.links_of_record(Seq::new(cursor.seq), cursor.time_nanos);
            cursor.trail = Trail::of(&links);
        } else if !view.history.shares_epoch(cursor.trail.links()) {
            // A restore in place has told the log's cursors where their epochs left its history,
            // but could not reach a bookmark. An epoch has one past, so any cursor will do.
            let mut cursors = view.dir.cursors()?.into_values().flatten();
            let bridge = |it: Cursor| bridged(&cursor.trail, it.trail.links(), &view.history);
            cursor.trail = cursors.find_map(bridge).unwrap_or(cursor.trail);
        }
        Ok(cursor)
    }

    /// Whether the record is known to be one of the log of `view`, which has reached its number.
    /// `trail` is the log's.
    pub(super) fn is_in(&self, view: &View, trail: Trail) -> Result<bool> {
        let cursor = &self.0.cursor;
        // Epochs have random ids, so this needs no read until the writer opens the log again.
        if cursor.trail == trail && !trail.links().is_empty() {
            return Ok(true);
        }
        // All logs have the place before their first record in common.
        Ok(cursor.seq > 0 && view.common(cursor)? == Some(Seq::new(cursor.seq)))
    }

    /// The position that the record has in the log of `view`, if reading can continue after it.
    pub(super) fn find_in(&self, name: &str, view: &View) -> Result<Position> {
        let position = self.position();
        let unmatched = Error::Unmatched { consumer: None, seq: position.seq };
        let cursor = self.cursor_in(view)?;
        let has_epochs = !self.0.cursor.trail.links().is_empty();
        let has_same_numbers = position.seq == Seq::NONE
            || self.0.marked_id == view.marked_id()
            || has_epochs && view.history.shares_epoch(cursor.trail.links());
        if !has_same_numbers {
            // The record may be here too, but a sink that has read a salvage has missed the records
            // that it lost, and this log may have those.
            if view.marked_id().is_none() {
                return Err(unmatched);
            }
            if position.seq <= view.inherited_seq() {
                return view.find_renumbered(position)?.ok_or(unmatched);
            }
        }
        match view.check(Some(name), &cursor) {
            Ok(()) => Ok(position),
            // The position is not the consumer's, so a reset is not the next step.
            Err(Error::Unmatched { .. }) => Err(unmatched),
            Err(Error::Diverged { seq, last_common, .. }) => {
                Err(Error::Diverged { consumer: None, seq, last_common })
            }
            Err(error) => Err(error),
        }
    }
}

impl View {
    /// No later record can be older than the log's history, and so come from a salvage.
    fn inherited_seq(&self) -> Seq {
        let last_seq = self.tail.written_seq();
        self.history.epochs().first().map_or(last_seq, |first| first.after)
    }

    /// The new position of a record from before a salvage; `None` unless exactly one record can be
    /// it. A salvage gives no record a lower number, and the log does not know how many it lost.
    pub(super) fn find_renumbered(&self, old: Position) -> Result<Option<Position>> {
        let mut found = None;
        for record in self.tail.records(old.seq..=self.inherited_seq()) {
            let record = record?;
            if record.time_nanos() != old.time_nanos {
                continue;
            }
            let position = record.position();
            if position.crc == old.crc && found.replace(position).is_some() {
                return Ok(None);
            }
        }
        Ok(found)
    }
}

impl From<Position> for Bookmark {
    fn from(position: Position) -> Bookmark {
        Bookmark::of(
            &cursor_at(Cursor::default(), position, KnownCuts::All, Trail::default()),
            None,
        )
    }
}

impl From<&Bookmark> for Bookmark {
    fn from(bookmark: &Bookmark) -> Bookmark {
        bookmark.clone()
    }
}

impl fmt::Debug for Bookmark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Bookmark")
            .field("position", &self.position())
            .field("epochs", &self.0.cursor.trail.links().len())
            .finish_non_exhaustive()
    }
}
