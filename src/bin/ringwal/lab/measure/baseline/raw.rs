//! Raw baselines: blocking writes and reads on plain files.
//!
//! 1. Prepared files are written and synced first, so measured writes allocate nothing. Writes
//!    wrap around, except in the bandwidth test, where a burst of gigabytes would slow the next
//!    measurement. In a growing file, every write extends the file.
//! 2. The data is incompressible. Direct writes are aligned and padded to blocks.
//! 3. An unavailable baseline is left out with a reason, never estimated.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use ringwal::io::{AlignedBuf, BUF_ALIGN};

use crate::lab::measure::baseline::files::{
    PIECE_BYTES, READERS, RawFile, read_files, write_all_at,
};
use crate::lab::measure::machine::Mark;
use crate::lab::measure::records::content::fill;
use crate::lab::measure::sample::{Latencies, Sample};
use crate::lab::measure::setting::{Setting, check_stop};
use crate::output::exit::Failure;

/// A raw measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Baseline {
    /// One `pwrite` through the page cache and one fdatasync at a time.
    Pwrite { size: usize },
    /// One direct write of this many records and one fdatasync at a time.
    BatchBound { records: usize, size: usize },
    /// Direct writes of a record with `RWF_DSYNC`, with this many in flight.
    Dsync { depth: usize, size: usize },
    /// Direct writes of a record, each linked to an fdatasync, with this many in flight.
    Linked { depth: usize, size: usize },
    /// One pass of large direct writes, one at a time, and a final fdatasync.
    SequentialWrite,
    /// One pass of large direct reads by several threads.
    SequentialRead,
}

impl Baseline {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Baseline::Pwrite { .. } => "pwrite+fdatasync",
            Baseline::BatchBound { .. } => "ideal-batch",
            Baseline::Dsync { .. } => "rwf-dsync",
            Baseline::Linked { .. } => "linked-pair",
            Baseline::SequentialWrite => "sequential-write",
            Baseline::SequentialRead => "sequential-read",
        }
    }

    /// The number of concurrent records or reads.
    pub(crate) fn outstanding(&self) -> usize {
        match *self {
            Baseline::Pwrite { .. } | Baseline::SequentialWrite => 1,
            Baseline::BatchBound { records, .. } => records,
            Baseline::Dsync { depth, .. } | Baseline::Linked { depth, .. } => depth,
            Baseline::SequentialRead => READERS,
        }
    }

    /// The size of a record or piece.
    pub(crate) fn size(&self) -> usize {
        match *self {
            Baseline::Pwrite { size } | Baseline::BatchBound { size, .. } => size,
            Baseline::Dsync { size, .. } | Baseline::Linked { size, .. } => size,
            Baseline::SequentialWrite | Baseline::SequentialRead => PIECE_BYTES,
        }
    }

    /// Whether each operation is durable when it ends.
    pub(crate) fn is_synced(&self) -> bool {
        !matches!(self, Baseline::SequentialWrite | Baseline::SequentialRead)
    }
}

const FILE_BYTES_MIN: u64 = 64 << 20;
const BUFFERED_BYTES_MIN: u64 = 16 << 20;

/// Larger writes use huge pages, as the log's large batches do. Otherwise the log could beat the
/// baseline that is meant as its upper bound.
const SMALL_BYTES_MAX: usize = 64 << 10;

/// The prepared files.
pub(crate) struct RawFiles {
    buffered: RawFile,
    /// The rings write to this file too.
    pub(crate) direct: RawFile,
    /// Why direct I/O is unavailable and writes use the page cache.
    pub(crate) not_direct: Option<String>,
}

impl RawFiles {
    /// Prepares the files in `dir`, for single writes of up to `write_bytes`.
    pub(crate) fn new(dir: &Path, write_bytes: usize) -> Result<RawFiles, Failure> {
        let twice = 2 * padded(write_bytes) as u64;
        let buffered = RawFile::cached(dir.join("raw-buffered"), twice.max(BUFFERED_BYTES_MIN))?;
        let direct = RawFile::filled(dir.join("raw-direct"), twice.max(FILE_BYTES_MIN))?;
        Ok(RawFiles::made(buffered, direct))
    }

    /// Creates empty files in `dir`. A measurement ends early if its file reaches `bytes`, and the
    /// next one starts at length 0.
    pub(crate) fn growing(dir: &Path, bytes: u64) -> Result<RawFiles, Failure> {
        let buffered = RawFile::growing(dir.join("raw-buffered"), bytes)?;
        let direct = RawFile::growing(dir.join("raw-direct"), bytes)?;
        Ok(RawFiles::made(buffered, direct))
    }

    /// Prepares only the file for direct writes, with a length of `bytes`. Like a recycled segment,
    /// it is preallocated and then written once with data.
    pub(crate) fn recycled(
        setting: &Setting<'_>,
        dir: &Path,
        bytes: u64,
    ) -> Result<RawFiles, Failure> {
        let buffered = RawFile::filled(dir.join("raw-buffered"), 0)?;
        let direct = RawFile::reserved(dir.join("raw-direct"), bytes)?;
        let files = RawFiles::made(buffered, direct);
        let whole_file = Setting { duration: Duration::MAX, ..*setting };
        files.measure(&whole_file, &Baseline::SequentialWrite)?;
        Ok(files)
    }

    fn made(buffered: RawFile, mut direct: RawFile) -> RawFiles {
        let not_direct = match direct.reopened_direct() {
            Ok(file) => {
                direct.file = file;
                None
            }
            Err(error) => Some(error.to_string()),
        };
        RawFiles { buffered, direct, not_direct }
    }

    /// Measures a baseline that needs no ring.
    pub(crate) fn measure(
        &self,
        setting: &Setting<'_>,
        baseline: &Baseline,
    ) -> Result<Sample, Failure> {
        match *baseline {
            Baseline::Pwrite { size } => {
                let writes = Writes { len: size, records: 1, payload: size, sync_each: true };
                self.buffered.write(setting, &writes)
            }
            Baseline::BatchBound { records, size } => {
                let payload = records * size;
                let len = padded(payload);
                let writes = Writes { len, records: records as u64, payload, sync_each: true };
                self.direct.write(setting, &writes)
            }
            Baseline::SequentialWrite => {
                let (len, payload) = (PIECE_BYTES, PIECE_BYTES);
                let writes = Writes { len, records: 1, payload, sync_each: false };
                self.direct.write(setting, &writes)
            }
            Baseline::SequentialRead => self.direct.read(setting),
            Baseline::Dsync { .. } | Baseline::Linked { .. } => {
                Err(Failure::Request(format!("{} needs a ring", baseline.name())))
            }
        }
    }
}

/// The write that is repeated.
struct Writes {
    len: usize,
    /// Records per write.
    records: u64,
    /// Bytes of records per write.
    payload: usize,
    sync_each: bool,
}

impl RawFile {
    fn write(&self, setting: &Setting<'_>, writes: &Writes) -> Result<Sample, Failure> {
        let failed = |error| Failure::Raw(self.path.clone(), error);
        let mut buf = match writes.len > SMALL_BYTES_MAX {
            true => AlignedBuf::zeroed_huge(writes.len),
            false => AlignedBuf::zeroed(writes.len),
        };
        let buf = &mut buf[..writes.len];
        fill(buf, writes.len as u64);
        let mut latencies = Latencies::new();
        let mut ops_max = u64::MAX;
        if !writes.sync_each {
            self.next.store(0, Ordering::Relaxed);
            ops_max = self.bytes / writes.len as u64;
        }
        self.make_room(writes.len)?;
        let mark = Mark::now(setting.device);
        let mut ops = 0;
        loop {
            check_stop(setting.stop)?;
            let at = self.advance(writes.len, 1);
            let since = Instant::now();
            write_all_at(&self.file, buf, at).map_err(failed)?;
            if writes.sync_each {
                self.file.sync_data().map_err(failed)?;
            }
            latencies.note(since);
            ops += 1;
            if ops >= ops_max || self.is_full(writes.len) || mark.elapsed() >= setting.duration {
                break;
            }
        }
        if !writes.sync_each {
            self.file.sync_data().map_err(failed)?;
        }
        let spent = mark.spent(setting.device, mark.elapsed());
        Ok(Sample {
            records: ops * writes.records,
            latencies,
            spent,
            moved_bytes: ops * writes.len as u64,
            padding_bytes: ops * (writes.len - writes.payload) as u64,
            moved_records: ops * writes.records,
            writes: ops,
            timeline: Vec::new(),
        })
    }

    fn read(&self, setting: &Setting<'_>) -> Result<Sample, Failure> {
        let mark = Mark::now(setting.device);
        let read = read_files(std::slice::from_ref(self), setting.stop)?;
        let spent = mark.spent(setting.device, mark.elapsed());
        Ok(Sample {
            records: read.pieces,
            latencies: read.latencies,
            spent,
            moved_bytes: read.bytes,
            padding_bytes: 0,
            moved_records: read.pieces,
            writes: read.pieces,
            timeline: Vec::new(),
        })
    }
}

/// Rounds up to the alignment of direct writes.
pub(crate) fn padded(bytes: usize) -> usize {
    bytes.max(1).next_multiple_of(BUF_ALIGN)
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::lab::measure::machine::Device;
    use crate::options::engine::tests::parse;
    use crate::util::signal::Stop;

    #[test]
    fn a_recycled_file_is_written_to_its_end_however_short_the_measurement() {
        let dir = tempfile::tempdir().unwrap();
        let engine = parse(&[]);
        let stop = Stop::new();
        let device = Device::below(dir.path());
        let setting = Setting::new(&engine, &device, &stop, Duration::ZERO);
        let files = RawFiles::recycled(&setting, dir.path(), 2 * PIECE_BYTES as u64).unwrap();
        let bytes = std::fs::read(&files.direct.path).unwrap();
        assert_eq!(bytes.len(), 2 * PIECE_BYTES);
        assert!(bytes.chunks(BUF_ALIGN).all(|block| block.iter().any(|&byte| byte != 0)));
    }

    #[test]
    fn each_slice_continues_at_the_previous_offset_and_wraps_around() {
        const LEN: usize = 100;
        let (dir, engine, stop) = (tempfile::tempdir().unwrap(), parse(&[]), Stop::new());
        let device = Device::below(dir.path());
        let one_write = Setting::new(&engine, &device, &stop, Duration::ZERO);
        let file = RawFile::filled(dir.path().join("raw"), 3 * LEN as u64 + 1).unwrap();
        let writes = Writes { len: LEN, records: 1, payload: LEN, sync_each: true };
        for written in [1, 2, 3, 3] {
            assert_eq!(file.write(&one_write, &writes).unwrap().writes, 1);
            let bytes = std::fs::read(&file.path).unwrap();
            let has_noise = |piece: &&[u8]| piece.iter().any(|&byte| byte != 0);
            assert_eq!(bytes.chunks(LEN).filter(has_noise).count(), written);
        }
    }

    #[test]
    fn every_write_extends_a_growing_file_which_is_emptied_when_it_is_full() {
        let (dir, engine, stop) = (tempfile::tempdir().unwrap(), parse(&[]), Stop::new());
        let device = Device::below(dir.path());
        let file = RawFile::growing(dir.path().join("raw"), 350).unwrap();
        let writes = Writes { len: 100, records: 1, payload: 100, sync_each: true };
        let slices = [(Duration::ZERO, 1, 100), (Duration::MAX, 2, 300), (Duration::ZERO, 1, 100)];
        for (duration, written, length) in slices {
            let setting = Setting::new(&engine, &device, &stop, duration);
            assert_eq!(file.write(&setting, &writes).unwrap().writes, written);
            assert_eq!(std::fs::metadata(&file.path).unwrap().len(), length);
        }
    }
}
