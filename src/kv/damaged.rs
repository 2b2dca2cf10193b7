//! The damaged records that stop a compaction.

use std::path::PathBuf;

use crate::Seq;

/// Where the last compaction failed.
#[derive(Debug, Default)]
pub(crate) struct Stuck {
    /// The first record of the segment.
    pub(super) at: Option<Seq>,
    /// The damaged records in it.
    pub(super) damaged: Vec<DamagedRecord>,
}

/// A damaged record that a compaction cannot copy; see
/// [`DataWal::damaged`](crate::kv::DataWal::damaged).
///
/// If a copy of the store has the record, close the store and [repair](crate::Builder::repair_from)
/// it. Otherwise replace the record:
///
/// ```
/// use ringwal::kv::DataWal;
///
/// let dir = tempfile::tempdir()?;
/// let store = DataWal::open(dir.path().join("store"))?;
/// store.put("key", "value")?;
/// store.compact()?;
/// for damaged in store.damaged() {
///     // Put the value again if you have it elsewhere; otherwise delete the key.
///     if let Some(key) = &damaged.key {
///         store.delete(key)?;
///     }
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DamagedRecord {
    /// Its sequence number.
    pub seq: Seq,
    /// Its file.
    pub path: PathBuf,
    /// The offset of its head in the file, in bytes.
    pub offset: u64,
    /// The key, if its bytes are verified to be intact.
    pub key: Option<Vec<u8>>,
}
