//! wal-db with default options, on one zero-filled file.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use anyhow::Result;
use wal_db::Wal;

use crate::records::Ledger;

pub struct Prefilled {
    wal: Wal,
    path: PathBuf,
}

impl Prefilled {
    pub fn open(path: &Path, bytes: u64) -> Result<Prefilled> {
        // wal-db has no option to prefill its file, and opening cuts zeros off as a torn tail. But
        // it keeps its write position in memory, so it overwrites zeros that are added afterwards.
        let wal = Wal::open(path)?;
        let mut file = File::options().write(true).open(path)?;
        io::copy(&mut io::repeat(0).take(bytes), &mut file)?;
        file.sync_all()?;
        Ok(Prefilled { wal, path: path.to_owned() })
    }

    pub fn append(&self, record: &[u8]) -> Result<()> {
        let _ = self.wal.append_and_sync(record)?;
        Ok(())
    }

    pub fn reopen_and_read(self, ledger: &mut Ledger) -> Result<()> {
        drop(self.wal);
        let wal = Wal::open(self.path)?;
        wal.iter()?.try_for_each(|record| ledger.verify(record?.data()))
    }
}
