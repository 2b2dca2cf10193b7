//! `compact_to`: writes the live records into a new store in another directory.

use std::path::Path;

use crate::kv::builder::StoreOptions;
use crate::kv::{Snapshot, record, sort};
use crate::{Batch, Durability, Log, PartialDir, Result};

/// What [`compact_to`](crate::kv::DataWal::compact_to) or [`compact`](crate::kv::DataWal::compact)
/// wrote.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CopyStats {
    /// Live keys.
    pub keys: u64,
    /// Records: one for each live key.
    pub records: u64,
    /// The bytes of the records, with their heads, as [`live_bytes`](crate::kv::Stats::live_bytes)
    /// counts them.
    pub bytes: u64,
}

impl CopyStats {
    pub(crate) fn add(&mut self, bytes: u64) {
        self.keys += 1;
        self.records += 1;
        self.bytes += bytes;
    }
}

impl Snapshot {
    pub(crate) fn compact_to(&self, dir: &Path, options: &StoreOptions) -> Result<CopyStats> {
        options.engine().options.require_real("copy the store in")?;
        let partial = PartialDir::create(dir)?;
        let log = options.engine_in(&partial.content()).emergency_segments(0).open()?;
        let copied = self.write_log(log)?;
        partial.finish(Some(options.dir()))?;
        Ok(copied)
    }

    /// Writes copies of the records of all keys into a new log, sorted by key, and closes it.
    fn write_log(&self, log: Log) -> Result<CopyStats> {
        const BATCH_BYTES: u64 = 1 << 20;
        let mut copied = CopyStats::default();
        let mut batch = Batch::new();
        let mut bytes = 0;
        for slot in sort::by_key(&self.inner)? {
            if bytes > 0 && bytes + slot.record_bytes() > BATCH_BYTES {
                drop(log.at(Durability::Queued).submit(&batch)?);
                batch.clear();
                bytes = 0;
            }
            let mut copy = self.inner.record(&slot)?.into_data();
            record::mark_as_copy(&mut copy);
            batch.push(&copy)?;
            bytes += slot.record_bytes();
            copied.add(slot.record_bytes());
        }
        if bytes > 0 {
            drop(log.at(Durability::Queued).submit(&batch)?);
        }
        log.mark_as_copies()?;
        // `close` makes all batches durable with one sync.
        log.close()?;
        Ok(copied)
    }
}
