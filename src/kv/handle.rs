//! `DataWal`, the handle of an open store.

mod maintenance;

use crate::sync::plain::Mutex;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

#[cfg(doc)]
use crate::Error;
use crate::compaction::{Compact, Compactor, Retired, Space};
use crate::kv::builder::StoreOptions;
use crate::kv::index::Index;
use crate::kv::snapshot::{SnapshotSource, get};
use crate::kv::store::{Store, replay};
use crate::kv::write_gate::WriteGate;
use crate::kv::{DataReader, DataWalBuilder, Items, Snapshot};
use crate::random::random_bytes;
use crate::wakers::may_block;
use crate::{Builder, Log, RecordRef, Result};

/// The callback that replay invokes with the location and bytes of each record.
type OnRecord<'a> = &'a mut dyn FnMut(RecordRef, &[u8]) -> Result<()>;

/// An open key-value log; see [the module](crate::kv).
///
/// The store closes on [`close`](Self::close), or when the handle and all snapshots are dropped.
///
/// ```
/// use ringwal::kv::DataWal;
///
/// let dir = tempfile::tempdir()?;
/// let store = DataWal::open(dir.path().join("store"))?;
/// store.put("b", [1, 2, 3])?;
/// store.put("a", [])?;
/// assert!(store.delete("b")?);
/// assert_eq!(store.keys()?, [b"a"]);
/// store.close()?;
///
/// let store = DataWal::open(dir.path().join("store"))?;
/// assert_eq!(store.get("a")?, Some(vec![]));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct DataWal {
    pub(super) store: Arc<Store>,
    pub(super) compactor: Compactor,
}

impl DataWal {
    /// Opens the store in `dir` with default options, or creates it there.
    ///
    /// # Errors
    ///
    /// As [`Log::open`]; [`Error::NotALog`] when the directory has a log of another kind.
    pub fn open(dir: impl AsRef<Path>) -> Result<DataWal> {
        DataWal::builder(dir).open()
    }

    /// A builder for the store in `dir`.
    pub fn builder(dir: impl AsRef<Path>) -> DataWalBuilder {
        DataWalBuilder::new(PathBuf::from(dir.as_ref()))
    }

    /// Opens a read-only view of the store in `dir` as it is now. This takes no lock, changes
    /// nothing, and works while a writer has the store open.
    ///
    /// # Errors
    ///
    /// As [`DataReader::open`].
    pub fn open_read_only(dir: impl AsRef<Path>) -> Result<DataReader> {
        DataReader::open(dir)
    }

    /// Opens the store. `open_log` opens the engine's log and replays every record.
    pub(crate) fn open_on(
        options: StoreOptions,
        open_log: impl FnOnce(Builder, OnRecord<'_>) -> Result<Log>,
    ) -> Result<DataWal> {
        let mut index = Index::new(random_bytes()?);
        let dir = options.dir();
        let log =
            open_log(options.engine(), &mut |place, bytes| replay(&mut index, dir, place, bytes))?;
        index.finish_replay();
        let retired = Retired::new(log.clone());
        let store = Arc::new(Store {
            space: Space::new(&log, &retired, options.compact_percent.unwrap_or_default()),
            checked_live_bytes: AtomicU64::new(0),
            retired,
            log,
            index: Arc::new(index),
            options,
            write_gate: WriteGate::new(),
            compacting: Mutex::default(),
            stuck: Mutex::default(),
            closing: AtomicBool::new(false),
        });
        store.space.excuse_garbage(store.live_bytes());
        let compactor = Compactor::start(&store, store.options.compact_percent.is_some())?;
        Ok(DataWal { store, compactor })
    }

    /// Returns the value of a key, or `None` if the key does not exist.
    ///
    /// # Errors
    ///
    /// [`Error::KeyLength`]; [`Error::Corrupt`], with file and offset, when the value is damaged;
    /// [`Error::Closed`] or [`Error::Poisoned`].
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Vec<u8>>> {
        let store = &self.store;
        store.write_gate.catch_up(&store.log)?;
        let value =
            get(&store.index, |place| store.log.read(place), store.log.dir(), key.as_ref())?;
        if value.is_none() {
            store.check_usable()?;
        }
        Ok(value)
    }

    /// Whether a key exists. Reads nothing from disk.
    ///
    /// # Errors
    ///
    /// [`Error::Closed`] or [`Error::Poisoned`]: after a failure, the answer is unknown until the
    /// store is closed and opened again.
    pub fn contains_key(&self, key: impl AsRef<[u8]>) -> Result<bool> {
        let store = &self.store;
        store.write_gate.catch_up(&store.log)?;
        let exists = store.index.get(store.index.hash(key.as_ref())).is_some();
        store.check_usable()?;
        Ok(exists)
    }

    /// The number of keys.
    ///
    /// # Errors
    ///
    /// As [`contains_key`](Self::contains_key).
    pub fn len(&self) -> Result<usize> {
        self.store.write_gate.catch_up(&self.store.log)?;
        let keys = self.store.index.sums.keys.load(Ordering::Relaxed) as usize;
        self.store.check_usable()?;
        Ok(keys)
    }

    /// Whether there are no keys.
    ///
    /// # Errors
    ///
    /// As [`contains_key`](Self::contains_key).
    pub fn is_empty(&self) -> Result<bool> {
        Ok(self.len()? == 0)
    }

    /// All keys, sorted by their bytes.
    ///
    /// # Errors
    ///
    /// As [`snapshot`](Self::snapshot) and [`get`](Self::get).
    pub fn keys(&self) -> Result<Vec<Vec<u8>>> {
        self.snapshot()?.keys()
    }

    /// All keys and values, sorted by the bytes of the keys, all in memory. [`iter`](Self::iter)
    /// returns one at a time.
    ///
    /// # Errors
    ///
    /// As [`keys`](Self::keys).
    pub fn items(&self) -> Result<Vec<(Vec<u8>, Vec<u8>)>> {
        self.snapshot()?.items()
    }

    /// Iterates over a snapshot of all keys and values, in log order.
    ///
    /// # Errors
    ///
    /// As [`snapshot`](Self::snapshot).
    pub fn iter(&self) -> Result<Items> {
        Ok(self.snapshot()?.into_iter())
    }

    /// Takes a consistent snapshot that can be read while writes continue. It contains every write
    /// up to one sequence number, and none after it. New writes wait only until those in flight
    /// have finished, however many keys there are.
    ///
    /// A snapshot takes 20 bytes of memory per key. Until it is dropped, compaction frees no
    /// segment that it may read.
    ///
    /// # Errors
    ///
    /// [`Error::Closed`] or [`Error::Poisoned`]; [`Error::InWaker`] in a waker or a callback, where
    /// waiting for writes could deadlock.
    pub fn snapshot(&self) -> Result<Snapshot> {
        self.store.check_usable()?;
        may_block()?;
        let Store { index, log, retired, write_gate, .. } = &*self.store;
        let stop = || {
            let no_writer = write_gate.stop(log);
            (log.appended_seq(), no_writer)
        };
        let snapshot = Snapshot::new(SnapshotSource::Open(retired.pin()), || index.slots(stop));
        // Check again: a write that failed meanwhile may exist after reopening.
        self.store.check_usable()?;
        Ok(snapshot)
    }

    /// Blocks until all writes so far, from any thread, are durable.
    ///
    /// # Errors
    ///
    /// [`Error::Closed`] or [`Error::Poisoned`].
    pub fn fsync(&self) -> Result<()> {
        self.store.check_usable()?;
        self.store.log.flush().map(drop)
    }

    /// The async form of [`fsync`](Self::fsync).
    ///
    /// # Errors
    ///
    /// As [`fsync`](Self::fsync).
    pub async fn fsync_async(&self) -> Result<()> {
        self.store.check_usable()?;
        self.store.log.flush_async().await.map(drop)
    }

    /// The store's directory.
    pub fn dir(&self) -> &Path {
        self.store.log.dir()
    }

    /// Stops any running compaction, makes all writes durable, and releases the store. Its
    /// snapshots become unreadable. Closing again does nothing.
    ///
    /// # Errors
    ///
    /// [`Error::Poisoned`] if the log had already failed. The store is still released.
    pub fn close(&self) -> Result<()> {
        self.store.log.may_close()?;
        self.store.closing.store(true, Ordering::Relaxed);
        self.compactor.stop();
        self.store.log.close()
    }

    /// Checks the space limit after a write that freed large values: that write lowers the limit
    /// without adding much to the log.
    pub(crate) fn check_live_bytes(&self) {
        let store = &*self.store;
        let live = store.live_bytes();
        let checked = store.checked_live_bytes.load(Ordering::Relaxed);
        if live.abs_diff(checked) >= store.space.step_bytes() {
            store.checked_live_bytes.store(live, Ordering::Relaxed);
            store.space.request_check();
            self.compactor.check(store);
        }
    }
}

impl Drop for DataWal {
    fn drop(&mut self) {
        self.store.closing.store(true, Ordering::Relaxed);
        self.compactor.stop_on_drop(&self.store.log);
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    use crate::BackendKind;

    pub(crate) fn store(dir: &Path) -> DataWal {
        DataWal::builder(dir)
            .durability(crate::Durability::Written)
            .backend(BackendKind::Std)
            .compact_above_percent(None)
            .open()
            .unwrap()
    }

    impl DataWal {
        pub(crate) fn store(&self) -> &Store {
            &self.store
        }

        pub(crate) fn shared(&self) -> &Arc<Store> {
            &self.store
        }
    }
}
