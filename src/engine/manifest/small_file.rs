//! Reads the small files that a log can do without.
//!
//! A caller gives such a file up if it cannot be read, so neither a passing error nor a bad block
//! that holds nothing may count as that.

use crate::error::{Error, Result};
use crate::io::StorageFile;

/// The unit in which a disk fails.
const BLOCK_BYTES: usize = 4096;

/// Calls `look` once more after a failure, unless that was a shortage, or the file is missing.
pub(crate) fn twice<T>(look: impl Fn() -> Result<T>) -> Result<T> {
    match look() {
        Err(error) if may_pass(&error) => look(),
        looked => looked,
    }
}

/// A failed sync is final, because a second one could succeed although the data is lost.
fn may_pass(error: &Error) -> bool {
    matches!(error, Error::Io { .. })
        && !(error.is_missing() || error.is_shortage() || error.is_failed_sync())
}

/// The start of a file, with zeros in place of the blocks that cannot be read.
#[derive(Default)]
pub(crate) struct Content {
    pub(crate) bytes: Vec<u8>,
    /// The error of such a block.
    pub(crate) failure: Option<Error>,
}

impl Content {
    pub(crate) fn read(file: &dyn StorageFile, bytes_max: usize) -> Result<Content> {
        let mut bytes = vec![0; bytes_max];
        match file.read_at(&mut bytes, 0) {
            Ok(len) => {
                bytes.truncate(len);
                Ok(Content { bytes, failure: None })
            }
            Err(error) if may_pass(&error) => Content::read_blocks(file, bytes),
            Err(error) => Err(error),
        }
    }

    fn read_blocks(file: &dyn StorageFile, mut bytes: Vec<u8>) -> Result<Content> {
        bytes.truncate(usize::try_from(file.bytes()?).unwrap_or(usize::MAX));
        let mut failure = None;
        for (block, offset) in bytes.chunks_mut(BLOCK_BYTES).zip((0..).step_by(BLOCK_BYTES)) {
            // The page cache reads many blocks at once, and fails all of them for one.
            match file.read_uncached_at(block, offset) {
                Ok(len) => block[len..].fill(0),
                Err(error) if may_pass(&error) => {
                    block.fill(0);
                    failure = Some(error);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(Content { bytes, failure })
    }

    /// What `decode` finds. If it finds nothing, an unreadable block may have had it, which is an
    /// error.
    pub(crate) fn find<T>(self, decode: impl FnOnce(&[u8]) -> Option<T>) -> Result<Option<T>> {
        match (decode(&self.bytes), self.failure) {
            (None, Some(error)) => Err(error),
            (found, _) => Ok(found),
        }
    }
}

/// The file and the cause of a failed look, without the advice that the error has for a segment.
pub(crate) fn describe(error: &Error) -> String {
    match error {
        Error::Io { path, source, .. } => format!("{} cannot be read: {source}", path.display()),
        error => error.to_string(),
    }
}
