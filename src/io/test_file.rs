//! The test file, with which an open on Linux finds out whether direct I/O works, on either
//! backend.
//!
//! A file system may accept `O_DIRECT` and reject only the first write, which would poison the log.
//! So the file is filled with zeros in that way first. Each backend then overwrites it with the
//! calls of its commits. It is always removed.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::error::{Error, Result};
use crate::filesystem::Filesystem;
use crate::io::file_worker::QueueFile;
use crate::io::raw_file::{RawFile, open_for_commits};
use crate::io::refuse::{RefuseAt, refused_by_test};
use crate::io::{Access, AlignedBuf, BUF_ALIGN, QueueOptions, Refusal, Storage};
use crate::sys;

pub(super) const TEST_BYTES: u64 = 1 << 17;

const BUFFERED: &str = "writes use the page cache and are equally durable";

/// A file of zeros that is removed on drop.
pub(super) struct TestFile<'a> {
    storage: &'a dyn Storage,
    pub(super) name: &'a str,
    /// The alignment of direct I/O, if that is wanted and works.
    pub(super) unit: Option<u64>,
    /// How long the blocking sync of the zeros took.
    pub(super) synced_in: Duration,
}

impl<'a> TestFile<'a> {
    /// Creates the file, and tries direct I/O if the options ask for it. Returns `None` if disk
    /// space or a descriptor is lacking, because a log must open on a full disk.
    pub(super) fn create(
        storage: &'a dyn Storage,
        name: &'a str,
        options: &QueueOptions,
        filesystem: &Filesystem,
        refused: &mut Vec<Refusal>,
    ) -> Result<Option<TestFile<'a>>> {
        match TestFile::new(storage, name, options, filesystem, refused) {
            Ok(file) => Ok(Some(file)),
            Err(error) if error.is_shortage() => {
                let advice = "free disk space or descriptors, then reopen the log".to_owned();
                refused.push(Refusal::new("the test file", &io_error(error), advice));
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    fn new(
        storage: &'a dyn Storage,
        name: &'a str,
        options: &QueueOptions,
        filesystem: &Filesystem,
        refused: &mut Vec<Refusal>,
    ) -> Result<TestFile<'a>> {
        // A crash may have left this file. If it cannot be removed, creating it reports the error.
        let _absent = storage.remove(name);
        let file = storage.open(name, Access::Create)?;
        let mut probe = TestFile { storage, name, unit: None, synced_in: Duration::ZERO };
        if options.direct_io {
            match fill_direct(storage, filesystem, name) {
                Ok(unit) => probe.unit = Some(unit),
                Err((error, advice)) => {
                    // If this fails too, as on a full disk, direct I/O was not the cause.
                    file.write_zeros(0, TEST_BYTES)?;
                    refused.push(Refusal::new("direct I/O", &error, advice));
                }
            }
        } else {
            file.write_zeros(0, TEST_BYTES)?;
        }
        let started = Instant::now();
        file.sync()?;
        probe.synced_in = started.elapsed();
        Ok(probe)
    }

    /// The alignment of direct I/O, if that also works with `pwritev`, which a system call filter
    /// may refuse. Only the std backend makes that call, so a log with a ring must not try it.
    pub(super) fn unit_for_std(&self, refused: &mut Vec<Refusal>) -> Option<u64> {
        let unit = self.unit?;
        let zeros = AlignedBuf::zeroed(unit as usize);
        let file = RawFile::open(self.storage, self.name, true);
        if let Err(error) = file.and_then(|file| file.write(&[&zeros, &zeros], 0)) {
            let advice = format!("the std backend needs `pwritev` for it; {BUFFERED}");
            refused.push(Refusal::new("direct I/O", &io_error(error), advice));
            return None;
        }
        Some(unit)
    }
}

impl Drop for TestFile<'_> {
    fn drop(&mut self) {
        // A leftover has the name of a spare, so the next open removes it.
        let _leftover = self.storage.remove(self.name);
    }
}

/// Zero-fills the test file with direct I/O. Returns its alignment, or an error with advice.
fn fill_direct(
    storage: &dyn Storage,
    filesystem: &Filesystem,
    name: &str,
) -> std::result::Result<u64, (Arc<io::Error>, String)> {
    let buffered = BUFFERED.to_owned();
    let unsupported =
        |why: String| (io::Error::new(io::ErrorKind::Unsupported, why).into(), buffered.clone());
    if let Some(source) = refused_by_test(RefuseAt::DirectWrite) {
        return Err((source.into(), buffered));
    }
    let file = match open_for_commits(storage, name, true) {
        Ok(file) => file,
        Err(Error::Io { source, .. }) => return Err((source, buffered)),
        Err(other) => return Err(unsupported(other.to_string())),
    };
    let mut unit = BUF_ALIGN as u64;
    match sys::direct_alignment(&file) {
        _ if filesystem.copy_on_write => {
            return Err(unsupported(format!("{} is copy-on-write", filesystem.name)));
        }
        Some(known) if known.offset == 0 || known.mem == 0 => {
            return Err(unsupported(format!("{} does not support it here", filesystem.name)));
        }
        Some(known) if known.mem as usize > BUF_ALIGN => {
            let why = format!("it needs memory aligned to {} bytes", known.mem);
            return Err(unsupported(why));
        }
        Some(known) => unit = unit.max(u64::from(known.offset)),
        None if filesystem.direct_known => {}
        None => {
            return Err(unsupported(format!(
                "{} does not report the required alignment",
                filesystem.name
            )));
        }
    }
    if unit > TEST_BYTES / 2 {
        return Err(unsupported(format!("its unit of {unit} bytes is too large")));
    }
    let zeros = AlignedBuf::zeroed(TEST_BYTES as usize);
    std::os::unix::fs::FileExt::write_all_at(&file, &zeros, 0)
        .map_err(|source| (source.into(), buffered.clone()))?;
    Ok(unit)
}

/// Extracts the I/O error, or wraps another error as one.
pub(super) fn io_error(error: Error) -> Arc<io::Error> {
    match error {
        Error::Io { source, .. } => source,
        other => io::Error::other(other.to_string()).into(),
    }
}
