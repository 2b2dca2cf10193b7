//! Paces the writes of a log's records to a file: a store's export, and the output of a command.

use std::fs::File;
use std::io::{self, Write};
use std::sync::Arc;

use crate::io::paced::Pacer;

/// A write may fail with the error of a writeback, which the file's next sync does not repeat.
pub(super) struct PacedOutput<'f> {
    pub(super) file: &'f File,
    pub(super) pacer: Option<Arc<Pacer>>,
}

impl Write for PacedOutput<'_> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let mut file = self.file;
        let Some(pacer) = &self.pacer else { return file.write(data) };
        pacer.write(data.len(), |part| file.write_all(&data[part]), || write_back(self.file))?;
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg_attr(not(target_os = "linux"), allow(unused_variables, reason = "only Linux has the call"))]
pub(crate) fn write_back(file: &File) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    crate::sys::write_back(file)?;
    Ok(())
}
