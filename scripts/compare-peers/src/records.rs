//! The content of records, and their verification.

use anyhow::{Context, Result, ensure};

/// A record starts with the number of its appender and its own number, as two `u64`s.
pub const STAMP_BYTES: usize = 16;

/// The next record of one appender.
#[derive(Clone)]
pub struct Source(Vec<u8>);

impl Source {
    fn new(appender: u64, size: usize) -> Source {
        let noise = (0..).flat_map(|at: u32| crc32c::crc32c(&at.to_le_bytes()).to_le_bytes());
        Source(appender.to_le_bytes().into_iter().chain([0; 8]).chain(noise).take(size).collect())
    }

    pub fn record(&self) -> &[u8] {
        &self.0
    }

    pub fn advance(&mut self) {
        let next = stamp(&self.0).1 + 1;
        self.0[8..STAMP_BYTES].copy_from_slice(&next.to_le_bytes());
    }
}

/// The numbers of a record's appender and of the record.
pub fn stamp(record: &[u8]) -> (u64, u64) {
    let word = |at| record.as_chunks().0.get(at).map_or(u64::MAX, |it| u64::from_le_bytes(*it));
    (word(0), word(1))
}

/// What one log has acknowledged to each appender, and how much of that was read back.
pub struct Ledger {
    pub acknowledged: Vec<Source>,
    verified: Vec<Source>,
}

impl Ledger {
    pub fn new(appenders: usize, size: usize) -> Ledger {
        let sources: Vec<_> = (0..appenders as u64).map(|at| Source::new(at, size)).collect();
        Ledger { acknowledged: sources.clone(), verified: sources }
    }

    /// The number of acknowledged records.
    pub fn count(&self) -> u64 {
        self.acknowledged.iter().map(|source| stamp(&source.0).1).sum()
    }

    /// Checks that `record` is the next one of its appender.
    pub fn verify(&mut self, record: &[u8]) -> Result<()> {
        let (appender, number) = stamp(record);
        let source = self.verified.get_mut(appender as usize).context("an unknown record")?;
        ensure!(source.record() == record, "record {number} of appender {appender} is unexpected");
        source.advance();
        Ok(())
    }

    /// Fails unless exactly the acknowledged records were read back.
    pub fn finish(&self) -> Result<()> {
        for (acknowledged, verified) in self.acknowledged.iter().zip(&self.verified) {
            let ((appender, count), (_, found)) = (stamp(&acknowledged.0), stamp(&verified.0));
            ensure!(found == count, "appender {appender} has {found} of {count} records");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_repeated_or_changed_record_is_an_error() {
        let mut ledger = Ledger::new(2, 40);
        let mut record = ledger.acknowledged[1].record().to_vec();
        ledger.acknowledged[1].advance();
        assert!(ledger.finish().is_err());
        record[39] ^= 1;
        assert!(ledger.verify(&record).is_err());
        record[39] ^= 1;
        ledger.verify(&record).unwrap();
        ledger.finish().unwrap();
        assert!(ledger.verify(&record).is_err());
    }
}
