//! raft-engine with prefilled files and without compression. Each thread has its own Raft group.

use std::path::Path;

use anyhow::{Context, Result};
use protobuf::well_known_types::BytesValue;
use raft_engine::{Config, Engine, LogBatch, MessageExt, ReadableSize};

use crate::logs::Append;
use crate::records::{Ledger, stamp};

const FILE_MIB: u64 = 64;
const FILLER_GROUP: u64 = u64::MAX;

#[derive(Clone)]
struct Entries;

impl MessageExt for Entries {
    type Entry = BytesValue;

    fn index(entry: &BytesValue) -> u64 {
        stamp(entry.get_value()).1 + 1
    }
}

pub struct Prefilled {
    engine: Box<Engine>,
    config: Config,
}

impl Prefilled {
    pub fn open(dir: &Path, bytes: u64) -> Result<Prefilled> {
        let config = Config {
            dir: dir.to_str().context("raft-engine needs a path in UTF-8")?.to_owned(),
            batch_compression_threshold: ReadableSize(0),
            purge_threshold: ReadableSize::gb(64),
            target_file_size: ReadableSize::mb(FILE_MIB),
            ..Config::default()
        };
        let prefill_limit = Some(ReadableSize(bytes.next_multiple_of(FILE_MIB << 20)));
        let engine =
            Engine::open(Config { prefill_for_recycle: true, prefill_limit, ..config.clone() })?;
        // The first file is never a prefilled one, so use it up.
        let mut batch = LogBatch::default();
        for mib in 0..FILE_MIB + 2 {
            batch.put(FILLER_GROUP, b"filler".to_vec(), vec![7; 1 << 20])?;
            engine.write(&mut batch, mib > FILE_MIB)?;
        }
        Ok(Prefilled { engine: Box::new(engine), config })
    }

    pub fn appender(&self) -> Append<'_> {
        let (mut batch, mut entry) = (LogBatch::default(), [BytesValue::new()]);
        Box::new(move |record| {
            record.clone_into(entry[0].mut_value());
            batch.add_entries::<Entries>(stamp(record).0 + 1, &entry)?;
            self.engine.write(&mut batch, true)?;
            Ok(())
        })
    }

    pub fn reopen_and_read(self, ledger: &mut Ledger) -> Result<()> {
        drop(self.engine);
        let engine = Engine::open(self.config)?;
        for group in engine.raft_groups() {
            let Some(last) = engine.last_index(group) else { continue };
            let mut entries = Vec::new();
            engine.fetch_entries_to::<Entries>(group, 1, last + 1, None, &mut entries)?;
            entries.iter().try_for_each(|entry| ledger.verify(entry.get_value()))?;
        }
        Ok(())
    }
}
