//! Statistics of a store: keys, live and dead bytes, memory.

use std::sync::atomic::Ordering;

use crate::Seq;
use crate::kv::index::Index;

/// Statistics of a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stats {
    /// The number of keys.
    pub keys: u64,
    /// The number of puts and deletes in the log that compaction has not removed.
    pub records: u64,
    /// The size of the records that hold current values, including record headers.
    pub live_bytes: u64,
    /// The size of overwritten puts and of deletes, including record headers but not padding.
    pub dead_bytes: u64,
    /// The size of all segments up to the end of their last batches: records, batch headers and
    /// padding. Compaction frees everything but the live records.
    pub log_bytes: u64,
    /// The number of segments.
    pub segments: u64,
    /// The size of the segments that are compacted but pinned by a snapshot. They are removed when
    /// it is dropped.
    pub held_bytes: u64,
    /// The number of those segments.
    pub held_segments: u64,
    /// The first record of the segment at which the last compaction failed; `None` if it succeeded.
    /// No later segment is freed before this one is.
    pub stuck_at: Option<Seq>,
    /// The damaged records in that segment that hold current values; [`DataWal::damaged`] lists
    /// them.
    ///
    /// [`DataWal::damaged`]: crate::kv::DataWal::damaged
    pub damaged_records: u64,
    /// The number of emergency segments that are ready for deletes and compaction; see
    /// [`DataWalBuilder::reserve_segments`](crate::kv::DataWalBuilder::reserve_segments). It is 0
    /// in a new store, and may be below the configured number on a full disk.
    pub reserve_segments: u64,
    /// The size of the emergency segments, which `log_bytes` excludes.
    pub reserve_bytes: u64,
    /// The memory used by the index.
    pub index_bytes: u64,
}

impl Stats {
    /// `dead_bytes` as a percentage of all record bytes, rounded down. This ignores padding;
    /// compare `live_bytes` with `log_bytes` to include it.
    pub fn dead_percent(&self) -> u8 {
        let all = u128::from(self.live_bytes) + u128::from(self.dead_bytes);
        (u128::from(self.dead_bytes) * 100).checked_div(all).unwrap_or(0) as u8
    }
}

impl Stats {
    /// The fields that come from the index.
    pub(crate) fn of(index: &Index) -> Stats {
        Stats { index_bytes: index.bytes(), ..Stats::of_sums(index) }
    }

    /// The fields that come from the index and need no lock.
    pub(crate) fn of_sums(index: &Index) -> Stats {
        let sums = &index.sums;
        let live_bytes = sums.live_bytes.load(Ordering::Relaxed);
        Stats {
            keys: sums.keys.load(Ordering::Relaxed),
            records: sums.records.load(Ordering::Relaxed),
            live_bytes,
            dead_bytes: sums.bytes.load(Ordering::Relaxed).saturating_sub(live_bytes),
            ..Stats::default()
        }
    }
}
