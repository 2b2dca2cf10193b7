//! The logs under comparison, each in its steady state: it overwrites blocks that already exist.

mod okaywal;
mod raft_engine;
mod ringwal;

use std::path::Path;

use anyhow::Result;

use crate::records::Ledger;

/// Appends one record, and returns when it is durable.
pub type Append<'a> = Box<dyn FnMut(&[u8]) -> Result<()> + 'a>;

pub enum AnyLog {
    Ringwal(ringwal::Recycling),
    RaftEngine(raft_engine::Prefilled),
    Okaywal(okaywal::Prefilled),
}

/// Opens the logs in `dir`, ringwal first. Each peer prefills `peer_bytes`.
pub fn open_all(dir: &Path, peer_bytes: u64) -> Result<Vec<(&'static str, AnyLog)>> {
    let log = ringwal::Recycling::open(&dir.join("ringwal"))?;
    let engine = raft_engine::Prefilled::open(&dir.join("raft-engine"), peer_bytes)?;
    let wal = okaywal::Prefilled::open(&dir.join("okaywal"), peer_bytes)?;
    Ok(vec![
        ("ringwal", AnyLog::Ringwal(log)),
        ("raft-engine", AnyLog::RaftEngine(engine)),
        ("okaywal", AnyLog::Okaywal(wal)),
    ])
}

impl AnyLog {
    pub fn appender(&self) -> Append<'_> {
        match self {
            AnyLog::Ringwal(it) => Box::new(|record| Ok(it.log.append(record).map(drop)?)),
            AnyLog::RaftEngine(it) => it.appender(),
            AnyLog::Okaywal(it) => Box::new(|record| it.append(record)),
        }
    }

    /// Between two slices, verifies the new records of a log that reuses its space, and frees them.
    pub fn recycle(&self, ledger: &mut Ledger) -> Result<()> {
        match self {
            AnyLog::Ringwal(it) => it.recycle(ledger),
            AnyLog::RaftEngine(_) | AnyLog::Okaywal(_) => Ok(()),
        }
    }

    /// Closes the log, and verifies the records that `recycle` has not.
    pub fn close_and_read(self, ledger: &mut Ledger) -> Result<()> {
        match self {
            AnyLog::Ringwal(it) => Ok(it.log.close()?),
            AnyLog::RaftEngine(it) => it.reopen_and_read(ledger),
            AnyLog::Okaywal(it) => it.reopen_and_read(ledger),
        }
    }
}
