//! The system calls on whose failure the library decides something, as [`Error::Io`] names them.
//!
//! That field is public text. A backend and the code that decides share these constants, so that
//! rewording a message cannot change a decision.
//!
//! [`Error::Io`]: super::Error::Io

use crate::error::shortage::Resource;

pub(crate) const OPEN: &str = "open";
pub(crate) const READ: &str = "read";
pub(crate) const READ_CURSOR: &str = "read the cursor in";
pub(crate) const RENAME: &str = "rename";
pub(crate) const SYNC: &str = "sync";
pub(crate) const SYNC_DIR: &str = "sync directory";
pub(crate) const SYNC_PARENT: &str = "sync the directory above";

/// The next step after a failed call, as the end of its message.
pub(super) fn advice(op: &str, source: &std::io::Error) -> &'static str {
    if source.kind() == std::io::ErrorKind::StorageFull {
        match Resource::of(source) {
            Resource::DiskSpace => "; free some disk space",
            Resource::Descriptors => "; close some files or raise their limit",
            Resource::Memory => "; free some memory",
        }
    } else if op == READ && is_disk_error(source) {
        // After a failed writeback into preallocated blocks, ext4 can fail every read of them until
        // the next mount. Recovery must not take that for a torn tail, because a bad sector with
        // acknowledged records gives the same error.
        "; an earlier failed write can cause this, so mount the file system again or reboot; if \
         the error remains, check the disk, and take the records from a copy with `ringwal \
         repair`, or else restore or salvage the log"
    } else if op == READ_CURSOR {
        "; if the error remains, check the disk, and reset the consumer to its next record \
         (`ringwal consumers DIR --reset NAME --from SEQ`), or remove it"
    } else if lacks_key(source) {
        "; if the directory is encrypted, unlock it"
    } else {
        ""
    }
}

#[cfg(target_os = "linux")]
fn lacks_key(source: &std::io::Error) -> bool {
    source.raw_os_error() == Some(libc::ENOKEY)
}

#[cfg(not(target_os = "linux"))]
fn lacks_key(_source: &std::io::Error) -> bool {
    false
}

/// Whether the error shows damage. A timeout or a lost link says nothing about the data.
pub(super) fn is_disk_error(source: &std::io::Error) -> bool {
    const EIO: i32 = 5;
    // Linux reports a drive's medium, integrity and target errors to a direct read with the first
    // three codes. With the others, a file system reports a wrong checksum or structure.
    #[cfg(target_os = "linux")]
    if let Some(libc::ENODATA | libc::EILSEQ | libc::EREMOTEIO | libc::EBADMSG | libc::EUCLEAN) =
        source.raw_os_error()
    {
        return true;
    }
    cfg!(unix) && source.raw_os_error() == Some(EIO)
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use crate::Error;

    #[test]
    fn only_a_read_that_the_disk_has_failed_is_told_to_check_it() {
        let is_told = |op, errno| {
            let source = std::io::Error::from_raw_os_error(errno);
            Error::io(op, std::path::Path::new("log"), source)
                .to_string()
                .contains("check the disk")
        };
        assert!(is_told(super::READ, libc::EIO) && is_told(super::READ, libc::ENODATA));
        assert!(!is_told(super::READ, libc::EINVAL) && !is_told(super::OPEN, libc::ENODATA));
    }
}
