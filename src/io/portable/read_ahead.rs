//! [`ReadAhead`] prefetches a file that is read sequentially. Linux only.
//!
//! Threads read chunks with direct I/O into reused buffers. A buffered read would fault in and copy
//! every page on the thread that also verifies checksums, which is slower than a fast disk.
//!
//! 1. Chunks serve only sequential reads from the start of the file. All other reads, and all reads
//!    after a chunk has failed, go to the file itself. So every error belongs to a read that the
//!    caller requested.
//! 2. A file has 2 MiB of chunks, or 8 MiB if it is one of the [`WIDE_FILES_MAX`].
//! 3. A chunk may be older than the read that it serves, so the file must not change.
//! 4. The threads evict nothing. A caller that needs the bytes of the disk evicts the file first.
//!
//! Threading: any thread may read. The threads exit after the last chunk, or on drop.

use crate::sync::plain::Mutex;
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};

use crossbeam_channel::{Receiver, Sender, bounded};

use crate::error::Result;
use crate::io::portable::uncached::{DirectReads, read_blocks};
use crate::io::{AlignedBuf, FileView, StorageFile};
use crate::random::random_bytes;
use crate::sys::{self, has_memory_limit};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Shape {
    /// The number of threads. Thread `n` reads chunks `n`, `n + lanes` and so on.
    lanes: usize,
    chunk_bytes: usize,
}

const NARROW: Shape = Shape { lanes: 2, chunk_bytes: 512 << 10 };

/// The chunks of a lane fill one huge page, so that each read is one piece of memory for the disk.
const WIDE: Shape = Shape { lanes: 4, chunk_bytes: 1 << 20 };

/// A file up to this size is not worth zeroing the huge pages.
const NARROW_BYTES_MAX: u64 = 16 << 20;

/// How many files a process reads in the wide shape at once. Logs that open together keep the disk
/// busy without it.
const WIDE_FILES_MAX: usize = 4;
static WIDE_FILES: AtomicUsize = AtomicUsize::new(0);

/// Chunks per thread: it reads one while the caller verifies the other.
const CHUNKS: usize = 2;

/// A smaller file is not worth the threads.
const FILE_BYTES_MIN: u64 = 4 << 20;

/// A file counts as cached if this many evenly spaced pages are.
const CACHE_SAMPLES: u64 = 8;

/// A file that is read ahead.
#[derive(Debug)]
pub(super) struct ReadAhead<F> {
    file: F,
    stream: Mutex<Stream>,
}

/// The chunks in order.
#[derive(Debug)]
struct Stream {
    shape: Shape,
    lanes: Vec<Lane>,
    /// The offset of the next sequential read.
    at: u64,
    /// The chunk with the bytes at that offset, if it was received.
    current: Option<Chunk>,
}

#[derive(Debug)]
struct Lane {
    chunks: Receiver<Chunk>,
    used: Sender<AlignedBuf>,
    thread: JoinHandle<()>,
}

#[derive(Debug)]
struct Chunk {
    buf: AlignedBuf,
    len: usize,
}

impl<F: StorageFile> ReadAhead<F> {
    /// Starts prefetching the first `bytes` of `file` through `direct`, its direct I/O handle.
    /// `None` if a thread cannot be started.
    pub(super) fn new(file: F, direct: &File, bytes: u64) -> Option<ReadAhead<F>> {
        let direct = Arc::new(direct.try_clone().ok()?);
        let mut stream = Stream::new(bytes);
        for lane in 0..stream.shape.lanes {
            stream.lanes.push(Lane::new(stream.shape, lane, Arc::clone(&direct), bytes).ok()?);
        }
        Some(ReadAhead { file, stream: Mutex::new(stream) })
    }

    /// Reads from the chunks, and with `read_rest` what they do not serve.
    fn read_with(
        &self,
        read_rest: fn(&F, &mut [u8], u64) -> Result<usize>,
        buf: &mut [u8],
        offset: u64,
    ) -> Result<usize> {
        let filled = self.stream.lock().read(buf, offset);
        if filled == buf.len() {
            return Ok(filled);
        }
        Ok(filled + read_rest(&self.file, &mut buf[filled..], offset + filled as u64)?)
    }
}

/// Whether a file of `bytes` is large, and not in the page cache, which direct reads would ignore.
pub(super) fn is_worth_reading_ahead(file: &File, bytes: u64) -> bool {
    if bytes < FILE_BYTES_MIN {
        return false;
    }
    let step = bytes / CACHE_SAMPLES;
    // A sample that misses may load its page. At fixed offsets, a few restarts would make a cold
    // file look cached.
    let first = random_bytes().map_or(0, u64::from_le_bytes) % step;
    !(0..CACHE_SAMPLES).all(|index| sys::is_cached(file, first + index * step))
}

impl Lane {
    fn new(shape: Shape, lane: usize, direct: Arc<File>, bytes: u64) -> io::Result<Lane> {
        let unit = DirectReads::of(&direct)?.unit.min(shape.chunk_bytes);
        let (filled, chunks) = bounded(CHUNKS);
        let (used, empty) = bounded(CHUNKS);
        let offsets = (0..bytes).step_by(shape.chunk_bytes).skip(lane).step_by(shape.lanes);
        let read = move || read_chunks(&direct, offsets, bytes, &empty, &filled);
        let thread = thread::Builder::new().name("ringwal-reader".to_owned()).spawn(read)?;
        let buffers = if shape == WIDE {
            AlignedBuf::in_huge_pages(shape.chunk_bytes)
        } else {
            (0..CHUNKS).map(|_| AlignedBuf::aligned_to(shape.chunk_bytes, unit)).collect()
        };
        assert_eq!(buffers.len(), CHUNKS, "the channel has space for all buffers");
        for buf in buffers {
            let _ended = used.send(buf);
        }
        Ok(Lane { chunks, used, thread })
    }
}

/// Reads the chunks of a lane, until one cannot be read whole or the receiver is gone.
fn read_chunks(
    direct: &File,
    offsets: impl Iterator<Item = u64>,
    bytes: u64,
    empty: &Receiver<AlignedBuf>,
    filled: &Sender<Chunk>,
) {
    for offset in offsets {
        let Ok(mut buf) = empty.recv() else { return };
        let wanted = (bytes - offset).min(buf.len() as u64) as usize;
        // Do not continue a short read: its remainder may be misaligned.
        let len = read_blocks(direct, &mut buf, offset);
        if !matches!(len, Ok(len) if len >= wanted) {
            return;
        }
        if filled.send(Chunk { buf, len: wanted }).is_err() {
            return;
        }
    }
}

impl Stream {
    /// A stream for a file of `bytes`, still without its lanes.
    fn new(bytes: u64) -> Stream {
        let one_more = |files| (files < WIDE_FILES_MAX).then_some(files + 1);
        // Under a limit, trying the allocation would not do: if it succeeded, the replay might lack
        // that memory, and abort the process.
        let is_wide = bytes > NARROW_BYTES_MAX
            && !has_memory_limit()
            && WIDE_FILES.try_update(Ordering::Relaxed, Ordering::Relaxed, one_more).is_ok();
        let shape = if is_wide { WIDE } else { NARROW };
        Stream { shape, lanes: Vec::new(), at: 0, current: None }
    }

    /// Serves a read at `offset` from the chunks; returns the number of bytes copied.
    fn read(&mut self, buf: &mut [u8], offset: u64) -> usize {
        if offset != self.at {
            return 0;
        }
        let chunk_bytes = self.shape.chunk_bytes as u64;
        let mut filled = 0;
        while filled < buf.len() {
            let index = usize::try_from(self.at / chunk_bytes).unwrap_or(usize::MAX);
            let lane = &self.lanes[index % self.shape.lanes];
            let chunk = match self.current.take() {
                Some(chunk) => chunk,
                None => match lane.chunks.recv() {
                    Ok(chunk) => chunk,
                    Err(_) => break,
                },
            };
            let from = (self.at % chunk_bytes) as usize;
            let rest = chunk.buf[..chunk.len].get(from..).unwrap_or(&[]);
            let len = rest.len().min(buf.len() - filled);
            buf[filled..filled + len].copy_from_slice(&rest[..len]);
            filled += len;
            self.at += len as u64;
            if from + len < chunk.len {
                self.current = Some(chunk);
            } else {
                // Fails once the thread has read its last chunk and ended.
                let _ended = lane.used.send(chunk.buf);
            }
        }
        filled
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        // The threads must be gone before the log starts its own, which may reach a limit.
        let threads: Vec<_> = self.lanes.drain(..).map(|lane| lane.thread).collect();
        for thread in threads {
            // The panic hook has reported any panic, which only cost speed.
            let _panicked = thread.join();
        }
        if self.shape == WIDE {
            WIDE_FILES.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl<F: StorageFile> FileView for ReadAhead<F> {
    fn inner(&self) -> &dyn StorageFile {
        &self.file
    }

    fn read(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        self.read_with(F::read_at, buf, offset)
    }

    fn read_uncached(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        self.read_with(F::read_uncached_at, buf, offset)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::error::Error;
    use crate::io::{Access, StdStorage, Storage};

    const CHUNK_BYTES: usize = NARROW.chunk_bytes;
    const LEN: usize = FILE_BYTES_MIN as usize + 7 * CHUNK_BYTES + 1234;
    const KEPT: usize = LEN - 3 * CHUNK_BYTES;

    fn content(len: usize) -> Vec<u8> {
        (0..len).map(|at| (at % 251) as u8).collect()
    }

    fn cold_file(storage: &StdStorage, len: usize) -> Box<dyn StorageFile> {
        let file = storage.open("file", Access::Create).unwrap();
        file.write_at(&content(len), 0).unwrap();
        file.sync().unwrap();
        file.drop_cache();
        file
    }

    /// A prefetched file, or the plain file if direct I/O is unavailable.
    fn ahead(test: &str, storage: &StdStorage, len: usize) -> Arc<dyn StorageFile> {
        let file = cold_file(storage, len);
        file.read_ahead().unwrap_or_else(|| {
            skipped!("{test} ahead: no direct I/O in {}", storage.dir().display());
            Arc::from(file)
        })
    }

    #[test]
    fn reads_that_follow_one_another_give_the_whole_file() {
        let expected = content(LEN);
        for step in [64, 4096, CHUNK_BYTES, 3 * CHUNK_BYTES + 7] {
            let dir = tempfile::tempdir().unwrap();
            let storage = StdStorage::new(dir.path());
            let file = ahead("reads_that_follow_one_another", &storage, LEN);
            let (mut bytes, mut buf) = (Vec::new(), vec![0; step]);
            loop {
                let read = file.read_at(&mut buf, bytes.len() as u64).unwrap();
                bytes.extend_from_slice(&buf[..read]);
                if read < step {
                    break;
                }
            }
            assert!(bytes == expected, "in steps of {step}");
            assert_eq!(file.read_at(&mut buf, LEN as u64).unwrap(), 0);
        }
    }

    #[test]
    fn other_reads_go_to_the_file_and_the_sequence_goes_on() {
        let (dir, expected) = (tempfile::tempdir().unwrap(), content(LEN));
        let storage = StdStorage::new(dir.path());
        let file = ahead("other_reads_go_to_the_file", &storage, LEN);
        let mut buf = vec![0; 2 * CHUNK_BYTES];
        for at in [0, 5, 3 * CHUNK_BYTES, 2 * CHUNK_BYTES, 4 * CHUNK_BYTES, LEN - 10, 0] {
            let read = file.read_at(&mut buf, at as u64).unwrap();
            assert_eq!(read, buf.len().min(LEN - at));
            assert!(buf[..read] == expected[at..at + read], "at {at}");
        }
    }

    #[test]
    fn what_cannot_be_read_ahead_is_read_when_it_is_asked_for() {
        let dir = tempfile::tempdir().unwrap();
        let storage = StdStorage::new(dir.path());
        let file = ahead("what_cannot_be_read_ahead", &storage, LEN);
        let mut buf = vec![0; CHUNK_BYTES];
        file.read_at(&mut buf, 0).unwrap();
        let shorter = std::fs::OpenOptions::new().write(true).open(dir.path().join("file"));
        shorter.unwrap().set_len(KEPT as u64).unwrap();
        let mut read = buf.len();
        while let len @ 1.. = file.read_at(&mut buf, read as u64).unwrap() {
            assert!(buf[..len] == content(LEN)[read..read + len]);
            read += len;
        }
        assert_eq!(read, KEPT);
    }

    #[test]
    fn a_file_that_is_read_ahead_cannot_be_changed() {
        let dir = tempfile::tempdir().unwrap();
        let file = cold_file(&StdStorage::new(dir.path()), LEN);
        let Some(file) = file.read_ahead() else {
            skipped!("a_file_that_is_read_ahead: no direct I/O in {}", dir.path().display());
            return;
        };
        for refused in
            [file.write_at(b"x", 0), file.write_zeros(0, 1), file.set_bytes(0), file.sync()]
        {
            assert_matches!(refused, Err(Error::ReadOnly));
        }
        assert!(std::fs::read(dir.path().join("file")).unwrap() == content(LEN));
    }

    #[test]
    fn of_a_hundred_files_at_once_only_a_few_get_huge_pages() {
        let streams: Vec<_> = (0..100).map(|_| Stream::new(32 << 20)).collect();
        assert!(streams.iter().filter(|it| it.shape == WIDE).count() <= WIDE_FILES_MAX);
    }

    #[test]
    fn a_small_file_is_not_read_ahead() {
        let dir = tempfile::tempdir().unwrap();
        let file = cold_file(&StdStorage::new(dir.path()), FILE_BYTES_MIN as usize - 1);
        assert!(file.read_ahead().is_none());
    }
}
