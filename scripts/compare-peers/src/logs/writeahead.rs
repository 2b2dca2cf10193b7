//! writeahead with one zero-filled file, and a queue that holds a write of every task.
//!
//! It commits at most 64 writes with one sync, and no option changes that.

use std::path::Path;

use anyhow::Result;
use futures::executor::{block_on, block_on_stream};
use writeahead::{WriteAhead, WriteAheadOptions, WriteHandle};

use crate::case::APPENDERS_MAX;
use crate::records::Ledger;

pub struct Prefilled {
    wal: WriteAhead,
    writer: WriteHandle,
    options: WriteAheadOptions,
}

impl Prefilled {
    pub fn open(dir: &Path, bytes: u64) -> Result<Prefilled> {
        let options = WriteAheadOptions {
            log_dir: dir.to_owned(),
            queue_capacity: APPENDERS_MAX,
            ..WriteAheadOptions::default()
        };
        let mut wal = WriteAhead::with_options(WriteAheadOptions {
            max_file_size: bytes,
            preallocation_chunk_size: Some(bytes),
            ..options.clone()
        });
        wal.start()?;
        let writer = wal.writer()?;
        // The first commit syncs the zeros.
        block_on(writer.write(Vec::new()))?;
        Ok(Prefilled { wal, writer, options })
    }

    pub async fn append_async(&self, record: &[u8]) -> Result<()> {
        self.writer.write(record.to_vec()).await?;
        Ok(())
    }

    pub fn reopen_and_read(self, ledger: &mut Ledger) -> Result<()> {
        drop(self.writer);
        drop(self.wal);
        let mut wal: WriteAhead = WriteAhead::with_options(self.options);
        wal.start()?;
        block_on_stream(wal.create_stream()?).skip(1).try_for_each(|entry| ledger.verify(&entry?.1))
    }
}
