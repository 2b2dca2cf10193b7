//! [`ReadAhead`] prefetches a file that is read sequentially. Linux only.
//!
//! Threads read chunks with direct I/O into reused buffers. A buffered read would fault in and copy
//! every page on the thread that also verifies checksums, which is slower than a fast disk.
//!
//! 1. Chunks serve only sequential reads from the start of the file. All other reads, and all reads
//!    after a chunk has failed, go to the file itself. So every error belongs to a read that the
//!    caller requested.
//! 2. At most [`LANES`] times [`CHUNKS`] chunks are in memory.
//! 3. A chunk may be older than the read that it serves, so the file must not change.
//!
//! Threading: any thread may read. The threads exit after the last chunk, or on drop.

use crate::sync::plain::Mutex;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::thread::{self, JoinHandle};

use crossbeam_channel::{Receiver, Sender, bounded};

use crate::error::Result;
use crate::io::{AlignedBuf, FileView, StorageFile};

const CHUNK_BYTES: usize = 512 << 10;

/// The number of threads. Thread `n` reads chunks `n`, `n + LANES` and so on.
const LANES: usize = 2;

/// Chunks per thread: it reads one while the caller verifies the other.
const CHUNKS: usize = 2;

/// A smaller file is not worth the threads.
const FILE_BYTES_MIN: u64 = 4 << 20;

/// A file that is read ahead.
#[derive(Debug)]
pub(super) struct ReadAhead<F> {
    file: F,
    stream: Mutex<Stream>,
}

/// The chunks in order.
#[derive(Debug)]
struct Stream {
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
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct Chunk {
    buf: AlignedBuf,
    len: usize,
}

impl<F: StorageFile> ReadAhead<F> {
    /// Starts prefetching the first `bytes` of `file` through `direct`, its direct I/O handle.
    /// `None` if the file is small or no thread can be started.
    pub(super) fn new(file: F, direct: &File, bytes: u64) -> Option<ReadAhead<F>> {
        if bytes < FILE_BYTES_MIN {
            return None;
        }
        let lanes = (0..LANES).map(|lane| Lane::new(lane, direct.try_clone()?, bytes));
        let lanes = lanes.collect::<io::Result<Vec<_>>>().ok()?;
        Some(ReadAhead { file, stream: Mutex::new(Stream { lanes, at: 0, current: None }) })
    }
}

impl Lane {
    fn new(lane: usize, direct: File, bytes: u64) -> io::Result<Lane> {
        let (filled, chunks) = bounded(CHUNKS);
        let (used, empty) = bounded(CHUNKS);
        let read = move || read_chunks(&direct, lane, bytes, &empty, &filled);
        let thread = thread::Builder::new().name("ringwal-reader".to_owned()).spawn(read)?;
        for _ in 0..CHUNKS {
            let _never_full = used.send(AlignedBuf::zeroed(CHUNK_BYTES));
        }
        Ok(Lane { chunks, used, thread: Some(thread) })
    }
}

/// Reads the chunks of a lane, until one cannot be read whole or the receiver is gone.
fn read_chunks(
    direct: &File,
    lane: usize,
    bytes: u64,
    empty: &Receiver<AlignedBuf>,
    filled: &Sender<Chunk>,
) {
    for offset in (0..bytes).step_by(CHUNK_BYTES).skip(lane).step_by(LANES) {
        let Ok(mut buf) = empty.recv() else { return };
        let wanted = usize::try_from(bytes - offset).unwrap_or(CHUNK_BYTES).min(CHUNK_BYTES);
        // Do not continue a short read: its remainder may be misaligned.
        let len = loop {
            match direct.read_at(&mut buf, offset) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                read => break read,
            }
        };
        if !matches!(len, Ok(len) if len >= wanted) {
            return;
        }
        if filled.send(Chunk { buf, len: wanted }).is_err() {
            return;
        }
    }
}

impl Stream {
    /// Serves a read at `offset` from the chunks; returns the number of bytes copied.
    fn read(&mut self, buf: &mut [u8], offset: u64) -> usize {
        if offset != self.at {
            return 0;
        }
        let mut filled = 0;
        while filled < buf.len() {
            let index = usize::try_from(self.at / CHUNK_BYTES as u64).unwrap_or(usize::MAX);
            let lane = &self.lanes[index % LANES];
            let chunk = match self.current.take() {
                Some(chunk) => chunk,
                None => match lane.chunks.recv() {
                    Ok(chunk) => chunk,
                    Err(_) => break,
                },
            };
            let from = (self.at % CHUNK_BYTES as u64) as usize;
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

impl<F> Drop for ReadAhead<F> {
    fn drop(&mut self) {
        let stream = self.stream.get_mut();
        let threads: Vec<_> =
            stream.lanes.drain(..).filter_map(|mut lane| lane.thread.take()).collect();
        for thread in threads {
            // The panic hook has reported any panic, which only cost speed.
            let _panicked = thread.join();
        }
    }
}

impl<F: StorageFile> FileView for ReadAhead<F> {
    fn inner(&self) -> &dyn StorageFile {
        &self.file
    }

    fn read(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        let mut stream = self.stream.lock();
        let filled = stream.read(buf, offset);
        drop(stream);
        if filled == buf.len() {
            return Ok(filled);
        }
        let rest = self.file.read_at(&mut buf[filled..], offset + filled as u64)?;
        Ok(filled + rest)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::error::Error;
    use crate::io::{Access, StdStorage, Storage};

    const LEN: usize = FILE_BYTES_MIN as usize + 7 * CHUNK_BYTES + 1234;
    const KEPT: usize = LEN - 3 * CHUNK_BYTES;

    fn content(len: usize) -> Vec<u8> {
        (0..len).map(|at| (at % 251) as u8).collect()
    }

    /// A prefetched file, or the plain file if direct I/O is unavailable.
    fn ahead(test: &str, storage: &StdStorage, len: usize) -> Arc<dyn StorageFile> {
        std::fs::write(storage.dir().join("file"), content(len)).unwrap();
        let file = storage.open("file", Access::Read).unwrap();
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
        std::fs::write(dir.path().join("file"), content(LEN)).unwrap();
        let storage = StdStorage::new(dir.path());
        let file = storage.open("file", Access::Write).unwrap();
        let Some(file) = file.read_ahead() else {
            skipped!("a_file_that_is_read_ahead: no direct I/O in {}", dir.path().display());
            return;
        };
        for refused in
            [file.write_at(b"x", 0), file.write_zeros(0, 1), file.set_bytes(0), file.sync()]
        {
            assert!(matches!(refused, Err(Error::ReadOnly)), "{refused:?}");
        }
        assert!(std::fs::read(dir.path().join("file")).unwrap() == content(LEN));
    }

    #[test]
    fn a_small_file_is_not_read_ahead() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("file"), content(FILE_BYTES_MIN as usize - 1)).unwrap();
        let storage = StdStorage::new(dir.path());
        assert!(storage.open("file", Access::Read).unwrap().read_ahead().is_none());
    }
}
