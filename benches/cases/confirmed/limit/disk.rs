//! The file of one side of the limit.

use std::fs::File;
use std::io::Write;
use std::path::Path;

use crate::files::prepared_file;
use crate::rounds::Outcome;

pub(super) const BLOCK_BYTES: usize = 4096;

/// A file that is written in units of one size, each with its own sync.
pub(super) struct Disk {
    file: File,
    /// Holds a unit at an address that direct I/O accepts.
    buf: Vec<u8>,
}

impl Disk {
    pub(super) fn zeroed(dir: &Path, name: &str, unit_bytes: usize, units: usize) -> Outcome<Disk> {
        let path = prepared_file(dir, name, unit_bytes * units)?;
        let file = File::options().write(true).open(&path)?;
        // Some file systems have no direct I/O.
        #[cfg(target_os = "linux")]
        let file = {
            use std::os::unix::fs::OpenOptionsExt;
            File::options().write(true).custom_flags(libc::O_DIRECT).open(path).unwrap_or(file)
        };
        Ok(Disk { file, buf: vec![0; unit_bytes + BLOCK_BYTES] })
    }

    /// Lets `fill` prepare the next unit, and makes that durable.
    pub(super) fn commit(&mut self, fill: impl FnOnce(&mut [u8]) -> Outcome<()>) -> Outcome<&[u8]> {
        let (start, len) = (self.buf.as_ptr().align_offset(BLOCK_BYTES), self.buf.len());
        let unit = &mut self.buf[start..][..len - BLOCK_BYTES];
        fill(unit)?;
        self.file.write_all(unit)?;
        self.file.sync_data()?;
        Ok(unit)
    }
}
