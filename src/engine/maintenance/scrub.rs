//! Verifies a log from the disk, because a good copy in the page cache would hide damage.
//!
//! A scrub is a verification through a [`Storage`] that paces every read.
//!
//! Threading: one thread, which sleeps between reads.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::engine::options::{Builder, between};
use crate::engine::read::paced::paced;
use crate::engine::recovery::Recovery;
use crate::engine::recovery::same_log::SameLog;
use crate::error::Result;
use crate::io::{Access, Disk, FileView, Storage, StorageFile, StorageView};
use crate::sync::plain::Mutex;

/// The lowest rate, in bytes per second.
const RATE_MIN: u64 = 64 << 10;

impl Builder {
    /// Verifies the whole log and reports what opening it would find. Changes nothing and takes no
    /// lock. Corruption is returned in the report, not as an error.
    ///
    /// It reads the disk, and not the page cache, [where the system allows
    /// that](crate::manual::file_systems#caches).
    ///
    /// While the log is being written, its tail may appear torn. Corruption is reported only if a
    /// second scan confirms it.
    ///
    /// # Errors
    ///
    /// [`Error::NotALog`](crate::Error::NotALog),
    /// [`Error::UnsupportedVersion`](crate::Error::UnsupportedVersion),
    /// [`Error::Io`](crate::Error::Io).
    pub fn verify(self) -> Result<Recovery> {
        self.verify_telling(|_| ())
    }

    /// Like [`verify`](Self::verify), with a progress callback. `on_bytes` receives the size of
    /// each batch. A second scan reports the batches again.
    ///
    /// # Errors
    ///
    /// As [`verify`](Self::verify).
    #[doc(alias = "verify_with_progress")]
    pub fn verify_telling(self, on_bytes: impl FnMut(u64)) -> Result<Recovery> {
        let disk = self.options.disk_or(Disk::evicting);
        self.verify_disk(&disk, on_bytes)
    }

    /// [`verify_telling`](Self::verify_telling) through this reader. Only for the commands.
    #[doc(hidden)]
    pub fn verify_disk(self, disk: &Disk, mut on_bytes: impl FnMut(u64)) -> Result<Recovery> {
        let storage = self.log_on(disk)?;
        self.verify_on(&*storage, &mut on_bytes)
    }

    /// Like [`verify_telling`](Self::verify_telling), but reads at most `bytes_per_second`. Use it
    /// to find damage in segments that nobody reads, while the log is in use.
    ///
    /// The scan starts again if a truncation overtakes it, so the rate should exceed the rate of
    /// appends.
    ///
    /// ```
    /// use ringwal::Log;
    ///
    /// let dir = tempfile::tempdir()?;
    /// Log::open(dir.path())?.append("one")?;
    /// let report = Log::builder(dir.path()).scrub(20 << 20, |_bytes| ())?;
    /// assert_eq!((report.records, report.corruption), (1, None));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// As [`verify`](Self::verify); [`Error::Option`](crate::Error::Option) for a rate below 64 KiB
    /// per second.
    pub fn scrub(self, bytes_per_second: u64, mut on_bytes: impl FnMut(u64)) -> Result<Recovery> {
        between("rate", bytes_per_second, RATE_MIN..=u64::MAX)?;
        let pace = Arc::new(Mutex::new(Pace { bytes_per_second, due: Instant::now() }));
        let disk = self.options.disk_or(Disk::evicting);
        let storage = PacedStorage { storage: self.log_on(&disk)?, pace };
        self.verify_on(&storage, &mut on_bytes)
    }

    fn log_on(&self, disk: &Disk) -> Result<Arc<dyn Storage>> {
        let shard = self.options.shard;
        Ok(paced(Arc::new(SameLog::on_disk(disk, shard)?), shard))
    }
}

#[derive(Debug)]
struct Pace {
    bytes_per_second: u64,
    /// When the next read may begin.
    due: Instant,
}

impl Pace {
    /// Accounts for a read that began at `start`. Time without reads earns no credit, so a pause
    /// is not followed by a burst.
    fn add(&mut self, start: Instant, bytes: usize) {
        let share = Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);
        self.due = self.due.max(start) + share;
    }
}

#[derive(Debug)]
struct PacedStorage {
    storage: Arc<dyn Storage>,
    pace: Arc<Mutex<Pace>>,
}

impl StorageView for PacedStorage {
    fn inner(&self) -> &dyn Storage {
        &*self.storage
    }

    fn open_to_read(&self, name: &str) -> Result<Box<dyn StorageFile>> {
        let file = self.storage.open(name, Access::Read)?;
        Ok(Box::new(PacedFile { file, pace: Arc::clone(&self.pace) }))
    }
}

#[derive(Debug)]
struct PacedFile {
    file: Box<dyn StorageFile>,
    pace: Arc<Mutex<Pace>>,
}

impl FileView for PacedFile {
    fn inner(&self) -> &dyn StorageFile {
        &*self.file
    }

    fn read(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        let mut done = 0;
        // A large batch is read in pieces, so that it is paced too.
        for piece in buf.chunks_mut(1 << 20) {
            let due = self.pace.lock().due;
            #[allow(clippy::disallowed_methods, reason = "a rate limit waits for time itself")]
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            let start = Instant::now();
            let read = self.file.read_at(piece, offset + done as u64)?;
            self.pace.lock().add(start, read);
            done += read;
            if read < piece.len() {
                break;
            }
        }
        Ok(done)
    }

    fn read_uncached(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        self.read(buf, offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_are_spaced_by_their_size_and_a_pause_earns_no_burst() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut pace = Pace { bytes_per_second: 4 << 20, due: start };
        for (start, mib, due) in [(0, 1, 250), (250, 2, 750), (9000, 1, 9250)] {
            pace.add(at(start), mib << 20);
            assert_eq!(pace.due, at(due));
        }
    }
}
