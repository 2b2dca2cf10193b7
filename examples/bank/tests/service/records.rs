//! What a log's files say about its snapshots.

use std::path::Path;
use std::time::Duration;

use ringwal::format::machine::{Body, Entry, Snapshot, Survey};
use ringwal::{Error, Log, Seq, TailFrom};
use support::poll_until;

pub struct Records {
    pub last_seq: Seq,
    /// The number of the last command, which counts retries too.
    pub commands: u64,
    /// The newest complete snapshot, and its number of chunks.
    pub snapshot: Snapshot,
    pub chunks: u64,
    /// The last chunk, if no end follows it; otherwise `Seq::NONE`.
    pub unfinished_seq: Seq,
}

impl Records {
    /// Reads a log that is not in use and has a snapshot.
    pub fn of(dir: &Path) -> Records {
        let mut survey = Survey::default();
        let mut last_seq = Seq::NONE;
        let mut unfinished_seq = Seq::NONE;
        let mut chunk_seqs = Vec::new();
        for record in Log::builder(dir).read_only().unwrap().map(Result::unwrap) {
            let entry = Entry::parse(record.data()).unwrap();
            last_seq = record.seq();
            survey.add(last_seq, entry);
            match entry.body {
                Body::Command { .. } | Body::Discarded { .. } => {}
                Body::Chunk { .. } => {
                    chunk_seqs.push(last_seq);
                    unfinished_seq = last_seq;
                }
                Body::End { .. } => unfinished_seq = Seq::NONE,
            }
        }
        let snapshot = survey.snapshot.expect("the log has no snapshot");
        chunk_seqs.retain(|seq| (snapshot.first_seq..snapshot.last_seq).contains(seq));
        let chunks = chunk_seqs.len() as u64;
        Records { last_seq, commands: survey.commands(), snapshot, chunks, unfinished_seq }
    }
}

/// The last record of a log that is in use and has a consumer.
pub fn last_seq(dir: &Path) -> Seq {
    let consumer = Log::builder(dir).consumers().list().unwrap().remove(0);
    Seq::new(consumer.committed.unwrap().seq().get() + consumer.lag_records)
}

/// Waits until a log that is in use begins a snapshot.
pub fn wait_for_first_chunk(dir: &Path) {
    let from_end = || Log::builder(dir).tail(TailFrom::END).unwrap();
    let mut tail = from_end();
    poll_until(|| {
        let mut has_begun = false;
        // A tail that lags would return a snapshot that has ended, so read what has arrived.
        for _ in 0..1000 {
            match tail.next_timeout(Duration::ZERO) {
                Ok(Some(record)) => match Entry::parse(record.data()).unwrap().body {
                    Body::Chunk { offset, .. } => has_begun |= offset == 0,
                    Body::End { .. } => has_begun = false,
                    Body::Command { .. } | Body::Discarded { .. } => {}
                },
                Ok(None) => break,
                Err(Error::Truncated { .. }) => tail = from_end(),
                Err(error) => panic!("{error}"),
            }
        }
        has_begun
    });
}
