//! Maintenance methods of `DataWal`: backups, compaction and statistics.

use std::path::Path;
use std::sync::Arc;

use crate::kv::compact::Compacted;
use crate::kv::copy::CopyStats;
use crate::kv::damaged::DamagedRecord;
use crate::kv::handle::DataWal;
use crate::kv::stats::Stats;
use crate::{Backend, BackupReport, Error, Metrics, Recovery, Result, Segment};
#[cfg(doc)]
use crate::{Log, kv::DataWalBuilder};

impl DataWal {
    /// Backs up the store into the new directory `target`, which opens as a store. The backup has
    /// every put and delete that returned before this call, whatever its durability, and any
    /// garbage that is not yet compacted. Writes and compaction continue; see [`Log::backup_to`].
    ///
    /// To copy only live records, use [`compact_to`](Self::compact_to). To back up a store that
    /// another process has open, use [`Builder::backup_to`](crate::Builder::backup_to).
    ///
    /// ```
    /// use ringwal::kv::DataWal;
    ///
    /// let dir = tempfile::tempdir()?;
    /// let store = DataWal::open(dir.path().join("store"))?;
    /// store.put("key", "value")?;
    /// store.backup_to(dir.path().join("monday"))?;
    /// let monday = DataWal::open(dir.path().join("monday"))?;
    /// assert_eq!(monday.get("key")?.as_deref(), Some(&b"value"[..]));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// As [`Log::backup_to`].
    pub fn backup_to(&self, target: impl AsRef<Path>) -> Result<BackupReport> {
        self.store.log.backup_to(target)
    }

    /// Writes the live records as of this call, sorted by key, into a new store in `dir`, durably.
    /// `dir` must not exist, or be an empty directory. This store does not change and stays usable
    /// meanwhile. A consumer of the new store gets them as [copies](crate::kv::KvRecord::Copy).
    ///
    /// The new store is built in a temporary directory next to `dir`, whose name starts with that
    /// of `dir` and ends in `.partial`, and is renamed when it is complete. Temporary directories
    /// left by crashed attempts are removed if they have the marker file. An empty directory that
    /// is replaced keeps its mode.
    ///
    /// # Errors
    ///
    /// [`Error::NotEmpty`] changes nothing; of two concurrent attempts, the second to finish fails
    /// with it.
    /// [`Error::Corrupt`] when a value is damaged, [`Error::Io`], [`Error::NoSpace`].
    pub fn compact_to(&self, dir: impl AsRef<Path>) -> Result<CopyStats> {
        self.snapshot()?.compact_to(dir.as_ref(), &self.store.options)
    }

    /// Frees the disk space of dead records while reads and writes continue. Starting with the
    /// oldest segment, it copies the live records to the end of the log, syncs, and removes the
    /// segment. It stops after the last segment that has dead records, is mostly padding, or would
    /// fit in one block with its predecessor. If there is none, it does nothing. It needs disk
    /// space for the live records of one segment, which is
    /// [set aside](DataWalBuilder::reserve_segments).
    ///
    /// A log frees only its oldest segments, so **each call after a delete or an overwrite can copy
    /// all live records**. With background compaction, a service need not call it on a timer.
    ///
    /// It [stops early](crate::manual::retention#calling-compact) at a consumer, and beside a
    /// snapshot or an iterator, for which it waits up to a second. The result says whether
    /// [dead records remain](Compacted::deleted_remain), which
    /// [`continue_compaction`](Self::continue_compaction) then removes.
    ///
    /// A crash at any moment leaves the same keys and values. When this returns, everything written
    /// so far is durable.
    ///
    /// # Errors
    ///
    /// [`Error::NoSpace`] if the copies do not fit; segments already compacted stay freed.
    /// [`Error::Corrupt`], naming the key, if a live record is damaged: its segment and all later
    /// ones stay ([`Stats::stuck_at`]) until the keys in [`damaged`](Self::damaged) are put again
    /// or deleted. Damage to dead records is not an error. [`Error::Closed`] or
    /// [`Error::Poisoned`].
    pub fn compact(&self) -> Result<Compacted> {
        self.store.compact_all(Compacted::default())
    }

    /// Continues the call of [`compact`](Self::compact) that returned `earlier`. It leaves out the
    /// segments that began after that call, and [`deleted_remain`](Compacted::deleted_remain)
    /// concerns only the records that were dead by then. So this loop ends although other keys keep
    /// being overwritten, and it copies each live record at most twice:
    ///
    /// ```
    /// let dir = tempfile::tempdir()?;
    /// let store = ringwal::kv::DataWal::open(dir.path())?;
    /// store.put("user 7", "an address")?;
    /// store.delete("user 7")?;
    /// let mut done = store.compact()?;
    /// while done.deleted_remain {
    ///     std::thread::sleep(std::time::Duration::from_secs(1));
    ///     done = store.continue_compaction(done)?;
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// A consumer that has stopped, or a file that is kept as evidence, keeps the loop waiting.
    ///
    /// With a default result, or one from another store or an earlier open, it acts as `compact`.
    ///
    /// # Errors
    ///
    /// As [`compact`](Self::compact).
    pub fn continue_compaction(&self, earlier: Compacted) -> Result<Compacted> {
        self.store.compact_all(earlier)
    }

    /// The damaged live records that stopped the last compaction, in log order. The other live
    /// records of their segment have been copied. No space is freed until each key is put again or
    /// deleted.
    pub fn damaged(&self) -> Vec<DamagedRecord> {
        self.store.stuck.lock().damaged.clone()
    }

    /// The error of the last background compaction, if it failed. Compaction retries after one
    /// second, doubling up to about four minutes. The delay stays at one second while the disk is
    /// full or the log exceeds its [space bound](crate::kv#disk-space).
    pub fn compaction_failure(&self) -> Option<Arc<Error>> {
        self.compactor.failure()
    }

    /// Current statistics. They are exact unless another thread is writing. After a failure or
    /// `close`, they are the last known values.
    pub fn stats(&self) -> Stats {
        // A forked child gets the values from before the fork.
        let _: Result<()> = self.store.write_gate.catch_up(&self.store.log);
        let segments = self.store.log.segments();
        let before = self.store.retired.before();
        let (stuck_at, damaged_records) = {
            let stuck = self.store.stuck.lock();
            (stuck.at, stuck.damaged.len() as u64)
        };
        let is_held = |segment: &&Segment| segment.last_seq.is_some_and(|last| last < before);
        let held = || segments.iter().filter(is_held);
        let (reserve_segments, reserve_bytes) = self.store.log.emergency_usage();
        Stats {
            reserve_segments,
            reserve_bytes,
            log_bytes: segments.iter().map(|segment| segment.bytes).sum(),
            segments: segments.len() as u64,
            held_bytes: held().map(|segment| segment.bytes).sum(),
            held_segments: held().count() as u64,
            stuck_at,
            damaged_records,
            ..Stats::of(&self.store.index)
        }
    }

    /// The metrics of the engine since the store was opened.
    pub fn metrics(&self) -> Metrics {
        self.store.log.metrics()
    }

    /// Whether the log accepts writes; see [`Log::health`](crate::Log::health).
    ///
    /// # Errors
    ///
    /// As [`Log::health`](crate::Log::health). Reads and deletes still work on a full disk.
    pub fn health(&self) -> Result<()> {
        self.store.log.health()
    }

    /// The error that has poisoned the log, if any; see [`Log::failure`](crate::Log::failure).
    pub fn failure(&self) -> Option<Arc<Error>> {
        self.store.log.failure()
    }

    /// The age of the oldest unfinished disk operation or callback; see
    /// [`Log::stalled_for`](crate::Log::stalled_for).
    pub fn stalled_for(&self) -> std::time::Duration {
        self.store.log.stalled_for()
    }

    /// The I/O backend in use, and why it was chosen.
    pub fn backend(&self) -> &Backend {
        self.store.log.backend()
    }

    /// Opens or creates a named consumer of the underlying log. It returns every write, and the
    /// copies that compaction makes; [`KvRecord::parse`](crate::kv::KvRecord::parse) decodes them.
    ///
    /// # Errors
    ///
    /// As [`Consumers::open`](crate::Consumers::open).
    pub fn consumer(&self, name: &str) -> Result<crate::Consumer> {
        self.store.log.consumer(name)
    }

    /// Like [`consumer`](Self::consumer), right after the last record that a sink has processed.
    ///
    /// # Errors
    ///
    /// As [`Consumers::open_after`](crate::Consumers::open_after).
    pub fn consumer_after(
        &self,
        name: &str,
        bookmark: impl Into<crate::Bookmark>,
    ) -> Result<crate::Consumer> {
        self.store.log.consumer_after(name, bookmark)
    }

    /// The named consumers of the underlying log.
    pub fn consumers(&self) -> crate::Consumers {
        self.store.log.consumers()
    }

    /// The report of the recovery at open.
    pub fn recovery(&self) -> &Recovery {
        self.store.log.recovery()
    }

    /// Acknowledges the losses in [`Recovery::losses`]; see [`Log::acknowledge_loss`].
    ///
    /// # Errors
    ///
    /// As [`Log::acknowledge_loss`].
    pub fn acknowledge_loss(&self) -> Result<usize> {
        self.store.log.acknowledge_loss()
    }

    /// Runs one step of a store on a simulated disk; see [`Log::step`].
    #[cfg(any(test, feature = "sim"))]
    pub fn step(&self) -> bool {
        self.store.log.step()
    }
}
