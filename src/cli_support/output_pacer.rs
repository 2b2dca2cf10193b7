//! [`OutputPacer`] paces a command's output to a file, while the log takes appends.
//!
//! The command makes the writes itself, because each must end at the end of a record.
//!
//! Threading: any thread, but one at a time writes.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use crate::engine::read::paced::output::write_back;
use crate::engine::read::paced::writer_in;
use crate::engine::record::Record;
use crate::filesystem::is_local;
use crate::io::paced::Pacer;
use crate::shard::ShardId;

/// Paces one command's output, across its files.
#[derive(Debug)]
pub struct OutputPacer {
    pacer: Arc<Pacer>,
    follows: bool,
    /// The offset of the last record in its segment, and the bytes of the log that have been passed
    /// since the last write.
    offset: AtomicU64,
    passed_bytes: AtomicU64,
    has_failed: AtomicBool,
}

impl OutputPacer {
    /// For the log in `dir`. A command that `follows` it is not paced while it falls behind.
    pub fn new(dir: &Path, shard: ShardId, follows: bool) -> OutputPacer {
        OutputPacer {
            pacer: Pacer::of_output(writer_in(dir, shard), follows),
            follows,
            offset: AtomicU64::new(u64::MAX),
            passed_bytes: AtomicU64::new(0),
            has_failed: AtomicBool::new(false),
        }
    }

    /// Whether the writes to this regular file can be paced.
    pub fn can_pace(file: &File) -> bool {
        is_local(file)
    }

    /// Notes the next record of a command that follows the log. Its progress counts in the log's
    /// bytes: by those of its output, a tail that prints JSON would seem to gain on a faster log.
    #[inline]
    pub fn pass(&self, record: &Record) {
        if self.follows {
            let offset = record.record_ref().offset();
            let bytes = offset.saturating_sub(self.offset.load(Relaxed));
            self.offset.store(offset, Relaxed);
            // In a new segment, the distance from the last record is not known.
            let bytes = bytes.max(record.data().len() as u64);
            self.passed_bytes.store(self.passed_bytes.load(Relaxed) + bytes, Relaxed);
        }
    }

    /// The size that the next write should not exceed.
    pub fn write_bytes_max(&self) -> usize {
        self.pacer.write_bytes_max()
    }

    /// Counts a write of `bytes` to `file`, and waits for the disk if that completes a piece.
    ///
    /// # Errors
    ///
    /// The error of the writeback, which the file's next sync does not repeat.
    pub fn count_write(&self, file: &File, bytes: usize) -> io::Result<()> {
        let bytes = bytes as u64;
        let log_bytes = if self.follows { self.passed_bytes.swap(0, Relaxed) } else { bytes };
        let counted = self.pacer.count_write(bytes, log_bytes, || write_back(file));
        counted.inspect_err(|_| self.has_failed.store(true, Relaxed))
    }

    /// Whether a writeback has failed, so that no later sync proves the file durable.
    pub fn has_failed(&self) -> bool {
        self.has_failed.load(Relaxed)
    }
}
