//! Reads the cursor of a consumer, which its owner may be writing.
//!
//! A cursor that cannot be read counts as damaged, and only an operator can end that. So a call
//! that fails is repeated first, and so is a read that finds damage.

use crate::error::{Error, Result};
use crate::format::{CURSOR_BYTES, Cursor, CursorError};
use crate::io::{Access, Storage, StorageFile};

const TRIES_MAX: usize = 3;

pub(crate) fn open_cursor(
    storage: &dyn Storage,
    file_name: &str,
    access: Access,
) -> Result<Box<dyn StorageFile>> {
    retried(|| storage.open(file_name, access))
}

/// The current cursor of a file, and its slot.
pub(crate) fn read_cursor(file: &dyn StorageFile) -> Result<Result<(Cursor, usize), CursorError>> {
    let mut bytes = [0; CURSOR_BYTES];
    // A read can overlap writes of both slots.
    for _ in 0..TRIES_MAX {
        let len = retried(|| file.read_at(&mut bytes, 0))?;
        match Cursor::newest(&bytes[..len]) {
            Err(CursorError::Damaged) => {}
            found => return Ok(found),
        }
    }
    Ok(Err(CursorError::Damaged))
}

fn retried<T>(mut call: impl FnMut() -> Result<T>) -> Result<T> {
    for _ in 1..TRIES_MAX {
        match call() {
            Err(error @ Error::Io { .. }) if !error.is_missing() && !error.is_shortage() => {}
            result => return result,
        }
    }
    call()
}
