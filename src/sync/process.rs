//! [`Process`]: detects that a handle has been inherited through `fork`.
//!
//! A child has none of its parent's other threads, and the locks that they held stay locked. So a
//! handle checks before it takes a lock, waits for a thread, or answers from memory. Files need no
//! check by their users, because the storage has its own.

use std::path::Path;

use crate::error::{Error, Result};
use crate::sys;

/// The process that created a value. The default is the current one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Process {
    forks: u32,
}

impl Process {
    pub(crate) fn current() -> Process {
        Process { forks: sys::watch_forks() }
    }

    /// Whether the caller is a forked child of this process.
    #[inline]
    pub(crate) fn is_forked(self) -> bool {
        sys::forks() != self.forks
    }

    /// Fails in a forked child. `dir` is the log's directory, or empty if there is none.
    #[inline]
    pub(crate) fn require_own(self, dir: &Path) -> Result<()> {
        if self.is_forked() {
            return Err(Error::Forked { path: dir.to_path_buf() });
        }
        Ok(())
    }
}

impl Default for Process {
    fn default() -> Process {
        Process::current()
    }
}
