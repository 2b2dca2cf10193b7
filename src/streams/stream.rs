//! `Stream`, the handle of one stream.

use std::fmt;
use std::ops::{Range, RangeBounds};
use std::sync::Arc;

#[cfg(doc)]
use crate::Log;
use crate::streams::batch::{checked_meta, truncation_after, truncation_before};
use crate::streams::open::OpenStreams;
use crate::streams::shared::StreamCell;
use crate::streams::state::{Bounds, Change};
use crate::streams::write::Write;
use crate::streams::{Entries, Entry, StreamId};
use crate::{Commit, Durability, Error, Result};

/// One stream of a log: records with dense indexes from 0 on, and a piece of metadata.
///
/// A handle is cheap to clone, and any number of threads may use it.
///
/// ```
/// use ringwal::streams::Streams;
///
/// let dir = tempfile::tempdir()?;
/// let log = Streams::open(dir.path().join("log"))?.stream(7)?;
/// for word in ["a", "b", "c"] {
///     log.append(word)?;
/// }
/// log.truncate_after(1)?; // keeps 0 and 1
/// log.append("d")?; // gets index 2
/// log.truncate_before(1)?;
/// let entries = log.entries(..)?.collect::<Result<Vec<_>, _>>()?;
/// assert_eq!(entries.iter().map(|entry| entry.data()).collect::<Vec<_>>(), [b"b", b"d"]);
/// assert_eq!(log.range()?, 1..3);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct Stream {
    open: Arc<OpenStreams>,
    cell: Arc<StreamCell>,
    durability: Durability,
}

impl Stream {
    pub(crate) fn new(
        open: &Arc<OpenStreams>,
        cell: Arc<StreamCell>,
        durability: Durability,
    ) -> Stream {
        Stream { open: Arc::clone(open), cell, durability }
    }

    /// Its number or name.
    pub fn id(&self) -> &StreamId {
        &self.cell.id
    }

    /// Appends a record and blocks until it is durable, with every change before it. Returns its
    /// index.
    ///
    /// # Errors
    ///
    /// As [`Log::append`].
    pub fn append(&self, data: impl AsRef<[u8]>) -> Result<u64> {
        let change = &Change::Append(data.as_ref().into());
        self.open.write(&[Write { stream: &self.cell, change }], self.durability)
    }

    /// Appends a record and returns at once with its index and a ticket: it may be read from now
    /// on. Blocks only for room.
    ///
    /// ```
    /// use ringwal::streams::Streams;
    ///
    /// let dir = tempfile::tempdir()?;
    /// let log = Streams::open(dir.path().join("log"))?.stream(7)?;
    /// let (index, commit) = log.submit("soon durable")?;
    /// assert_eq!(log.read(index)?.data(), b"soon durable");
    /// commit.wait()?; // or `.await` it, or `on_done` with a callback
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// As [`append`](Self::append); a later failure comes out of the ticket.
    pub fn submit(&self, data: impl AsRef<[u8]>) -> Result<(u64, Commit)> {
        self.submit_change(&Change::Append(data.as_ref().into()))
    }

    /// [`append`](Self::append) for a task: it blocks no thread, neither for room nor for the disk.
    /// A future that is dropped while it waits for room appends nothing; later, the record becomes
    /// durable all the same.
    ///
    /// # Errors
    ///
    /// As [`append`](Self::append).
    pub async fn append_async(&self, data: impl AsRef<[u8]>) -> Result<u64> {
        let (index, commit) = 'admitted: {
            let data = data.as_ref();
            if let Some(admitted) = self.open.append_if_room(&self.cell, data, self.durability)? {
                break 'admitted admitted;
            }
            let change = &Change::Append(data.into());
            let writes = &[Write { stream: &self.cell, change }];
            // The rare wait for room is boxed, which keeps this future small.
            Box::pin(self.open.submit_async(writes, self.durability)).await?
        };
        commit.await?;
        Ok(index)
    }

    /// Reads one record.
    ///
    /// # Errors
    ///
    /// [`Error::NoStream`], [`Error::IndexTruncated`], [`Error::IndexAhead`]; [`Error::Corrupt`],
    /// with file and offset, when the record is damaged; [`Error::Closed`] or [`Error::Poisoned`].
    pub fn read(&self, index: u64) -> Result<Entry> {
        self.open.read(&self.cell, index)
    }

    /// Iterates over the records that the stream has of a range of indexes, as they are now: later
    /// appends and truncations do not show. This takes 20 bytes of memory for each record.
    ///
    /// # Errors
    ///
    /// [`Error::Closed`] or [`Error::Poisoned`]. The items fail as [`read`](Self::read).
    pub fn entries(&self, range: impl RangeBounds<u64>) -> Result<Entries> {
        Entries::new(self.open.shared(), &self.cell, range)
    }

    /// The index of the first record, and that of the next one to be appended. They are equal if
    /// there are no records, as in a stream that does not exist: `0..0`.
    ///
    /// # Errors
    ///
    /// [`Error::Closed`] or [`Error::Poisoned`].
    pub fn range(&self) -> Result<Range<u64>> {
        self.look(|bounds| bounds.first..bounds.next)
    }

    /// The metadata, as it was set last; empty if it never was.
    ///
    /// # Errors
    ///
    /// [`Error::Closed`] or [`Error::Poisoned`].
    pub fn meta(&self) -> Result<Arc<[u8]>> {
        self.look(|bounds| Arc::clone(&bounds.meta))
    }

    pub(crate) fn exists(&self) -> Result<bool> {
        self.look(Bounds::exists)
    }

    fn look<T>(&self, look: impl FnOnce(&Bounds) -> T) -> Result<T> {
        self.open.log.require_own_process()?;
        let seen = look(self.cell.state().bounds());
        self.open.check_usable()?;
        Ok(seen)
    }

    pub(crate) fn no_stream(&self) -> Error {
        self.cell.no_stream()
    }

    /// Replaces the metadata: up to [`META_BYTES_MAX`](crate::streams::META_BYTES_MAX) bytes of
    /// yours, such as a vote or the position of a consumer. It is read at once, and durable with
    /// the next record of any stream. Wait for the ticket if it has to be durable before you go on.
    ///
    /// # Errors
    ///
    /// [`Error::ValueTooLarge`], and as [`submit`](Self::submit).
    pub fn set_meta(&self, meta: impl AsRef<[u8]>) -> Result<Commit> {
        Ok(self.submit_change(&Change::Meta(checked_meta(meta.as_ref())?))?.1)
    }

    /// Removes all records after `index`, or all records for `None`; the next append gets the index
    /// after it. Does nothing if there are none. An index before the first record removes all, too,
    /// and the stream goes on where it began.
    ///
    /// This returns when the truncation has its place in the log, and waits for no sync: nothing
    /// that is appended later can be durable without it.
    /// [`flush`](crate::streams::Streams::flush) makes it durable alone.
    ///
    /// # Errors
    ///
    /// As [`submit`](Self::submit).
    pub fn truncate_after(&self, index: impl Into<Option<u64>>) -> Result<()> {
        self.truncate(&truncation_after(index.into()))
    }

    /// Removes all records before `index`. It may lie beyond the last record, as after a snapshot
    /// was installed: then the stream is empty, and the next append gets `index`. Does nothing if
    /// the stream begins there or later.
    ///
    /// Like [`truncate_after`](Self::truncate_after), this waits for no sync. The disk space comes
    /// back later.
    ///
    /// # Errors
    ///
    /// [`Error::Option`] for an index above 2⁶³-1. Else as [`submit`](Self::submit).
    pub fn truncate_before(&self, index: u64) -> Result<()> {
        self.truncate(&truncation_before(index)?)
    }

    /// Deletes the stream with its records and its metadata. An append to it begins a new one, with
    /// index 0. Like a truncation, this waits for no sync.
    ///
    /// # Errors
    ///
    /// [`Error::NoStream`], and as [`submit`](Self::submit).
    pub fn delete(&self) -> Result<()> {
        match self.exists()? {
            true => self.submit_change(&Change::Delete).map(drop),
            false => Err(self.no_stream()),
        }
    }

    /// Writes nothing for a truncation that changes nothing.
    fn truncate(&self, change: &Change<'_>) -> Result<()> {
        let range = self.range()?;
        match *change {
            Change::TruncateEnd(next) if next.max(range.start) >= range.end => Ok(()),
            Change::TruncateFront(first) if first <= range.start => Ok(()),
            _ => self.submit_change(change).map(drop),
        }
    }

    fn submit_change(&self, change: &Change<'_>) -> Result<(u64, Commit)> {
        self.open.submit(&[Write { stream: &self.cell, change }], self.durability)
    }
}

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stream").field("id", &self.cell.id).finish_non_exhaustive()
    }
}
