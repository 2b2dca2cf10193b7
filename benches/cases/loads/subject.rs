//! One of the compared logs: prepares its files, numbers its records, and verifies them.
//!
//! For small records, each log gets one zero-filled file that lasts for the round. Ingest includes
//! rotation and truncation, so there ringwal has its default options, the hand-written log reuses
//! its files, and all logs ingest [`WARM_UP_BYTES`] before the first slice.

use std::sync::atomic::{AtomicU64, Ordering};

use ringwal::{BackendKind, Commit, Log};
use tempfile::TempDir;

use crate::files::{prepared_builder, prepared_file};
use crate::loads::hand_written::files::FIRST_FILE;
use crate::loads::hand_written::{HandWritten, WriteAndSync};
use crate::loads::load::{Load, Plan};
use crate::records::INGEST_WINDOW_BYTES;
use crate::rounds::{Outcome, Setup};

/// A record is its number, from 1, and then this byte.
pub(super) const FILLER: u8 = 7;

/// After these bytes, ringwal's segments have their full size, and all logs reuse their files.
const WARM_UP_BYTES: usize = 192 << 20;
pub(super) const FILL_STEP_BYTES: usize = INGEST_WINDOW_BYTES / 2;

pub(super) struct Subject {
    wal: Wal,
    records: AtomicU64,
    /// The first record that no truncation was allowed to free.
    kept_seq: AtomicU64,
    dir: TempDir,
}

pub(super) enum Wal {
    Ringwal(Log),
    HandWritten(HandWritten),
}

pub(super) enum Ticket<'a> {
    Ringwal(Commit),
    HandWritten(&'a HandWritten, u64),
}

impl Ticket<'_> {
    pub(super) fn wait(self) -> Outcome<()> {
        match self {
            Ticket::Ringwal(commit) => Ok(commit.wait().map(drop)?),
            Ticket::HandWritten(log, seq) => log.wait(seq),
        }
    }
}

/// What a log contained after a round.
pub(super) struct Verified {
    pub(super) acknowledged: u64,
    pub(super) compared: u64,
    pub(super) written_bytes: usize,
}

impl Subject {
    pub(super) fn ringwal(setup: &Setup, plan: Plan, backend: BackendKind) -> Outcome<Subject> {
        let dir = setup.new_dir()?;
        let builder = if plan.load.is_ingest() {
            Log::builder(dir.path())
        } else {
            prepared_builder(dir.path(), plan.file_bytes())
        };
        Subject::new(Wal::Ringwal(builder.backend(backend).open()?), dir, plan)
    }

    /// Ingest always has the two blocking calls, instead of `write`.
    pub(super) fn hand_written(setup: &Setup, plan: Plan, write: WriteAndSync) -> Outcome<Subject> {
        let dir = setup.new_dir()?;
        let log = if plan.load.is_ingest() {
            HandWritten::with_reused_files(dir.path())?
        } else {
            prepared_file(dir.path(), FIRST_FILE, plan.file_bytes())?;
            HandWritten::with_one_file(dir.path(), write)?
        };
        Subject::new(Wal::HandWritten(log), dir, plan)
    }

    pub(super) fn empty(wal: Wal, dir: TempDir) -> Subject {
        Subject { wal, records: AtomicU64::new(0), kept_seq: AtomicU64::new(1), dir }
    }

    pub(super) fn new(wal: Wal, dir: TempDir, plan: Plan) -> Outcome<Subject> {
        let subject = Subject::empty(wal, dir);
        // The first append waits until the first segment is prepared.
        subject.append(&mut vec![FILLER; plan.load.record_bytes()])?;
        if plan.load.is_ingest() {
            subject.warm_up(plan.load.record_bytes())?;
        }
        Ok(subject)
    }

    /// Ingests and truncates until the log reuses its files.
    pub(super) fn warm_up(&self, record_bytes: usize) -> Outcome<()> {
        for _ in 0..WARM_UP_BYTES / FILL_STEP_BYTES {
            self.fill_step(record_bytes)?;
            self.truncate()?;
        }
        Ok(())
    }

    /// Appends [`FILL_STEP_BYTES`], and waits only for the last record.
    pub(super) fn fill_step(&self, record_bytes: usize) -> Outcome<()> {
        let mut record = vec![FILLER; record_bytes];
        for _ in 1..FILL_STEP_BYTES / record_bytes {
            self.submit(&mut record)?;
        }
        self.append(&mut record)
    }

    /// The number of records that were submitted.
    pub(super) fn records(&self) -> u64 {
        self.records.load(Ordering::Relaxed)
    }

    fn numbered<'a>(&self, record: &'a mut [u8]) -> &'a [u8] {
        let number = self.records.fetch_add(1, Ordering::Relaxed) + 1;
        record[..8].copy_from_slice(&number.to_le_bytes());
        record
    }

    pub(super) fn submit(&self, record: &mut [u8]) -> Outcome<Ticket<'_>> {
        let record = self.numbered(record);
        Ok(match &self.wal {
            Wal::Ringwal(log) => Ticket::Ringwal(log.submit(record)?),
            Wal::HandWritten(log) => Ticket::HandWritten(log, log.submit(record, None)),
        })
    }

    pub(super) fn append(&self, record: &mut [u8]) -> Outcome<()> {
        let record = self.numbered(record);
        match &self.wal {
            Wal::Ringwal(log) => Ok(log.append(record).map(drop)?),
            Wal::HandWritten(log) => log.wait(log.submit(record, None)),
        }
    }

    pub(super) async fn append_async(&self, record: &mut [u8]) -> Outcome<()> {
        let record = self.numbered(record);
        match &self.wal {
            Wal::Ringwal(log) => _ = log.append_async(record).await?,
            Wal::HandWritten(log) => log.append_async(record).await,
        }
        Ok(())
    }

    /// Frees the records before the last durable one.
    pub(super) fn truncate(&self) -> Outcome<()> {
        let seq = match &self.wal {
            Wal::Ringwal(log) => {
                let seq = log.durable_seq();
                log.truncate_before(seq)?;
                seq.get()
            }
            Wal::HandWritten(log) => log.truncate()?,
        };
        self.kept_seq.store(seq, Ordering::Relaxed);
        Ok(())
    }

    /// Checks that the files contain every acknowledged record once, byte for byte, and in order if
    /// one thread has submitted them. Only the oldest records may be gone, and only if they were
    /// truncated.
    pub(super) fn close_and_verify(self, load: Load) -> Outcome<Verified> {
        let acknowledged = self.records();
        let filler = vec![FILLER; load.record_bytes() - 8];
        let mut numbers = Vec::new();
        let mut check = |record: &[u8]| {
            let (number, rest) = record.split_first_chunk().expect("a record has a number");
            assert_eq!(rest, filler);
            numbers.push(u64::from_le_bytes(*number));
        };
        let written_bytes = match self.wal {
            Wal::Ringwal(log) => {
                log.close()?;
                let reopened = Log::builder(self.dir.path()).backend(BackendKind::Std).open()?;
                for record in reopened.reader()? {
                    check(record?.data());
                }
                log.metrics().written_bytes as usize
            }
            Wal::HandWritten(log) => log.close_and_read(check)?,
        };
        if let Load::Threads { .. } | Load::Tasks { .. } = load {
            numbers.sort_unstable();
        }
        let first = self.kept_seq.into_inner().min(numbers[0]);
        assert!(numbers.iter().copied().eq(first..=acknowledged), "records are lost or misplaced");
        Ok(Verified { acknowledged, compared: numbers.len() as u64, written_bytes })
    }
}
