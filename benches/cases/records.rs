//! Records that contain their own number, so that a log can be verified.

use std::path::Path;
use std::time::Duration;

use ringwal::{Durability, Log, Record, Seq, TailFrom};

use crate::rounds::Outcome;

pub(crate) const RECORD_BYTES: usize = 100;
/// Ingest keeps this many bytes in flight, and waits for this many of their records.
pub(crate) const INGEST_WINDOW_BYTES: usize = 16 << 20;
pub(crate) const INGEST_TICKETS: usize = 64;

/// A small record for a log with several appenders.
pub(crate) fn record(thread: u8, nth: u64) -> [u8; RECORD_BYTES] {
    let mut record = [thread; RECORD_BYTES];
    record[1..9].copy_from_slice(&nth.to_le_bytes());
    record
}

/// Checks that the log ends with exactly `each` records of every thread, in order, after record
/// `after`. Then truncates it, and returns its last record.
pub(crate) fn verify_and_free(log: &Log, after: Seq, threads: u8, each: u64) -> Outcome<Seq> {
    let mut counts = vec![0; threads.into()];
    for found in log.reader_from(after.next())? {
        let found = found?;
        let thread = found.data()[0];
        assert_eq!(found.data(), record(thread, counts[usize::from(thread)]));
        counts[usize::from(thread)] += 1;
    }
    assert_eq!(counts, vec![each; threads.into()]);
    log.truncate_before(log.durable_seq())?;
    Ok(log.durable_seq())
}

/// A record that starts with its sequence number, for a log with one appender.
pub(crate) fn numbered<const BYTES: usize>(seq: u64) -> [u8; BYTES] {
    let mut record = [7; BYTES];
    record[..8].copy_from_slice(&seq.to_le_bytes());
    record
}

pub(crate) fn checked(record: Record) -> Record {
    assert_eq!(record.data()[..8], record.seq().get().to_le_bytes());
    record
}

/// Appends numbered records of 1 KiB up to `last`, without waiting for each.
pub(crate) fn fill(log: &Log, last: u64) -> ringwal::Result<Seq> {
    for seq in log.appended_seq().next().get()..=last {
        log.at(Durability::Queued).append(numbered::<1024>(seq))?;
    }
    log.flush()
}

/// Checks that a closed log has numbered records up to `last`.
pub(crate) fn check(dir: &Path, last: u64) -> Outcome<()> {
    let mut tail = Log::builder(dir).tail(TailFrom::First)?;
    while tail.next_timeout(Duration::ZERO)?.map(checked).is_some() {}
    assert_eq!(tail.next_seq().get(), last + 1);
    Ok(())
}
