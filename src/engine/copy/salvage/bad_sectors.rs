//! Reads files from a failing disk. An unreadable block is recorded and reads as zeros, so a
//! salvage or a repair treats it as damage and continues after it.
//!
//! Nothing else may do that. The error can pass, and an open would then have discarded records
//! that were only out of reach.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use crate::engine::copy::salvage::plan::Run;
use crate::engine::manifest::identity::{Identity, Mode};
use crate::engine::manifest::state_file;
use crate::engine::read::paced::paced;
use crate::engine::recovery::{RecoveryPolicy, recover};
use crate::error::Result;
use crate::format::{SLOT_BYTES, State, slot_distance};
use crate::io::bad_blocks::{BLOCK_BYTES, read_around};
use crate::io::{Access, FileView, Storage, StorageFile, StorageView};
use crate::segment::name::state_name;
use crate::segment::reader::{Origin, Scan, SegmentScanner};
use crate::shard::ShardId;
use crate::sync::plain::Mutex;

/// An unreadable block; see [`Salvage::bad_blocks`](crate::Salvage::bad_blocks).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct BadBlock {
    /// The file.
    pub path: PathBuf,
    /// The offset of the block in the file.
    pub offset: u64,
}

/// A read-only directory on a failing disk. Clones share the record of its bad blocks.
#[derive(Clone, Debug)]
pub(super) struct FailingDisk {
    storage: Arc<dyn Storage>,
    bad: Arc<Mutex<BTreeSet<BadBlock>>>,
}

impl FailingDisk {
    pub(super) fn new(storage: Arc<dyn Storage>, shard: ShardId) -> FailingDisk {
        FailingDisk { storage: paced(storage, shard), bad: Arc::default() }
    }

    /// The blocks that could not be read so far, ascending.
    pub(super) fn bad(&self) -> Vec<BadBlock> {
        self.bad.lock().iter().cloned().collect()
    }

    /// The first of those in the file `name` that has a byte from `offset` on.
    pub(super) fn first_bad(&self, name: &str, offset: u64) -> Option<BadBlock> {
        let from = BadBlock { path: self.dir().join(name), offset: offset - offset % BLOCK_BYTES };
        self.bad.lock().range(&from..).next().filter(|it| it.path == from.path).cloned()
    }

    /// Whether one of those would fail an open. Only a scan of the disk itself can tell.
    pub(super) fn stops_open(&self, shard: ShardId) -> bool {
        if self.bad.lock().is_empty() {
            return false;
        }
        let (policy, any) = (RecoveryPolicy::Strict, Identity::default());
        let scanned = recover(&*self.storage, shard, policy, &any, Mode::ReadOnly, &mut |_| Ok(()));
        scanned.is_err_and(|error| error.is_unreadable())
    }

    /// The offset of a slot of `state` that cannot be read, if there is one.
    pub(super) fn bad_slot(&self, shard: ShardId) -> Result<Option<u64>> {
        let name = state_name(shard);
        if self.first_bad(&name, 0).is_none() {
            return Ok(None);
        }
        let distance = slot_distance(&state_file::read(&*self.open(&name, Access::Read)?)?);
        let is_bad = |slot: &u64| {
            self.first_bad(&name, *slot).is_some_and(|bad| bad.offset < slot + SLOT_BYTES as u64)
        };
        Ok([0, distance as u64].into_iter().find(is_bad))
    }

    /// The unreadable block that may hide the log's last records, if there is one. `last` is the
    /// log's last intact run, and `newest` its newest segment; both have been read.
    ///
    /// After a crash, nothing but the batches themselves shows how many records the last second
    /// had. Zeros in their place would pass for the end of the log.
    pub(super) fn hiding_end(
        &self,
        state: &State,
        (segment, name): &(u64, String),
        last: Option<&Run>,
    ) -> Result<Option<BadBlock>> {
        let last = last.filter(|run| run.name == *name);
        let bad = self.first_bad(name, last.map_or(0, |run| run.end));
        if bad.is_none() || state.is_closed_with(*segment) || state.cutting {
            return Ok(None);
        }
        let Some(last) = last.filter(|run| run.damaged.is_none()) else { return Ok(bad) };
        let file = Arc::from(self.storage.open(name, Access::Read)?);
        let scanner = SegmentScanner::new(file, state.shard, Origin::of(state), *segment)?;
        let mut scanner = scanner.beginning_at(last.end, last.last_seq + 1, last.salt);
        match scanner.next_batch() {
            // The next batch is not in its place, so no later one was acknowledged.
            Ok(Scan::End(_)) => Ok(None),
            Err(error) if !error.is_unreadable() => Err(error),
            _ => Ok(bad),
        }
    }
}

impl StorageView for FailingDisk {
    fn inner(&self) -> &dyn Storage {
        &*self.storage
    }

    fn open_to_read(&self, name: &str) -> Result<Box<dyn StorageFile>> {
        let file = self.storage.open(name, Access::Read)?;
        let path = self.dir().join(name);
        Ok(Box::new(FailingFile { file, path, bad: Arc::clone(&self.bad) }))
    }
}

#[derive(Debug)]
struct FailingFile {
    file: Box<dyn StorageFile>,
    path: PathBuf,
    bad: Arc<Mutex<BTreeSet<BadBlock>>>,
}

impl FileView for FailingFile {
    fn inner(&self) -> &dyn StorageFile {
        &*self.file
    }

    fn read(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        read_around(&*self.file, buf, offset, |offset, _| {
            self.bad.lock().insert(BadBlock { path: self.path.clone(), offset });
            Ok(())
        })
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;
    use crate::engine::options::Builder;
    use crate::io::hooked::Hooked;
    use crate::io::mem::{Memory, SegmentBytes};
    use crate::segment::name::segment_filename;

    #[test]
    fn salvage_continues_after_an_unreadable_block() {
        let bytes = SegmentBytes::new(1, 1 << 16).batch(1).batch(1).batch(1).bytes;
        let memory = Memory::default();
        memory.put(&segment_filename(ShardId::SINGLE, 1), bytes);
        let mut storage = Hooked::new(memory, |_| ());
        storage.unreadable = BLOCK_BYTES..2 * BLOCK_BYTES;
        let found = Builder::new("memory".into()).salvage_on(Arc::new(storage)).unwrap();
        assert_eq!((found.records(), found.records_lost()), (2, 1));
        assert_eq!(found.bad_blocks.len(), 1);
        assert_eq!(found.bad_blocks[0].offset, 4096);
    }
}
