//! okaywal with one zero-filled segment and no checkpoints, which is its fastest configuration.

use std::io;
use std::path::Path;
use std::sync::mpsc::{SyncSender, sync_channel};

use anyhow::Result;
use okaywal::{Configuration, Entry, EntryId, LogManager, LogVoid, SegmentReader, WriteAheadLog};

use crate::records::Ledger;

pub struct Prefilled {
    wal: WriteAheadLog,
    config: Configuration,
}

impl Prefilled {
    pub fn open(dir: &Path, bytes: u64) -> Result<Prefilled> {
        let config = Configuration::default_for(dir)
            .preallocate_bytes(u32::try_from(bytes)?)
            .checkpoint_after_bytes(u64::MAX)
            .buffer_bytes(256 << 10);
        let prefilled = Prefilled { wal: config.clone().open(LogVoid)?, config };
        // The first commit syncs the zeros.
        prefilled.wal.begin_entry()?.commit()?;
        Ok(prefilled)
    }

    pub fn append(&self, record: &[u8]) -> Result<()> {
        let mut entry = self.wal.begin_entry()?;
        entry.write_chunk(record)?;
        entry.commit()?;
        Ok(())
    }

    pub fn reopen_and_read(self, ledger: &mut Ledger) -> Result<()> {
        self.wal.shutdown()?;
        let (sender, records) = sync_channel(1024);
        let recovery = std::thread::spawn(|| self.config.open(Recovered(sender))?.shutdown());
        records.into_iter().try_for_each(|record| ledger.verify(&record))?;
        Ok(recovery.join().expect("okaywal's recovery panicked")?)
    }
}

#[derive(Debug)]
struct Recovered(SyncSender<Vec<u8>>);

impl LogManager for Recovered {
    fn recover(&mut self, entry: &mut Entry<'_>) -> io::Result<()> {
        let mut chunks = entry.read_all_chunks()?.into_iter().flatten();
        chunks.try_for_each(|chunk| self.0.send(chunk).map_err(io::Error::other))
    }

    fn checkpoint_to(
        &mut self,
        _: EntryId,
        _: &mut SegmentReader,
        _: &WriteAheadLog,
    ) -> io::Result<()> {
        Ok(())
    }
}
