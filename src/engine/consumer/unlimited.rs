//! The file `consumers.unlimited`, which suspends the limits of all consumers (C7).
//!
//! A log does not store its retention, but other processes list and truncate the log too. The file
//! tells them that its writer refuses appends instead of freeing uncommitted records.
//!
//! Followers have limits by default, so a spool cannot rely on its cursors having none.
//!
//! Only the file's existence decides what is kept. Its [content](spool_limit) serves only for
//! warnings.

use crate::engine::consumer::view::ConsumedLog;
use crate::engine::options::LogOptions;
use crate::error::Result;
use crate::format::spool_limit::{self, SpoolLimit};
use crate::io::{Access, Storage};
use crate::segment::name::unlimited_name;
use crate::shard::ShardId;

/// Durably creates or removes the file, as the retention of a log that is being opened requires.
pub(crate) fn store(storage: &dyn Storage, options: &LogOptions) -> Result<()> {
    let retention = options.retention;
    // Tools open a log without any retention, and must not change what it keeps.
    if !retention.has_limit() {
        return Ok(());
    }
    let name = unlimited_name(options.shard);
    if exists(storage, options.shard)? != retention.refuse_when_full {
        if retention.refuse_when_full {
            match storage.open(&name, Access::Create) {
                // A log must open on a full disk. Its writer does not depend on the file.
                Err(error) if error.is_shortage() => return Ok(()),
                created => created?.sync()?,
            }
        } else {
            storage.remove(&name)?;
        }
        storage.sync_dir()?;
    }
    let needs_checkpoint = !retention.beyond_checkpoint;
    if retention.refuse_when_full
        && let Some(limit) = retention.bytes.map(|bytes| SpoolLimit { bytes, needs_checkpoint })
        && read_limit(storage, options.shard).ok() != Some(Some(limit))
    {
        // A warning is worth neither a failed open nor a sync. The next open tries again.
        let _unknown = write_limit(storage, &name, limit);
    }
    Ok(())
}

/// Creates the file in an unfinished copy, so that a command keeps its consumers' records before
/// the writer has opened it. A limit of 0 `bytes` is unknown.
pub(super) fn create(copy: &dyn Storage, shard: ShardId, bytes: u64) -> Result<()> {
    let name = unlimited_name(shard);
    copy.open(&name, Access::Create)?;
    let limit = SpoolLimit { bytes, needs_checkpoint: false };
    if bytes == 0 { Ok(()) } else { write_limit(copy, &name, limit) }
}

fn write_limit(storage: &dyn Storage, name: &str, limit: SpoolLimit) -> Result<()> {
    storage.open(name, Access::Write)?.write_at(&spool_limit::encode(limit), 0)
}

/// The content of the file, which must exist; `None` if it has no valid one.
pub(crate) fn read_limit(storage: &dyn Storage, shard: ShardId) -> Result<Option<SpoolLimit>> {
    let file = storage.open(&unlimited_name(shard), Access::Read)?;
    let mut bytes = [0; spool_limit::BYTES];
    let len = file.read_at(&mut bytes, 0)?;
    Ok(spool_limit::decode(&bytes[..len]))
}

pub(super) fn exists(storage: &dyn Storage, shard: ShardId) -> Result<bool> {
    match storage.open(&unlimited_name(shard), Access::Read) {
        Err(error) if error.is_missing() => Ok(false),
        opened => opened.map(|_| true),
    }
}

impl ConsumedLog {
    /// The byte limit at which the log refuses appends, if it is known.
    pub(super) fn spool_bytes(&self) -> Option<u64> {
        match self.log.as_ref().map(|log| log.options().retention) {
            Some(retention) if retention.refuse_when_full => retention.bytes,
            _ => Some(read_limit(&*self.dir.storage, self.dir.shard).ok()??.bytes),
        }
    }

    /// Whether every consumer holds its records, whatever its limits are.
    pub(super) fn is_unlimited(&self) -> Result<bool> {
        let refuses = self.log.as_ref().is_some_and(|it| it.options().retention.refuse_when_full);
        Ok(refuses || exists(&*self.dir.storage, self.dir.shard)?)
    }
}
