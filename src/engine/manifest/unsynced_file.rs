//! A small file with which one process tells another a fact that is already durable elsewhere.
//!
//! It is overwritten in place and never synced, so a reader or a power cut can find it torn, old or
//! missing. Its content therefore has a digest, and names what it applies to. Nothing that frees a
//! record or judges damage reads such a file.
//!
//! A slot of `state` or of a cursor would not do: a truncation or a recovery could rely on the
//! unsynced value, and the next such write could tear it.
//!
//! Readers have a slower way to learn the same fact, so no failure here is an error.
//!
//! Threading: one owner, which holds the lock of the log or of the consumer.

use std::sync::Arc;

use crate::error::Result;
use crate::io::{Access, Storage, StorageFile};

/// The file exists from the first write until this is dropped.
#[derive(Debug)]
pub(crate) struct UnsyncedFile {
    storage: Arc<dyn Storage>,
    name: String,
    file: Option<Box<dyn StorageFile>>,
    content: Vec<u8>,
}

impl UnsyncedFile {
    pub(crate) fn new(storage: Arc<dyn Storage>, name: String) -> UnsyncedFile {
        UnsyncedFile { storage, name, file: None, content: Vec::new() }
    }

    /// Whether other processes can read what was last written.
    pub(crate) fn exists(&self) -> bool {
        self.file.is_some()
    }

    /// Replaces the content with as many `bytes` as before. After a failure, there is no file.
    pub(crate) fn write(&mut self, bytes: &[u8]) {
        // An idle follower repeats its acknowledgement, which must not keep the disk busy.
        if self.exists() && self.content == bytes {
            return;
        }
        bytes.clone_into(&mut self.content);
        if self.try_write(bytes).is_err() {
            self.remove();
        }
    }

    fn try_write(&mut self, bytes: &[u8]) -> Result<()> {
        let file = match &self.file {
            Some(file) => file,
            None => {
                // A killed owner leaves its file behind. If that stays, the creation fails.
                let _removed = self.storage.remove(&self.name);
                self.file.insert(self.storage.open(&self.name, Access::Create)?)
            }
        };
        file.write_at(bytes, 0)
    }

    /// Lets the next write create the file again, if another program has removed or replaced it.
    pub(crate) fn check_name(&mut self) {
        self.file.take_if(|file| !matches!(file.replacement(), Ok(None)));
    }

    pub(crate) fn remove(&mut self) {
        if self.file.take().is_some() {
            let _removed = self.storage.remove(&self.name);
        }
    }
}

impl Drop for UnsyncedFile {
    fn drop(&mut self) {
        self.remove();
    }
}
