//! The disk that a builder's calls use: the real directory, or a simulated disk.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use super::LogOptions;
use crate::error::{Error, Result};
use crate::io::{Disk, StdStorage, Storage};

#[cfg(any(test, feature = "sim"))]
impl super::Builder {
    /// Selects a simulated disk instead of the directory, which no call then touches. The log has
    /// no threads there: it runs while you wait for it. Calls that need a second directory, such as
    /// a backup, return an error. See [Testing your service](crate::manual::testing).
    pub fn disk(mut self, disk: &crate::io::SimDisk) -> super::Builder {
        self.options.dir = disk.dir().to_path_buf();
        self.options.disk = Some(disk.clone());
        self
    }
}

impl LogOptions {
    /// The simulated disk, if one is selected.
    pub(crate) fn simulated(&self) -> Option<Arc<dyn Storage>> {
        cfg_select! {
            any(test, feature = "sim") => self.disk.clone().map(|disk| Arc::new(disk) as _),
            _ => None,
        }
    }

    pub(crate) fn is_simulated(&self) -> bool {
        self.simulated().is_some()
    }

    pub(crate) fn storage(&self) -> Arc<dyn Storage> {
        self.simulated().unwrap_or_else(|| Arc::new(StdStorage::new(&self.dir)))
    }

    /// The reader for verdicts on damage. `real` makes that of a real directory.
    pub(crate) fn disk_or(&self, real: impl FnOnce(&Path) -> Disk) -> Disk {
        self.simulated().map_or_else(|| real(&self.dir), Disk::of)
    }

    /// Fails on a simulated disk, for a call that needs more than the log's own files.
    pub(crate) fn require_real(&self, op: &'static str) -> Result<()> {
        if !self.is_simulated() {
            return Ok(());
        }
        let why = "a simulated disk has no other directory; test this call on a real disk";
        Err(Error::io(op, &self.dir, io::Error::new(ErrorKind::Unsupported, why)))
    }
}
