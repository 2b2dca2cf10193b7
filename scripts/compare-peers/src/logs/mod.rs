//! The logs under comparison. Each overwrites zeros that were synced before the measurement, so
//! that no append waits for the file system to allocate blocks.

mod okaywal;
mod raft_engine;
mod ringwal;
mod wal_db;
mod writeahead;

use std::path::Path;

use anyhow::Result;

use crate::case::Driver;
use crate::records::Ledger;

/// Appends one record, and returns when it is durable.
pub type Append<'a> = Box<dyn FnMut(&[u8]) -> Result<()> + 'a>;

#[derive(Clone, Copy)]
pub struct Kind {
    pub name: &'static str,
    /// Creates a log at a path, and prefills that many bytes.
    pub open: fn(&Path, u64) -> Result<AnyLog>,
}

const RINGWAL: Kind = Kind {
    name: "ringwal",
    open: |path, bytes| ringwal::Prefilled::open(path, bytes).map(AnyLog::Ringwal),
};
const RAFT_ENGINE: Kind = Kind {
    name: "raft-engine",
    open: |path, bytes| raft_engine::Prefilled::open(path, bytes).map(AnyLog::RaftEngine),
};
const OKAYWAL: Kind = Kind {
    name: "okaywal",
    open: |path, bytes| okaywal::Prefilled::open(path, bytes).map(AnyLog::Okaywal),
};
const WAL_DB: Kind = Kind {
    name: "wal-db",
    open: |path, bytes| wal_db::Prefilled::open(path, bytes).map(AnyLog::WalDb),
};
const WRITEAHEAD: Kind = Kind {
    name: "writeahead",
    open: |path, bytes| writeahead::Prefilled::open(path, bytes).map(AnyLog::Writeahead),
};

/// The logs that have an interface for `driver`, ringwal first.
pub fn kinds(driver: Driver) -> &'static [Kind] {
    match driver {
        Driver::Threads => &[RINGWAL, RAFT_ENGINE, OKAYWAL, WAL_DB],
        Driver::Tasks => &[RINGWAL, WRITEAHEAD],
    }
}

pub enum AnyLog {
    Ringwal(ringwal::Prefilled),
    RaftEngine(raft_engine::Prefilled),
    Okaywal(okaywal::Prefilled),
    WalDb(wal_db::Prefilled),
    Writeahead(writeahead::Prefilled),
}

impl AnyLog {
    pub fn appender(&self) -> Append<'_> {
        match self {
            AnyLog::Ringwal(it) => Box::new(|record| it.append(record)),
            AnyLog::RaftEngine(it) => it.appender(),
            AnyLog::Okaywal(it) => Box::new(|record| it.append(record)),
            AnyLog::WalDb(it) => Box::new(|record| it.append(record)),
            AnyLog::Writeahead(_) => unreachable!("this log is only for tasks"),
        }
    }

    /// Appends one record, and resolves when it is durable.
    pub async fn append_async(&self, record: &[u8]) -> Result<()> {
        match self {
            AnyLog::Ringwal(it) => it.append_async(record).await,
            AnyLog::Writeahead(it) => it.append_async(record).await,
            _ => unreachable!("this log is only for threads"),
        }
    }

    pub fn reopen_and_read(self, ledger: &mut Ledger) -> Result<()> {
        match self {
            AnyLog::Ringwal(it) => it.reopen_and_read(ledger),
            AnyLog::RaftEngine(it) => it.reopen_and_read(ledger),
            AnyLog::Okaywal(it) => it.reopen_and_read(ledger),
            AnyLog::WalDb(it) => it.reopen_and_read(ledger),
            AnyLog::Writeahead(it) => it.reopen_and_read(ledger),
        }
    }
}
