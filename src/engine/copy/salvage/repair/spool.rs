//! The temporary files of a repair, and the spool that holds the copy's records in one of them.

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
        temp.file =
            Some(create_private(&**storage, &temp.name).map_err(|it| temp.no_space(it, 0))?);
        #[cfg(unix)]
        if storage.dir_file().is_some() {
            let path = storage.real_path(&temp.name);
            let state = storage.real_path(&crate::segment::name::state_name(shard));
            copy_rights(&state, &path)
                .map_err(|it| Error::io("set the mode", storage.dir(), it))?;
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

/// Creates a file that no other user can open. One who did would keep the descriptor, and read the
/// records through it after the file has got the rights of a private log.
fn create_private(storage: &dyn Storage, name: &str) -> Result<Box<dyn StorageFile>> {
    #[cfg(unix)]
    if storage.dir_file().is_some() {
        use std::os::unix::fs::OpenOptionsExt;
        let mut options = std::fs::File::options();
        options.write(true).create_new(true).mode(0o600);
        crate::sys::open_file(&options, &storage.real_path(name))
            .map_err(|error| Error::io("create", storage.dir().join(name), error))?;
        return storage.open(name, Access::Write);
    }
    storage.open(name, Access::Create)
}

/// Gives the file at `path` the rights of `model`. The operator's umask may be wider or narrower
/// than that of the service.
#[cfg(unix)]
fn copy_rights(model: &std::path::Path, path: &std::path::Path) -> std::io::Result<()> {
    use std::fs;
    use std::os::unix::fs::MetadataExt;

    let found = fs::metadata(model)?;
    let file = crate::sys::open_file(fs::File::options().read(true), path)?;
    crate::io::try_set_owner(&file, found.uid(), found.gid());
    match crate::io::Rights::of(model, &found)?.apply(&file, path, found.mode() & 0o600) {
        // A file system without modes, such as FAT, gives every file the same ones.
        Err(_) if file.metadata()?.mode() == found.mode() => Ok(()),
        applied => applied.map(drop),
    }
}

/// Bytes that are appended, and then read. They stay in memory while they are few.
#[derive(Debug)]
pub(super) struct Spool {
    /// `None` in a dry run, which keeps no bytes.
    storage: Option<Arc<dyn Storage>>,
    shard: ShardId,
    file: Option<TempFile>,
    /// The bytes before those in `buffer`.
    written_bytes: u64,
    buffer: Vec<u8>,
}

impl Spool {
    pub(super) fn new(storage: Option<Arc<dyn Storage>>, shard: ShardId) -> Spool {
        Spool { storage, shard, file: None, written_bytes: 0, buffer: Vec::new() }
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
