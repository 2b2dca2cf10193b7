//! The system calls on whose failure the library decides something, as [`Error::Io`] names them.
//!
//! That field is public text. A backend and the code that decides share these constants, so that
//! rewording a message cannot change a decision.
//!
//! [`Error::Io`]: super::Error::Io

pub(crate) const OPEN: &str = "open";
pub(crate) const READ: &str = "read";
pub(crate) const RENAME: &str = "rename";
pub(crate) const SYNC: &str = "sync";
pub(crate) const SYNC_DIR: &str = "sync directory";
pub(crate) const SYNC_PARENT: &str = "sync the directory above";

/// The next step after a failed call, as the end of its message.
pub(super) fn advice(op: &str, source: &std::io::Error) -> &'static str {
    const EIO: i32 = 5;
    if source.kind() == std::io::ErrorKind::StorageFull {
        "; free some disk space"
    } else if cfg!(unix) && op == READ && source.raw_os_error() == Some(EIO) {
        // After a failed writeback into preallocated blocks, ext4 can fail every read of them until
        // the next mount. Recovery must not take that for a torn tail, because a bad sector with
        // acknowledged records gives the same error.
        "; an earlier failed write can cause this, so mount the file system again or reboot; if \
         the error remains, check the disk, and restore or salvage the log"
    } else {
        ""
    }
}
