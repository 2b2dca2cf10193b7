//! The streams in memory, by id.
//!
//! 1. A stream is in the table while it exists or is *held*. Only a holder may change it, so all
//!    writers of an id share one cell.
//! 2. The last holder of a stream that does not exist removes it. Readers and compaction may keep
//!    such a cell, which stays empty.
//! 3. Scans and resizes lock the table for one page at a time.
//!
//! Threading: any thread. The table is locked before a stream.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use crate::buf::prefetch;
use crate::streams::id::{ById, StreamId};
use crate::streams::state::StreamState;
use crate::sync::plain::{Mutex, MutexGuard, RwLock};
use crate::{Error, Seq};

/// A stream, which exists once something was written to it.
#[derive(Debug)]
pub(crate) struct StreamCell {
    pub(crate) id: StreamId,
    /// Rises from zero only under the table's lock.
    holders: AtomicUsize,
    state: Mutex<StreamState>,
}

impl StreamCell {
    fn new(id: StreamId, state: StreamState) -> Arc<StreamCell> {
        Arc::new(StreamCell { id, holders: AtomicUsize::new(0), state: Mutex::new(state) })
    }

    #[inline]
    pub(crate) fn state(&self) -> MutexGuard<'_, StreamState> {
        // The state extends beyond the cache line of its lock.
        prefetch(std::ptr::from_ref(self).wrapping_byte_add(size_of::<Self>() / 2));
        prefetch(std::ptr::from_ref(self).wrapping_byte_add(size_of::<Self>() - 1));
        self.state.lock()
    }

    pub(crate) fn no_stream(&self) -> Error {
        Error::NoStream { stream: self.id.to_string() }
    }

    /// Adds a holder. The caller is one already, or has locked the table.
    pub(crate) fn hold(self: &Arc<StreamCell>) -> Arc<StreamCell> {
        self.holders.fetch_add(1, Ordering::Relaxed);
        Arc::clone(self)
    }

    fn exists(&self) -> bool {
        self.state().bounds().exists()
    }
}

#[derive(Debug, Default)]
pub(crate) struct StreamTable {
    cells: RwLock<ById<Arc<StreamCell>>>,
    /// The highest `meta_seq` of a removed cell. A new cell begins with it, because its stream may
    /// be one whose deletion is only queued. It changes under the table's lock.
    removed_meta_seq: AtomicU64,
}

impl StreamTable {
    /// Adds a stream that replay has found.
    pub(crate) fn add(&mut self, id: StreamId, state: StreamState) {
        self.cells.get_mut().insert(id.clone(), StreamCell::new(id, state));
    }

    /// Holds the stream with this id, whether or not it exists, until [`release`](Self::release).
    pub(crate) fn hold(&self, id: &StreamId) -> Arc<StreamCell> {
        if let Some(found) = self.cells.read().get(id.as_ref()) {
            return found.hold();
        }
        let mut cells = self.cells.write();
        if let Some(found) = cells.get(id.as_ref()) {
            return found.hold();
        }
        let cell = StreamCell::new(id.clone(), StreamState::default());
        cell.state().meta_seq = Seq::new(self.removed_meta_seq.load(Ordering::Relaxed));
        cells.insert(id.clone(), Arc::clone(&cell));
        cell.hold()
    }

    pub(crate) fn release(&self, cell: &Arc<StreamCell>) {
        if cell.holders.fetch_sub(1, Ordering::AcqRel) > 1 || cell.exists() {
            return;
        }
        // Until the table is locked, another thread may hold the stream, write to it, or remove it
        // and create a new cell for its id.
        let mut cells = self.cells.write();
        let is_listed = cells.get(cell.id.as_ref()).is_some_and(|found| Arc::ptr_eq(found, cell));
        if is_listed && cell.holders.load(Ordering::Acquire) == 0 && !cell.exists() {
            self.removed_meta_seq.fetch_max(cell.state().meta_seq.get(), Ordering::Relaxed);
            cells.remove(cell.id.as_ref());
        }
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = Arc<StreamCell>> {
        let mut cursor = Default::default();
        let pages = std::iter::from_fn(move || self.cells.read().next_page(&mut cursor));
        pages.flatten().filter(|cell| cell.exists())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::streams::record::Step;
    use crate::{RecordRef, Seq, Slot};

    fn slot() -> Slot {
        Slot::of(RecordRef::new(Seq::FIRST, Seq::FIRST, 0, 1)).unwrap()
    }

    #[test]
    fn a_scan_takes_a_few_streams_at_a_time() {
        let table = StreamTable::default();
        let cells: Vec<_> = (0..1000_u64).map(|number| table.hold(&number.into())).collect();
        cells.iter().for_each(|cell| cell.state().push(slot()));
        let mut scan = table.all();
        assert!(scan.next().is_some());
        let taken = cells.iter().filter(|cell| Arc::strong_count(cell) > 2).count();
        assert!(taken < 100, "{taken}");
        table.hold(&"needs the lock".into());
        assert_eq!(scan.count(), 999);
    }

    #[test]
    fn holders_share_a_stream_and_the_last_one_removes_it_if_it_does_not_exist() {
        let (table, id) = (StreamTable::default(), StreamId::from("contended"));
        let create_and_delete = || {
            for _ in 0..2000 {
                let cell = table.hold(&id);
                cell.state().push(slot());
                table.release(&cell);
                let cell = table.hold(&id);
                cell.state().apply(&Step::Deletion, slot());
                assert!(Arc::ptr_eq(&cell, table.cells.read().get(id.as_ref()).unwrap()));
                table.release(&cell);
            }
        };
        std::thread::scope(|scope| (0..3).for_each(|_| drop(scope.spawn(create_and_delete))));
        assert_eq!(table.cells.read().len(), 0);
    }
}
