//! The logs under comparison, each in its steady state: it overwrites blocks that already exist.

mod baseline;
mod okaywal;
mod raft_engine;
mod ringwal;

use std::path::Path;

use anyhow::{Result, bail};

use crate::records::Ledger;

/// Appends one record, and returns when it is durable.
pub type Append<'a> = Box<dyn FnMut(&[u8]) -> Result<()> + 'a>;

#[derive(Clone)]
pub enum AnyLog {
    Ringwal(ringwal::Recycling),
    Baseline(baseline::Baseline),
    RaftEngine(raft_engine::Prefilled),
    Okaywal(okaywal::Prefilled),
}

/// Opens the logs in `dir`, ringwal first. The peers have no async API, so tasks use only ringwal
/// and the baseline. Each peer prefills `peer_bytes`.
pub fn open_all(
    dir: &Path,
    is_async: bool,
    peer_bytes: u64,
) -> Result<Vec<(&'static str, AnyLog)>> {
    let mut logs = vec![
        ("ringwal", AnyLog::Ringwal(ringwal::Recycling::open(&dir.join("ringwal"))?)),
        ("baseline", AnyLog::Baseline(baseline::Baseline::open(&dir.join("baseline"), is_async)?)),
    ];
    if !is_async {
        let engine = raft_engine::Prefilled::open(&dir.join("raft-engine"), peer_bytes)?;
        logs.push(("raft-engine", AnyLog::RaftEngine(engine)));
        let wal = okaywal::Prefilled::open(&dir.join("okaywal"), peer_bytes)?;
        logs.push(("okaywal", AnyLog::Okaywal(wal)));
    }
    Ok(logs)
}

impl AnyLog {
    pub fn appender(&self) -> Append<'_> {
        match self {
            AnyLog::Ringwal(it) => Box::new(|record| Ok(it.log.append(record).map(drop)?)),
            AnyLog::Baseline(it) => Box::new(|record| it.append(record)),
            AnyLog::RaftEngine(it) => it.appender(),
            AnyLog::Okaywal(it) => Box::new(|record| it.append(record)),
        }
    }

    pub async fn append_async(&self, record: &[u8]) -> Result<()> {
        match self {
            AnyLog::Ringwal(it) => Ok(it.log.append_async(record).await.map(drop)?),
            AnyLog::Baseline(it) => it.append_async(record).await,
            AnyLog::RaftEngine(_) | AnyLog::Okaywal(_) => bail!("this log has no async API"),
        }
    }

    /// Between two slices, verifies the new records of a log that reuses its space, and frees them.
    pub fn recycle(&self, ledger: &mut Ledger) -> Result<()> {
        match self {
            AnyLog::Ringwal(it) => it.recycle(ledger),
            AnyLog::Baseline(it) => it.recycle(ledger),
            AnyLog::RaftEngine(_) | AnyLog::Okaywal(_) => Ok(()),
        }
    }

    /// Closes the log, and verifies the records that `recycle` has not.
    pub fn close_and_read(self, ledger: &mut Ledger) -> Result<()> {
        match self {
            AnyLog::Ringwal(it) => Ok(it.log.close()?),
            AnyLog::Baseline(_) => Ok(()),
            AnyLog::RaftEngine(it) => it.reopen_and_read(ledger),
            AnyLog::Okaywal(it) => it.reopen_and_read(ledger),
        }
    }
}
