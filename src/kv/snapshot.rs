//! Snapshots: all keys and values of a store as of one sequence number, for readers and exports.
//!
//! A snapshot holds the slots of all keys and reads the records that they point to. A snapshot of
//! an open store pins the segments of those records.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use crate::compaction::Pin;
use crate::kv::index::Index;
use crate::kv::record;
use crate::{Error, Neighbours, Reader, Record, RecordRef, Result, Seq, Slot, SlotPacer};

/// Where a snapshot reads its records.
#[derive(Debug)]
pub(crate) enum SnapshotSource {
    /// An open store, with its segments pinned.
    Open(Pin),
    /// A store that was opened read-only.
    ReadOnly(Arc<Reader>),
}

impl SnapshotSource {
    pub(crate) fn read(&self, place: RecordRef) -> Result<Record> {
        match self {
            SnapshotSource::Open(pin) => pin.log().read(place),
            SnapshotSource::ReadOnly(reader) => reader.read(place),
        }
    }

    fn read_together(&self, slots: &[Slot]) -> Option<Vec<u8>> {
        match self {
            SnapshotSource::Open(pin) => pin.log().read_together(slots),
            SnapshotSource::ReadOnly(reader) => reader.read_together(slots),
        }
    }

    pub(crate) fn pacer(&self) -> SlotPacer {
        match self {
            SnapshotSource::Open(pin) => pin.log().slot_pacer(),
            SnapshotSource::ReadOnly(reader) => reader.slot_pacer(),
        }
    }

    /// Fails if the log is closed or has failed, and in a forked child.
    fn check(&self) -> Result<()> {
        match self {
            SnapshotSource::Open(pin) => pin.log().check(),
            SnapshotSource::ReadOnly(reader) => reader.require_own_process(),
        }
    }

    /// Fails in a forked child.
    pub(crate) fn require_own_process(&self) -> Result<()> {
        match self {
            SnapshotSource::Open(pin) => pin.log().require_own_process(),
            SnapshotSource::ReadOnly(reader) => reader.require_own_process(),
        }
    }

    pub(crate) fn dir(&self) -> &Path {
        match self {
            SnapshotSource::Open(pin) => pin.log().dir(),
            SnapshotSource::ReadOnly(reader) => reader.dir(),
        }
    }
}

/// A consistent view of the store: every write up to one sequence number, and none after it.
///
/// ```
/// use ringwal::kv::DataWal;
///
/// let dir = tempfile::tempdir()?;
/// let store = DataWal::open(dir.path().join("store"))?;
/// store.put("key", "then")?;
/// let snapshot = store.snapshot()?;
/// store.put("key", "now")?;
/// for item in &snapshot {
///     assert_eq!(item?, (b"key".to_vec(), b"then".to_vec()));
/// }
/// assert_eq!(snapshot.seq().get(), 1);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct Snapshot {
    pub(crate) inner: Arc<SnapshotInner>,
}

/// The state that the clones and the iterators of a snapshot share.
pub(crate) struct SnapshotInner {
    pub(crate) source: SnapshotSource,
    /// In log order.
    pub(crate) slots: Vec<Slot>,
    seq: Seq,
}

impl SnapshotInner {
    /// Reads and verifies the record of a slot, which is a put or a copy.
    pub(crate) fn record(&self, slot: &Slot) -> Result<Record> {
        let record = self.source.read(slot.place())?;
        match record::pair(record.data()) {
            Some(_) => Ok(record),
            None => Err(slot.not_the_record(self.source.dir())),
        }
    }

    /// The key and the value at the first of `slots`.
    fn pair(&self, slots: &[Slot], neighbours: &mut Neighbours) -> Result<(Vec<u8>, Vec<u8>)> {
        if let Some(data) = neighbours.next(slots, |close| self.source.read_together(close))
            && let Some((key, value)) = record::pair(data)
        {
            self.source.check()?;
            return Ok((key.to_vec(), value.to_vec()));
        }
        let slot = &slots[0];
        let record = self.record(slot)?;
        let Some((key, value)) = record::pair(record.data()) else {
            return Err(slot.not_the_record(self.source.dir()));
        };
        // Copy the key, so that collecting keys does not keep the values in memory.
        let key = key.to_vec();
        let at = record.data().len() - value.len();
        Ok((key, record.into_data_after(at)))
    }
}

impl Snapshot {
    /// Takes a snapshot. `source` exists before `list` runs, so the segments of the listed slots
    /// are already pinned.
    pub(crate) fn new(source: SnapshotSource, list: impl FnOnce() -> (Vec<Slot>, Seq)) -> Snapshot {
        let (slots, seq) = list();
        Snapshot { inner: Arc::new(SnapshotInner { source, slots, seq }) }
    }

    /// The sequence number of the last write that the snapshot includes.
    pub fn seq(&self) -> Seq {
        self.inner.seq
    }

    /// The number of keys.
    pub fn len(&self) -> usize {
        self.inner.slots.len()
    }

    /// Whether there are no keys.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// All keys, sorted by their bytes.
    ///
    /// # Errors
    ///
    /// [`Error::Corrupt`] when a record is damaged, [`Error::Closed`] or [`Error::Poisoned`].
    pub fn keys(&self) -> Result<Vec<Vec<u8>>> {
        let mut keys =
            self.iter().map(|item| item.map(|(key, _)| key)).collect::<Result<Vec<_>>>()?;
        keys.sort_unstable();
        Ok(keys)
    }

    /// All keys and values, sorted by the bytes of the keys.
    ///
    /// # Errors
    ///
    /// As [`keys`](Self::keys).
    pub fn items(&self) -> Result<Vec<(Vec<u8>, Vec<u8>)>> {
        let mut items = self.iter().collect::<Result<Vec<_>>>()?;
        items.sort_unstable();
        Ok(items)
    }

    /// Iterates over all keys and values, in log order.
    pub fn iter(&self) -> Items {
        let pacer = self.inner.source.pacer();
        Items { inner: Arc::clone(&self.inner), next: 0, neighbours: Neighbours::new(), pacer }
    }
}

impl IntoIterator for Snapshot {
    type Item = Result<(Vec<u8>, Vec<u8>)>;
    type IntoIter = Items;

    fn into_iter(self) -> Items {
        self.iter()
    }
}

impl IntoIterator for &Snapshot {
    type Item = Result<(Vec<u8>, Vec<u8>)>;
    type IntoIter = Items;

    fn into_iter(self) -> Items {
        self.iter()
    }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshot")
            .field("seq", &self.seq())
            .field("len", &self.len())
            .finish_non_exhaustive()
    }
}

/// An iterator over the keys and values of a [`Snapshot`]. It ends after an error.
pub struct Items {
    inner: Arc<SnapshotInner>,
    next: usize,
    neighbours: Neighbours,
    pacer: SlotPacer,
}

impl Iterator for Items {
    type Item = Result<(Vec<u8>, Vec<u8>)>;

    fn next(&mut self) -> Option<Self::Item> {
        let slots = &self.inner.slots[self.next..];
        if slots.is_empty() {
            return None;
        }
        self.next += 1;
        self.pacer.reach(slots);
        let item = self.inner.pair(slots, &mut self.neighbours);
        if item.is_err() {
            self.next = self.inner.slots.len();
        }
        Some(item)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let left = self.inner.slots.len() - self.next;
        (0, Some(left))
    }
}

impl std::iter::FusedIterator for Items {}

impl fmt::Debug for Items {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let left = self.inner.slots.len() - self.next;
        f.debug_struct("Items").field("left", &left).finish_non_exhaustive()
    }
}

/// Looks a key up in an index and reads its value.
pub(crate) fn get(
    index: &Index,
    read: impl Fn(RecordRef) -> Result<Record>,
    dir: &Path,
    key: &[u8],
) -> Result<Option<Vec<u8>>> {
    record::check_key(key)?;
    let hash = index.hash(key);
    let mut last = None;
    loop {
        let Some(slot) = index.get(hash) else { return Ok(None) };
        match read(slot.place()) {
            Ok(record) => {
                let Some(at) = record::value_at(record.data(), key) else {
                    return Err(slot.not_the_record(dir));
                };
                return Ok(Some(record.into_data_after(at)));
            }
            // Compaction removed the segment between the lookup and the read. The index already
            // points to the copy, so retry. If the slot has not changed, the error is real.
            Err(Error::Truncated { .. }) if last != Some(slot) => last = Some(slot),
            Err(error) => return Err(error),
        }
    }
}
