//! Decides when a compaction removes the segments that it has retired.
//!
//! Each removal lists the directory, because nothing else is sure to find a consumer that another
//! process has just created. With one removal for each segment, the time of a compaction would grow
//! with the square of the segments. So retired segments wait until they are large enough to pay for
//! a listing. With segments of the default size, none waits in a log of up to 16 TiB.

use crate::Log;

/// The bytes of retired segments that may wait, for each segment of the log. That is about the size
/// of an inode, and a sixteenth of the smallest segment.
const WAITING_BYTES_PER_SEGMENT: u64 = 256;

/// The removals of one attempt to compact.
#[derive(Debug, Default)]
pub(super) struct Removals {
    may_wait: bool,
    has_waited: bool,
    waiting_bytes: u64,
}

impl Removals {
    pub(super) fn new(may_wait: bool) -> Removals {
        Removals { may_wait, ..Removals::default() }
    }

    /// Notes that segments of `bytes` were retired. Returns whether to remove all that wait.
    pub(super) fn is_due_after(&mut self, bytes: u64, log: &Log) -> bool {
        self.waiting_bytes += bytes;
        let waits = self.may_wait
            && self.waiting_bytes < WAITING_BYTES_PER_SEGMENT * log.segment_count()
            // The copies of the next segment may need this space.
            && !log.lacks_disk_space();
        self.has_waited |= waits;
        if !waits {
            self.waiting_bytes = 0;
        }
        !waits
    }

    /// Whether any segment was kept for longer than necessary.
    pub(super) fn has_waited(&self) -> bool {
        self.has_waited
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use crate::io::LISTED;
    use crate::kv::{DataWal, WriteBatch};
    use crate::{BackendKind, Durability, Log};

    const KEYS: u64 = 320;

    /// A store with one live and one dead record in each segment.
    fn store(dir: &Path) -> DataWal {
        let builder = DataWal::builder(dir).backend(BackendKind::Std).compact_above_percent(None);
        let store = builder.durability(Durability::Written).segment_bytes(4096).open().unwrap();
        for key in 0..KEYS {
            let mut batch = WriteBatch::new();
            batch.put(key.to_le_bytes(), [1; 3000]).unwrap().put("dead", "soon").unwrap();
            store.write(&batch).unwrap();
        }
        store.fsync().unwrap();
        store
    }

    #[test]
    fn a_compaction_frees_many_segments_with_few_listings_and_keeps_those_of_a_consumer() {
        let dir = tempfile::tempdir().unwrap();
        let store = store(dir.path());
        let consumers = Log::builder(dir.path()).consumers();
        drop(consumers.open("audit").unwrap());
        let next = consumers.reset("audit", crate::Seq::new(KEYS + 1)).unwrap();
        LISTED.set(0);
        let done = store.compact().unwrap();
        // A segment takes at least a block, and larger ones pay for a listing sooner.
        let listings_max = KEYS / 8 * store.backend().unit_bytes.div_ceil(4096);
        assert!(LISTED.get() < listings_max, "{} listings", LISTED.get());
        assert_eq!(done.freed_segments as u64, KEYS / 2);
        assert_eq!(consumers.open("audit").unwrap().next().unwrap().unwrap().seq(), next);
    }
}
