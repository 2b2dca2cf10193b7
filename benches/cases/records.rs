//! Small records that name their thread and their number, so that a log can be verified.

use ringwal::{Log, Seq};

use crate::rounds::Outcome;

pub(crate) const RECORD_BYTES: usize = 100;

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
