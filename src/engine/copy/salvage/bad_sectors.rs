//! Reads files from a failing disk. An unreadable block is recorded and reads as zeros, so a
//! salvage treats it as damage and continues after it.
//!
//! Only `EIO` marks a bad block. Any other error is returned.

use std::path::PathBuf;
use std::sync::Arc;

use crate::error::{Error, Result};
use crate::io::{Access, FileView, Storage, StorageFile, StorageView};
use crate::sync::plain::Mutex;

/// The size of each retry after a larger read fails.
const BLOCK_BYTES: usize = 4096;

/// An unreadable block; see [`Salvage::bad_blocks`](crate::Salvage::bad_blocks).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct BadBlock {
    /// The file.
    pub path: PathBuf,
    /// The offset of the block in the file.
    pub offset: u64,
}

/// A read-only directory on a failing disk.
#[derive(Debug)]
pub(super) struct FailingDisk {
    storage: Arc<dyn Storage>,
    bad: Arc<Mutex<Vec<BadBlock>>>,
}

impl FailingDisk {
    pub(super) fn new(storage: Arc<dyn Storage>) -> FailingDisk {
        FailingDisk { storage, bad: Arc::default() }
    }

    /// The blocks that could not be read so far.
    pub(super) fn bad(&self) -> Vec<BadBlock> {
        let mut bad = self.bad.lock().clone();
        bad.sort_unstable();
        bad.dedup();
        bad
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
    bad: Arc<Mutex<Vec<BadBlock>>>,
}

impl FileView for FailingFile {
    fn inner(&self) -> &dyn StorageFile {
        &*self.file
    }

    fn read(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        match self.file.read_at(buf, offset) {
            Err(error) if is_bad_block(&error) => {}
            read => return read,
        }
        let left = usize::try_from(self.file.bytes()?.saturating_sub(offset)).unwrap_or(usize::MAX);
        let len = buf.len().min(left);
        let mut at = 0;
        while at < len {
            // Read up to the next block boundary, because a disk fails in whole blocks.
            let begins = offset + at as u64;
            let to_boundary = BLOCK_BYTES - (begins % BLOCK_BYTES as u64) as usize;
            let block = &mut buf[at..len.min(at + to_boundary)];
            at += block.len();
            match self.file.read_at(block, begins) {
                Err(error) if is_bad_block(&error) => {
                    block.fill(0);
                    let offset = begins - begins % BLOCK_BYTES as u64;
                    self.bad.lock().push(BadBlock { path: self.path.clone(), offset });
                }
                read => drop(read?),
            }
        }
        Ok(len)
    }
}

fn is_bad_block(error: &Error) -> bool {
    #[cfg(unix)]
    if let Error::Io { source, .. } = error {
        return source.raw_os_error() == Some(libc::EIO);
    }
    let _unused_outside_unix = error;
    false
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;
    use crate::engine::options::Builder;
    use crate::io::hooked::Hooked;
    use crate::io::mem::{Memory, SegmentBytes};
    use crate::segment::name::segment_filename;
    use crate::shard::ShardId;

    #[test]
    fn salvage_continues_after_an_unreadable_block() {
        let bytes = SegmentBytes::new(1, 1 << 16).batch(1).batch(1).batch(1).bytes;
        let memory = Memory::default();
        memory.put(&segment_filename(ShardId::SINGLE, 1), bytes);
        let mut storage = Hooked::new(memory, |_| ());
        storage.unreadable = BLOCK_BYTES as u64..2 * BLOCK_BYTES as u64;
        let found = Builder::new("memory".into()).salvage_on(Arc::new(storage)).unwrap();
        assert_eq!((found.records(), found.records_lost()), (2, 1));
        assert_eq!(found.bad_blocks.len(), 1);
        assert_eq!(found.bad_blocks[0].offset, 4096);
    }
}
