//! The log that a user would write: one thread writes all waiting records, syncs, and repeats.
//!
//! Unlike the baseline WAL of `ringwal bench`, it uses direct I/O from huge pages, and allocates
//! nothing for a record, so it can also ingest at the speed of the disk.
//!
//! ```text
//! batch: | bytes u32 | first seq u64 | length u32 | crc32c u32 | record | ... | padding |
//! ```
//!
//! The sequence number tells a batch from the stale ones in a reused file.

pub(super) mod files;
#[cfg(ringwal_uring)]
pub(super) mod linked;

use std::fs::File;
use std::future::poll_fn;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::task::{Poll, Waker};
use std::thread::{self, JoinHandle};
use std::time::Duration;
use std::{io, mem};

use ringwal::io::AlignedBuf;

use crate::files::prepared_file;
use crate::loads::load::BLOCK_BYTES;
use crate::records::INGEST_WINDOW_BYTES;
use crate::rounds::{Outcome, Samples, seconds};

use files::{FILE_BYTES, FIRST_FILE, Output, Recycler, open_direct, write_and_sync};

const HEADER_BYTES: usize = 12;
const FRAME_BYTES: usize = 8;
/// There is no backpressure, so a buffer holds all that any load has in flight.
const BUFFER_BYTES: usize = INGEST_WINDOW_BYTES + (4 << 20);

/// Makes bytes durable at an offset of a file. Only the writer thread calls it.
pub(super) type WriteAndSync = fn(&File, &[u8], u64) -> io::Result<()>;

pub(super) struct HandWritten {
    shared: Arc<Shared>,
    writer: JoinHandle<()>,
    /// `None` if the log has one file.
    recycler: Option<Recycler>,
    dir: PathBuf,
}

struct Shared {
    state: Mutex<State>,
    submitted: Condvar,
    synced: Condvar,
    /// The last record of the last batch that has ended, so that a woken task takes no lock.
    ended_seq: AtomicU64,
}

struct State {
    batch: AlignedBuf,
    batch_bytes: usize,
    /// The tasks that wait for `batch`.
    wakers: Vec<Waker>,
    submitted_seq: u64,
    durable_seq: u64,
    failure: Option<String>,
    is_closed: bool,
}

impl HandWritten {
    /// A log that cannot be truncated. The caller has prepared its [`FIRST_FILE`].
    pub(super) fn with_one_file(dir: &Path, write: WriteAndSync) -> Outcome<HandWritten> {
        Ok(HandWritten::start(dir, Output::open(dir, None, write)?, None))
    }

    /// A log that preallocates its files, and reuses those that a truncation frees.
    pub(super) fn with_reused_files(dir: &Path) -> Outcome<HandWritten> {
        files::preallocate(dir, FIRST_FILE, FILE_BYTES)?;
        let (recycler, spares) = Recycler::start(dir);
        let output = Output::open(dir, Some(spares), write_and_sync)?;
        Ok(HandWritten::start(dir, output, Some(recycler)))
    }

    fn start(dir: &Path, output: Output, recycler: Option<Recycler>) -> HandWritten {
        let state = Mutex::new(State {
            batch: resident_buffer(),
            batch_bytes: HEADER_BYTES,
            wakers: Vec::new(),
            submitted_seq: 0,
            durable_seq: 0,
            failure: None,
            is_closed: false,
        });
        let (submitted, synced) = (Condvar::new(), Condvar::new());
        let shared = Arc::new(Shared { state, submitted, synced, ended_seq: AtomicU64::new(0) });
        let for_writer = Arc::clone(&shared);
        let writer = thread::spawn(move || for_writer.write_batches(output));
        HandWritten { shared, writer, recycler, dir: dir.to_owned() }
    }

    /// Returns the record's sequence number. `waker` is woken once its batch has ended.
    pub(super) fn submit(&self, record: &[u8], waker: Option<Waker>) -> u64 {
        let crc = crc32c::crc32c(record);
        let mut state = self.shared.lock();
        let at = state.batch_bytes;
        let framed = &mut state.batch[at..at + FRAME_BYTES + record.len()];
        framed[..4].copy_from_slice(&(record.len() as u32).to_le_bytes());
        framed[4..FRAME_BYTES].copy_from_slice(&crc.to_le_bytes());
        framed[FRAME_BYTES..].copy_from_slice(record);
        state.batch_bytes += FRAME_BYTES + record.len();
        state.submitted_seq += 1;
        state.wakers.extend(waker);
        if at == HEADER_BYTES {
            self.shared.submitted.notify_one();
        }
        state.submitted_seq
    }

    /// Waits until the record's batch has ended. If that has failed, the verification fails too.
    pub(super) async fn append_async(&self, record: &[u8]) {
        let mut submitted = None;
        let poll = poll_fn(|context| {
            let submit = || self.submit(record, Some(context.waker().clone()));
            let seq = *submitted.get_or_insert_with(submit);
            let has_ended = self.shared.ended_seq.load(Ordering::Acquire) >= seq;
            if has_ended { Poll::Ready(()) } else { Poll::Pending }
        });
        poll.await;
    }

    pub(super) fn wait(&self, seq: u64) -> Outcome<()> {
        let mut state = self.shared.lock();
        while state.durable_seq < seq {
            if let Some(error) = &state.failure {
                return Err(format!("{}: {error}", self.dir.display()).into());
            }
            state = self.shared.synced.wait(state).expect("no thread panics");
        }
        Ok(())
    }

    /// Frees the files before that of the last durable record, and returns that record's number.
    pub(super) fn truncate(&self) -> Outcome<u64> {
        let recycler = self.recycler.as_ref().expect("only a log with reused files is truncated");
        let seq = self.shared.lock().durable_seq;
        recycler.free_before(&self.dir, seq)?;
        Ok(seq)
    }

    /// Passes the records that remain to `each`, and returns their size in the files. Like a
    /// recovery, this finds them from the directory alone.
    pub(super) fn close_and_read(self, mut each: impl FnMut(&[u8])) -> Outcome<usize> {
        self.shared.lock().is_closed = true;
        self.shared.submitted.notify_one();
        self.writer.join().expect("the writer does not panic");
        if let Some(recycler) = self.recycler {
            recycler.join();
        }
        let mut bytes = 0;
        for first_seq in files::first_seqs(&self.dir)? {
            bytes += read_batches(&files::path(&self.dir, first_seq), first_seq, &mut each)?;
        }
        Ok(bytes)
    }
}

/// Passes a file's records to `each`, and returns the offset after its last batch.
fn read_batches(path: &Path, mut next_seq: u64, mut each: impl FnMut(&[u8])) -> Outcome<usize> {
    let word = |bytes: &[u8]| u32::from_le_bytes(*bytes.first_chunk().expect("it is whole"));
    let file = File::open(path)?;
    let file_bytes = file.metadata()?.len() as usize;
    let mut batch = Vec::new();
    let mut offset = 0;
    while offset < file_bytes {
        let mut header = [0; HEADER_BYTES];
        file.read_exact_at(&mut header, offset as u64)?;
        if header[4..] != next_seq.to_le_bytes() {
            break;
        }
        batch.resize(word(&header) as usize, 0);
        file.read_exact_at(&mut batch, offset as u64)?;
        let mut frames = &batch[HEADER_BYTES..];
        while !frames.is_empty() {
            let (record, rest) = frames[FRAME_BYTES..].split_at(word(frames) as usize);
            assert_eq!(crc32c::crc32c(record), word(&frames[4..]));
            each(record);
            next_seq += 1;
            frames = rest;
        }
        offset += batch.len().next_multiple_of(BLOCK_BYTES);
    }
    Ok(offset)
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no thread panics")
    }

    fn write_batches(&self, mut output: Output) {
        let is_idle = |state: &mut State| state.batch_bytes == HEADER_BYTES && !state.is_closed;
        let (mut batch, mut wakers) = (resident_buffer(), Vec::new());
        loop {
            let mut state =
                self.submitted.wait_while(self.lock(), is_idle).expect("no thread panics");
            if state.is_closed {
                return;
            }
            mem::swap(&mut state.batch, &mut batch);
            mem::swap(&mut state.wakers, &mut wakers);
            let bytes = mem::replace(&mut state.batch_bytes, HEADER_BYTES);
            let first_seq = state.durable_seq + 1;
            let (last_seq, has_failed) = (state.submitted_seq, state.failure.is_some());
            drop(state);

            batch[..4].copy_from_slice(&(bytes as u32).to_le_bytes());
            batch[4..HEADER_BYTES].copy_from_slice(&first_seq.to_le_bytes());
            if !has_failed {
                match output.commit(&batch[..bytes.next_multiple_of(BLOCK_BYTES)], first_seq) {
                    Ok(()) => self.lock().durable_seq = last_seq,
                    Err(error) => self.lock().failure = Some(error.to_string()),
                }
            }
            self.ended_seq.store(last_seq, Ordering::Release);
            self.synced.notify_all();
            wakers.drain(..).for_each(Waker::wake);
        }
    }
}

/// The median time to write and sync one block of a prepared file.
pub(super) fn sync_time(dir: &Path) -> Outcome<Duration> {
    const BLOCKS: usize = 201;
    let file = open_direct(&prepared_file(dir, "syncs", BLOCKS * BLOCK_BYTES)?)?;
    let block = &resident_buffer()[..BLOCK_BYTES];
    let time = |nth| seconds(|| Ok(write_and_sync(&file, block, (nth * BLOCK_BYTES) as u64)?));
    let times = Samples((0..BLOCKS).map(time).collect::<Outcome<_>>()?);
    Ok(Duration::from_secs_f64(times.median()))
}

/// A buffer that causes no page faults during the measurement.
fn resident_buffer() -> AlignedBuf {
    let mut buffer = AlignedBuf::zeroed_huge(BUFFER_BYTES);
    buffer.fill(1);
    buffer
}
