//! The questions that the crate asks about a failed system call.

use std::io::ErrorKind;

use crate::error::{Error, calls};
use crate::sys::SHORTAGES;

impl Error {
    /// Whether this is an [`Error::Io`] of this kind.
    pub(crate) fn has_kind(&self, kind: ErrorKind) -> bool {
        matches!(self, Error::Io { source, .. } if source.kind() == kind)
    }

    /// Whether a file or a directory does not exist.
    pub(crate) fn is_missing(&self) -> bool {
        self.has_kind(ErrorKind::NotFound)
    }

    /// Whether free disk space would help. It would not with a limit on the size of files.
    pub(crate) fn is_disk_full(&self) -> bool {
        let (Error::Io { source, .. } | Error::NoSpace { source, .. }) = self else { return false };
        matches!(source.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
    }

    /// Whether the operating system has run out of disk space or another resource. Unlike a device
    /// failure, that can be temporary.
    pub(crate) fn is_shortage(&self) -> bool {
        let Error::Io { source, .. } = self else { return false };
        if matches!(
            source.kind(),
            ErrorKind::StorageFull
                | ErrorKind::QuotaExceeded
                | ErrorKind::FileTooLarge
                | ErrorKind::OutOfMemory
        ) {
            return true;
        }
        source.raw_os_error().is_some_and(|errno| SHORTAGES.contains(&errno))
    }

    /// Whether the disk has failed a read, as at a bad sector. Only for the commands.
    #[doc(hidden)]
    pub fn is_unreadable(&self) -> bool {
        matches!(self, Error::Io { op: calls::READ, source, .. } if calls::is_disk_error(source))
    }

    /// Whether any call has failed because the disk or the file system has found damage.
    pub(crate) fn is_of_disk(&self) -> bool {
        matches!(self, Error::Io { source, .. } if calls::is_disk_error(source))
    }

    /// Whether a sync failed. A second one could succeed although the data is lost.
    pub(crate) fn is_failed_sync(&self) -> bool {
        matches!(self, Error::Io { op: calls::SYNC | calls::SYNC_DIR | calls::SYNC_PARENT, .. })
    }

    /// Whether the root cause is that the process or the system has too many open files.
    pub(crate) fn lacks_descriptors(&self) -> bool {
        let Error::Io { source, .. } = self.root_cause() else { return false };
        source.kind() != ErrorKind::OutOfMemory
            && source.raw_os_error().is_some_and(|errno| SHORTAGES.contains(&errno))
    }
}
