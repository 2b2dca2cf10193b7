//! The empty file `consumers.unlimited`, which suspends the limits of all consumers (C7).
//!
//! A log does not store its retention, but other processes list and truncate the log too. The file
//! tells them that its writer refuses appends instead of freeing uncommitted records.

use crate::engine::consumer::view::ConsumedLog;
use crate::engine::options::LogOptions;
use crate::engine::recovery::snapshot::is_missing;
use crate::error::Result;
use crate::io::{Access, Storage};
use crate::segment::name::unlimited_name;
use crate::shard::ShardId;

/// Durably creates or removes the file, as the retention of a log that is being opened requires.
pub(crate) fn store(storage: &dyn Storage, options: &LogOptions) -> Result<()> {
    let retention = options.retention;
    // Tools open a log without any retention, and must not change what it keeps.
    if !retention.has_limit() || exists(storage, options.shard)? == retention.refuse_when_full {
        return Ok(());
    }
    let name = unlimited_name(options.shard);
    if retention.refuse_when_full {
        match storage.open(&name, Access::Create) {
            // A log must open on a full disk. Its writer does not depend on the file.
            Err(error) if error.is_shortage() => return Ok(()),
            created => created?.sync()?,
        }
    } else {
        storage.remove(&name)?;
    }
    storage.sync_dir()
}

fn exists(storage: &dyn Storage, shard: ShardId) -> Result<bool> {
    match storage.open(&unlimited_name(shard), Access::Read) {
        Err(error) if is_missing(&error) => Ok(false),
        opened => opened.map(|_| true),
    }
}

impl ConsumedLog {
    /// Whether every consumer holds its records, whatever its limits are.
    pub(super) fn is_unlimited(&self) -> Result<bool> {
        let refuses = self.log.as_ref().is_some_and(|it| it.options().retention.refuse_when_full);
        Ok(refuses || exists(&*self.dir.storage, self.dir.shard)?)
    }
}
