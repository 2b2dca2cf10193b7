//! The write methods of a store, and of a view with another durability.

#[cfg(doc)]
use crate::kv::DataWalBuilder;
use crate::kv::index::{KeyHash, Newest};
use crate::kv::write::{Write, WriteOp};
use crate::kv::{DataWal, WriteBatch, record};
use crate::wakers::budget::cooperate;
use crate::wakers::may_block;
use crate::{Commit, Durability, Error, Records, Result};

/// A view of a store that writes with a given [`Durability`], `Written` or `Synced`; see
/// [`DataWal::at`].
///
/// It has the same write methods as the store.
///
/// ```
/// use ringwal::Durability;
/// use ringwal::kv::DataWal;
///
/// let dir = tempfile::tempdir()?;
/// let store = DataWal::open(dir.path().join("store"))?;
/// let quick = store.at(Durability::Written);
/// quick.put("draft", "one")?; // survives the death of the process
/// store.put("invoice", "17")?; // survives a loss of power, and so does the draft
/// assert!(quick.delete("draft")?);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug)]
pub struct At<'a> {
    wal: &'a DataWal,
    durability: Durability,
}

impl DataWal {
    /// Returns a view whose writes have another durability.
    pub fn at(&self, durability: Durability) -> At<'_> {
        At { wal: self, durability }
    }

    /// Sets the value of a key. When this returns, the put has the store's
    /// [durability](DataWalBuilder::durability), so by default it survives a power loss. It may
    /// wait for [compaction](crate::kv#disk-space).
    ///
    /// # Errors
    ///
    /// [`Error::KeyLength`], [`Error::ValueTooLarge`] and [`Error::NoSpace`] change nothing; a disk
    /// that is too full for puts still accepts deletes ([`DataWalBuilder::reserve_segments`]).
    /// [`Error::Closed`]. After [`Error::Poisoned`] it is unknown whether the put survives.
    /// [`Error::InWaker`] in a waker or a callback.
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<()> {
        self.at_default().put(key, value)
    }

    /// The async form of [`put`](Self::put). It never blocks a thread, so it also works in a
    /// single-threaded runtime.
    ///
    /// Cancellation: a future that is dropped before its first poll, or while it waits under
    /// backpressure, writes nothing. After that the record is queued, and the put completes without
    /// the future.
    ///
    /// ```
    /// use ringwal::kv::DataWal;
    ///
    /// let dir = tempfile::tempdir()?;
    /// let store = DataWal::open(dir.path().join("store"))?;
    /// tokio::runtime::Runtime::new()?.block_on(async {
    ///     store.put_async("apple", "green").await?;
    ///     store.delete_async("apple").await
    /// })?;
    /// assert_eq!(store.get("apple")?, None);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// As [`put`](Self::put).
    pub async fn put_async(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<()> {
        self.at_default().put_async(key, value).await
    }

    /// Deletes a key. Returns whether it existed; if not, nothing is written unless
    /// [`DataWalBuilder::delete_missing`] is set.
    ///
    /// # Errors
    ///
    /// As [`put`](Self::put).
    pub fn delete(&self, key: impl AsRef<[u8]>) -> Result<bool> {
        self.at_default().delete(key)
    }

    /// The async form of [`delete`](Self::delete); see [`put_async`](Self::put_async).
    ///
    /// # Errors
    ///
    /// As [`put`](Self::put).
    pub async fn delete_async(&self, key: impl AsRef<[u8]>) -> Result<bool> {
        self.at_default().delete_async(key).await
    }

    /// Applies `batch` atomically: no reader, snapshot or recovery sees a part of it. An empty
    /// batch does nothing.
    ///
    /// # Errors
    ///
    /// [`Error::BatchTooLarge`] changes nothing; otherwise as [`put`](Self::put).
    pub fn write(&self, batch: &WriteBatch) -> Result<()> {
        self.at_default().write(batch)
    }

    /// The async form of [`write`](Self::write); see [`put_async`](Self::put_async).
    ///
    /// # Errors
    ///
    /// As [`write`](Self::write).
    pub async fn write_async(&self, batch: &WriteBatch) -> Result<()> {
        self.at_default().write_async(batch).await
    }

    /// Queues a batch and returns a [`Commit`] without waiting for the disk. It blocks only under
    /// backpressure, and while a snapshot or a compaction drains the writes in flight. Readers see
    /// the batch once it is acknowledged, whether or not the `Commit` is awaited. If the batch
    /// makes a background compaction due, that may start only with a later write.
    ///
    /// ```
    /// use ringwal::kv::{DataWal, WriteBatch};
    ///
    /// let dir = tempfile::tempdir()?;
    /// let store = DataWal::open(dir.path().join("store"))?;
    /// let _first = store.submit(WriteBatch::new().put("apple", "green")?)?;
    /// let second = store.submit(WriteBatch::new().put("pear", "yellow")?)?;
    /// second.wait()?; // enough for both
    /// assert_eq!(store.len()?, 2);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::BatchEmpty`], and as `write`. The `Commit` reports later failures.
    pub fn submit(&self, batch: &WriteBatch) -> Result<Commit> {
        self.at_default().submit(batch)
    }

    /// Like [`submit`](Self::submit), but never blocks.
    ///
    /// # Errors
    ///
    /// [`Error::QueueFull`] where `submit` would wait under backpressure. On a full disk,
    /// [`Error::NoSpace`] without waiting for the compaction that it starts. Otherwise as `submit`.
    pub fn try_submit(&self, batch: &WriteBatch) -> Result<Commit> {
        self.at_default().try_submit(batch)
    }

    /// The async form of [`submit`](Self::submit). Callers get queue capacity in FIFO order. A
    /// future that is dropped before it is ready writes nothing.
    ///
    /// Use it in place of [`Log::reserve`](crate::Log::reserve); the store has no permits.
    ///
    /// # Errors
    ///
    /// As [`submit`](Self::submit).
    pub async fn submit_async(&self, batch: &WriteBatch) -> Result<Commit> {
        self.at_default().submit_async(batch).await
    }

    fn at_default(&self) -> At<'_> {
        self.at(self.store.options.durability())
    }
}

impl At<'_> {
    /// As [`DataWal::put`].
    ///
    /// # Errors
    ///
    /// As [`DataWal::put`]; [`Error::Option`] for [`Durability::Queued`].
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<()> {
        let (record, op) = self.record(key.as_ref(), Some(value.as_ref()))?;
        self.apply(&self.change(&record, &op, false)).map(drop)
    }

    /// As [`DataWal::put_async`].
    ///
    /// # Errors
    ///
    /// As [`put`](Self::put).
    pub async fn put_async(self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<()> {
        let (record, op) = self.record(key.as_ref(), Some(value.as_ref()))?;
        self.apply_async(&self.change(&record, &op, false)).await.map(drop)
    }

    /// As [`DataWal::delete`].
    ///
    /// # Errors
    ///
    /// As [`put`](Self::put).
    pub fn delete(&self, key: impl AsRef<[u8]>) -> Result<bool> {
        let (record, op) = self.record(key.as_ref(), None)?;
        let always = self.wal.store.options.delete_missing;
        self.apply(&self.change(&record, &op, !always)).map(existed)
    }

    /// As [`DataWal::delete_async`].
    ///
    /// # Errors
    ///
    /// As [`put`](Self::put).
    pub async fn delete_async(self, key: impl AsRef<[u8]>) -> Result<bool> {
        let (record, op) = self.record(key.as_ref(), None)?;
        let always = self.wal.store.options.delete_missing;
        self.apply_async(&self.change(&record, &op, !always)).await.map(existed)
    }

    /// As [`DataWal::write`].
    ///
    /// # Errors
    ///
    /// As [`DataWal::write`]; [`Error::Option`] for [`Durability::Queued`].
    pub fn write(&self, batch: &WriteBatch) -> Result<()> {
        self.durability.require_written()?;
        if batch.is_empty() {
            return self.wal.store.check_usable();
        }
        self.apply(&self.changes(&&batch.records, &self.ops(batch))).map(drop)
    }

    /// As [`DataWal::write_async`].
    ///
    /// # Errors
    ///
    /// As [`write`](Self::write).
    pub async fn write_async(self, batch: &WriteBatch) -> Result<()> {
        self.durability.require_written()?;
        if batch.is_empty() {
            cooperate().await;
            return self.wal.store.check_usable();
        }
        self.apply_async(&self.changes(&&batch.records, &self.ops(batch))).await.map(drop)
    }

    /// As [`DataWal::submit`].
    ///
    /// # Errors
    ///
    /// As [`DataWal::submit`]; [`Error::Option`] for [`Durability::Queued`].
    pub fn submit(&self, batch: &WriteBatch) -> Result<Commit> {
        self.submit_batch(batch, true)
    }

    /// As [`DataWal::try_submit`].
    ///
    /// # Errors
    ///
    /// As [`DataWal::try_submit`]; [`Error::Option`] for [`Durability::Queued`].
    pub fn try_submit(&self, batch: &WriteBatch) -> Result<Commit> {
        self.submit_batch(batch, false)
    }

    /// As [`DataWal::submit_async`].
    ///
    /// # Errors
    ///
    /// As [`submit`](Self::submit).
    pub async fn submit_async(self, batch: &WriteBatch) -> Result<Commit> {
        self.durability.require_written()?;
        cooperate().await;
        let store = &*self.wal.store;
        let ops = self.ops(batch);
        let records = &batch.records;
        let write = self.changes(&records, &ops);
        let attempt = || store.submit_async(&write);
        let taken =
            self.wal.compactor.write_async(store, write.purpose(), || write.bytes(), attempt).await;
        self.finish(taken)?.map(|(commit, _)| commit).ok_or(Error::BatchEmpty)
    }

    fn submit_batch(&self, batch: &WriteBatch, waits: bool) -> Result<Commit> {
        self.durability.require_written()?;
        let store = &*self.wal.store;
        let ops = self.ops(batch);
        let records = &batch.records;
        let write = self.changes(&records, &ops);
        let log = store.log.at(self.durability);
        let may_wait = || if waits { may_block() } else { Err(Error::QueueFull) };
        let attempt = || store.submit(&write, if waits { log.admission() } else { log.at_once() });
        let commit =
            self.wal.compactor.write(store, write.purpose(), || write.bytes(), may_wait, attempt);
        self.finish(commit)
    }

    fn apply<R: Records>(&self, write: &Write<'_, R>) -> Result<Newest> {
        let store = &*self.wal.store;
        let newest = self.wal.compactor.write(
            store,
            write.purpose(),
            || write.bytes(),
            may_block,
            || store.write(write),
        );
        self.finish(newest)
    }

    async fn apply_async<R: Records>(self, write: &Write<'_, R>) -> Result<Newest> {
        let store = &*self.wal.store;
        let attempt = || store.write_async(write);
        let newest =
            self.wal.compactor.write_async(store, write.purpose(), || write.bytes(), attempt).await;
        self.finish(newest)
    }

    /// Follows every write, with its final outcome.
    #[inline(always)]
    fn finish<T>(&self, written: Result<T>) -> Result<T> {
        self.wal.check_live_bytes();
        written.inspect_err(|error| self.wal.store.log.report_refusal(error))
    }

    /// Encodes a put, or a delete if there is no value.
    fn record(&self, key: &[u8], value: Option<&[u8]>) -> Result<(Vec<u8>, [WriteOp; 1])> {
        self.durability.require_written()?;
        let record = record::encode(key, value)?;
        let hash = self.hash(key);
        let bytes = record.len() as u32;
        Ok((record, [WriteOp { hash, is_put: value.is_some(), bytes }]))
    }

    fn ops(&self, batch: &WriteBatch) -> Vec<WriteOp> {
        let op_of = |op: &crate::kv::batch::BatchOp| {
            let hash = self.hash(&op.key);
            let is_put = op.is_put;
            let bytes = op.bytes;
            WriteOp { hash, is_put, bytes }
        };
        batch.ops.iter().map(op_of).collect()
    }

    fn hash(&self, key: &[u8]) -> KeyHash {
        self.wal.store.index.hash(key)
    }

    fn change<'r>(
        &self,
        records: &'r Vec<u8>,
        ops: &'r [WriteOp],
        only_existing: bool,
    ) -> Write<'r, Vec<u8>> {
        Write { only_existing, ..self.changes(records, ops) }
    }

    fn changes<'r, R>(&self, records: &'r R, ops: &'r [WriteOp]) -> Write<'r, R> {
        Write { records, ops, durability: self.durability, only_existing: false }
    }
}

/// Whether a key with this newest record exists.
fn existed(newest: Newest) -> bool {
    matches!(newest, Newest::Published(_) | Newest::Pending { is_put: true })
}
