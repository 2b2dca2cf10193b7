//! What the error of a [`FileOp`](crate::io::FileOp) says about its file.
//!
//! An operation is a sequence of calls, and the same errno means something else in each. The engine
//! does not know those calls, so it decides on a [`FileFailure`].

use crate::error::{Error, calls};

/// A failed file operation.
#[derive(Debug)]
pub(crate) struct FileFailure {
    pub(crate) kind: FailureKind,
    pub(crate) error: Error,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FailureKind {
    /// Another program has deleted the file.
    Deleted,
    /// A shortage prevented the rename itself, so the file still has its old name.
    NotRenamed,
    /// Any other call lacked disk space or another resource.
    Shortage,
    Other,
}

impl FailureKind {
    pub(crate) fn of(error: &Error) -> FailureKind {
        let Error::Io { op, .. } = error else { return FailureKind::Other };
        // Every storage puts the name of the call that failed into its error.
        match *op {
            // From a create, or from the check of the log's path, this errno means that the
            // directory is gone.
            calls::RENAME | calls::OPEN if error.is_missing() => FailureKind::Deleted,
            calls::RENAME if error.is_shortage() => FailureKind::NotRenamed,
            _ if error.is_shortage() => FailureKind::Shortage,
            _ => FailureKind::Other,
        }
    }
}

impl From<Error> for FileFailure {
    fn from(error: Error) -> FileFailure {
        FileFailure { kind: FailureKind::of(&error), error }
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use super::*;

    #[test]
    fn the_meaning_of_an_errno_depends_on_the_call() {
        for (op, errno, expected) in [
            ("rename", ErrorKind::NotFound, FailureKind::Deleted),
            ("open", ErrorKind::NotFound, FailureKind::Deleted),
            ("create", ErrorKind::NotFound, FailureKind::Other),
            ("rename", ErrorKind::StorageFull, FailureKind::NotRenamed),
            ("sync directory", ErrorKind::StorageFull, FailureKind::Shortage),
            ("rename", ErrorKind::PermissionDenied, FailureKind::Other),
        ] {
            assert_eq!(FailureKind::of(&Error::io(op, "log", errno.into())), expected, "{op}");
        }
    }
}
