//! The baselines that a log is compared with: raw file I/O, and a simple WAL.

pub(crate) mod files;
pub(crate) mod raw;
pub(crate) mod ring;
pub(crate) mod wal;
