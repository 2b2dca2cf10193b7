//! Reads the small files that a log can do without.
//!
//! A caller gives such a file up if it cannot be read, so a bad block that holds nothing must not
//! count as that.

use crate::error::{Error, Result};
use crate::io::StorageFile;
use crate::io::bad_blocks::read_around;

/// The start of a file, with zeros in place of the blocks that cannot be read.
pub(crate) struct Content {
    pub(crate) bytes: Vec<u8>,
    /// The error of such a block.
    pub(crate) failure: Option<Error>,
}

impl Content {
    pub(crate) fn read(file: &dyn StorageFile, bytes_max: usize) -> Result<Content> {
        let mut bytes = vec![0; bytes_max];
        let mut failure = None;
        let len = read_around(file, &mut bytes, 0, |_, error| {
            failure = Some(error);
            Ok(())
        })?;
        bytes.truncate(len);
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
