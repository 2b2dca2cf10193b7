//! The log that a user would write: one thread writes all waiting records, syncs, and repeats.
//!
//! Unlike the baseline WAL of `ringwal bench`, it uses direct I/O from huge pages, and allocates
//! nothing for a record, so it can also ingest at the speed of the disk.
//!
//! ```text
//! batch: | bytes u32 | length u32 | crc32c u32 | record | length | ... | padding to a block |
//! ```

use std::fs::File;
use std::io::{self, Read};
use std::mem;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use ringwal::io::AlignedBuf;

use crate::files::prepared_file;
use crate::loads::load::{BLOCK_BYTES, INGEST_WINDOW_BYTES};
use crate::rounds::{Outcome, Samples, seconds};

const HEADER_BYTES: usize = 4;
const FRAME_BYTES: usize = 8;
/// There is no backpressure, so a buffer holds all that any load has in flight.
const BUFFER_BYTES: usize = INGEST_WINDOW_BYTES + (4 << 20);

pub(super) struct HandWritten {
    shared: Arc<Shared>,
    /// Returns the offset after its last write.
    writer: JoinHandle<usize>,
    path: PathBuf,
}

struct Shared {
    state: Mutex<State>,
    submitted: Condvar,
    synced: Condvar,
}

struct State {
    batch: AlignedBuf,
    batch_bytes: usize,
    submitted_seq: u64,
    durable_seq: u64,
    failure: Option<io::Error>,
    is_closed: bool,
}

impl HandWritten {
    /// A batch that would end after `wrap_bytes` goes to the start of the file.
    pub(super) fn open(path: PathBuf, wrap_bytes: usize) -> Outcome<HandWritten> {
        let file = open_direct(&path)?;
        let state = Mutex::new(State {
            batch: resident_buffer(),
            batch_bytes: HEADER_BYTES,
            submitted_seq: 0,
            durable_seq: 0,
            failure: None,
            is_closed: false,
        });
        let shared = Arc::new(Shared { state, submitted: Condvar::new(), synced: Condvar::new() });
        let for_writer = Arc::clone(&shared);
        let writer = thread::spawn(move || for_writer.write_batches(&file, wrap_bytes));
        Ok(HandWritten { shared, writer, path })
    }

    /// Returns the record's sequence number.
    pub(super) fn submit(&self, record: &[u8]) -> u64 {
        let crc = crc32c::crc32c(record);
        let mut state = self.shared.lock();
        let at = state.batch_bytes;
        let framed = &mut state.batch[at..at + FRAME_BYTES + record.len()];
        framed[..4].copy_from_slice(&(record.len() as u32).to_le_bytes());
        framed[4..FRAME_BYTES].copy_from_slice(&crc.to_le_bytes());
        framed[FRAME_BYTES..].copy_from_slice(record);
        state.batch_bytes += FRAME_BYTES + record.len();
        state.submitted_seq += 1;
        if at == HEADER_BYTES {
            self.shared.submitted.notify_one();
        }
        state.submitted_seq
    }

    pub(super) fn wait(&self, seq: u64) -> Outcome<()> {
        let mut state = self.shared.lock();
        while state.durable_seq < seq {
            if let Some(error) = &state.failure {
                return Err(format!("{}: {error}", self.path.display()).into());
            }
            state = self.shared.synced.wait(state).expect("no thread panics");
        }
        Ok(())
    }

    /// Passes the records since the last wrap to `each`, and returns their size in the file.
    pub(super) fn close_and_read(self, mut each: impl FnMut(&[u8])) -> Outcome<usize> {
        self.shared.lock().is_closed = true;
        self.shared.submitted.notify_one();
        let mut bytes = vec![0; self.writer.join().expect("the writer does not panic")];
        File::open(&self.path)?.read_exact(&mut bytes)?;
        let word = |at: usize| u32::from_le_bytes(*bytes[at..].first_chunk().expect("it is whole"));
        let mut at = 0;
        while at < bytes.len() {
            let batch_end = at + word(at) as usize;
            at += HEADER_BYTES;
            while at < batch_end {
                let record = &bytes[at + FRAME_BYTES..][..word(at) as usize];
                assert_eq!(crc32c::crc32c(record), word(at + 4));
                each(record);
                at += FRAME_BYTES + record.len();
            }
            at = at.next_multiple_of(BLOCK_BYTES);
        }
        Ok(bytes.len())
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no thread panics")
    }

    fn write_batches(&self, file: &File, wrap_bytes: usize) -> usize {
        let is_idle = |state: &mut State| state.batch_bytes == HEADER_BYTES && !state.is_closed;
        let mut batch = resident_buffer();
        let mut offset = 0;
        loop {
            let mut state =
                self.submitted.wait_while(self.lock(), is_idle).expect("no thread panics");
            if state.is_closed || state.failure.is_some() {
                return offset;
            }
            mem::swap(&mut state.batch, &mut batch);
            let bytes = mem::replace(&mut state.batch_bytes, HEADER_BYTES);
            let last_seq = state.submitted_seq;
            drop(state);

            batch[..HEADER_BYTES].copy_from_slice(&(bytes as u32).to_le_bytes());
            let padded = &batch[..bytes.next_multiple_of(BLOCK_BYTES)];
            if offset + padded.len() > wrap_bytes {
                offset = 0;
            }
            match write_and_sync(file, padded, offset) {
                Ok(()) => self.lock().durable_seq = last_seq,
                Err(error) => self.lock().failure = Some(error),
            }
            self.synced.notify_all();
            offset += padded.len();
        }
    }
}

/// The median time to write and sync one block of a prepared file.
pub(super) fn sync_time(dir: &Path) -> Outcome<Duration> {
    const BLOCKS: usize = 201;
    let file = open_direct(&prepared_file(dir, "syncs", BLOCKS * BLOCK_BYTES)?)?;
    let block = &resident_buffer()[..BLOCK_BYTES];
    let time = |nth| seconds(|| Ok(write_and_sync(&file, block, nth * BLOCK_BYTES)?));
    let times = Samples((0..BLOCKS).map(time).collect::<Outcome<_>>()?);
    Ok(Duration::from_secs_f64(times.median()))
}

fn open_direct(path: &Path) -> io::Result<File> {
    File::options().write(true).custom_flags(libc::O_DIRECT).open(path)
}

fn write_and_sync(file: &File, bytes: &[u8], offset: usize) -> io::Result<()> {
    file.write_all_at(bytes, offset as u64)?;
    file.sync_data()
}

/// A buffer that causes no page faults during the measurement.
fn resident_buffer() -> AlignedBuf {
    let mut buffer = AlignedBuf::zeroed_huge(BUFFER_BYTES);
    buffer.fill(1);
    buffer
}
