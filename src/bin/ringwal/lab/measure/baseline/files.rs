//! Files for the baselines: positional access, direct where possible, parallel reads.

use std::fs::{File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Instant;

use ringwal::io::{Access, AlignedBuf, BUF_ALIGN, StdStorage, Storage, StorageFile};

use crate::lab::measure::sample::Latencies;
use crate::lab::measure::setting::check_stop;
use crate::output::exit::Failure;
use crate::util::signal::Stop;

/// The I/O size of the bandwidth measurements.
pub(crate) const PIECE_BYTES: usize = 1 << 20;
/// The number of concurrent reads.
pub(crate) const READERS: usize = 8;

#[derive(Debug)]
pub(crate) struct RawFile {
    pub(crate) file: File,
    pub(crate) path: PathBuf,
    /// The file's length, or the maximum length if it grows.
    pub(crate) bytes: u64,
    /// Whether each write extends it.
    pub(crate) grows: bool,
    /// The offset of the next write. Each measurement continues where the last one ended.
    pub(crate) next: AtomicU64,
}

impl RawFile {
    /// Creates a file of `bytes` zeros, as a log fills a segment. It is not in the page cache.
    pub(crate) fn filled(path: PathBuf, bytes: u64) -> Result<RawFile, Failure> {
        RawFile::create(path, bytes, |file| file.write_zeros(0, bytes))
    }

    /// A filled file for writes through the page cache, which would otherwise have to read each
    /// block that they change in part.
    pub(crate) fn cached(path: PathBuf, bytes: u64) -> Result<RawFile, Failure> {
        let mut raw = RawFile::filled(path, bytes)?;
        match io::copy(&mut raw.file, &mut io::sink()) {
            Ok(_) => Ok(raw),
            Err(error) => Err(Failure::Raw(raw.path, error)),
        }
    }

    /// Creates a file with `bytes` of unwritten blocks, as a log preallocates a spare.
    pub(crate) fn reserved(path: PathBuf, bytes: u64) -> Result<RawFile, Failure> {
        RawFile::create(path, bytes, |file| match file.reserve(bytes)? {
            true => Ok(()),
            false => file.write_zeros(0, bytes),
        })
    }

    /// Like [`reserved`](Self::reserved), but its blocks are never written: the file is sparse if
    /// the file system cannot preallocate.
    pub(crate) fn unwritten(path: PathBuf, bytes: u64) -> Result<RawFile, Failure> {
        RawFile::create(path, bytes, |file| {
            if file.reserve(bytes)? { Ok(()) } else { file.set_bytes(bytes) }
        })
    }

    /// Allocates a new file with the log's own calls. Other calls get other extents from the file
    /// system, and on a virtual disk their speed can differ by 30%.
    fn create(
        path: PathBuf,
        bytes: u64,
        allocate: impl FnOnce(&dyn StorageFile) -> ringwal::Result<()>,
    ) -> Result<RawFile, Failure> {
        let dir = path.parent().expect("the file is in a directory");
        let name = path.file_name().expect("the file has a name").to_string_lossy();
        let new = StdStorage::new(dir).open(&name, Access::Create)?;
        allocate(&*new)?;
        new.sync()?;
        new.drop_cache();
        match OpenOptions::new().read(true).write(true).open(&path) {
            Ok(file) => Ok(RawFile { file, path, bytes, grows: false, next: 0.into() }),
            Err(error) => Err(Failure::Raw(path, error)),
        }
    }

    /// Creates an empty file that writes extend, up to `bytes`.
    pub(crate) fn growing(path: PathBuf, bytes: u64) -> Result<RawFile, Failure> {
        Ok(RawFile { bytes, grows: true, ..RawFile::filled(path, 0)? })
    }

    /// Whether the file grows, and has no room for `len` more bytes.
    pub(crate) fn is_full(&self, len: usize) -> bool {
        self.grows && self.next.load(Ordering::Relaxed) + len as u64 > self.bytes
    }

    /// Empties the file if it [is full](Self::is_full), so that writes keep extending it.
    pub(crate) fn make_room(&self, len: usize) -> Result<(), Failure> {
        if self.is_full(len) {
            let emptied = self.file.set_len(0).and_then(|()| self.file.sync_all());
            emptied.map_err(|error| Failure::Raw(self.path.clone(), error))?;
            self.next.store(0, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Returns the offset for a write of `len` bytes, which is a multiple of `unit`. Offsets wrap
    /// around at the end of the file.
    pub(crate) fn advance(&self, len: usize, unit: usize) -> u64 {
        let mut at = self.next.load(Ordering::Relaxed).next_multiple_of(unit as u64);
        if at + len as u64 > self.bytes {
            at = 0;
        }
        self.next.store(at + len as u64, Ordering::Relaxed);
        at
    }

    /// Opens a file for reading, direct if possible; if not, also returns the reason.
    pub(crate) fn to_read(path: PathBuf) -> Result<(RawFile, Option<String>), Failure> {
        let opened = || {
            let (file, not_direct) = match open_direct(&path, false) {
                Ok(file) => (file, None),
                Err(error) => (File::open(&path)?, Some(error.to_string())),
            };
            let bytes = file.metadata()?.len();
            Ok((file, bytes, not_direct))
        };
        match opened() {
            Ok((file, bytes, not_direct)) => {
                Ok((RawFile { file, path, bytes, grows: false, next: 0.into() }, not_direct))
            }
            Err(error) => Err(Failure::Raw(path, error)),
        }
    }

    /// Finds the alignment of direct writes by trying them on a temporary file at `path`. The error
    /// says why direct writes are unavailable.
    pub(crate) fn direct_unit(path: &Path) -> Result<usize, String> {
        const UNIT_MAX: usize = 64 << 10;
        let tried = || -> io::Result<Option<usize>> {
            File::create_new(path)?;
            let file = open_direct(path, true)?;
            let buf = AlignedBuf::zeroed(UNIT_MAX);
            for unit in (9..=16).map(|power| 1 << power) {
                match write_all_at(&file, &buf[..unit], unit as u64) {
                    Ok(()) => return Ok(Some(unit)),
                    Err(error) if error.kind() == io::ErrorKind::InvalidInput => {}
                    Err(error) => return Err(error),
                }
            }
            Ok(None)
        };
        let unit = tried();
        // If this fails, the file is removed with the scratch directory.
        let _removed = std::fs::remove_file(path);
        match unit {
            Ok(Some(unit)) => Ok(unit),
            Ok(None) => Err(format!("no write of up to {UNIT_MAX} bytes is accepted")),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Reopens the file for direct I/O and tries a write.
    pub(crate) fn reopened_direct(&self) -> io::Result<File> {
        let file = open_direct(&self.path, true)?;
        write_all_at(&file, &AlignedBuf::zeroed(BUF_ALIGN), 0)?;
        Ok(file)
    }
}

/// The totals of a parallel read.
pub(crate) struct ReadTotals {
    pub(crate) bytes: u64,
    pub(crate) pieces: u64,
    pub(crate) latencies: Latencies,
}

/// Reads all of `files` once, piece by piece in order, with [`READERS`] threads.
pub(crate) fn read_files(files: &[RawFile], stop: &Stop) -> Result<ReadTotals, Failure> {
    let starts = |file: &RawFile| (0..file.bytes).step_by(PIECE_BYTES);
    let pieces: Vec<(&RawFile, u64)> =
        files.iter().flat_map(|file| starts(file).map(move |at| (file, at))).collect();
    let next = AtomicUsize::new(0);
    let read = || -> Result<ReadTotals, Failure> {
        let mut buf = AlignedBuf::zeroed(PIECE_BYTES);
        let mut own = ReadTotals { bytes: 0, pieces: 0, latencies: Latencies::new() };
        while let Some(&(file, at)) = pieces.get(next.fetch_add(1, Ordering::Relaxed)) {
            check_stop(stop)?;
            let since = Instant::now();
            let read = read_at(&file.file, &mut buf, at)
                .map_err(|error| Failure::Raw(file.path.clone(), error))?;
            own.latencies.note(since);
            own.bytes += read as u64;
            own.pieces += 1;
        }
        Ok(own)
    };
    std::thread::scope(|scope| {
        let readers: Vec<_> = (0..READERS).map(|_| scope.spawn(read)).collect();
        let mut all = ReadTotals { bytes: 0, pieces: 0, latencies: Latencies::new() };
        for reader in readers {
            let own = reader.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
            all.bytes += own.bytes;
            all.pieces += own.pieces;
            all.latencies.add(&own.latencies);
        }
        Ok(all)
    })
}

#[cfg(target_os = "linux")]
fn open_direct(path: &Path, write: bool) -> io::Result<File> {
    use std::os::unix::fs::OpenOptionsExt;
    OpenOptions::new().read(true).write(write).custom_flags(libc::O_DIRECT).open(path)
}

#[cfg(not(target_os = "linux"))]
fn open_direct(_path: &Path, _write: bool) -> io::Result<File> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "only supported on Linux"))
}

#[cfg(unix)]
pub(crate) fn write_all_at(file: &File, data: &[u8], offset: u64) -> io::Result<()> {
    std::os::unix::fs::FileExt::write_all_at(file, data, offset)
}

#[cfg(unix)]
fn read_at(file: &File, buf: &mut [u8], offset: u64) -> io::Result<usize> {
    std::os::unix::fs::FileExt::read_at(file, buf, offset)
}

#[cfg(windows)]
pub(crate) fn write_all_at(file: &File, mut data: &[u8], mut offset: u64) -> io::Result<()> {
    while !data.is_empty() {
        let written = std::os::windows::fs::FileExt::seek_write(file, data, offset)?;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        data = &data[written..];
        offset += written as u64;
    }
    Ok(())
}

#[cfg(windows)]
fn read_at(file: &File, buf: &mut [u8], offset: u64) -> io::Result<usize> {
    std::os::windows::fs::FileExt::seek_read(file, buf, offset)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn direct_writes_have_a_unit_or_a_reason_and_leave_no_file() {
        let dir = tempfile::tempdir().unwrap();
        match RawFile::direct_unit(&dir.path().join("unit")) {
            Ok(unit) => assert!(unit.is_power_of_two() && (512..=64 << 10).contains(&unit)),
            Err(why) => assert!(!why.is_empty()),
        }
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
        assert!(RawFile::direct_unit(&dir.path().join("missing/unit")).is_err());
    }

    #[test]
    fn a_prepared_file_is_new_and_holds_only_zeros() {
        const BYTES: usize = 70_001;
        for prepare in [RawFile::filled, RawFile::cached, RawFile::reserved, RawFile::unwritten] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("raw");
            prepare(path.clone(), BYTES as u64).unwrap();
            assert!(std::fs::read(&path).unwrap() == [0; BYTES]);
            assert!(prepare(path, BYTES as u64).is_err(), "a file was reused");
        }
    }

    #[test]
    fn many_readers_read_every_byte_once() {
        let dir = tempfile::tempdir().unwrap();
        let mut files = Vec::new();
        for (name, bytes) in [("a", 5 * PIECE_BYTES), ("b", 4096), ("c", PIECE_BYTES + 4096)] {
            let path = dir.path().join(name);
            RawFile::filled(path.clone(), bytes as u64).unwrap();
            files.push(RawFile::to_read(path).unwrap().0);
        }
        let read = read_files(&files, &Stop::new()).unwrap();
        assert_eq!((read.bytes, read.pieces), (6 * PIECE_BYTES as u64 + 8192, 8));
    }
}
