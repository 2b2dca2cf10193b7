//! The state of an open store, shared by its handle and its compactor.

use crate::sync::plain::Mutex;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::compaction::{Retired, Space};
use crate::kv::builder::StoreOptions;
use crate::kv::damaged::Stuck;
use crate::kv::index::{Index, IndexEntry};
use crate::kv::record::KvRecord;
use crate::kv::write_gate::WriteGate;
use crate::{Error, Log, RecordRef, Result, Slot};

/// An open store.
#[derive(Debug)]
pub(crate) struct Store {
    pub(crate) log: Log,
    /// Shared with submitted writes, which may outlive the handle.
    pub(crate) index: Arc<Index>,
    pub(crate) options: StoreOptions,
    pub(crate) write_gate: WriteGate,
    /// Held by the thread that compacts.
    pub(crate) compacting: Mutex<()>,
    pub(crate) retired: Arc<Retired>,
    pub(crate) space: Space,
    /// The live bytes at the last check of the space limit.
    pub(crate) checked_live_bytes: AtomicU64,
    pub(crate) stuck: Mutex<Stuck>,
    pub(crate) closing: AtomicBool,
}

/// Adds a record from recovery to an index.
pub(crate) fn replay(index: &mut Index, dir: &Path, place: RecordRef, bytes: &[u8]) -> Result<()> {
    let record = KvRecord::parse(bytes);
    let (Some(record), Some(slot)) = (record, Slot::of(place)) else {
        let reason = format!("record {} is not a record of a key-value log", place.seq());
        return Err(Error::NotALog { path: dir.to_path_buf(), reason });
    };
    let hash = index.hash(record.key());
    let is_put = !matches!(record, KvRecord::Delete { .. });
    index.replay(IndexEntry { hash, slot, is_put });
    Ok(())
}

impl Store {
    pub(crate) fn check_open(&self) -> Result<()> {
        match self.closing.load(Ordering::Relaxed) {
            true => Err(Error::Closed),
            false => Ok(()),
        }
    }

    /// Fails if the log is closed or poisoned. After a failure it is unknown which of the last
    /// records exist, so call this after reading from the index. That order suffices because a
    /// failed record leaves the index only after the log is poisoned.
    pub(crate) fn check_usable(&self) -> Result<()> {
        self.log.require_own_process()?;
        self.check_open()?;
        self.log.check()
    }
}
