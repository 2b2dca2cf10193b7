//! Reads the watermark that a writer in another process shows in `state.durable`.

use crate::format::shown::{self, Shown};
use crate::io::{Access, Storage, StorageFile};
use crate::segment::name::shown_name;
use crate::shard::ShardId;

#[derive(Default)]
pub(super) struct ShownReader {
    file: Option<Box<dyn StorageFile>>,
    /// It has shown a watermark that applied.
    pub(super) has_shown: bool,
}

impl ShownReader {
    /// The watermark for the segment with this `salt`; 0 if none is shown or can be read.
    pub(super) fn durable_seq(&mut self, storage: &dyn Storage, shard: ShardId, salt: u64) -> u64 {
        // The open file may have been that of an earlier writer, so the name has the last word.
        let mut found = self.read(salt);
        if found.is_none() {
            self.file = storage.open(&shown_name(shard), Access::Read).ok();
            found = self.read(salt);
        }
        self.has_shown |= found.is_some();
        found.unwrap_or(0)
    }

    /// Makes the next read open the file by its name.
    pub(super) fn close(&mut self) {
        self.file = None;
    }

    fn read(&self, salt: u64) -> Option<u64> {
        let mut bytes = [0; shown::BYTES];
        let len = self.file.as_ref()?.peek_at(&mut bytes, 0).ok()?;
        let shown = Shown::decode(&bytes[..len])?;
        (shown.salt == salt).then_some(shown.durable_seq)
    }
}
