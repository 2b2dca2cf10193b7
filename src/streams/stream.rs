//! `Stream`, the handle of one stream.

use std::fmt;
use std::ops::{Range, RangeBounds};
use std::sync::Arc;

#[cfg(doc)]
use crate::Log;
use crate::streams::batch::{checked_meta, truncation_after, truncation_before};
use crate::streams::open::OpenStreams;
use crate::streams::shared::StreamCell;
use crate::streams::state::{Change, StreamState};
use crate::streams::write::Write;
use crate::streams::{Entries, Entry, StreamId};
use crate::wakers::budget::cooperate;
use crate::{Commit, Durability, Error, Result};

/// One stream of a log: records with consecutive indexes starting at 0, and user metadata.
///
/// A handle is cheap to clone and may be shared between threads.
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
pub struct Stream {
    open: Arc<OpenStreams>,
    /// Held until the handle is dropped.
    cell: Arc<StreamCell>,
    durability: Durability,
    /// The durability that a record or the metadata needs before a read returns it.
    read_level: Durability,
}

impl Stream {
    pub(crate) fn new(open: &Arc<OpenStreams>, id: &StreamId, durability: Durability) -> Stream {
        Stream {
            open: Arc::clone(open),
            cell: open.streams.hold(id),
            durability,
            read_level: durability,
        }
    }

    /// Its number or name.
    pub fn id(&self) -> &StreamId {
        &self.cell.id
    }

    /// Appends a record, blocks until it and all earlier changes are durable, and returns its
    /// index. It may wait for [compaction](crate::streams#disk-space).
    ///
    /// # Errors
    ///
    /// As [`Log::append`].
    pub fn append(&self, data: impl AsRef<[u8]>) -> Result<u64> {
        self.write_change(&Change::Append(data.as_ref().into()))
    }

    /// Appends a record, and returns its index and a [`Commit`] without waiting for the disk.
    /// Blocks only under backpressure.
    ///
    /// # Errors
    ///
    /// As [`append`](Self::append). The `Commit` reports later failures.
    pub fn submit(&self, data: impl AsRef<[u8]>) -> Result<(u64, Commit)> {
        self.submit_change(&Change::Append(data.as_ref().into()))
    }

    /// The async form of [`append`](Self::append). It never blocks a thread. A future that is
    /// dropped while it waits under backpressure appends nothing. After that the record is queued,
    /// and becomes durable without the future.
    ///
    /// # Errors
    ///
    /// As [`append`](Self::append).
    pub async fn append_async(&self, data: impl AsRef<[u8]>) -> Result<u64> {
        let (index, commit) = 'admitted: {
            let data = data.as_ref();
            if let Some(admitted) = self.open.try_append(&self.cell, data, self.durability)? {
                break 'admitted admitted;
            }
            let change = &Change::Append(data.into());
            let writes = &[Write { stream: &self.cell, change }];
            // The rare wait under backpressure is boxed to keep this future small.
            Box::pin(self.open.submit_async(writes, self.durability)).await?
        };
        commit.await?;
        Ok(index)
    }

    /// Returns a handle whose reads never wait for a write or a sync. They return a record or the
    /// metadata as soon as it is queued, so **a crash can undo it, and give the record's index to
    /// another one**. This is for Raft, whose leader sends entries while it syncs them. Changes
    /// keep their durability.
    ///
    /// ```
    /// let dir = tempfile::tempdir()?;
    /// let log = ringwal::streams::Streams::open(dir.path().join("raft"))?.stream(7)?;
    /// let (index, commit) = log.submit("entry")?;
    /// assert_eq!(log.with_queued_reads().read(index)?.data(), b"entry");
    /// commit.wait()?; // only now may it count for a quorum
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn with_queued_reads(&self) -> Stream {
        let mut stream = self.clone();
        stream.read_level = Durability::Queued;
        stream
    }

    /// Reads one record. If it does not have the [durability](crate::streams::Streams::at) of this
    /// handle yet, this requests its write or its sync, and blocks until it has.
    ///
    /// # Errors
    ///
    /// [`Error::NoStream`], [`Error::IndexTruncated`], [`Error::IndexAhead`]; [`Error::Corrupt`],
    /// with file and offset, when the record is damaged; [`Error::Closed`] or [`Error::Poisoned`].
    /// [`Error::InWaker`] in a callback, if it would block.
    pub fn read(&self, index: u64) -> Result<Entry> {
        self.open.read(&self.cell, index, self.read_level)
    }

    /// Iterates over a snapshot of the stream's records within `range`. Later appends and
    /// truncations are not visible. The snapshot takes 20 bytes of memory per record. Like
    /// [`read`](Self::read), the iterator waits for each record to be durable.
    ///
    /// Give the range an end: `entries(n..).take(100)` pays for the whole range, which among a
    /// million entries takes milliseconds instead of tens of microseconds.
    ///
    /// Indexes that the stream does not have are skipped. To resume at a known index, use
    /// [`entries_strict`](Self::entries_strict).
    ///
    /// # Errors
    ///
    /// [`Error::Closed`] or [`Error::Poisoned`]. The items fail as [`read`](Self::read).
    pub fn entries(&self, range: impl RangeBounds<u64>) -> Result<Entries> {
        Entries::new(self.open.shared(), &self.cell, range, false, self.read_level)
    }

    /// Like [`entries`](Self::entries), but fails instead of starting at another index than the one
    /// requested. The start may be the next index to be appended, and the end may lie beyond it.
    ///
    /// ```
    /// use ringwal::Error;
    ///
    /// let dir = tempfile::tempdir()?;
    /// let orders = ringwal::streams::Streams::open(dir.path().join("log"))?.stream("orders")?;
    /// for order in ["a", "b", "c", "d"] {
    ///     orders.append(order)?;
    /// }
    /// orders.truncate_before(3)?;
    /// assert_eq!(orders.entries(2..)?.count(), 1);
    /// assert!(matches!(orders.entries_strict(2..), Err(Error::IndexTruncated { .. })));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::IndexTruncated`] if the start was truncated. If it lies beyond the next index,
    /// [`Error::IndexAhead`], or [`Error::NoStream`] if the stream does not exist. Otherwise as
    /// `entries`.
    pub fn entries_strict(&self, range: impl RangeBounds<u64>) -> Result<Entries> {
        Entries::new(self.open.shared(), &self.cell, range, true, self.read_level)
    }

    /// The range from the first index to the next one to be appended. It is empty if there are no
    /// records, and `0..0` if the stream does not exist. It includes changes that are only queued.
    ///
    /// # Errors
    ///
    /// [`Error::Closed`] or [`Error::Poisoned`].
    pub fn range(&self) -> Result<Range<u64>> {
        self.with_state(|state| state.bounds().first..state.bounds().next)
    }

    /// The current metadata; empty if it was never set. Like [`read`](Self::read), this blocks
    /// until the metadata has the durability of this handle.
    ///
    /// # Errors
    ///
    /// [`Error::Closed`] or [`Error::Poisoned`]. [`Error::InWaker`] in a callback, if it would
    /// block.
    pub fn meta(&self) -> Result<Arc<[u8]>> {
        let (meta, seq) = self.with_state(|it| (Arc::clone(&it.bounds().meta), it.meta_seq))?;
        self.open.log.wait_until_at(seq, self.read_level)?;
        Ok(meta)
    }

    pub(crate) fn exists(&self) -> Result<bool> {
        self.with_state(|state| state.bounds().exists())
    }

    fn with_state<T>(&self, read: impl FnOnce(&StreamState) -> T) -> Result<T> {
        self.open.log.require_own_process()?;
        let seen = read(&self.cell.state());
        self.open.check_usable()?;
        Ok(seen)
    }

    pub(crate) fn no_stream(&self) -> Error {
        self.cell.no_stream()
    }

    /// Replaces the metadata: up to [`META_BYTES_MAX`](crate::streams::META_BYTES_MAX) bytes, such
    /// as a vote or a consumer's position. Like [`submit`](Self::submit), this returns a
    /// [`Commit`] without waiting for the disk. The metadata is durable once that `Commit`, or any
    /// later change, is acknowledged.
    ///
    /// # Errors
    ///
    /// [`Error::ValueTooLarge`], and as [`submit`](Self::submit).
    pub fn set_meta(&self, meta: impl AsRef<[u8]>) -> Result<Commit> {
        Ok(self.submit_change(&Change::Meta(checked_meta(meta.as_ref())?))?.1)
    }

    /// Removes all records after `index`, so that the next append gets `index + 1`. Does nothing if
    /// there are none. `None`, or an index before the first record, removes all records, and the
    /// next append gets the stream's first index.
    ///
    /// Like [`append`](Self::append), this blocks until the change is durable. To go on without
    /// waiting, [submit](crate::streams::Streams::submit) a batch with the truncation.
    ///
    /// # Errors
    ///
    /// As [`append`](Self::append).
    pub fn truncate_after(&self, index: impl Into<Option<u64>>) -> Result<()> {
        self.truncate(&truncation_after(index.into()))
    }

    /// Removes all records before `index`. If `index` is beyond the last record, as after a
    /// snapshot is installed, the stream becomes empty and the next append gets `index`. Does
    /// nothing if the stream already starts at or after `index`.
    ///
    /// Like [`truncate_after`](Self::truncate_after), this blocks until the change is durable.
    /// Compaction frees the disk space later.
    ///
    /// # Errors
    ///
    /// [`Error::Option`] for an index above 2⁶³-1; otherwise as [`append`](Self::append).
    pub fn truncate_before(&self, index: u64) -> Result<()> {
        self.truncate(&truncation_before(index)?)
    }

    /// The async form of [`truncate_before`](Self::truncate_before). It never blocks a thread. A
    /// future that is dropped while it waits under backpressure changes nothing. After that the
    /// truncation is queued, and becomes durable without the future.
    ///
    /// # Errors
    ///
    /// As [`truncate_before`](Self::truncate_before).
    pub async fn truncate_before_async(&self, index: u64) -> Result<()> {
        let change = &truncation_before(index)?;
        cooperate().await;
        if self.must_write(change)? {
            let writes = [Write { stream: &self.cell, change }];
            let (_, commit) = self.open.submit_async(&writes, self.durability).await?;
            commit.await?;
        }
        Ok(())
    }

    /// Deletes the stream with its records and metadata. A later append creates a new stream at
    /// index 0. Like a truncation, this blocks until the change is durable.
    /// [`compact`](crate::streams::Streams::compact) then removes its records from the files.
    ///
    /// # Errors
    ///
    /// [`Error::NoStream`] if it does not exist. The deletion is recorded all the same, so that
    /// `compact` also removes a stream that was emptied. Otherwise as [`append`](Self::append).
    pub fn delete(&self) -> Result<()> {
        let existed = self.exists()?;
        self.write_change(&Change::Delete)?;
        if existed { Ok(()) } else { Err(self.no_stream()) }
    }

    fn truncate(&self, change: &Change<'_>) -> Result<()> {
        if self.must_write(change)? {
            self.write_change(change)?;
        }
        Ok(())
    }

    /// Whether a truncation needs a record. One that removes nothing still does while any change is
    /// in flight: that change may be what has removed the records, and a crash would undo it.
    fn must_write(&self, truncation: &Change<'_>) -> Result<bool> {
        let range = self.range()?;
        let removes_nothing = match *truncation {
            Change::TruncateEnd(next) => next.max(range.start) >= range.end,
            Change::TruncateFront(first) => first <= range.start,
            _ => unreachable!("only a truncation can be left out"),
        };
        let log = &self.open.log;
        Ok(!removes_nothing || log.appended_seq() > log.watermark(self.durability))
    }

    fn write_change(&self, change: &Change<'_>) -> Result<u64> {
        self.open.write(&[Write { stream: &self.cell, change }], self.durability)
    }

    fn submit_change(&self, change: &Change<'_>) -> Result<(u64, Commit)> {
        self.open.submit(&[Write { stream: &self.cell, change }], self.durability)
    }
}

impl Clone for Stream {
    fn clone(&self) -> Stream {
        Stream { open: Arc::clone(&self.open), cell: self.cell.hold(), ..*self }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.open.release(&self.cell);
    }
}

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stream").field("id", &self.cell.id).finish_non_exhaustive()
    }
}
