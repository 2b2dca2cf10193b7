//! The baseline: a minimal group-commit log. Records have a length and a CRC-32C, and go to one
//! zero-filled file with `pwrite` and `fdatasync`. Threads elect a leader for each batch. Tasks send
//! their records to a writer thread.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};

use anyhow::{Context, Result, ensure};
use tokio::sync::{mpsc, oneshot};

use crate::records::Ledger;

/// The file is rewound between slices once half of it is used.
const FILE_MIB: u64 = 384;

type Request = (Vec<u8>, oneshot::Sender<()>);

#[derive(Clone)]
pub struct Baseline {
    shared: Arc<Shared>,
    requests: mpsc::Sender<Request>,
}

struct Shared {
    file: File,
    state: Mutex<State>,
    /// The waiters of even and of odd batches.
    synced: [Condvar; 2],
}

#[derive(Default)]
struct State {
    /// The frames of the open batch.
    frames: Vec<u8>,
    /// The numbers of batches that were started and completed.
    started: u64,
    completed: u64,
    has_failed: bool,
    /// The offsets of the first unverified record and of the next batch.
    verified: u64,
    end: u64,
}

impl Baseline {
    pub fn open(path: &Path, is_async: bool) -> Result<Baseline> {
        let (file, zeros) = (File::create_new(path)?, vec![0; 1 << 20]);
        (0..FILE_MIB).try_for_each(|mib| file.write_all_at(&zeros, mib << 20))?;
        file.sync_all()?;
        let shared = Arc::new(Shared { file, state: Mutex::default(), synced: Default::default() });
        let (requests, received) = mpsc::channel(65_536);
        if is_async {
            let shared = Arc::clone(&shared);
            std::thread::spawn(move || shared.serve(received));
        }
        Ok(Baseline { shared, requests })
    }

    pub fn append(&self, record: &[u8]) -> Result<()> {
        let (shared, head) = (&*self.shared, head(record));
        let mut state = shared.lock();
        state.frames.extend_from_slice(&head);
        state.frames.extend_from_slice(record);
        let batch = state.started + 1;
        while state.completed < batch {
            if state.started > state.completed {
                state = shared.synced[batch as usize % 2].wait(state).expect("no thread panics");
                continue;
            }
            state.started += 1;
            let frames = std::mem::take(&mut state.frames);
            drop(state);
            let written = shared.write(&frames);
            state = shared.lock();
            state.completed += 1;
            state.has_failed |= written.is_err();
            let has_failed = state.has_failed;
            drop(state);
            // Wake the next leader first, so that the disk works while the others wake up.
            shared.synced[(batch as usize + 1) % 2].notify_one();
            shared.synced[batch as usize % 2].notify_all();
            ensure!(!has_failed, "a write or sync failed: {written:?}");
            return Ok(());
        }
        ensure!(!state.has_failed, "a write or sync failed");
        Ok(())
    }

    pub async fn append_async(&self, record: &[u8]) -> Result<()> {
        let (acknowledge, acknowledged) = oneshot::channel();
        self.requests.send((record.to_vec(), acknowledge)).await?;
        acknowledged.await.context("a write or sync failed")
    }

    pub fn recycle(&self, ledger: &mut Ledger) -> Result<()> {
        let mut state = self.shared.lock();
        let mut frames = vec![0; (state.end - state.verified) as usize];
        self.shared.file.read_exact_at(&mut frames, state.verified)?;
        let mut rest = &frames[..];
        while let Some((found, after)) = rest.split_first_chunk::<8>() {
            let len = u32::from_le_bytes(found[..4].try_into()?) as usize;
            let record;
            (record, rest) = after.split_at_checked(len).context("a record is cut short")?;
            ensure!(*found == head(record), "a checksum is wrong");
            ledger.verify(record)?;
        }
        if state.end > (FILE_MIB << 20) / 2 {
            state.end = 0;
        }
        state.verified = state.end;
        Ok(())
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no thread panics")
    }

    fn write(&self, frames: &[u8]) -> std::io::Result<()> {
        let mut state = self.lock();
        let offset = state.end;
        state.end += frames.len() as u64;
        drop(state);
        self.file.write_all_at(frames, offset)?;
        self.file.sync_data()
    }

    /// The writer thread. After an error it drops the channel, which fails every task.
    fn serve(&self, mut received: mpsc::Receiver<Request>) -> std::io::Result<()> {
        let (mut batch, mut frames) = (Vec::new(), Vec::new());
        while received.blocking_recv_many(&mut batch, 65_536) > 0 {
            frames.clear();
            for (record, _) in &batch {
                frames.extend_from_slice(&head(record));
                frames.extend_from_slice(record);
            }
            self.write(&frames)?;
            batch.drain(..).for_each(|(_, acknowledge)| _ = acknowledge.send(()));
        }
        Ok(())
    }
}

fn head(record: &[u8]) -> [u8; 8] {
    (u64::from(crc32c::crc32c(record)) << 32 | record.len() as u64).to_le_bytes()
}
