//! The baseline WAL for blocking threads: leader-based group commit with a mutex and two condition
//! variables.
//!
//! ```text
//! append: frame ─ join the open batch ─ leader? ── no: wait for the batch, or for the lead
//!                                          └ yes: take the batch ─ write, sync ─ wake its threads
//!                                                 and one of the next batch, which leads
//! ```
//!
//! 1. Batches are numbered, and one is written while the next is open. Two condition variables
//!    suffice: a waiter uses the one for the parity of its batch number.
//! 2. The leader does not hold the state lock while it writes.

use std::io::{self, ErrorKind};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

use crate::lab::measure::baseline::wal::file::{WalFile, frame};
use crate::output::exit::Failure;

pub(crate) struct Group {
    state: Mutex<State>,
    /// Only the leader locks it.
    file: Mutex<WalFile>,
    condvars: [Condvar; 2],
}

/// Concatenated framed records.
#[derive(Default)]
pub(crate) struct Frames {
    bytes: Vec<u8>,
    records: u64,
}

struct State {
    open: Frames,
    /// A recycled buffer for the next batch.
    spare: Frames,
    /// The number of the open batch.
    number: u64,
    /// All batches up to this one are durable.
    durable: u64,
    is_led: bool,
    /// The number of the last record.
    last: u64,
    failed: Option<(ErrorKind, String)>,
}

impl Frames {
    fn push(&mut self, record: &[u8]) -> io::Result<()> {
        self.bytes.extend_from_slice(&frame(record)?);
        self.bytes.extend_from_slice(record);
        self.records += 1;
        Ok(())
    }

    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.records = 0;
    }
}

impl Group {
    pub(crate) fn new(file: WalFile) -> Group {
        let state = State {
            open: Frames::default(),
            spare: Frames::default(),
            number: 1,
            durable: 0,
            is_led: false,
            last: 0,
            failed: None,
        };
        Group {
            state: Mutex::new(state),
            file: Mutex::new(file),
            condvars: [Condvar::new(), Condvar::new()],
        }
    }

    /// Appends a record and waits until it is durable. Returns its number, from 1.
    pub(crate) fn append(&self, record: &[u8]) -> Result<u64, Failure> {
        let frame = frame(record).map_err(|error| self.failure(error))?;
        self.join(|open| {
            open.bytes.extend_from_slice(&frame);
            open.bytes.extend_from_slice(record);
            open.records += 1;
        })
    }

    /// Adds a record to `frames`.
    pub(crate) fn push(&self, frames: &mut Frames, record: &[u8]) -> Result<(), Failure> {
        frames.push(record).map_err(|error| self.failure(error))
    }

    /// Appends records that become durable together. Returns the number of the last one.
    pub(crate) fn append_all(&self, frames: &Frames) -> Result<u64, Failure> {
        self.join(|open| {
            open.bytes.extend_from_slice(&frames.bytes);
            open.records += frames.records;
        })
    }

    fn join(&self, add: impl FnOnce(&mut Frames)) -> Result<u64, Failure> {
        let mut state = lock(&self.state);
        let before = state.open.records;
        add(&mut state.open);
        state.last += state.open.records - before;
        let (own, last) = (state.number, state.last);
        loop {
            if let Some((kind, what)) = &state.failed {
                return Err(self.failure(io::Error::new(*kind, what.clone())));
            }
            if state.durable >= own {
                return Ok(last);
            }
            if !state.is_led {
                break;
            }
            let condvar = &self.condvars[(own % 2) as usize];
            state = condvar.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        self.lead(state).map(|()| last)
    }

    /// Writes the open batch.
    fn lead(&self, mut state: MutexGuard<'_, State>) -> Result<(), Failure> {
        state.is_led = true;
        let own = state.number;
        state.number += 1;
        let spare = std::mem::take(&mut state.spare);
        let mut batch = std::mem::replace(&mut state.open, spare);
        drop(state);
        let written = lock(&self.file).append(&batch.bytes, batch.records);
        batch.clear();

        let mut state = lock(&self.state);
        state.spare = batch;
        state.is_led = false;
        match &written {
            Ok(()) => state.durable = own,
            Err(error) => state.failed = Some((error.kind(), error.to_string())),
        }
        drop(state);
        let [its, next] = [own % 2, (own + 1) % 2].map(|condvar| &self.condvars[condvar as usize]);
        its.notify_all();
        match written {
            Ok(()) => {
                next.notify_one();
                Ok(())
            }
            Err(error) => {
                next.notify_all();
                Err(self.failure(error))
            }
        }
    }

    fn failure(&self, error: io::Error) -> Failure {
        Failure::Raw(lock(&self.file).path().to_path_buf(), error)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    use std::sync::atomic::Ordering;

    use crate::lab::measure::baseline::wal::file::tests::records;

    #[test]
    fn threads_get_every_number_once_and_find_their_records_under_it() {
        const THREADS: u64 = 8;
        let each: u64 = support::short_or_full(15, 50);
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("hand");
        let file = WalFile::create(&path, 1000, true).unwrap();
        let written = file.written();
        let group = Group::new(file);
        let append = |thread: u64| {
            let one = |number| {
                let record = format!("{thread}:{number}");
                (group.append(record.as_bytes()).unwrap(), record.into_bytes())
            };
            (0..each).map(one).collect::<Vec<_>>()
        };
        let mut acked: Vec<(u64, Vec<u8>)> = std::thread::scope(|scope| {
            let threads: Vec<_> =
                (0..THREADS).map(|thread| scope.spawn(move || append(thread))).collect();
            threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
        });
        acked.sort();
        assert!(acked.iter().map(|(number, _)| *number).eq(1..=THREADS * each));
        assert!(acked.into_iter().map(|(_, record)| record).eq(records(&path)));
        assert!(written.batches.load(Ordering::Relaxed) <= THREADS * each);
        assert_eq!(written.records.load(Ordering::Relaxed), THREADS * each);
    }

    #[test]
    fn a_batch_gets_the_number_of_its_last_record() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("hand");
        let group = Group::new(WalFile::create(&path, 0, true).unwrap());
        let mut batch = Frames::default();
        for record in [b"one", b"two"] {
            batch.push(record).unwrap();
        }
        assert_eq!(group.append_all(&batch).unwrap(), 2);
        batch.clear();
        batch.push(b"six").unwrap();
        assert_eq!(group.append_all(&batch).unwrap(), 3);
        assert_eq!(records(&path), [b"one", b"two", b"six"]);
    }

    #[test]
    fn a_failed_write_reaches_all_waiters_and_nothing_is_acknowledged_after_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("hand");
        let mut file = WalFile::create(&path, 1000, true).unwrap();
        file.append(&[frame(b"one").unwrap().as_slice(), b"one"].concat(), 1).unwrap();
        file.break_writes();
        let group = Group::new(file);
        std::thread::scope(|scope| {
            let threads: Vec<_> = (0..8).map(|_| scope.spawn(|| group.append(b"two"))).collect();
            for thread in threads {
                let told = thread.join().unwrap();
                assert_matches!(&told, Err(Failure::Raw(named, _)) if *named == path);
            }
        });
        assert!(group.append(b"two").is_err());
        assert_eq!(records(&path), [b"one"]);
    }
}
