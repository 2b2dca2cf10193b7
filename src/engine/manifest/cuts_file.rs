//! Reads and replaces `state.cuts`, which has the cuts for which `state` has no space.
//!
//! A cut leaves removed records in the last block of its segment. If the cut were forgotten and the
//! next segment lost, they would take the place of that segment's records.
//!
//! 1. The file is durable before a `state` relies on it, and is replaced in one step.
//! 2. A `state` that does not name the file does not use it, because the cuts in the file may have
//!    been undone since.
//! 3. A missing, damaged or unreadable file stops nothing. The next open restores it from the
//!    segments' salts.

use crate::engine::manifest::small_file::describe;
use crate::error::retry::twice;
use crate::error::warnings::warn;
use crate::error::{Error, Result};
use crate::format::{State, older_cuts};
use crate::io::{Access, Storage};
use crate::segment::name::{cuts_name, state_temp_name};
use crate::shard::ShardId;

/// Adds the older cuts to a decoded `state`. Fails only if the process is short of descriptors or
/// memory, which says nothing about the file.
pub(crate) fn load(storage: &dyn Storage, state: &mut State) -> Result<()> {
    if !state.cuts.lacks_older() {
        return Ok(());
    }
    let cuts = match twice(|| read(storage, ShardId(state.shard))) {
        Ok(bytes) => older_cuts::decode(state.log_id, &bytes),
        Err(error) if error.is_shortage() => return Err(error),
        Err(error) if error.is_missing() => None,
        Err(error) => {
            warn(format!("{}; the log's next writer restores it", describe(&error)));
            None
        }
    };
    state.cuts.load_older(cuts.into_iter().flatten());
    Ok(())
}

fn read(storage: &dyn Storage, shard: ShardId) -> Result<Vec<u8>> {
    let file = storage.open(&cuts_name(shard), Access::Read)?;
    let mut bytes = vec![0; file.bytes()?.min(older_cuts::BYTES_MAX) as usize];
    let len = file.read_at(&mut bytes, 0)?;
    bytes.truncate(len);
    Ok(bytes)
}

/// Whether `new` has an older cut that the file of `current` lacks.
fn is_outdated(current: &State, new: &State) -> bool {
    let stored = current.cuts.older();
    let older = new.cuts.older();
    [older.first(), older.last()].into_iter().flatten().any(|cut| !stored.contains(cut))
}

/// Makes the older cuts of `new` durable. The caller may then replace `current` with it.
pub(crate) fn stage(storage: &dyn Storage, current: &State, new: &State) -> Result<()> {
    if is_outdated(current, new) { store(storage, new) } else { Ok(()) }
}

/// Durably writes the file, if `state` needs one. An error changes nothing that `state` uses.
pub(crate) fn store(storage: &dyn Storage, state: &State) -> Result<()> {
    if state.cuts.older().is_empty() {
        return Ok(());
    }
    let name = cuts_name(ShardId(state.shard));
    let temp = state_temp_name(ShardId(state.shard));
    let bytes = older_cuts::encode(state.log_id, state.cuts.older());
    let write = || {
        let file = storage.open(&temp, Access::Create)?;
        file.write_at(&bytes, 0)?;
        file.sync()?;
        drop(file);
        storage.rename(&temp, &name)?;
        storage.sync_dir()
    };
    write().map_err(|error: Error| {
        // Best effort: the next open removes it otherwise.
        let _removed = storage.remove(&temp);
        error.or_no_space(storage.dir().join(&name), bytes.len() as u64)
    })
}
