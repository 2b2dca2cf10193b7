//! The temporary files of a repair, one of which holds the payloads of the copy's batches.

use std::sync::Arc;

use crate::error::{Error, Result};
use crate::io::{Access, Storage, StorageFile};
use crate::segment::name::spare_name;
use crate::shard::ShardId;

/// The size of one read or write.
pub(super) const CHUNK_BYTES: usize = 1 << 20;

/// A file that is removed unless it is renamed. It is named like a spare, so that the next open
/// removes it after a crash.
#[derive(Debug)]
pub(super) struct TempFile {
    storage: Arc<dyn Storage>,
    pub(super) name: String,
    /// `None` once it is closed.
    file: Option<Box<dyn StorageFile>>,
}

impl TempFile {
    pub(super) fn create(storage: &Arc<dyn Storage>, shard: ShardId, number: u64) -> Result<Self> {
        let name = spare_name(shard, number);
        match storage.remove(&name) {
            Err(error) if error.is_missing() => {}
            removed => removed?,
        }
        let mut temp = TempFile { storage: Arc::clone(storage), name, file: None };
        let created = storage.open(&temp.name, Access::Create);
        temp.file = Some(created.map_err(|error| temp.no_space(error, 0))?);
        #[cfg(unix)]
        if storage.dir_file().is_some() {
            let path = storage.real_path(&temp.name);
            let state = storage.real_path(&crate::segment::name::state_name(shard));
            require_rights(&state, &path)
                .map_err(|error| Error::io("repair", storage.dir(), error))?;
        }
        Ok(temp)
    }

    pub(super) fn file(&self) -> &dyn StorageFile {
        self.file.as_deref().expect("a temporary file is open until it is renamed")
    }

    pub(super) fn write_at(&self, bytes: &[u8], offset: u64) -> Result<()> {
        let end = offset + bytes.len() as u64;
        self.file().write_at(bytes, offset).map_err(|error| self.no_space(error, end))
    }

    /// Syncs the file, and gives it the name `to`. The name is not durable yet.
    pub(super) fn rename(mut self, to: &str) -> Result<()> {
        let bytes = self.file().bytes()?;
        self.file().sync().map_err(|error| self.no_space(error, bytes))?;
        self.file = None;
        self.storage.rename(&self.name, to)?;
        self.name.clear();
        Ok(())
    }

    fn no_space(&self, error: Error, bytes: u64) -> Error {
        error.or_no_space(self.storage.dir().join(&self.name), bytes)
    }
}

impl Drop for TempFile {
    fn drop(&mut self) {
        self.file = None;
        if !self.name.is_empty() {
            // Best effort: the next repair or open removes it otherwise.
            let _removed = self.storage.remove(&self.name);
        }
    }
}

/// Fails unless the log's service can open the file at `path`, which is to replace one of its own.
#[cfg(unix)]
fn require_rights(state: &std::path::Path, path: &std::path::Path) -> std::io::Result<()> {
    let file = crate::io::open_unfollowed(path)?;
    crate::io::Grant::like_file(state)?.require(&file, path, "ringwal repair ...").map(drop)
}

/// Bytes that are appended, and then read. They stay in memory while they are few.
#[derive(Debug)]
pub(super) struct Payloads {
    /// `None` in a dry run, which keeps no bytes.
    storage: Option<Arc<dyn Storage>>,
    shard: ShardId,
    file: Option<TempFile>,
    /// The bytes before those in `buffer`.
    written_bytes: u64,
    buffer: Vec<u8>,
}

impl Payloads {
    pub(super) fn new(storage: Option<Arc<dyn Storage>>, shard: ShardId) -> Payloads {
        Payloads { storage, shard, file: None, written_bytes: 0, buffer: Vec::new() }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.written_bytes + self.buffer.len() as u64
    }

    pub(super) fn push(&mut self, bytes: &[u8]) -> Result<()> {
        let Some(storage) = &self.storage else { return Ok(()) };
        for piece in bytes.chunks(CHUNK_BYTES) {
            self.buffer.extend_from_slice(piece);
            if self.buffer.len() >= CHUNK_BYTES {
                let file = match self.file.take() {
                    Some(file) => file,
                    None => TempFile::create(storage, self.shard, 0)?,
                };
                self.file.insert(file).write_at(&self.buffer, self.written_bytes)?;
                self.written_bytes += self.buffer.len() as u64;
                self.buffer.clear();
            }
        }
        Ok(())
    }

    /// Fills `buf` with the bytes from `offset` on. The caller verifies them.
    pub(super) fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<()> {
        let in_file = self.written_bytes.saturating_sub(offset).min(buf.len() as u64);
        let (written, buffered) = buf.split_at_mut(in_file as usize);
        if let Some(file) = self.file.as_ref().filter(|_| in_file > 0) {
            file.file().read_at(written, offset)?;
        }
        let from = offset.saturating_sub(self.written_bytes) as usize;
        buffered.copy_from_slice(&self.buffer[from..][..buffered.len()]);
        Ok(())
    }
}
