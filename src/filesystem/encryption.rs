//! What messages say about directories that fscrypt encrypts, on Linux.

use std::path::Path;

use crate::error::Error;
use crate::sys::is_encrypted;

/// The error for a path at which no log was found.
///
/// Without its key, an encrypted directory shows its entries under other names. A log in it then
/// looks like foreign files, and a subdirectory looks missing.
pub fn no_log_in(dir: &Path, reason: &str) -> Error {
    let mut reason = reason.to_owned();
    // The last ancestor of a relative path is empty.
    let mut ancestors = dir.ancestors().map(|it| if it.is_empty() { Path::new(".") } else { it });
    if let Some((nearest, found)) = ancestors.find_map(|it| Some((it, it.metadata().ok()?)))
        && found.is_dir()
        && is_encrypted(nearest) == Some(true)
    {
        let nearest = nearest.display();
        reason += &format!("; the directory {nearest} is encrypted, and may be locked");
    }
    Error::NotALog { path: dir.to_path_buf(), reason }
}

/// The message for a `copy` that can be read without the key of its `source`, if it is one.
pub fn encryption_note(source: &Path, copy: &Path) -> Option<String> {
    if is_encrypted(source) != Some(true) || is_encrypted(copy) != Some(false) {
        return None;
    }
    let (source, copy) = (source.display(), copy.display());
    Some(format!("left out: the encryption; fscrypt encrypts {source}, but not {copy}"))
}
