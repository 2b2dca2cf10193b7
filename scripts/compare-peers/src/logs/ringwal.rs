//! ringwal with default options, truncated between slices so that it recycles its segments.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::Result;
use ringwal::{Log, Seq};

use crate::records::Ledger;

pub struct Recycling {
    pub log: Log,
    /// The last record that needs no verification any more.
    verified: AtomicU64,
}

impl Recycling {
    /// Opens a new log, and appends 256 MiB to take it past its initial growth.
    pub fn open(dir: &Path) -> Result<Recycling> {
        let log = Log::open(dir)?;
        for _ in 0..16 {
            for _ in 0..1024 {
                drop(log.submit([7; 16 << 10])?);
            }
            log.flush()?;
            log.truncate_before(log.durable_seq())?;
        }
        let verified = log.durable_seq().get().into();
        Ok(Recycling { log, verified })
    }

    pub fn recycle(&self, ledger: &mut Ledger) -> Result<()> {
        let last = self.log.durable_seq();
        let first = self.verified.swap(last.get(), Ordering::Relaxed) + 1;
        for record in self.log.reader_from(Seq::new(first))? {
            ledger.verify(record?.data())?;
        }
        self.log.truncate_before(last.next())?;
        Ok(())
    }
}
