//! The writer's locks, for a repair. Unlike a writer, it takes them without reading `state`, of
//! which a slot may be unreadable.

use crate::error::Result;
use crate::format::SLOT_BYTES;
use crate::io::{Access, LockGuard, Storage, StorageFile};
use crate::segment::name::{lock_name, state_name};
use crate::shard::ShardId;

#[derive(Debug)]
pub(super) struct Locks {
    /// `None` if the log has lost the file.
    state: Option<Box<dyn StorageFile>>,
    _of_state: Option<Box<dyn LockGuard>>,
    lock: Box<dyn LockGuard>,
}

impl Locks {
    pub(super) fn take(storage: &dyn Storage, shard: ShardId) -> Result<Locks> {
        let lock = storage.lock(&lock_name(shard))?;
        let state = match storage.open(&state_name(shard), Access::Write) {
            Err(error) if error.is_missing() => {
                return Ok(Locks { state: None, _of_state: None, lock });
            }
            opened => opened?,
        };
        let of_state = state.lock()?;
        // A killed writer may have left a state that only the page cache has.
        state.sync()?;
        state.drop_cache();
        Ok(Locks { state: Some(state), _of_state: of_state, lock })
    }

    /// Names this process in the lock file.
    pub(super) fn sign(&self) -> Result<()> {
        self.lock.sign()
    }

    /// Overwrites the unreadable slot at `offset`, which makes the disk replace its block. An open
    /// then uses the other slot, as it does after any damage to one.
    pub(super) fn clear_slot(&self, offset: u64) -> Result<()> {
        let state = self.state.as_ref().expect("only a file has an unreadable slot");
        // The write would fail if the cache had the slot in a folio that it could not read.
        state.drop_cache();
        state.write_at(&[0; SLOT_BYTES], offset)?;
        state.sync()
    }
}
