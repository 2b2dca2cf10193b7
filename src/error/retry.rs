//! Repeats a look at a file, for a caller whom one passing error would make give that file up.

use std::io::{self, ErrorKind};

use crate::error::Error;

/// The error of a look.
pub(crate) trait Failure {
    /// Whether another try is worth while.
    fn may_pass(&self) -> bool;
}

impl Failure for Error {
    /// Callers report a shortage, and give nothing up for it. A failed sync is final, because a
    /// second one could succeed although the data is lost.
    fn may_pass(&self) -> bool {
        matches!(self, Error::Io { .. })
            && !(self.is_missing() || self.is_shortage() || self.is_failed_sync())
    }
}

impl Failure for io::Error {
    fn may_pass(&self) -> bool {
        self.kind() != ErrorKind::NotFound
    }
}

/// Calls `look` up to `tries` times, while it fails with an error that may pass.
pub(crate) fn retried<T, E: Failure>(
    tries: usize,
    mut look: impl FnMut() -> Result<T, E>,
) -> Result<T, E> {
    for _ in 1..tries {
        match look() {
            Err(error) if error.may_pass() => {}
            looked => return looked,
        }
    }
    look()
}

/// [`retried`] with the usual number of tries.
pub(crate) fn twice<T, E: Failure>(look: impl FnMut() -> Result<T, E>) -> Result<T, E> {
    retried(2, look)
}
