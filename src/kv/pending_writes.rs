//! Writes that no thread waits for: those of tickets and of tasks, until they are in the index.
//!
//! A ticket may be dropped, so the thread that acknowledges a write publishes it, in a callback.
//! But the writer may learn of the acknowledgement first: by its ticket, by a later one, by a sync.
//! So a reader [catches up](Submitted::catch_up) with the log's watermark before it looks. That
//! costs it a few loads as a rule.
//!
//! Lock order: this one, then the shards of the index.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::kv::index::{Index, PendingWrite};
use crate::sync::plain::{Condvar, Mutex, MutexGuard};
use crate::{Durability, Log, Seq};

/// Each with its last sequence number, ascending.
type Writes = VecDeque<(Seq, PendingWrite<Arc<Index>>)>;

/// The submitted writes of one durability.
#[derive(Debug)]
pub(crate) struct PendingWrites {
    durability: Durability,
    writes: Mutex<Writes>,
    /// The number of the oldest one; `u64::MAX` if there is none.
    oldest: AtomicU64,
    emptied: Condvar,
}

impl PendingWrites {
    pub(crate) fn new(durability: Durability) -> Arc<PendingWrites> {
        let (oldest, emptied) = (AtomicU64::new(u64::MAX), Condvar::default());
        Arc::new(PendingWrites { durability, writes: Mutex::default(), oldest, emptied })
    }

    pub(crate) fn add(&self, seq: Seq, write: PendingWrite<Arc<Index>>) {
        let mut writes = self.writes.lock();
        // Another writer may have overtaken this one since it got its number.
        let at = writes.iter().rposition(|(older, _)| *older < seq).map_or(0, |at| at + 1);
        writes.insert(at, (seq, write));
        self.release(writes);
    }

    /// Publishes every write that the log has acknowledged.
    pub(crate) fn catch_up(&self, log: &Log) {
        self.publish_through(log.watermark(self.durability));
    }

    /// Publishes the writes up to one that is acknowledged.
    pub(crate) fn publish_through(&self, last: Seq) {
        if last.get() < self.oldest.load(Ordering::Acquire) {
            return;
        }
        let mut writes = self.writes.lock();
        while let Some((_, write)) = writes.pop_front_if(|(seq, _)| *seq <= last) {
            write.publish();
        }
        self.release(writes);
    }

    /// Forgets a write that has failed.
    pub(crate) fn forget(&self, failed: Seq) {
        let mut writes = self.writes.lock();
        if let Ok(at) = writes.binary_search_by_key(&failed, |(seq, _)| *seq) {
            writes.remove(at);
        }
        self.release(writes);
    }

    /// Blocks until all are in the index or have failed. They need no thread but the log's.
    pub(crate) fn wait_for_all(&self, log: &Log) {
        #[cfg(any(test, feature = "sim"))]
        log.run_until(|| self.writes.lock().is_empty());
        self.catch_up(log);
        let mut writes = self.writes.lock();
        while !writes.is_empty() {
            writes = self.emptied.wait(writes);
        }
    }

    fn release(&self, writes: MutexGuard<'_, Writes>) {
        let oldest = writes.front().map(|(seq, _)| seq.get());
        self.oldest.store(oldest.unwrap_or(u64::MAX), Ordering::Release);
        drop(writes);
        if oldest.is_none() {
            self.emptied.notify_all();
        }
    }
}
