//! ringwal with one zero-filled segment. Its other options are the defaults.

use std::path::{Path, PathBuf};

use anyhow::Result;
use ringwal::{Blocks, Log};

use crate::records::Ledger;

pub struct Prefilled {
    log: Log,
    dir: PathBuf,
}

impl Prefilled {
    pub fn open(dir: &Path, bytes: u64) -> Result<Prefilled> {
        let log = Log::builder(dir)
            .preallocate(Some(Blocks::Written))
            .segment_bytes(bytes)
            .first_segment_bytes(bytes)
            // A spare would be filled in the background, during the slices of the other logs.
            .spare_segments(0)
            .open()?;
        // The first append waits until the segment is ready.
        log.append([])?;
        Ok(Prefilled { log, dir: dir.to_owned() })
    }

    pub fn append(&self, record: &[u8]) -> Result<()> {
        self.log.append(record)?;
        Ok(())
    }

    pub async fn append_async(&self, record: &[u8]) -> Result<()> {
        self.log.append_async(record).await?;
        Ok(())
    }

    pub fn reopen_and_read(self, ledger: &mut Ledger) -> Result<()> {
        self.log.close()?;
        let log = Log::open(self.dir)?;
        log.reader()?.skip(1).try_for_each(|record| ledger.verify(record?.data()))?;
        Ok(log.close()?)
    }
}
